//! The leader marks the revision with the cluster's time, each second in which it has moved.
//!
//! With an archive it also marks changes of leases and users. A later leader may have applied them
//! late, and would otherwise archive them under that time.

use std::time::Duration;

use futures_util::future::join_all;
use quoin_base::wall_time::JumpDetector;
use quoin_proto::quoinpb::{MemberAttributes, command::Request};
use quoin_state::cluster::TimeMark;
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

/// Corrects the marks of a diverged leader. Every member does this, since the next leader may have
/// restarted and forgotten them. A follower may be the wrong one itself, so it needs a witness.
async fn correct(replica: &Replica) {
    let corrections = || {
        if replica.is_in_doubt() {
            return Vec::new();
        }
        let confirmed_index = match replica.node.membership().len() {
            1 => u64::MAX,
            _ => replica.agreement.tally().equal_index,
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
    let (cluster, store) = (&replica.cluster, &replica.store);
    // A leader that still replays its log would mark a revision again, perhaps by a wrong clock.
    replica.gate.pass().await?;
    let mut last = cluster.last_mark();
    if last.is_some_and(|mark| mark.revision > store.revision()) {
        cluster.review_time_marks(store.revision(), replica.node.status().applied_index);
        last = cluster.last_mark();
    }
    let mut marked = last.map(|mark| mark.position());
    let mut known_rings = None;
    let last_write = || cluster.write_index(store.revision());
    let mut marked_write = last_write();
    let mut clock = JumpDetector::default();
    // The clock may go back before this term's first mark.
    clock.observe(replica.time().await);
    loop {
        // If this leader is wrong, a write that changed nothing here may have at the others.
        let may_have_missed = marked_write < last_write() && replica.is_in_doubt();
        if (marked < Some(store.newest_change()) || may_have_missed)
            && let Some((mut mark, write)) = current(replica).await
        {
            // The indexes order the marks of a revision, and a restart forgets the last change's.
            if let Some(last) = marked.filter(|it| it.revision == mark.revision) {
                mark.index = mark.index.max(last.index);
            }
            // Without this mark, a jump during a pause in the writes would leave no trace.
            let before = marked.zip(clock.observe(mark.time));
            // A proposal that has failed may have been applied. `current` has waited for that.
            let mut rings = known_rings.take().unwrap_or_else(|| cluster.mark_rings());
            let before =
                before.map(|(at, time)| rings.place(TimeMark::new(at, time), marked_write));
            let slots = before.into_iter().flatten().chain(rings.place(mark, write));
            if propose(replica, slots).await {
                (marked, marked_write) = (Some(mark.position()), write);
                known_rings = Some(rings);
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// A mark and its last write. Reads linearizably, because a deposed or replaying leader has an
/// outdated revision.
async fn current(replica: &Replica) -> Option<(TimeMark, Option<u64>)> {
    let started = replica.time().await;
    replica.gate.pass().await.ok()?;
    // In this order, so that a mark never has a revision from after its time.
    let position = replica.store.newest_change();
    let write = replica.cluster.write_index(position.revision);
    let time = replica.time().await;
    (time - started < READ_AGE_MAX).then_some((TimeMark::new(position, time), write))
}
