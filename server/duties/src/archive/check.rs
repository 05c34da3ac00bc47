//! The leader reads back what an unattended restore would choose, with its present keys, and asks
//! for a new base if that fails.
//!
//! A check is due at intervals, after a new base, when the key file gains or loses a key, when a
//! process first leads, and when a listing shows that objects have shrunk.

use std::{sync::atomic::Ordering, time::Duration};

use quoin_archive::{Cause, Head, Timeline};
use quoin_base::wall_time::SKEW_MAX;
use quoin_offline::archive::{Catalog, Probed, Role, probe};
use tokio::time::{Instant, sleep};

use super::chain::{Chain, Repair};
use super::notes::{Checked, Standing};
use super::{error::Error, worker::Worker};

/// The pause after a failed check doubles up to this, because each may cause a base.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(3600);

/// Runs until dropped.
pub(super) async fn run(worker: &Worker, timeline: &Timeline) {
    let Worker {
        member, archive, ..
    } = worker;
    let mut checked: Checked = member.note(timeline.id());
    let place = format!(
        "{:x}",
        crc32fast::hash(archive.config.url.to_string().as_bytes())
    );
    let Some(interval) = archive.config.check_interval else {
        return publish_key(worker, timeline, &format!(" at {place}")).await;
    };
    if (checked.subject.rsplit_once(" at ")).is_some_and(|(_, checked)| checked != place) {
        // The operator has moved the archive, and nothing has read it there.
        checked.succeeded_at = 0;
        let _ = member.publish(timeline.id(), &checked).await;
    }
    // A success in the future is from a wrong clock, and postpones nothing.
    let since = u64::try_from(archive.now().saturating_sub(checked.succeeded_at));
    let mut pause = interval.saturating_sub(since.map_or(interval, Duration::from_millis));
    let (mut ended, mut failures_count) = (Instant::now(), 0_u32);
    if checked.is_failing || !archive.is_checked.load(Ordering::Relaxed) {
        pause = Duration::ZERO;
    }
    loop {
        let chain = worker.settled_chain().await;
        let standing: Standing = member.note(timeline.id());
        let keys = archive.key().map(|keys| keys.fingerprint()).unwrap_or(0);
        let subject = format!(
            "{} {keys:x} {} at {place}",
            timeline.name_of(&chain.base),
            standing.is_owner()
        );
        let is_asked = std::mem::take(&mut worker.requests.lock().is_check_due);
        let is_misdated = standing.is_owner()
            && !checked.is_failing
            && checked.succeeded_at > archive.now().saturating_add(SKEW_MAX);
        // A check beside another cluster is no proof that the archive restores without that one.
        let is_alone_again =
            standing == Standing::Owner && checked.is_failing && failures_count == 0;
        let is_due = is_asked || is_misdated || is_alone_again || ended.elapsed() >= pause;
        if standing != Standing::Unknown && (is_due || subject != checked.subject) {
            // A storage that spoils every base must not get one after another without a pause.
            let may_repair = is_due || failures_count == 0;
            let outcome = check(
                worker,
                &chain,
                standing,
                may_repair.then_some(failures_count),
            )
            .await;
            let is_failing = outcome.is_err() || standing == Standing::Shared;
            (checked.subject, checked.is_failing) = (subject, is_failing);
            if let Err(error) = outcome {
                let error = archive.count_failure(&error);
                tracing::error!(
                    error,
                    "the archive does not restore; see `quoinctl archive verify`"
                );
                pause = archive
                    .config
                    .interval
                    .saturating_mul(2_u32.saturating_pow(failures_count));
                (pause, failures_count) =
                    (pause.min(RETRY_PAUSE_MAX.min(interval)), failures_count + 1);
            } else {
                (pause, failures_count) = (interval, 0);
                if standing.is_owner() {
                    checked.succeeded_at = archive.now();
                }
            }
            archive
                .is_checked
                .store(!checked.is_failing, Ordering::Relaxed);
            ended = Instant::now();
        }
        checked.key = archive.key().map(|key| key.id());
        // The next tick commits it again, also if a deposed leader's note arrives late.
        let _ = member.publish(timeline.id(), &checked).await;
        sleep(archive.tick()).await;
    }
}

/// Without checks, the other members still compare their keys with the leader's.
async fn publish_key(worker: &Worker, timeline: &Timeline, place: &str) {
    loop {
        let mut checked: Checked = worker.member.note(timeline.id());
        let key = worker.archive.key().map(|key| key.id());
        let is_moved = !checked.subject.ends_with(place);
        // Under a leader without a key, the sealed objects stay until the URL changes.
        let key = key.or(checked.key.clone().filter(|_| !is_moved));
        if checked.key != key || is_moved && key.is_some() {
            (checked.key, checked.subject, checked.succeeded_at) = (key, place.to_owned(), 0);
            // The next tick tries again.
            let _ = worker.member.publish(timeline.id(), &checked).await;
        }
        sleep(worker.archive.tick()).await;
    }
}

/// `failures_count` is that of the checks just before; `None` forbids a repair.
async fn check(
    worker: &Worker,
    chain: &Chain,
    standing: Standing,
    failures_count: Option<u32>,
) -> Result<(), Error> {
    let (timeline, began) = (chain.timeline.clone(), Instant::now());
    let archived = chain.head.end;
    let read = worker.run(move |worker| {
        let all = Catalog::read_all(&worker.archive.target.storage)?;
        // Until the next look at the owner, no other alert reports such a timeline.
        let has_new_rival =
            standing == Standing::Owner && all.iter().any(|it| it.role > Role::Owner);
        let own = all.into_iter().find(|it| it.timeline.id() == timeline.id());
        let own = own
            .filter(|it| Some(it.end()) >= archived)
            .ok_or(Error::Lost)?;
        // A clone has continued the timeline, and the next round leaves it.
        if worker
            .member
            .is_foreign(own.head.as_ref().and_then(Head::point))
        {
            return Err(Error::NotChosen);
        }
        if standing.is_owner() && (own.role != Role::Owner || own.is_distrusted || has_new_rival) {
            return Err(Error::NotChosen);
        }
        Ok(worker.read_back(&timeline, |read_back| probe(&own, read_back)))
    });
    let probed = read.await?;
    // A leader without a key would replace an encrypted base by a plain one.
    let is_sealed = probed.unusable.iter().any(|it| it.cause == Cause::Key);
    if is_sealed && worker.archive.key().is_none() {
        tracing::warn!(
            "the archive is encrypted, and this leader has no key; give it --encryption-key-file, \
             or, if you have turned encryption off, give all members a new --archive"
        );
    } else if let Some(repair) = failures_count.and_then(|count| repair_for(&probed, chain, count))
    {
        worker.requests.lock().repair = Some((chain.base.rank(), repair));
        worker.archive.wake.notify_one();
    }
    if let Some(failure) = probed.failure {
        return Err(Box::new(failure).into());
    }
    for error in &probed.unusable {
        tracing::warn!(%error, "other objects of the archive make up for a damaged one");
    }
    let revision = probed.reached.unwrap_or_default().revision;
    tracing::info!(revision, took = ?began.elapsed(), "read the archive back");
    Ok(())
}

fn repair_for(probed: &Probed, chain: &Chain, failures_count: u32) -> Option<Repair> {
    let cause = probed.unusable.last().map(|it| it.cause);
    match (cause, &probed.failure) {
        (None, None) => None,
        (None | Some(Cause::Absent), Some(_)) => Some(Repair::Survey),
        (Some(Cause::Content), Some(_)) => probed.reached.or(chain.head.start).map(Repair::Gap),
        // One failed request says little about the object.
        (Some(Cause::Storage), _) if failures_count == 0 => None,
        _ => Some(Repair::Base),
    }
}
