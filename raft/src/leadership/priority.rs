//! The leader hands over to the healthy, caught-up voter with the highest priority above its own.
//!
//! The voter must have been so without a break for a hold time. Each hand-over to it doubles that
//! time, so a member that fails whenever it leads costs few elections. The member that hands over
//! keeps the count, because the failing one may be restarting.

use std::collections::BTreeMap;
use std::sync::{Arc, atomic::Ordering};

use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::Instant;

use crate::core::{Core, membership};
use crate::protocol::types::LogId;
use crate::state_machine::StateMachine;

#[derive(Default)]
struct Candidate {
    healthy_since: Option<Instant>,
    /// The recent hand-overs to it.
    attempts: Vec<Instant>,
}

/// Runs as long as the member.
pub(crate) async fn run<S: StateMachine>(core: Arc<Core<S>>) {
    let (own, timeout) = (core.config.leader_priority, core.config.election_timeout);
    let mut candidates = BTreeMap::<u64, Candidate>::new();
    loop {
        let committed = core.log_store.committed();
        tokio::time::sleep(timeout / 2).await;
        let stored = core.membership();
        candidates.retain(|id, _| stored.membership().get_node(id).is_some());
        let is_kept = core.shared.keeps_leadership.load(Ordering::Relaxed);
        let leads = core.is_leader() && core.leading().is_some() && !is_kept;
        let mut best = None;
        for id in stored.voter_ids() {
            let candidate = candidates.entry(id).or_default();
            let attempts = &mut candidate.attempts;
            attempts.retain(|at| at.elapsed() < timeout * MEMORY_TIMEOUTS);
            if !leads || core.priority(id) <= Some(own) || !is_healthy(&core, id, committed) {
                candidate.healthy_since = None;
                continue;
            }
            let since = candidate.healthy_since.get_or_insert_with(Instant::now);
            if since.elapsed() >= timeout * hold_timeouts(own, attempts.len()) {
                best = best.max(Some((core.priority(id), id)));
            }
        }
        if let Some((priority, id)) = best
            && membership::hand_over(&core, |it| it == id).await.is_ok()
        {
            let candidate = candidates.entry(id).or_default();
            candidate.attempts.push(Instant::now());
            tracing::info!(
                to = format!("{id:x}"),
                priority,
                "handing leadership over to a member of higher priority"
            );
        }
    }
}

/// Whether the voter is ready, has a disk that is not far slower than a quorum's, and has
/// acknowledged what was `committed` at the last look.
fn is_healthy<S: StateMachine>(core: &Core<S>, id: u64, committed: Option<LogId>) -> bool {
    let sync_max = core.config.election_timeout / 4 + core.quorum_sync_time() * 2;
    let report = core.shared.conditions.report(id);
    let data = core.raft.data_metrics();
    let matched = || *data.borrow_watched().replication.as_ref()?.get(&id)?;
    report.is_some_and(|report| report.is_ready && report.sync < sync_max)
        && !core.handler.is_unfit(id)
        && matched() >= committed
}

/// The hold time in election timeouts, for a leader of priority `own`.
fn hold_timeouts(own: u8, attempts_count: usize) -> u32 {
    let doublings = attempts_count.checked_sub(usize::from(own == 0));
    doublings.map_or(0, |count| HOLD_TIMEOUTS << count.min(DOUBLINGS_MAX))
}

const HOLD_TIMEOUTS: u32 = 5;
const DOUBLINGS_MAX: usize = 6;
/// Election timeouts for which a hand-over counts as recent.
const MEMORY_TIMEOUTS: u32 = 1800;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hold_time_doubles_up_to_a_limit() {
        let holds = |own| [0, 1, 2, 99].map(|attempts| hold_timeouts(own, attempts));
        assert_eq!(holds(1), [5, 10, 20, 320]);
        assert_eq!(holds(0), [0, 5, 10, 320]);
    }
}
