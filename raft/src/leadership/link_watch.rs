//! A leader whose heartbeats arrive, but whose entries do not, gives up leadership.
//!
//! That is what a wrong MTU does. The followers hear their leader and start no election, yet
//! nothing commits. Slow disks and slow links are no such case: they break no stream.

use std::sync::Arc;

use crate::core::Core;
use crate::protocol::quorum::is_quorum;
use crate::state_machine::StateMachine;

/// Runs as long as the member.
pub(crate) async fn watch<S: StateMachine>(core: Arc<Core<S>>) {
    let (own, timeout) = (core.shared.member_id, core.config.election_timeout);
    loop {
        tokio::time::sleep(timeout / 2).await;
        let (stored, term) = (core.membership(), core.log_store.latest_term());
        let is_heard = |id| {
            let answered = core.followers.answered(id, term);
            answered.is_some_and(|at| at.elapsed() < timeout)
        };
        let is_failing = |id| is_heard(id) && core.followers.is_failing(id);
        for (id, _) in stored.nodes() {
            core.shared.conditions.update(*id, |peer| {
                peer.link.is_replication_failing = is_failing(*id);
            });
        }
        let can_commit = |id| id == own || (is_heard(id) && !is_failing(id));
        let others_could = is_quorum(stored.membership(), is_heard);
        if core.leading().is_none() || !others_could || is_quorum(stored.membership(), can_commit) {
            continue;
        }
        let heard = stored.voter_ids().filter(|id| is_heard(*id));
        if let Some(target) = heard.max_by_key(|id| core.priority(*id)) {
            tracing::warn!(
                "giving up leadership: heartbeats reach a quorum, but log entries do not; check \
                 the MTU of this host, and see `quoinctl endpoint links --cluster`"
            );
            // The target lacks entries and will not take over. But a leader that hands over falls
            // silent, and the others elect one.
            let _ = core.raft.trigger().transfer_leader(target).await;
        }
    }
}
