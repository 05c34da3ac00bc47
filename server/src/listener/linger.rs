//! Reads and discards the rest of a request that was answered before its end.
//!
//! h2 charges each small DATA frame to a budget of the connection, refunds it when the frame is
//! read, and closes the connection when the budget is spent. A frame that arrives after its body
//! was dropped is never refunded, so refused calls would add up over a connection's lifetime.
//! The reply is not delayed, and gRPC clients end their side as soon as they have it.

use std::{
    fmt,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use hyper::{body::Incoming, rt::Executor as _};
use quoin_base::task_set::TaskSet;
use tokio::sync::Semaphore;

use super::streams::StreamQueue;

/// Time for the frames that were sent before the client saw the reply.
const TIME_MAX: Duration = Duration::from_secs(1);
/// Bytes after which an upload is reset. Large frames are not charged.
const BYTES_MAX: usize = 64 << 10;
/// Bodies discarded at a time on one connection; further ones are reset at once.
const BODIES_MAX: usize = 4096;

/// Discards the unread bodies of one connection, in that connection's task.
pub(super) struct Linger {
    streams: StreamQueue,
    permits: Arc<Semaphore>,
    /// A listener that is stopping does not wait for clients to end their requests.
    tasks: TaskSet,
}

/// The body of a gRPC request.
pub struct RequestBody {
    /// `None` once it has ended or failed.
    body: Option<Incoming>,
    linger: Arc<Linger>,
}

impl Linger {
    pub(super) fn new(streams: StreamQueue, tasks: TaskSet) -> Arc<Self> {
        Arc::new(Self {
            streams,
            permits: Arc::new(Semaphore::new(BODIES_MAX)),
            tasks,
        })
    }

    /// Wraps `body`, so that dropping it early hands the rest to this connection.
    pub(super) fn wrap(self: Arc<Self>, body: Incoming) -> RequestBody {
        RequestBody {
            body: Some(body),
            linger: self,
        }
    }

    fn discard(&self, mut body: Incoming) {
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
            return;
        };
        let stopping = self.tasks.stopping();
        self.streams.execute(async move {
            let _permit = permit;
            let read = async {
                let mut bytes = 0;
                while bytes < BYTES_MAX
                    && let Some(Ok(frame)) = body.frame().await
                {
                    bytes += frame.data_ref().map_or(0, Bytes::len);
                }
            };
            tokio::select! {
                biased;
                _ = tokio::time::timeout(TIME_MAX, read) => {}
                () = stopping => {}
            }
        });
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(body) = &mut self.body else {
            return Poll::Ready(None);
        };
        let frame = ready!(Pin::new(body).poll_frame(context));
        if !matches!(frame, Some(Ok(_))) {
            self.body = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let ended = SizeHint::with_exact(0);
        self.body.as_ref().map_or(ended, Body::size_hint)
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if let Some(body) = self.body.take().filter(|body| !body.is_end_stream()) {
            self.linger.discard(body);
        }
    }
}

impl fmt::Debug for RequestBody {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.body.fmt(formatter)
    }
}
