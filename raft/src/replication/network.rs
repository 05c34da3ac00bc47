//! openraft's network on our links: what this member asks of others.
//!
//! A client only names a link; connecting happens when something is sent, so
//! making one never waits. Replication is pipelined: a bounded number of
//! append requests travel unanswered. Heartbeats and votes use the control
//! connection and never wait behind entries.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream as FuturesStream, StreamExt};
use openraft::errors::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendError, ConflictHint, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::type_config::TypeConfigExt;

use super::acknowledged::Acknowledged;
use super::answers::{Asked, learnt};
use super::followers::{Followers, Question};
use super::pipeline::{self, Rpc, malformed, unreachable};
use crate::log_store::LogStore;
use crate::protocol::rpc::{self, AppendRequest, AppendResult};
use crate::protocol::types::{LogId, PeerNode, TypeConfig, Vote};
use crate::shared::Shared;
use crate::snapshot::{SnapshotData, Transfers};
use crate::transport::frame::{Frame, Kind};
use crate::transport::{Class, Link, LinkError, Peers};

/// Makes a [`Client`] per peer and purpose.
pub(crate) struct Network {
    log_store: LogStore,
    peers: Peers,
    transfers: Arc<Transfers>,
    shared: Arc<Shared>,
    acknowledged: Arc<Acknowledged>,
    followers: Arc<Followers>,
}

impl Network {
    pub(crate) fn new(
        log_store: LogStore,
        peers: Peers,
        transfers: Arc<Transfers>,
        shared: Arc<Shared>,
        followers: Arc<Followers>,
    ) -> Self {
        Self {
            log_store,
            peers,
            transfers,
            shared,
            acknowledged: Arc::default(),
            followers,
        }
    }

    fn client(&self, target: u64, node: &PeerNode, is_heartbeat: bool) -> Client {
        Client {
            peers: self.peers.clone(),
            transfers: Arc::clone(&self.transfers),
            shared: Arc::clone(&self.shared),
            acknowledged: Arc::clone(&self.acknowledged),
            followers: Arc::clone(&self.followers),
            target,
            urls: node.peer_urls.clone(),
            is_heartbeat,
            log_store: self.log_store.clone(),
            guess: self.log_store.committed(),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: u64, node: &PeerNode) -> Client {
        self.client(target, node, false)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &PeerNode) -> Client {
        self.client(target, node, true)
    }
}

/// Asks one peer.
pub(crate) struct Client {
    peers: Peers,
    transfers: Arc<Transfers>,
    shared: Arc<Shared>,
    acknowledged: Arc<Acknowledged>,
    followers: Arc<Followers>,
    target: u64,
    urls: Arc<[String]>,
    is_heartbeat: bool,
    log_store: LogStore,
    /// The commit index when this client was made, until the peer first answers.
    guess: Option<LogId>,
}

impl Client {
    fn link(&self, class: Class) -> Link {
        self.peers.link(self.target, class, &self.urls)
    }

    /// This member, and the peer.
    fn ends(&self) -> (u64, u64) {
        (self.peers.shared().own.member_id, self.target)
    }

    /// Points openraft to the commit index, if the peer lacks this leader's last entry. openraft
    /// would find the end of the peer's log by bisection, at a round trip for each step. A wrong
    /// hint costs one more: only an acknowledgement counts as a match.
    fn add_hint(&mut self, answer: &mut AppendResult) {
        if let Some(guess) = self.guess.take()
            && let Err(AppendError::Conflict { log_id, hint }) = answer
            // A hint below the log would make openraft send a snapshot.
            && (self.log_store.shared.state.lock().first..log_id.index).contains(&guess.index)
        {
            *hint = Some(ConflictHint::new(vec![guess]));
        }
    }

    /// Asks for a vote.
    async fn ask_vote(
        &self,
        kind: Kind,
        request: &VoteRequest<TypeConfig>,
        option: &RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        let head = rpc::encode_vote_request(request);
        let frame = self.ask(kind, head, option, RPCTypes::Vote).await?;
        let response = rpc::decode_vote_response(frame.payload);
        let mut response = response.map_err(|error| malformed(&error))?;
        if let Some(history) = &self.peers.shared().history {
            let checked = history.amnesia.check_answer(&response);
            checked.map_err(|error| malformed(&error))?;
        }
        response.vote = learnt(self.ends(), &request.vote, response.vote);
        Ok(response)
    }

    async fn ask(
        &self,
        kind: Kind,
        head: bytes::Bytes,
        option: &RPCOption,
        action: RPCTypes,
    ) -> Rpc<Frame> {
        let link = self.link(Class::Control);
        let limit = option.hard_ttl();
        match TypeConfig::timeout(limit, link.call(kind, head, Vec::new())).await {
            Ok(answer) => expect_answer(answer.map_err(unreachable)?),
            Err(_) => Err(RPCError::Timeout(Timeout {
                action,
                id: self.peers.shared().own.member_id,
                target: self.target,
                timeout: limit,
            })),
        }
    }

    async fn heartbeat(&self, request: &AppendRequest, option: &RPCOption) -> Rpc<AppendResult> {
        let term = request.vote.leader_id.term;
        let question = Question::new(term);
        self.followers.announcements.expose(request.leader_commit);
        let (head, body) = rpc::encode_append(request);
        let link = self.link(Class::Control);
        let limit = option.hard_ttl();
        let result = match TypeConfig::timeout(limit, link.call(Kind::Heartbeat, head, body)).await
        {
            Ok(Ok(frame)) => expect_answer(frame).and_then(|frame| {
                let answer = rpc::decode_append_result(frame.payload);
                let answer = answer.map_err(|error| malformed(&error))?;
                let settled = Asked::of(request).settle(self.ends(), answer);
                settled.map_err(|error| malformed(&error))
            }),
            Ok(Err(error)) => Err(unreachable(error)),
            Err(_) => Err(malformed(&LinkError::Lost(format!(
                "no answer within {limit:?}"
            )))),
        };
        let metrics = &self.peers.shared().metrics;
        match &result {
            Ok(answer) => {
                self.acknowledged.note(self.target, term, answer, metrics);
                self.followers.note(self.target, question, answer);
            }
            Err(_) => metrics.heartbeat_failures.add(1),
        }
        result
    }
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendRequest,
        option: RPCOption,
    ) -> Rpc<AppendResult> {
        self.heartbeat(&request, &option).await
    }

    fn stream_append<'s, T>(
        &'s mut self,
        mut input: T,
        option: RPCOption,
    ) -> BoxFuture<'s, Rpc<BoxStream<'s, Rpc<AppendResult>>>>
    where
        T: FuturesStream<Item = AppendRequest> + Send + Unpin + 'static,
    {
        if self.is_heartbeat {
            let client = &*self;
            let results = input.then(move |request| {
                let option = option.clone();
                async move { client.heartbeat(&request, &option).await }
            });
            return async move { Ok(results.boxed()) }.boxed();
        }
        async move {
            let Some(first) = input.next().await else {
                return Ok(stream::empty().boxed());
            };
            // All requests of one stream are of one leader.
            let term = first.vote.leader_id.term;
            let input = stream::iter([first]).chain(input);
            let (link, followers) = (self.link(Class::Bulk), Arc::clone(&self.followers));
            let results = pipeline::run(&link, self.ends(), followers, input);
            let noted = results.map(move |mut result| {
                if let Ok(answer) = &mut result {
                    self.add_hint(answer);
                    let metrics = &self.shared.metrics;
                    self.acknowledged.note(self.target, term, answer, metrics);
                }
                result
            });
            Ok(noted.boxed())
        }
        .boxed()
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        self.ask_vote(Kind::Vote, &request, &option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        let response = self.ask_vote(Kind::PreVote, &request, &option).await?;
        if response.vote_granted && self.shared.is_deferring() {
            return Err(NetworkError::from_string("another candidate goes first").into());
        }
        Ok(response)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::alias::SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let metrics = Arc::clone(&self.peers.shared().metrics);
        let SnapshotData::Outgoing(pinned) = snapshot.snapshot else {
            return Err(NetworkError::from_string("a checkpoint cannot be sent").into());
        };
        if !self.shared.stands() {
            metrics.snapshots_send_failed.add(1);
            let reason = "the state here is in doubt; only the log is given on";
            return Err(Unreachable::from_string(reason).into());
        }
        let link = self.link(Class::Snapshot);
        let send = async {
            // A peer that is down takes no transfer slot and causes no log lines.
            link.ping().await?;
            self.transfers.send(self.target, &link, vote, pinned).await
        };
        let sent = tokio::select! {
            sent = send => sent,
            closed = cancel => return Err(closed.into()),
        };
        match sent {
            Ok(told) => {
                metrics.snapshots_sent.add(1);
                metrics.with_peer(self.target, |peer| peer.snapshots_sent.add(1));
                Ok(SnapshotResponse::new(learnt(self.ends(), &vote, told)))
            }
            Err(error) => {
                metrics.snapshots_send_failed.add(1);
                metrics.with_peer(self.target, |peer| peer.snapshots_send_failed.add(1));
                Err(Unreachable::new(&error).into())
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<TransferLeaderResponse<TypeConfig>> {
        self.followers.resign(request.from_leader().leader_id.term);
        let head = rpc::encode_transfer(&request);
        let frame = self
            .ask(Kind::Transfer, head, &option, RPCTypes::TransferLeader)
            .await?;
        rpc::decode_transfer_response(frame.payload).map_err(|error| malformed(&error))
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(backoff())
    }
}

/// Pauses between attempts to replicate to a peer that cannot be reached. The last one repeats:
/// it is the longest that a member that comes up waits for entries.
fn backoff() -> Backoff {
    let millis = [20, 50, 100].into_iter().chain(std::iter::repeat(150));
    Backoff::new(millis.map(Duration::from_millis))
}

fn expect_answer(frame: Frame) -> Rpc<Frame> {
    if matches!(frame.kind, Kind::Failed | Kind::StreamEnd) {
        let text = rpc::decode_text(frame.payload);
        return Err(RPCError::Network(NetworkError::from_string(text)));
    }
    Ok(frame)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replication_backs_off_to_150_ms_and_stays_there() {
        let pauses: Vec<_> = backoff().take(1000).collect();
        assert!(pauses.is_sorted() && pauses.len() == 1000);
        assert_eq!(pauses.last(), Some(&Duration::from_millis(150)));
    }
}
