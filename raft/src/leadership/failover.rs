//! Starts the election when the leader's process is gone, or when the leader is silent.
//!
//! openraft waits for the leader's lease (one election timeout) and then for a random half to
//! whole timeout more. This task campaigns earlier, in two cases:
//!
//! - A connection that carried the leader's messages has closed, and a dial to the leader fails.
//!   The follower releases the lease and campaigns at once.
//! - The lease has run out, and a quarter of a heartbeat interval more has passed. A follower
//!   that was paused itself waits for one and a half intervals.
//!
//! Every campaign begins with a pre-vote, which a voter grants only if its own lease is released
//! or over. So a minority with broken links cannot depose a leader. Voters take turns in the order
//! of their ids, which avoids split votes; one with a shorter log is refused and the next one wins.
//!
//! Safety does not depend on the lease: reads and lease renewals ask a quorum each time.

use std::sync::Arc;
use std::time::Duration;

use openraft::alias::InstantOf;
use openraft::raft::TransferLeaderRequest;
use openraft::type_config::TypeConfigExt;

use crate::core::Core;
use crate::protocol::types::{TypeConfig, Vote};
use crate::state_machine::StateMachine;
use crate::transport::{Class, LinkError};

/// A follower's view of its leader.
struct Following {
    vote: Vote,
    /// When the leader last renewed its lease here.
    renewed: InstantOf<TypeConfig>,
    /// The voters other than the leader, ascending.
    successors: Vec<u64>,
}

/// Runs as long as the member.
pub(crate) async fn run<S: StateMachine>(core: Arc<Core<S>>) {
    let (timeout, heartbeat) = (core.config.election_timeout, core.config.heartbeat_interval);
    let mut due = TypeConfig::now() + timeout;
    loop {
        let gone = tokio::select! {
            biased;
            leader = leader_gone(&core) => Some(leader),
            () = TypeConfig::sleep_until(due) => None,
        };
        let now = TypeConfig::now();
        let was_paused = now > due + heartbeat / 4;
        due = now + timeout;
        let Some(following) = following(&core).await else {
            continue;
        };
        let delay = if gone == Some(following.leader()) {
            release_lease(&core, following.vote).await;
            // The other followers need a moment to notice too.
            heartbeat / 10
        } else if now < following.renewed + timeout {
            due = following.renewed + timeout;
            continue;
        } else if was_paused {
            // If the whole machine stood still, the leader gets time for its next heartbeat.
            heartbeat * 3 / 2
        } else {
            heartbeat / 4
        };
        if campaign(&core, &following, delay).await {
            due = TypeConfig::now();
        }
    }
}

impl Following {
    fn leader(&self) -> u64 {
        self.vote.leader_id.voted_for
    }
}

/// `None` on a leader, during an election, and once consensus has stopped.
async fn following<S: StateMachine>(core: &Core<S>) -> Option<Following> {
    let own = core.shared.member_id;
    let read = core.raft.with_raft_state(move |state| {
        let vote = *state.vote_ref();
        let leader = vote.leader_id.voted_for;
        let voters = state.membership_state.effective().voter_ids();
        let mut successors: Vec<u64> = voters.filter(|id| *id != leader).collect();
        successors.sort_unstable();
        let renewed = state.vote_last_modified()?;
        (vote.committed && leader != own).then_some(Following {
            vote,
            renewed,
            successors,
        })
    });
    read.await.ok()?
}

/// Resolves to the leader once its connection has closed and a dial to it has failed. Any failure
/// counts, because a proxy before a dead process accepts and closes instead of refusing.
async fn leader_gone<S: StateMachine>(core: &Core<S>) -> u64 {
    loop {
        let leader = core.contact.disconnected().await;
        let link = core.link(leader, Class::Control);
        match link.ping().await {
            Err(LinkError::NotSent(_)) if core.contact.lose(leader) => return leader,
            // A process that is exiting closes its sockets one after the other.
            Ok(()) => {
                let pause = core.config.heartbeat_interval;
                let _ = TypeConfig::timeout(pause, link.disconnected()).await;
            }
            Err(_) => {}
        }
        TypeConfig::sleep(REDIAL_PAUSE).await;
    }
}

/// Lets this member grant votes at once. openraft has no call for that, but every member releases
/// the lease at a leadership transfer, and a transfer to the leader itself does nothing else.
async fn release_lease<S: StateMachine>(core: &Core<S>, vote: Vote) {
    core.contact.note_release(vote.leader_id.term);
    let transfer = TransferLeaderRequest::new(vote, vote.leader_id.voted_for, None);
    // Fails only once consensus has stopped.
    let _ = core.raft.handle_transfer_leader(transfer).await;
}

/// Starts a pre-vote at each of this member's turns, the first turn coming after `delay`. Returns
/// true when the vote changes or the leader is back. Gives up two election timeouts after the last
/// contact, when the leases of all voters are long over: then openraft's timer takes over.
async fn campaign<S: StateMachine>(core: &Core<S>, lost: &Following, delay: Duration) -> bool {
    let turn = core.config.heartbeat_interval / 2;
    let turns = |count: usize| turn * u32::try_from(count).unwrap_or(1);
    let own = core.shared.member_id;
    let Some(place) = lost.successors.iter().position(|id| *id == own) else {
        return false;
    };
    let mut pause = delay + turns(place);
    while TypeConfig::now() < lost.renewed + core.config.election_timeout * 2 {
        TypeConfig::sleep(pause).await;
        let vote = following(core).await.map(|now| now.vote);
        if vote != Some(lost.vote) || core.contact.is_recent(lost.leader()) {
            return true;
        }
        if !core.shared.stands() || core.raft.trigger().elect(true).await.is_err() {
            return false;
        }
        pause = turns(lost.successors.len());
    }
    false
}

/// Pause between two dials to a leader whose connection has closed.
const REDIAL_PAUSE: Duration = Duration::from_millis(2);
