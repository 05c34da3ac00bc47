//! Counts each call once, with the status that it ends with, and ends a stream at its deadline.
//!
//! A call can end without a reply: the transport drops its future when the client resets the
//! stream or disconnects. The count therefore happens in a drop guard.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame};
use tokio::time::{Instant, Sleep, sleep_until};
use tonic::{Code, Status};

use super::{reply::ReplyBody, status, streaming::trailers_of};
use crate::telemetry::metrics::MethodMetrics;

/// A client starts its timer before the request reaches the server, so its reset can arrive just
/// ahead of the server's deadline. A reset this close to the deadline counts as a timeout.
const DEADLINE_SLACK: Duration = Duration::from_millis(20);

/// A call in progress; dropping it counts the call as handled.
#[derive(Debug)]
pub(super) struct CallGuard {
    counters: Option<Arc<MethodMetrics>>,
    deadline: Option<Instant>,
    /// The status that was sent; `None` if the client left before one was.
    code: Option<Code>,
}

impl CallGuard {
    /// Counts the call as started.
    pub(super) fn new(counters: Option<Arc<MethodMetrics>>, deadline: Option<Instant>) -> Self {
        if let Some(counters) = &counters {
            counters.started();
        }
        Self {
            counters,
            deadline,
            code: None,
        }
    }

    /// Records the status that the client is sent.
    pub(super) fn finish(&mut self, code: Code) {
        self.code = Some(code);
    }
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        let code = self.code.unwrap_or_else(|| match self.deadline {
            Some(deadline) if Instant::now() + DEADLINE_SLACK >= deadline => Code::DeadlineExceeded,
            _ => Code::Cancelled,
        });
        if let Some(counters) = &self.counters {
            counters.handled(code as usize);
        }
    }
}

/// The status in the headers of a refusal, or in trailers.
pub(super) fn code_in(headers: &HeaderMap) -> Option<Code> {
    let code = headers.get(Status::GRPC_STATUS)?;
    Some(Code::from_bytes(code.as_bytes()))
}

/// The body of a streaming reply, which keeps its call open.
#[derive(Debug)]
pub(crate) struct GuardedStream {
    body: ReplyBody,
    timer: Option<Pin<Box<Sleep>>>,
    guard: CallGuard,
}

impl GuardedStream {
    pub(super) fn new(body: ReplyBody, guard: CallGuard) -> Self {
        let timer = guard.deadline.map(|at| Box::pin(sleep_until(at)));
        Self { body, timer, guard }
    }

    /// The next frame of the body, or the trailers that report the deadline.
    pub(super) fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.is_finished() {
            return Poll::Ready(None);
        }
        let timer = self.timer.as_mut();
        let frame = if timer.is_some_and(|timer| timer.as_mut().poll(context).is_ready()) {
            let trailers = trailers_of(&status::deadline_exceeded());
            Some(Ok(Frame::trailers(trailers)))
        } else {
            ready!(Pin::new(&mut self.body).poll_frame(context))
        };
        self.guard.code = match &frame {
            Some(Ok(frame)) => frame.trailers_ref().and_then(code_in),
            Some(Err(status)) => Some(status.code()),
            None => Some(Code::Ok),
        };
        Poll::Ready(frame)
    }

    /// The status was sent.
    pub(super) fn is_finished(&self) -> bool {
        self.guard.code.is_some()
    }
}
