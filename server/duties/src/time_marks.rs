//! The leader marks the revision with its clock, each second in which the revision has moved.
//!
//! With an archive it also marks changes of leases and users. A later leader may have applied them
//! late, and would otherwise archive them under that time.

use std::time::Duration;

use futures_util::future::join_all;
use quoin_base::wall_time::JumpDetector;
use quoin_proto::quoinpb::command::Request;
use quoin_state::cluster::{TimeMark, unix_milliseconds};
use quoin_state::replica::{Phases, Replica, TaskResult};

const INTERVAL: Duration = Duration::from_secs(1);
/// Milliseconds after which a linearizable read is too old to be marked.
const READ_AGE_MAX: i64 = 3000;

/// Runs until dropped.
pub(super) async fn run(replica: Replica) {
    let terms = replica.terms(Phases::Seeded);
    terms
        .while_leading("time marks", |_term| mark(&replica))
        .await;
}

async fn mark(replica: &Replica) -> TaskResult {
    let mut marked = replica.cluster.timeline().last_position();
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
            let propose = |slot| replica.proposer.propose(Request::MemberAttributes(slot));
            if join_all(slots.map(propose)).await.iter().all(Result::is_ok) {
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
