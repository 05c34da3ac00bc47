//! A client inside the process: its calls enter through the router like any other.
//!
//! The Lock and Election services make their KV, Lease and Watch calls through it, with their
//! caller's credential, and so do the simulator's clients. Neither can bypass the method table.

use std::{fmt::Debug, sync::Arc};

use futures_util::{Stream, StreamExt, future::BoxFuture, stream};
use http::{HeaderValue, Request, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use prost::Message;
use quoin_base::task_set::TaskSet;
use tonic::{Status, Streaming, body::Body, codec::Codec};
use tonic_prost::ProstCodec;

use super::{
    Call, Context,
    call::Credential,
    grpc::{reply::ReplyBody, unary},
    status,
};

/// The router, as the handlers that call back into it see it.
pub(crate) trait Dispatch: Debug + Send + Sync {
    /// Answers a call made inside the process. It is admitted like any other, and not counted.
    fn answer_internal(&self, request: Request<Body>, call: Call) -> Answer<'_>;

    /// The member that answers.
    fn context(&self) -> &Context;

    /// The tasks that the member awaits at its shutdown.
    fn tasks(&self) -> &TaskSet;
}

/// Boxed, so that the router's future is compiled once and not for each message type.
pub(crate) type Answer<'a> = BoxFuture<'a, Result<Response<ReplyBody>, Status>>;

/// Makes calls on behalf of one caller. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Loopback {
    router: Arc<dyn Dispatch>,
    call: Call,
}

impl Loopback {
    /// A client that acts as the caller of `call`. Its calls have no deadline of their own.
    pub(crate) fn new(router: Arc<dyn Dispatch>, mut call: Call) -> Self {
        call.deadline = None;
        Self { router, call }
    }

    /// The same client with a token in place of its credential.
    #[must_use]
    pub fn with_token(mut self, token: HeaderValue) -> Self {
        self.call.credential = Credential::Token(token);
        self
    }

    /// Sends one request to the method at `path` and returns its first reply.
    ///
    /// # Errors
    /// The status that a remote client would receive.
    pub async fn unary<Q, R>(&self, path: &'static str, request: Q) -> Result<R, Status>
    where
        Q: Message + 'static,
        R: Message + Default + 'static,
    {
        let mut replies = self.stream(path, stream::iter([request])).await?;
        replies.message().await?.ok_or_else(status::message_missing)
    }

    /// Opens a stream to the method at `path`. Dropping the replies cancels the call.
    ///
    /// # Errors
    /// The router or the handler rejected the call before its first reply.
    pub async fn stream<Q, R>(
        &self,
        path: &'static str,
        requests: impl Stream<Item = Q> + Send + 'static,
    ) -> Result<Streaming<R>, Status>
    where
        Q: Message,
        R: Message + Default + 'static,
    {
        self.stream_with(path, http::HeaderMap::new(), requests)
            .await
    }

    /// [`Self::stream`] with `metadata` for the handler.
    #[doc(hidden)]
    pub async fn stream_with<Q, R>(
        &self,
        path: &'static str,
        metadata: http::HeaderMap,
        requests: impl Stream<Item = Q> + Send + 'static,
    ) -> Result<Streaming<R>, Status>
    where
        Q: Message,
        R: Message + Default + 'static,
    {
        let frames = requests.map(|request| Ok::<_, Status>(Frame::data(unary::framed(&request))));
        let mut request = Request::new(Body::new(StreamBody::new(frames)));
        *request.uri_mut() = http::Uri::from_static(path);
        *request.headers_mut() = metadata;
        let answer = self.router.answer_internal(request, self.call.clone());
        let (head, body) = answer.await?.into_parts();
        if let Some(refusal) = Status::from_header_map(&head.headers) {
            return Err(refusal);
        }
        let decoder = ProstCodec::<R, R>::default().decoder();
        let limit = Some(usize::MAX);
        Ok(Streaming::new_response(
            decoder,
            body,
            head.status,
            None,
            limit,
        ))
    }
}
