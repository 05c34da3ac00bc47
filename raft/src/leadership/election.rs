//! The election timer. openraft's own is off, because its timeouts cannot change while it runs.
//!
//! A member campaigns in three cases:
//!
//! - A connection that carried the leader's messages has closed, and a dial to the leader fails.
//! - The leader has been silent for an election timeout.
//! - An election has had the time that the measured links and disks need, and has no winner.
//!
//! Every campaign begins with a pre-vote (`requests::votes`), so a minority with broken links
//! cannot depose a leader. Voters take turns by priority and id, which avoids split votes; one
//! with a shorter log is refused and the next one wins.
//!
//! A member whose state is in doubt does not stand, but its log may be the only complete one. So
//! it campaigns after a long time without a leader, and hands over once another member has its log.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use openraft::raft::TransferLeaderRequest;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::core::Core;
use crate::protocol::types::{FOUNDING_TERM, Vote};
use crate::state_machine::StateMachine;
use crate::transport::{Class, LinkError};

/// Runs as long as the member. The first founder of a cluster campaigns without waiting.
pub(crate) async fn run<S: StateMachine>(core: Arc<Core<S>>, is_first_founder: bool) {
    let mut votes = core.log_store.watch_vote();
    let mut timer = Timer {
        core: &core,
        last_led: Instant::now(),
        last_led_term: core.log_store.latest_term().max(FOUNDING_TERM),
    };
    loop {
        votes.mark_unchanged();
        // openraft answers when it has saved the vote.
        let Ok(vote) = core.raft.with_raft_state(|state| *state.vote_ref()).await else {
            return;
        };
        let leads = leader_of(vote) == Some(core.shared.member_id);
        let is_eager = is_first_founder && vote.leader_id.term <= FOUNDING_TERM;
        tokio::select! {
            biased;
            _ = votes.changed() => {}
            never = timer.watch(vote, is_eager), if !leads => match never {},
        }
        if vote.committed {
            (timer.last_led, timer.last_led_term) = (Instant::now(), vote.leader_id.term);
        }
    }
}

fn leader_of(vote: Vote) -> Option<u64> {
    vote.committed.then_some(vote.leader_id.voted_for)
}

struct Timer<'a, S: StateMachine> {
    core: &'a Core<S>,
    /// When this member last had a leader, and in which term.
    last_led: Instant,
    last_led_term: u64,
}

impl<S: StateMachine> Timer<'_, S> {
    /// Campaigns whenever there is no leader, while this member's vote is `vote`.
    async fn watch(&mut self, vote: Vote, is_eager: bool) -> Infallible {
        let core = self.core;
        let mut began = (!is_eager).then(Instant::now);
        loop {
            let delay = tokio::select! {
                biased;
                // The other followers need a moment to notice too.
                () = leader_gone(core, leader_of(vote)) => core.config.heartbeat_interval / 10,
                delay = self.silence(vote, began.take()) => delay,
            };
            tokio::select! {
                biased;
                () = core.contact.regained() => {}
                never = self.campaign(vote, delay) => match never {},
            }
        }
    }

    /// Waits for the end of the election that `began`, and for the silence of its winner. Returns
    /// the delay before the first turn.
    async fn silence(&mut self, vote: Vote, began: Option<Instant>) -> Duration {
        let (core, heartbeat) = (self.core, self.core.config.heartbeat_interval);
        while let Some(began) = began
            && !(vote.committed && core.contact.leader().is_some())
            && let Some(left) = self.election_time(vote).checked_sub(began.elapsed())
            && !left.is_zero()
        {
            sleep(left.min(heartbeat)).await;
        }
        let mut delay = Duration::ZERO;
        while let Some(leader) = core.contact.leader() {
            self.last_led = Instant::now();
            let due = core.contact.silent_at(leader);
            sleep_until(due).await;
            // If the whole machine stood still, the leader gets time for its next heartbeat.
            delay = match due.elapsed() > heartbeat / 4 {
                true => heartbeat * 3 / 2,
                false => heartbeat / 4,
            };
        }
        delay
    }

    /// How long an election may take from a saved vote to the winner's first heartbeat. Each
    /// election without a winner adds time, in case the measurements are too low.
    fn election_time(&self, vote: Vote) -> Duration {
        let (core, timeout) = (self.core, self.core.config.election_timeout);
        let failed = vote.leader_id.term.saturating_sub(self.last_led_term + 1);
        let margin = timeout / 2 * (1 + u32::try_from(failed.min(FAILURES_MAX)).unwrap_or(0));
        let measured = core.round_trip() * 2 + core.quorum_sync_time() * 3;
        (margin + measured).min(timeout * ELECTION_TIMEOUTS_MAX)
    }

    /// Starts a pre-vote at each of this member's turns.
    async fn campaign(&self, vote: Vote, delay: Duration) -> Infallible {
        let (core, timeout) = (self.core, self.core.config.election_timeout);
        let (first, _) = self.turns(vote);
        sleep(delay + first).await;
        let (began, mut has_warned) = (Instant::now(), false);
        loop {
            let is_last_resort =
                !core.shared.stands() && self.last_led.elapsed() >= timeout * LAST_RESORT_TIMEOUTS;
            if is_last_resort && !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(
                    "nobody else is elected: standing for election until another member has \
                     everything that is in the log here"
                );
            }
            // The log lacks the snapshot's entries until the install ends. Voters on old volumes
            // would elect it all the same, and it would then write other entries in their place.
            if (core.shared.stands() || is_last_resort) && !core.stages.is_installing() {
                start_pre_vote(core, vote).await;
            }
            let (_, round) = self.turns(vote);
            let is_hopeless = began.elapsed() > timeout * EAGER_TIMEOUTS;
            sleep(round + timeout / 2 * u32::from(is_hopeless)).await;
        }
    }

    /// The time until this member's first turn, and that between two of its turns.
    fn turns(&self, vote: Vote) -> (Duration, Duration) {
        let (core, own) = (self.core, self.core.shared.member_id);
        let stored = core.membership();
        let voters = stored.voter_ids();
        let successors: Vec<u64> = voters.filter(|id| Some(*id) != leader_of(vote)).collect();
        let place = successors
            .iter()
            .filter(|id| core.rank(**id) < core.rank(own));
        // A turn lasts until the others have the candidate's request for their votes.
        let measured = core.quorum_delay();
        let turn = core.config.heartbeat_interval / 2 + measured.min(core.config.election_timeout);
        let turns = |count: usize| turn * u32::try_from(count).unwrap_or(1);
        (turns(place.count()), turns(successors.len().max(1)))
    }
}

/// Has no effect on a learner. Both calls fail only once consensus has stopped.
async fn start_pre_vote<S: StateMachine>(core: &Core<S>, vote: Vote) {
    if let Some(leader) = leader_of(vote) {
        // openraft starts none under a leader's lease. It releases the lease at a leadership
        // transfer, and a transfer to the leader itself does nothing else.
        let transfer = TransferLeaderRequest::new(vote, leader, None);
        let _ = core.raft.handle_transfer_leader(transfer).await;
    }
    let _ = core.raft.trigger().elect(true).await;
}

/// Resolves once the leader's connection has closed and a dial to it has failed. Any failure
/// counts, because a proxy before a dead process accepts and closes instead of refusing.
async fn leader_gone<S: StateMachine>(core: &Core<S>, leader: Option<u64>) {
    loop {
        let closed = core.contact.disconnected().await;
        let link = core.link(closed, Class::Control);
        match link.ping().await {
            // The end of an earlier leader does not cut an election short.
            Err(LinkError::NotSent(_)) if core.contact.lose(closed) && Some(closed) == leader => {
                return;
            }
            // A process that is exiting closes its sockets one after the other.
            Ok(()) => drop(timeout(core.config.heartbeat_interval, link.disconnected()).await),
            Err(_) => {}
        }
        sleep(REDIAL_PAUSE).await;
    }
}

/// The longest election, in election timeouts.
pub(crate) const ELECTION_TIMEOUTS_MAX: u32 = 30;
/// Elections without a winner that prolong the next one.
const FAILURES_MAX: u64 = 5;
/// Election timeouts after which a campaign slows down.
const EAGER_TIMEOUTS: u32 = 5;
/// Election timeouts without a leader after which a member stands whose state is in doubt.
const LAST_RESORT_TIMEOUTS: u32 = 10;
/// Pause between two dials to a leader whose connection has closed.
const REDIAL_PAUSE: Duration = Duration::from_millis(2);
