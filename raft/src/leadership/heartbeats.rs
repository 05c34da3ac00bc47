//! Heartbeats at their interval, and more time than that for the answers.
//!
//! openraft has one setting for both: who has not answered when the next heartbeat is due
//! does not count. Where a quorum is further away than that, or slower, a leader without
//! writes would have no followers: it would serve no linearizable read, and another one
//! would be elected every few seconds. So openraft is given the time for an answer as its
//! interval, and the heartbeats between are asked for here. It sends a follower the next one
//! when the last one is settled, so they do not pile up.

use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::type_config::TypeConfigExt;

use crate::core::Core;
use crate::protocol::types::TypeConfig;
use crate::state_machine::StateMachine;

/// How long the answer to a heartbeat may take, given the interval and the shortest election
/// timeout, all in milliseconds. openraft wants it to be less than the latter.
pub(crate) fn answer_max(interval: u64, election_min: u64) -> u64 {
    interval.max(election_min / 5 * 4)
}

/// Sends heartbeats while this member leads. Runs as long as the member.
pub(crate) async fn send<S: StateMachine>(core: Arc<Core<S>>) {
    let mut server = core.raft.server_metrics();
    loop {
        let leads = server.wait_until(|server| server.state.is_leader());
        if leads.await.is_err() || core.raft.trigger().heartbeat().await.is_err() {
            return;
        }
        TypeConfig::sleep(core.config.heartbeat_interval).await;
    }
}
