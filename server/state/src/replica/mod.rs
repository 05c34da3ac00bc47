//! A running member as its background tasks see it, and the one way to run a task while it leads.

mod calls;
mod survivor;
mod terms;
mod time;

use std::{ops::Deref, time::Duration};

use quoin_base::{budget::Client, cluster_clock::ClusterClock, task_set::TaskSet};
use quoin_proto::quoinpb::{StateHashBegin, command::Request};
use quoin_proto::{etcdserverpb::Member, quoinapipb::MovePhase};
use quoin_raft::{Node, Quorums};
use tokio::sync::watch;

use crate::agreement::{Quarantine, Subject, Vote};
use crate::apply::{CompactionWatch, State};
use crate::cluster::Feature;
use crate::proposal::{Applied, Envelope, LeaderView, ProposalError, Proposer, ReadGate};
pub use calls::{CallError, LEADER_RETRY_PAUSE, Tag};
pub use survivor::SurvivorNote;
pub use terms::{Phases, TaskResult, Terms};

/// Members before 0.12.16 answer a question only if their digest differs.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(10);

/// The parts of a running member. Cheap to clone, and dereferences to its [`State`].
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the types describe the fields")]
pub struct Replica {
    pub cluster_id: u64,
    pub member_id: u64,
    pub state: State,
    pub applied: Applied,
    pub quarantine: Quarantine,
    pub compaction: CompactionWatch,
    pub node: Node,
    pub proposer: Proposer,
    pub gate: ReadGate,
    pub clock: ClusterClock,
    /// A leader in quarantine is none here.
    pub leader: watch::Receiver<LeaderView>,
    pub quota_bytes: Option<u64>,
    /// The member has `--follow`.
    pub has_source: bool,
    pub tasks: TaskSet,
}

impl Deref for Replica {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl Replica {
    /// The terms in which this member leads while its cluster is in one of `phases`.
    pub fn terms(&self, phases: Phases) -> Terms {
        Terms::of(self, phases)
    }

    /// Puts a digest or hash of this member into the log, and waits until it is applied here.
    ///
    /// # Errors
    /// As [`Proposer::propose`].
    pub async fn vote(&self, vote: Vote, subject: Subject) -> Result<(), ProposalError> {
        let command = Envelope::vote(vote, subject);
        let (reply, _times) = self.proposer.submit(Client::INTERNAL, command).await?;
        Ok(reply.map(drop)?)
    }

    /// Has all members hash what they store, and compare that in the background.
    ///
    /// # Errors
    /// As [`Proposer::propose`].
    pub async fn begin_hash(&self) -> Result<(), ProposalError> {
        let begin = Request::StateHashBegin(StateHashBegin {});
        self.proposer.propose(begin).await.map(drop)
    }

    /// Whether this member's state is wrong, or may be: a difference is open or ended in a tie.
    pub fn is_in_doubt(&self) -> bool {
        self.agreement.is_disputed() || self.alarms.is_tied() || self.quarantine.is_active()
    }

    /// Asks the other members whether they object to this member's state. A leader does so before
    /// it commits a verdict that rests on that state and would outlast a repair.
    pub async fn is_undisputed(&self) -> bool {
        if self.node.membership().len() <= 1 {
            return true;
        }
        if let Some(own) = self.agreement.own(self.member_id) {
            for vote in [own, own.as_question()] {
                if self.vote(vote, Subject::Digest).await.is_err() {
                    return false;
                }
            }
            let is_equal = || self.agreement.tally().equal_index >= own.index;
            let answered = self.applied.wait_until(|| is_equal() || self.is_in_doubt());
            let _ = tokio::time::timeout(ANSWER_WAIT_MAX, answered).await;
        }
        !self.is_in_doubt()
    }

    /// The term in which this member leads.
    pub fn term(&self) -> Option<u64> {
        let view = *self.leader.borrow();
        (view.leader == Some(self.member_id)).then_some(view.term)
    }

    /// The phase of the move, except that an empty cluster with a source seeds from its start.
    pub fn phase(&self) -> MovePhase {
        // In this order, because a seed sets the phase before it adds keys.
        let awaits_seed = self.has_source && self.is_empty();
        match self.moving.mark().phase() {
            MovePhase::None if awaits_seed => MovePhase::Seeding,
            phase => phase,
        }
    }

    /// The phase, unless the cluster takes writes. Takes no lock then.
    #[inline]
    pub fn closed_phase(&self) -> Option<MovePhase> {
        if (!self.has_source || self.store.revision() > 1) && self.moving.takes_writes() {
            return None;
        }
        Some(self.phase()).filter(|phase| !matches!(phase, MovePhase::None | MovePhase::Open))
    }

    /// The members as clients see them. Those of the state that answers reads: the node knows
    /// of an installed snapshot a moment after its readers go on.
    pub fn members(&self) -> Vec<Member> {
        let membership = self.backend.read().membership();
        let known = membership.and_then(|encoded| Quorums::decode(&encoded).ok());
        let members = known.map_or_else(|| self.node.membership(), |known| known.members);
        self.cluster.members(members)
    }

    /// Succeeds if every member can apply commands that use `feature`.
    ///
    /// # Errors
    /// The members whose release lacks it, at least one.
    pub fn require(&self, feature: Feature) -> Result<(), Vec<Member>> {
        let mut outdated = self.members();
        outdated.retain(|member| self.cluster.lacks(member, feature));
        outdated.is_empty().then_some(()).ok_or(outdated)
    }
}
