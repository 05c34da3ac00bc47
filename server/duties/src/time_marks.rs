//! The leader marks the revision with its clock, each second in which the revision has moved.
//!
//! With an archive it also marks changes of leases and users. A later leader may have applied them
//! late, and would otherwise archive them under that time.

use std::time::Duration;

use futures_util::future::join_all;
use quoin_base::wall_time::JumpDetector;
use quoin_proto::quoinpb::{MemberAttributes, command::Request};
use quoin_state::cluster::{TimeMark, unix_milliseconds};
use quoin_state::replica::{Phases, Replica, TaskResult};

const INTERVAL: Duration = Duration::from_secs(1);
/// Milliseconds after which a linearizable read is too old to be marked.
const READ_AGE_MAX: i64 = 3000;

/// Runs until dropped.
pub(super) async fn run(replica: Replica) {
    let terms = replica.terms(Phases::Seeded);
    let marking = terms.while_leading("time marks", |_term| mark(&replica));
    tokio::join!(marking, correct(&replica));
}

/// Lowers the marks of a diverged leader. Every member does this, because the next leader may have
/// restarted and forgotten them. A follower may be the wrong one itself, so it needs a witness.
async fn correct(replica: &Replica) {
    let corrections = || {
        let (agreement, alarms) = (&replica.agreement, &replica.alarms);
        if agreement.is_disputed() || alarms.is_tied() || replica.quarantine.is_active() {
            return Vec::new();
        }
        let confirmed_index = match replica.node.membership().len() {
            1 => u64::MAX,
            _ => agreement.tally().equal_index,
        };
        replica.cluster.time_mark_corrections(confirmed_index)
    };
    loop {
        // The entries that this member lacks may have later marks for the same slots.
        if !corrections().is_empty() && replica.gate.pass().await.is_ok() {
            propose(replica, corrections()).await;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Whether all were applied.
async fn propose(replica: &Replica, slots: impl IntoIterator<Item = MemberAttributes>) -> bool {
    let propose = |slot| replica.proposer.propose(Request::MemberAttributes(slot));
    let results = join_all(slots.into_iter().map(propose)).await;
    results.iter().all(Result::is_ok)
}

async fn mark(replica: &Replica) -> TaskResult {
    let last = || replica.cluster.timeline().last_position();
    if last().is_some_and(|it| it.revision > replica.store.revision()) {
        // Apply publishes a mark before the revision of its batch.
        replica.gate.pass().await?;
        let index = replica.node.status().applied_index;
        (replica.cluster).review_time_marks(replica.store.revision(), index);
    }
    let mut marked = last();
    let mut clock = JumpDetector::default();
    loop {
        if marked < Some(replica.store.newest_change())
            && let Some(mark) = current(replica).await
        {
            // Without this mark, a jump during a pause in the writes would leave no trace.
            let before = marked.zip(clock.observe(mark.time));
            let before = before.map(|(position, time)| TimeMark::new(position, time));
            let slots = before
                .into_iter()
                .chain([mark])
                .flat_map(TimeMark::attributes);
            if propose(replica, slots).await {
                marked = Some(mark.position());
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Reads linearizably, because a deposed or replaying leader has an outdated revision.
async fn current(replica: &Replica) -> Option<TimeMark> {
    let started = unix_milliseconds();
    replica.gate.pass().await.ok()?;
    // In this order, so that a mark never has a revision from after its time.
    let (position, time) = (replica.store.newest_change(), unix_milliseconds());
    (time - started < READ_AGE_MAX).then_some(TimeMark::new(position, time))
}
