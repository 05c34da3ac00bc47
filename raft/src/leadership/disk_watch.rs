//! A leader whose disk hangs gives up leadership.
//!
//! Followers can commit without the leader's own disk, so a leader with a disk
//! that does not answer could lead for ever: it could not save a vote, it would
//! keep everything in memory, and what it commits would be on one disk less than
//! the cluster has. A write of the log that takes longer than the election timeout
//! costs it the leadership, as silence towards its followers would. It tells the
//! best follower to take over, again and again until one has.
//!
//! Not where the quorum needs this disk, or where the others are about as slow: then an election
//! would only add its own syncs to the wait.
//!
//! The member cannot lead again before its disk answers: a vote must be durable.

use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::type_config::TypeConfigExt;

use crate::core::{Core, membership};
use crate::protocol::types::{TypeConfig, shown};
use crate::state_machine::StateMachine;

/// Looks per election timeout at what the disk is doing.
const LOOKS_PER_TIMEOUT: u32 = 4;

/// Runs as long as the member. Each look also refreshes [`crate::Node::commit_delay`].
pub(crate) async fn watch<S: StateMachine>(core: Arc<Core<S>>) {
    let bound = core.config.election_timeout;
    let mut is_stalled = false;
    loop {
        TypeConfig::sleep(bound / LOOKS_PER_TIMEOUT).await;
        let writing_for = core.log_store.writing_for();
        let is_over = writing_for >= bound;
        if is_over && !is_stalled {
            core.metrics().disk_stalls.add(1);
            let directory = core.config.wal.directory.display();
            tracing::warn!(
                wal_dir = %directory,
                took = ?writing_for,
                is_leader = core.is_leader(),
                "the disk of the log does not answer; a leader that can be spared hands over"
            );
        } else if is_stalled && !is_over {
            tracing::info!("the disk of the log answers again");
        }
        is_stalled = is_over;
        let delay = core.round_trip() + core.log_store.sync_time_min();
        core.shared.conditions.set_delay(delay);
        let is_slower = is_over && writing_for >= core.quorum_sync_time() * 2;
        if is_slower && core.is_leader() && can_be_spared(&core) {
            match membership::hand_over(&core, None).await {
                Ok(target) => tracing::warn!(
                    to = format!("{target:x}"),
                    "handing leadership over because of the disk"
                ),
                Err(error) => tracing::warn!(%error, "nobody to hand leadership over to"),
            }
        }
    }
}

/// Whether the others have committed what is not on the disk here.
fn can_be_spared<S: StateMachine>(core: &Core<S>) -> bool {
    let committed = core.raft.data_metrics().borrow_watched().local_committed;
    committed.map_or(0, |id| shown(&id).index) > core.log_store.durable().index()
}
