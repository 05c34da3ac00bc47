//! The call by which a member asks any other for its load, beside the calls to the leader.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use prost::Message;
use quoin_proto::quoinapipb::{TopRequest, TopResponse};
use quoin_raft::{LeaderHandler, Node};
use tokio::runtime::Handle;

use super::Top;
use crate::service::LeaderCalls;
use crate::service::enrolment_call::{Reply, encode};
use crate::service::handlers::enrolment::EnrolmentService;
use crate::service::handlers::upgrade::{RELEASE, own_release};

/// The kind byte, after those of `leader/calls`.
const TOP: u8 = 6;

/// Answers the calls of peers. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct PeerCalls {
    pub(crate) leader: LeaderCalls,
    /// Set once the member runs.
    pub(crate) top: Arc<OnceLock<Top>>,
    /// The same.
    pub(crate) mover: Arc<OnceLock<quoin_follow::Mover>>,
    /// The same.
    pub(crate) enrolment: Arc<OnceLock<EnrolmentService>>,
    pub(crate) runtime: Handle,
}

/// The report of `member`, or why there is none.
pub(super) async fn ask(
    node: &Node,
    member: u64,
    request: TopRequest,
) -> Result<TopResponse, String> {
    let payload = [&[TOP], &request.encode_to_vec()[..]].concat();
    let answer = node.request_member(member, payload.into()).await;
    let answer = answer.map_err(|error| match error {
        quoin_raft::ForwardError::Handler(_) => "it is starting, or of an older release".to_owned(),
        _ => "unreachable".to_owned(),
    })?;
    TopResponse::decode(answer).map_err(|error| error.to_string())
}

impl LeaderHandler for PeerCalls {
    fn handle(&self, payload: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        if let (Some(&quoin_follow::PEER_CALL), Some(mover)) = (payload.first(), self.mover.get()) {
            let answer = self.runtime.spawn(mover.clone().answer(payload.slice(1..)));
            return Box::pin(async {
                answer
                    .await
                    .map_err(|error| error.to_string())?
                    .map_err(|error| error.to_string())
            });
        }
        if payload.first() == Some(&RELEASE) {
            return Box::pin(async { Ok(own_release()) });
        }
        if !self.is_for_any_member(&payload) {
            return self.leader.handle(payload);
        }
        let top = self.top.get().cloned();
        let answer = self.runtime.spawn(async move {
            let request = TopRequest::decode(&payload[1..]).map_err(|error| error.to_string())?;
            let report = top.ok_or("the member is starting")?.own(request).await;
            let report = report.map_err(|status| status.message().to_owned())?;
            Ok(report.encode_to_vec().into())
        });
        Box::pin(async { answer.await.map_err(|error| error.to_string())? })
    }

    fn enrol(&self, request: Bytes) -> BoxFuture<'static, Bytes> {
        match self.enrolment.get() {
            Some(service) => Box::pin(service.clone().answer(request)),
            None => Box::pin(async { encode(&Reply::Refused("it is starting".into())) }),
        }
    }

    fn is_for_any_member(&self, payload: &[u8]) -> bool {
        matches!(payload.first(), Some(&(TOP | RELEASE)))
    }

    fn published_name(&self, member: u64) -> Option<String> {
        self.leader.published_name(member)
    }

    fn is_unfit(&self, member: u64) -> bool {
        self.leader.is_unfit(member)
    }
}
