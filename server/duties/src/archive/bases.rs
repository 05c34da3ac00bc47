//! Renews the base beside the uploads of segments: at intervals, after a rotation of the key, and
//! when a check has found objects that this leader cannot read.

use std::time::Duration;

use quoin_archive::{Cause, Kind, Object, Rank, Timeline};
use quoin_store::mvcc::Feed;
use tokio::time::sleep;

use super::chain::{Chain, Repair};
use super::{error::Error, notes::BaseSize, worker::Worker};

/// The pause after a failure, unless the base interval is shorter.
const RETRY_PAUSE: Duration = Duration::from_secs(120);

/// Runs until dropped.
pub(super) async fn run(worker: &Worker) {
    let (interval, mut confirmed) = (worker.archive.config.base_interval, None);
    loop {
        let chain = worker.settled_chain().await;
        let renewed = async {
            if chain.needs_base(interval)
                || worker.repair_of(&chain) == Some(Repair::Base)
                || needs_other_key(worker, &chain, &mut confirmed).await?
            {
                renew(worker, chain).await?;
            }
            Ok(())
        };
        if let Err(error) = renewed.await {
            let error = worker.archive.count_failure(&error);
            tracing::warn!(error, "cannot renew the archive's base; it is retried");
            sleep(RETRY_PAUSE.min(interval)).await;
        }
        sleep(worker.archive.tick()).await;
    }
}

/// Tells every member what a restore would download, since any may be the one that restores. Runs
/// until dropped.
pub(super) async fn publish_size(worker: &Worker, timeline: &Timeline) {
    let size_of = |chain: &Chain| BaseSize(chain.base.bytes >> 20);
    loop {
        let size = size_of(&worker.settled_chain().await);
        match worker.member.publish(timeline.id(), &size).await {
            Ok(()) => drop(worker.chain_where(|it| size_of(it) != size).await),
            Err(_) => sleep(worker.archive.tick()).await,
        }
    }
}

/// Whether the base lacks the seal of this member's first key, so that the operator could never
/// retire the other one. `confirmed` is the last base and key that needed nothing.
async fn needs_other_key(
    worker: &Worker,
    chain: &Chain,
    confirmed: &mut Option<(Rank, String)>,
) -> Result<bool, Error> {
    let pair = worker
        .archive
        .key()
        .map(|key| (chain.base.rank(), key.id()));
    let Some((_, wanted)) = pair.as_ref().filter(|_| pair != *confirmed) else {
        return Ok(false);
    };
    let (timeline, base) = (chain.timeline.clone(), chain.base);
    let read = move |worker: Worker| Ok(worker.read_back(&timeline, |it| it.key_id(&base)));
    match worker.run(read).await? {
        Ok(found) if found.as_ref() == Some(wanted) => {
            *confirmed = pair;
            Ok(false)
        }
        // The rounds and the check report these, and the next tick reads again.
        Err(error) if matches!(error.cause, Cause::Absent | Cause::Storage) => Ok(false),
        _ => Ok(true),
    }
}

async fn renew(worker: &Worker, due: Chain) -> Result<(), Error> {
    let Worker {
        member, archive, ..
    } = worker;
    let view = member.store.read();
    let end = Feed::open(&member.store, &view, due.last.to).map(|feed| feed.end());
    let (to, mut time) = (
        end.map_err(quoin_archive::Error::from)?,
        member.time().await,
    );
    if to == due.base.to {
        // The time orders two bases of one position.
        time = time.max(due.base.time + 1);
    }
    archive.wake.notify_one();
    let measured = worker.measure(view).await?;

    // The segments must reach the base before it appears, because the next leader continues from
    // the newest base and would leave a hole before it.
    let is_same = |chain: &Chain| chain.base.rank() == due.base.rank();
    let is_behind = |chain: &Chain| is_same(chain) && chain.last.to < to;
    let mut changes = worker.chain.subscribe();
    let reached = changes.wait_for(|chain| !chain.as_ref().is_some_and(is_behind));
    let reached = reached.await.ok().and_then(|chain| chain.clone());
    let reached = reached.filter(is_same).ok_or(Error::Interrupted)?;

    let base = Object {
        to,
        from: to,
        time,
        epoch: worker.intend(&due.timeline, to).await?,
        kind: Kind::Base,
        bytes: 0,
    };
    let base = worker
        .upload_base(due.timeline.clone(), base, measured)
        .await?;
    worker.chain.send_modify(|chain| {
        if let Some(chain) = chain.as_mut().filter(|it| is_same(it) && !is_behind(it)) {
            chain.base = base;
            chain.segments_bytes = chain.segments_bytes.saturating_sub(reached.segments_bytes);
        }
    });
    Ok(())
}
