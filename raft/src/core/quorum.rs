//! Confirms a leader with a quorum without waiting for disks, and derives a quorum's delays.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::async_runtime::watch::WatchReceiver;

use super::Core;
use crate::protocol::quorum::{is_quorum, reached_by_quorum};
use crate::protocol::report::{DEFAULT_PRIORITY, Report};
use crate::protocol::rpc;
use crate::protocol::types::{StoredMembership, Vote};
use crate::replication::followers::Question;
use crate::state_machine::StateMachine;
use crate::transport::frame::Kind;
use crate::transport::{Class, Link, LinkError};

impl<S: StateMachine> Core<S> {
    /// The newest membership in the log.
    pub(crate) fn membership(&self) -> Arc<StoredMembership> {
        let server = self.raft.server_metrics();
        Arc::clone(&server.borrow_watched().membership_config)
    }

    /// The vote under which this member leads, until it hands over or sees a later term. Unlike
    /// [`Self::is_leader`], it does not depend on contact with a quorum.
    pub(crate) fn leading(&self) -> Option<Vote> {
        let vote = self.log_store.latest_vote()?;
        let is_elected = vote.committed && vote.leader_id.voted_for == self.shared.member_id;
        let has_resigned = self.followers.has_resigned(vote.leader_id.term);
        (is_elected && !has_resigned && self.raft.is_leader()).then_some(vote)
    }

    /// Sends an empty heartbeat. True if the peer had seen no later term when it arrived.
    pub(crate) async fn confirm(&self, peer: u64, vote: Vote) -> bool {
        let question = Question::new(vote.leader_id.term);
        let (head, body) = rpc::encode_append(&rpc::empty_append(vote, None));
        let link = self.link(peer, Class::Control);
        if link.is_connected() && !link.has_extensions() {
            // An older peer queues each one behind its disk, so a silent one gets only openraft's.
            let limit = self.config.election_timeout * 2;
            if self.followers.is_overdue(peer, vote.leader_id.term, limit) {
                return false;
            }
        }
        match link.call(Kind::Heartbeat, head, body).await {
            Ok(frame) if frame.kind == Kind::HeartbeatReply => {
                let answer = rpc::decode_append_result(frame.payload);
                answer.is_ok_and(|answer| self.followers.note(peer, question, &answer))
            }
            _ => false,
        }
    }

    /// Whether a quorum says yes. This member and `granted` are not asked.
    pub(crate) async fn ask_quorum<F: Future<Output = bool>>(
        &self,
        granted: Option<u64>,
        ask: impl Fn(u64) -> F,
    ) -> bool {
        let stored = self.membership();
        let mut granted: Vec<u64> = granted.into_iter().chain([self.shared.member_id]).collect();
        let suffice = |ids: &[u64]| is_quorum(stored.membership(), |id| ids.contains(&id));
        if suffice(&granted) {
            return true;
        }
        let mut answers = FuturesUnordered::new();
        for id in stored.voter_ids().filter(|id| !granted.contains(id)) {
            let answer = ask(id);
            answers.push(async move { answer.await.then_some(id) });
        }
        while let Some(answer) = answers.next().await {
            granted.extend(answer);
            if suffice(&granted) {
                return true;
            }
        }
        false
    }

    /// Whether `peer` has answered this leader within an election timeout.
    pub(crate) fn is_heard(&self, peer: u64) -> bool {
        let answered = self.followers.answered(peer, self.log_store.latest_term());
        answered.is_some_and(|at| at.elapsed() < self.config.election_timeout)
    }

    /// False if a quorum of followers cannot send requests to this leader, but could to each other.
    pub(crate) fn is_reachable(&self) -> bool {
        let complains = |id| {
            let report = self.shared.conditions.report(id);
            self.is_heard(id) && report.is_some_and(|it| it.misses_leader && it.has_other_quorum)
        };
        !is_quorum(self.membership().membership(), complains)
    }

    /// The round trip to the farthest voter that answers.
    pub(crate) fn round_trip(&self) -> Duration {
        let stored = self.membership();
        self.shared.conditions.round_trip_max(stored.voter_ids())
    }

    /// A member's latest sync time, unless it does not answer.
    pub(crate) fn sync_time(&self, member: u64) -> Option<Duration> {
        match member == self.shared.member_id {
            true => Some(self.log_store.sync_time()),
            false => Some(self.shared.conditions.report(member)?.sync),
        }
    }

    /// The sync time of the slowest disk in the fastest quorum; without a quorum, of this one.
    pub(crate) fn quorum_sync_time(&self) -> Duration {
        let own = self.log_store.sync_time();
        let sync = |id| self.sync_time(id).map(Reverse);
        reached_by_quorum(self.membership().membership(), sync).map_or(own, |time| time.0)
    }

    /// The time that a quorum takes at present to answer a request that needs a sync.
    pub(crate) fn quorum_delay(&self) -> Duration {
        self.round_trip() + self.quorum_sync_time()
    }

    /// Candidates go in ascending order of this.
    pub(crate) fn rank(&self, member: u64) -> (Reverse<u8>, u64) {
        let priority = self.priority(member).unwrap_or(DEFAULT_PRIORITY);
        (Reverse(priority), member)
    }

    /// A member's priority, unless it does not answer.
    pub(crate) fn priority(&self, member: u64) -> Option<u8> {
        match member == self.shared.member_id {
            true => Some(self.config.leader_priority),
            false => Some(self.shared.conditions.report(member)?.priority),
        }
    }
}

/// Asks a peer about itself, connecting if need be.
pub(crate) async fn ask_report(link: &Link) -> Result<Report, LinkError> {
    let answer = link.call(Kind::Probe, Bytes::new(), Vec::new()).await?;
    match answer.kind {
        Kind::Pong => Ok(Report::OF_OLDER_RELEASE),
        _ => Report::decode(answer.payload).map_err(|error| LinkError::Lost(error.to_string())),
    }
}
