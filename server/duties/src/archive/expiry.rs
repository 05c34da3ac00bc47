//! Deletes the objects before a base, with two proofs: leaders have seen that base for longer than
//! the retention (`ages`), and this leader has just read it back with its present keys.

use std::time::Duration;

use quoin_archive::{Cause, Owner, Rank, Timeline};
use quoin_failpoint::planted;
use tokio::time::sleep;

use super::ages::{Ages, SAMPLES_PER_RETENTION, proven_part};
use super::{error::Error, notes::Retention, ownership, worker::Worker};

/// The limits of the time between two commits of the ages. A change of leader loses one tick.
const TICKS: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(120));

/// Releases before 0.8.1 recorded no retention. This was their default.
const UNRECORDED: Retention = Retention(14 * 24 * 3_600_000);

/// Runs until dropped.
pub(super) async fn run(worker: &Worker, timeline: &Timeline) {
    if let Some(retention) = settle_retention(worker, timeline).await {
        let tick = (retention / SAMPLES_PER_RETENTION).clamp(TICKS.0, TICKS.1);
        tokio::join!(
            count(worker, timeline, retention, tick),
            expire(worker, timeline, retention, tick)
        );
    }
}

/// Returns the retention that this leader applies; `None` keeps every object. While production is
/// down, its clone passes for it, and must not shorten the retention of production's past.
async fn settle_retention(worker: &Worker, timeline: &Timeline) -> Option<Duration> {
    let Worker {
        member, archive, ..
    } = worker;
    let milliseconds = archive.config.retention.map(|it| it.as_millis().max(1));
    let asked = Retention(
        milliseconds
            .and_then(|it| it.try_into().ok())
            .unwrap_or(u64::MAX),
    );
    let recorded = match member.note(timeline.id()) {
        Retention(0) if !worker.requests.lock().has_begun => UNRECORDED,
        recorded => recorded,
    };
    // A copy of a member with peers never leads (`quoin_raft`, presence).
    let is_own = |url| archive.peer_urls.contains(url);
    let is_elsewhere =
        matches!(&member.node.membership()[..], [only] if !only.peer_urls.iter().any(is_own));
    if asked < recorded && is_elsewhere {
        tracing::warn!(
            "this member has other peer URLs than the member list, so it may be a copy, and its \
             shorter --archive-retention has no effect. Give a copy its own --archive. If the \
             member has moved, run `quoinctl member update ID --peer-urls=URL` with the URL of \
             --initial-advertise-peer-urls, and restart it"
        );
        return (recorded.0 < u64::MAX).then(|| Duration::from_millis(recorded.0));
    }
    while member.publish(timeline.id(), &asked).await.is_err() {
        sleep(archive.tick()).await;
    }
    archive.config.retention
}

async fn count(worker: &Worker, timeline: &Timeline, retention: Duration, tick: Duration) {
    let (mut ages, mut elapsed) = (worker.member.note::<Ages>(timeline.id()), Duration::ZERO);
    loop {
        ages.advance(elapsed, worker.settled_chain().await.base.rank(), retention);
        // The next tick commits them again.
        let _ = worker.member.publish(timeline.id(), &ages).await;
        let began = worker.archive.now();
        sleep(tick).await;
        elapsed = proven_part(tick, worker.archive.now().saturating_sub(began));
    }
}

async fn expire(worker: &Worker, timeline: &Timeline, retention: Duration, tick: Duration) {
    let (mut done, mut proven) = (None, None);
    // If this is a clone with a shorter retention, the original needs time to contest the timeline.
    sleep(ownership::period(worker)).await;
    loop {
        let mut horizon = worker.member.note::<Ages>(timeline.id()).horizon(retention);
        if planted!("archive-expires-by-listing") {
            let chain = worker.settled_chain().await;
            horizon =
                horizon.max((chain.head.start == Some(chain.base.to)).then(|| chain.base.rank()));
        }
        if let Some(horizon) = horizon.filter(|_| horizon > done) {
            match expire_before(worker, timeline, horizon, &mut proven).await {
                Ok(()) => done = Some(horizon),
                // The cluster alerts already, and an operator may return the timeline to it.
                Err(Error::NotChosen) => {}
                Err(Error::Unusable(base)) if matches!(base.cause, Cause::Key | Cause::Content) => {
                    let error = base.to_string();
                    tracing::warn!(error, "nothing expires until a later base is old enough");
                    done = Some(horizon);
                }
                Err(error) => {
                    let error = worker.archive.count_failure(&error);
                    tracing::warn!(
                        error,
                        "cannot expire; --archive-retention=0 stops the attempts"
                    );
                }
            }
        }
        sleep(tick).await;
    }
}

/// `proven` is the base that was last read back, so that a bucket which refuses deletes does not
/// cause a download at every attempt.
async fn expire_before(
    worker: &Worker,
    timeline: &Timeline,
    horizon: Rank,
    proven: &mut Option<Rank>,
) -> Result<(), Error> {
    let (listed, known) = (timeline.clone(), *proven);
    let found = worker.run(move |worker| {
        if Owner::read(listed.storage())?.is_some_and(|it| it.is_past_of_another(listed.id())) {
            return Err(Error::NotChosen);
        }
        let mut bases = listed.bases()?.into_iter();
        let Some(kept) =
            bases.rfind(|it| it.rank() <= horizon && !worker.member.is_foreign(it.point()))
        else {
            return Ok(None);
        };
        let mut obsolete = listed.before(&kept)?;
        // The kept base lacks the writes of a clone, whose objects may be their last copy.
        obsolete.retain(|it| !worker.member.is_foreign(it.point()));
        if !obsolete.is_empty() && known != Some(kept.rank()) {
            worker.read_back(&listed, |read_back| read_back.check(&kept))?;
        }
        Ok(Some((kept, obsolete)))
    });
    let Some((kept, obsolete)) = found.await? else {
        return Ok(());
    };
    // The head gives the objects up first, or a reader would report them missing. So nothing
    // expires on a full storage, where the original could not contest a clone's expiry either.
    worker.requests.lock().start = Some(kept.to);
    if obsolete.is_empty() {
        return Ok(());
    }
    *proven = Some(kept.rank());
    worker.archive.wake.notify_one();
    worker
        .chain_where(|chain| chain.head.start >= Some(kept.to))
        .await;
    let (timeline, objects) = (timeline.clone(), obsolete.len());
    worker.run(move |_| Ok(timeline.expire(&obsolete)?)).await?;
    let oldest_revision = kept.to.revision;
    tracing::info!(objects, oldest_revision, "expired objects of the archive");
    Ok(())
}
