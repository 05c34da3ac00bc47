//! A leader that cannot commit, while others could, gives up leadership.
//!
//! Heartbeats are small and wait for no disk. So with a wrong MTU, or with hung disks among the
//! voters that the leader reaches, its followers start no election although nothing commits. Slow
//! disks and slow links are no such case.

use std::sync::Arc;

use crate::core::Core;
use crate::protocol::quorum::is_quorum;
use crate::state_machine::StateMachine;

/// Runs as long as the member.
pub(crate) async fn watch<S: StateMachine>(core: Arc<Core<S>>) {
    let mut resigned_looks = 0_usize;
    loop {
        tokio::time::sleep(core.config.election_timeout / 2).await;
        let stored = core.membership();
        for (id, _) in stored.nodes() {
            let is_failing = is_failing(&core, *id);
            let conditions = &core.shared.conditions;
            conditions.update(*id, |peer| peer.link.is_replication_failing = is_failing);
        }
        let has_resigned = core.followers.has_resigned(core.log_store.latest_term());
        resigned_looks = if has_resigned { resigned_looks + 1 } else { 0 };
        let target = if core.leading().is_some() {
            successor_if_stalled(&core).inspect(|_| {
                tracing::warn!(
                    "giving up leadership: a quorum answers heartbeats, but does not store log \
                     entries; check the MTU and the disks with `quoinctl endpoint links --cluster`"
                );
            })
        } else if has_resigned && resigned_looks.is_multiple_of(RETRY_LOOKS) {
            // openraft cannot take a transfer back, and only its own timer lets a leader campaign.
            // Any voter's campaign raises the term, which frees this member.
            let is_reached = |id: &u64| core.shared.conditions.report(*id).is_some();
            let reached: Vec<u64> = stored.voter_ids().filter(is_reached).collect();
            let turn = (resigned_looks / RETRY_LOOKS).checked_rem(reached.len());
            turn.map(|turn| reached[turn])
        } else {
            None
        };
        if let Some(target) = target {
            // A target that lacks entries does not take over. But a leader that hands over falls
            // silent, and the others elect one.
            let _ = core.raft.trigger().transfer_leader(target).await;
        }
    }
}

fn is_heard<S: StateMachine>(core: &Core<S>, peer: u64) -> bool {
    let answered = core.followers.answered(peer, core.log_store.latest_term());
    answered.is_some_and(|at| at.elapsed() < core.config.election_timeout)
}

fn is_failing<S: StateMachine>(core: &Core<S>, peer: u64) -> bool {
    core.shared.conditions.loses_large(peer)
        || (is_heard(core, peer) && core.followers.is_failing(peer))
}

fn successor_if_stalled<S: StateMachine>(core: &Core<S>) -> Option<u64> {
    let (own, timeout) = (core.shared.member_id, core.config.election_timeout);
    let stored = core.membership();
    let voters = stored.membership();
    let answers = |id| id == own || is_heard(core, id);
    let is_hung = |id| core.sync_time(id) >= Some(timeout * HUNG_TIMEOUTS);
    let stores = |id| answers(id) && !is_hung(id) && !is_failing(core, id);
    // A follower that is behind needs the leader's disk too.
    let is_stalled = is_quorum(voters, answers) && (is_hung(own) || !is_quorum(voters, stores));
    let could_lead = |id: &u64| {
        let report = core.shared.conditions.report(*id);
        is_heard(core, *id) && report.is_some_and(|report| report.has_other_quorum)
    };
    let successors = voters.voter_ids().filter(could_lead);
    let successor = successors.min_by_key(|id| core.rank(*id));
    successor.filter(|_| is_stalled)
}

/// Election timeouts of one sync from which on a disk is hung. A report of a working quorum allows
/// one, and can be two old, so disks that all hang at once move no leader.
const HUNG_TIMEOUTS: u32 = 4;
/// Looks after which a transfer that has had no effect is repeated.
const RETRY_LOOKS: usize = 6;
