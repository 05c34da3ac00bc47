//! Linearizable reads: the position that a member must have applied before it serves them.
//!
//! The leader needs a quorum of members that had seen no later term at some moment after the
//! read began. It is one itself. A follower that asks is another, because its request carries its
//! term. With three voters that is enough; otherwise the leader sends empty heartbeats. Rounds
//! overlap, and the caller paces them.
//! Sources: Raft dissertation, section 6.4; docs/decisions/0007-one-round-trip.md.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use openraft::async_runtime::watch::WatchReceiver;
use quoin_failpoint::{failpoint, planted};
use tokio::{sync::mpsc, time::timeout};

use super::forward::RETRY_MIN;
use crate::{
    core::Core,
    leader_view::ReadRequest,
    protocol::{
        entry_codec::Reader,
        rpc::Forwarded,
        types::{self, log_id, shown},
    },
    state_machine::{LogId, StateMachine},
    transport::{Class, frame::Kind},
};

impl<S: StateMachine> Core<S> {
    /// Starts one round for all requests that are queued.
    pub(crate) async fn read_loop(self: Arc<Self>, mut queue: mpsc::Receiver<ReadRequest>) {
        let mut waiting = Vec::new();
        while queue.recv_many(&mut waiting, REQUESTS_MAX).await > 0 {
            tokio::spawn(Arc::clone(&self).serve_reads(std::mem::take(&mut waiting)));
        }
    }

    /// Repeats the round until it succeeds or nobody waits.
    async fn serve_reads(self: Arc<Self>, waiting: Vec<ReadRequest>) {
        let counts = waiting.iter().map(|request| request.readers_count);
        let count = counts.fold(0, u32::saturating_add);
        let mut wait = RETRY_MIN;
        while waiting.iter().any(|request| !request.reply.is_closed()) {
            let round = match self.is_leader() {
                true => self.lead_read(None).await.map(|last| shown(&last)),
                false => self.forward_read(count).await,
            };
            self.count_round(count, round.is_ok());
            if let Ok(position) = round {
                for request in waiting {
                    let _ = request.reply.send(position);
                }
                return;
            }
            wait = self.back_off(wait).await;
        }
    }

    fn count_round(&self, readers_count: u32, is_served: bool) {
        self.metrics().read_index_rounds.add(1);
        match is_served {
            true => self.metrics().read_index_served.add(readers_count.into()),
            false => self.metrics().read_index_failures.add(1),
        }
    }

    /// The last entry that any member may have applied. `asker` is a follower and its term.
    async fn lead_read(&self, asker: Option<(u64, u64)>) -> Result<types::LogId, String> {
        let vote = self.leading().ok_or("not the leader")?;
        let term = vote.leader_id.term;
        failpoint!("raft-read-index-before-quorum", |text| Err(text));
        let committed_before = self.log_store.committed();
        // Until an entry of this term is committed, the commit index may be behind.
        let mut last = self.committed(log_id(term, 0)).await?;
        if !planted!("raft-read-behind-announced") {
            last = last.max(self.followers.announcements.exposed().unwrap_or(last));
        }
        debug_assert!(Some(last) >= committed_before, "a read would miss a write");
        if planted!("raft-read-without-quorum") {
            return Ok(last);
        }
        let granted = asker.and_then(|(id, its_term)| (its_term <= term).then_some(id));
        let mut leadership = self.shared.leadership.subscribe();
        let deposed = async { drop(leadership.wait_for(|now| !now.is_leader).await) };
        let asked = self.ask_quorum(granted, |peer| self.confirm(peer, vote));
        let is_confirmed = tokio::select! {
            biased;
            is_confirmed = asked => is_confirmed,
            () = deposed => false,
            () = tokio::time::sleep(self.config.election_timeout * 2) => false,
        };
        match is_confirmed && last.leader_id.term == term {
            true => Ok(last),
            false => Err("no quorum has confirmed the leader".into()),
        }
    }

    /// Waits until the commit index has reached `least`, or a later term, and returns it.
    async fn committed(&self, least: types::LogId) -> Result<types::LogId, String> {
        if let Some(committed) = self.log_store.committed().filter(|id| *id >= least) {
            return Ok(committed);
        }
        let mut data = self.raft.data_metrics();
        let reached = data.wait_until(|data| data.local_committed >= Some(least));
        let reached = timeout(self.config.election_timeout, reached).await;
        let reached = reached.ok().and_then(|data| data.ok()?.local_committed);
        let committed = reached.max(self.log_store.committed().filter(|id| *id >= least));
        committed.ok_or_else(|| "the leader's entries are not committed yet".into())
    }

    async fn forward_read(&self, readers_count: u32) -> Result<LogId, String> {
        let leader = self.leadership().leader;
        let leader = leader.filter(|leader| *leader != self.shared.member_id);
        let leader = leader.ok_or("no leader")?;
        let link = self.link(leader, Class::Control);
        let before = self.history.committed();
        let mut head = BytesMut::with_capacity(12);
        head.put_u32_le(readers_count);
        head.put_u64_le(self.log_store.latest_term());
        let call = self.unless_replaced(leader, link.call(Kind::ReadIndex, head, Vec::new()));
        let answer = timeout(self.config.election_timeout * 2, call).await;
        let frame = answer.map_err(|_| "the leader did not answer")?;
        let frame = frame.map_err(|error| error.to_string())?;
        if frame.kind != Kind::ReadIndexReply {
            return Err(format!("the leader answered {:?}", frame.kind));
        }
        match Forwarded::decode(frame.payload).map_err(|error| error.to_string())? {
            Forwarded::Done(bytes) => {
                let mut reader = Reader::new(bytes);
                let index = reader.long().map_err(|error| error.to_string())?;
                // An older leader names no term, and only an index that is committed.
                let term = reader.long().unwrap_or(u64::MAX);
                let read = LogId { term, index };
                let checked = self.history.check_read(leader, before, read);
                checked.map(|()| read).map_err(|error| error.to_string())
            }
            Forwarded::Refused(reason) | Forwarded::Failed(reason) => Err(reason),
        }
    }

    /// Serves the readers of `peer`.
    pub(crate) async fn read_index_here(&self, peer: u64, request: Bytes) -> Forwarded {
        if !self.is_leader() {
            return Forwarded::Refused("not the leader".into());
        }
        let mut reader = Reader::new(request);
        let readers_count = match reader.word() {
            Ok(count) => count,
            Err(error) => return Forwarded::Failed(error.to_string()),
        };
        let asker = reader.long().ok().map(|term| (peer, term));
        let mut round = self.lead_read(asker).await;
        if let (None, Ok(last)) = (asker, &round) {
            // An older follower would wait for ever for an entry that is replaced.
            round = self.committed(*last).await;
        }
        self.count_round(readers_count, round.is_ok());
        match round.map(|last| shown(&last)) {
            Ok(LogId { term, index }) => {
                let fields = [index, term].map(u64::to_le_bytes);
                Forwarded::Done(Bytes::copy_from_slice(fields.as_flattened()))
            }
            Err(reason) => Forwarded::Refused(reason),
        }
    }
}

/// Requests answered by one round.
const REQUESTS_MAX: usize = 64 << 10;
