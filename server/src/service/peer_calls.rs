//! Passes each call of another member to the handler of its [`Tag`].

use std::error::Error;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use prost::Message;
use quoin_base::cluster_clock::ClusterClock;
use quoin_base::stalls::{Part, Stalls};
use quoin_raft::{Delays, LeaderHandler};
use quoin_state::{alarm::Alarms, cluster::Cluster, replica::Tag};
use quoin_store::backend::Backend;
use tokio::runtime::Handle;

use super::handlers::{enrolment::EnrolmentService, quoin::Top, upgrade::own_release};
use super::leader::calls::{LeaderCalls, NOT_PRIMARY};
use super::leader::enrolment_call::{Reply, encode};

/// Raft's way into the server. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct PeerCalls {
    pub(crate) cluster: Cluster,
    pub(crate) alarms: Alarms,
    pub(crate) backend: Backend,
    pub(crate) stalls: Stalls,
    pub(crate) clock: ClusterClock,
    /// Set once Raft runs, because they stand on it.
    pub(crate) handlers: Arc<OnceLock<PeerHandlers>>,
    /// Runs the handlers, so that they do not hold up Raft's thread.
    pub(crate) runtime: Handle,
}

#[derive(Debug)]
pub(crate) struct PeerHandlers {
    pub(crate) leader: LeaderCalls,
    pub(crate) top: Top,
    pub(crate) mover: quoin_follow::Mover,
    pub(crate) enrolment: EnrolmentService,
}

/// Only the text of an error travels to the caller.
async fn answer(
    handlers: Option<&PeerHandlers>,
    call: Bytes,
) -> Result<Bytes, Box<dyn Error + Send + Sync>> {
    use Tag::{Admit, Digests, Hash, KeepAlive, Reconfigure, TimeToLive};
    let tag = Tag::of(&call).ok_or("a call of an unknown kind")?;
    let (handlers, body) = (handlers.ok_or(NOT_PRIMARY), call.slice(1..));
    Ok(match tag {
        KeepAlive | TimeToLive | Reconfigure | Digests | Hash | Admit => {
            handlers?.leader.answer(call).await?
        }
        Tag::Top => handlers?
            .top
            .own(Message::decode(body)?)
            .await?
            .encode_to_vec()
            .into(),
        Tag::Move => handlers?.mover.clone().answer(body).await?,
        Tag::Release => own_release(),
        Tag::Clock => Err("Raft's thread answers this call")?,
    })
}

impl LeaderHandler for PeerCalls {
    fn handle(&self, call: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        // At once, because a wait for a busy runtime would blur the reading.
        if Tag::of(&call) == Some(Tag::Clock) {
            return Box::pin(std::future::ready(Ok(self.clock.answer())));
        }
        let handlers = Arc::clone(&self.handlers);
        // Detached: bounded by the calls in flight, and ends with its answer.
        let task = self
            .runtime
            .spawn(async move { answer(handlers.get(), call).await });
        Box::pin(async {
            let answer = task.await.map_err(|_| "the leader is stopping")?;
            answer.map_err(|error| error.to_string())
        })
    }

    fn enrol(&self, request: Bytes) -> BoxFuture<'static, Bytes> {
        match self.handlers.get() {
            Some(handlers) => Box::pin(handlers.enrolment.clone().answer(request)),
            None => Box::pin(async { encode(&Reply::Refused("it is starting".into())) }),
        }
    }

    fn is_for_any_member(&self, call: &[u8]) -> bool {
        matches!(Tag::of(call), Some(Tag::Top | Tag::Release | Tag::Clock))
    }

    fn published_name(&self, member: u64) -> Option<String> {
        self.cluster.published_name(member)
    }

    fn delays(&self) -> Delays {
        let (rpc, background) = (self.stalls.of(Part::Rpc), self.backend.step_timer()());
        let requests = match self.backend.over_hot_limit() {
            true => rpc.max(background),
            // A client, or a follower that needs a snapshot, may wait for that read.
            false => rpc.max(self.backend.reading_for()),
        };
        Delays {
            requests,
            background,
        }
    }

    fn is_unfit(&self, member: u64) -> bool {
        self.alarms.is_corrupt(member)
    }
}
