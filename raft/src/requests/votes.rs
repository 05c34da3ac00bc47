//! Answers to candidates.
//!
//! The pre-vote protects a leader that is in contact. The vote does not: its candidate has passed
//! a pre-vote and raised its term, so a refusal would only prolong the election. openraft's own
//! lease is far longer than the election timeout (see `run::raft_config`) and is bypassed in both.

use openraft::raft::{VoteRequest, VoteResponse};

use crate::core::Core;
use crate::core::quorum::ask_report;
use crate::protocol::types::{TypeConfig, hidden};
use crate::state_machine::StateMachine;
use crate::transport::Class;

type Answer = Result<VoteResponse<TypeConfig>, String>;

pub(super) async fn vote<S: StateMachine>(
    core: &Core<S>,
    mut request: VoteRequest<TypeConfig>,
) -> Answer {
    // openraft sets its lease aside for a transfer from the leader that it follows.
    let own = core.raft.with_raft_state(|state| *state.vote_ref()).await;
    request.leadership_transfer_from = own.ok();
    let (asked, its_last) = (request.vote, request.last_log_id);
    let committed = core.log_store.committed().min(core.log_store.last_id());
    let response = core.raft.vote(request).await;
    let response = response.map_err(|error| error.to_string())?;
    if response.vote_granted {
        // A member that forgot its vote in a crash could elect a second leader in that term.
        let saved = core.log_store.shared.state.lock().vote;
        let is_durable = saved.map_or(0, |it| it.leader_id.term) >= asked.leader_id.term;
        assert!(is_durable, "a vote was granted before it was saved");
        debug_assert!(
            its_last >= committed,
            "a leader would lack committed entries"
        );
    }
    Ok(response)
}

/// Changes nothing, and so waits for no disk.
pub(super) async fn pre_vote<S: StateMachine>(
    core: &Core<S>,
    request: VoteRequest<TypeConfig>,
) -> Answer {
    let candidate = request.vote.leader_id;
    look_for_lost_leader(core).await;
    let leader = core.contact.leader();
    let is_led = leader.is_some_and(|leader| leader != candidate.voted_for)
        || (core.is_leader() && core.leading().is_some());
    let vote = core.log_store.latest_vote().unwrap_or(request.vote);
    let last = core.log_store.last().as_ref().and_then(hidden);
    let is_open = candidate.term > vote.leader_id.term || request.vote == vote;
    if is_led && is_open {
        // The candidate would learn nothing from this member's vote.
        return Err("the leader is in contact".into());
    }
    let is_granted = is_open && request.last_log_id >= last;
    if is_granted && core.rank(candidate.voted_for) < core.rank(core.shared.member_id) {
        // Two candidates that granted each other's pre-vote would split the vote.
        let measured = core.quorum_delay() * 2;
        let time = core.config.heartbeat_interval + measured.min(core.config.election_timeout * 2);
        core.shared
            .defer(candidate.term, tokio::time::Instant::now() + time);
    }
    Ok(VoteResponse::new(vote, last, is_granted))
}

/// Dials a leader again that was given up after one failed dial. The candidate's request has got
/// through, so a leader that still cannot be reached is gone, and not the network.
async fn look_for_lost_leader<S: StateMachine>(core: &Core<S>) {
    let Some(leader) = core.contact.lost() else {
        return;
    };
    let link = core.link(leader, Class::Control);
    // TCP, TLS, the greeting and the probe take a round trip each.
    let limit = core.config.heartbeat_interval + core.round_trip() * 5;
    let report = tokio::time::timeout(limit, ask_report(&link)).await;
    if matches!(report, Ok(Ok(report)) if report.is_leading) && core.contact.lost().is_some() {
        core.contact.note(leader);
    }
}
