//! Counts each call once, with its status, its duration and its messages, and ends a stream at
//! its deadline.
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
use http::{HeaderMap, HeaderName, Request, Response};
use http_body::{Body, Frame};
use http_body_util::BodyExt;
use quoin_base::{budget::Charge, telemetry::metrics::MethodMetrics};
use tokio::time::{Instant, Sleep, sleep_until};
use tonic::{Code, Status};

use super::{reply::ReplyBody, streaming::trailers_of, unary::PREFIX_BYTES};
use crate::service::status;

/// A client starts its timer before the request reaches the server, so its reset can arrive just
/// ahead of the server's deadline. A reset this close to the deadline counts as a timeout.
const DEADLINE_SLACK: Duration = Duration::from_millis(20);

/// The header in which etcd's clients name their version.
static API_VERSION: HeaderName = HeaderName::from_static("client-api-version");

/// A call in progress; dropping it counts the call as handled.
#[derive(Debug)]
pub(crate) struct CallGuard {
    counters: Arc<MethodMetrics>,
    /// `None` where handling time is not exported.
    started: Option<Instant>,
    deadline: Option<Instant>,
    /// The status that was sent; `None` if the client left before one was.
    code: Option<Code>,
    /// The call's share of the `calls` budget.
    pub(crate) charge: Option<Charge>,
}

impl CallGuard {
    /// Counts the call with these request headers as started.
    pub(crate) fn new(
        counters: &Arc<MethodMetrics>,
        headers: &HeaderMap,
        deadline: Option<Instant>,
    ) -> Self {
        counters.started(headers.get(&API_VERSION).map(AsRef::as_ref));
        Self {
            counters: Arc::clone(counters),
            started: counters.is_timed().then(Instant::now),
            deadline,
            code: None,
            charge: None,
        }
    }

    /// Counts the messages of the request as they are read.
    pub(crate) fn metered<B: Body<Data = Bytes>>(
        &self,
        request: Request<B>,
    ) -> Request<impl Body<Data = Bytes, Error = B::Error> + use<B>> {
        request.map(|body| count_messages(body, &self.counters, MethodMetrics::received))
    }

    /// Ends the call with a refusal or a reply that is at hand; a stream takes the guard along
    /// until it ends.
    pub(crate) fn finish(
        mut self,
        response: Response<ReplyBody>,
        is_streaming: bool,
    ) -> Response<ReplyBody> {
        if let Some(bytes) = response.body().message_bytes() {
            self.counters.sent(bytes);
            self.code = Some(Code::Ok);
            return response;
        }
        // Only a refusal has its status in the headers.
        self.code = code_in(response.headers());
        if self.code.is_some() {
            return response;
        }
        if is_streaming {
            return response
                .map(|body| ReplyBody::Guarded(Box::new(GuardedStream::new(body, self))));
        }
        // The call has succeeded, but tonic encodes the message only when it is sent.
        self.code = Some(Code::Ok);
        response.map(|body| {
            let body = count_messages(body, &self.counters, MethodMetrics::sent);
            ReplyBody::Streamed(tonic::body::Body::new(body))
        })
    }
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        let code = self.code.unwrap_or_else(|| match self.deadline {
            Some(deadline) if Instant::now() + DEADLINE_SLACK >= deadline => Code::DeadlineExceeded,
            _ => Code::Cancelled,
        });
        if let Some(started) = self.started {
            self.counters.observe(started.elapsed());
        }
        self.counters.handled(code as usize);
    }
}

/// The same body, calling `count` with the length of each message that has passed.
fn count_messages<B: Body<Data = Bytes>>(
    body: B,
    counters: &Arc<MethodMetrics>,
    count: fn(&MethodMetrics, usize),
) -> impl Body<Data = Bytes, Error = B::Error> + use<B> {
    let (counters, mut scanner) = (Arc::clone(counters), MessageScanner::default());
    body.map_frame(move |frame| {
        if let Some(data) = frame.data_ref() {
            scanner.scan(data, |bytes| count(&counters, bytes));
        }
        frame
    })
}

/// Finds the ends of messages in frames that are cut anywhere.
#[derive(Debug, Default)]
struct MessageScanner {
    /// Compression flag and length of the current message, as far as they have passed.
    prefix: [u8; PREFIX_BYTES],
    /// Bytes of the current message that have passed, its prefix included.
    seen_bytes: usize,
}

impl MessageScanner {
    /// Calls `found` with the length of each message that ends in `frame`.
    fn scan(&mut self, mut frame: &[u8], mut found: impl FnMut(usize)) {
        loop {
            while let Some(slot) = self.prefix.get_mut(self.seen_bytes) {
                let Some((byte, rest)) = frame.split_first() else {
                    return;
                };
                (*slot, frame) = (*byte, rest);
                self.seen_bytes += 1;
            }
            let [_flag, length @ ..] = self.prefix;
            let length = u32::from_be_bytes(length) as usize;
            let Some(rest) = frame.get(length - (self.seen_bytes - PREFIX_BYTES)..) else {
                self.seen_bytes += frame.len();
                return;
            };
            found(length);
            (self.seen_bytes, frame) = (0, rest);
        }
    }
}

/// The status in the headers of a refusal, or in trailers.
fn code_in(headers: &HeaderMap) -> Option<Code> {
    let code = headers.get(Status::GRPC_STATUS)?;
    Some(Code::from_bytes(code.as_bytes()))
}

/// The body of a streaming reply, which keeps its call open.
#[derive(Debug)]
pub(crate) struct GuardedStream {
    body: ReplyBody,
    timer: Option<Pin<Box<Sleep>>>,
    scanner: MessageScanner,
    guard: CallGuard,
}

impl GuardedStream {
    fn new(body: ReplyBody, guard: CallGuard) -> Self {
        let timer = guard.deadline.map(|at| Box::pin(sleep_until(at)));
        Self {
            body,
            timer,
            scanner: MessageScanner::default(),
            guard,
        }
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
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            let counters = &self.guard.counters;
            self.scanner.scan(data, |bytes| counters.sent(bytes));
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_found_wherever_the_frames_are_cut() {
        let bytes = b"\0\0\0\0\x01a\0\0\0\0\0\0\0\0\0\x03\0\0\0\0\xff\0\0\0unfinished";
        for frame_bytes in 1..=bytes.len() {
            let (mut scanner, mut lengths) = (MessageScanner::default(), Vec::new());
            for frame in bytes.chunks(frame_bytes) {
                scanner.scan(frame, |length| lengths.push(length));
            }
            assert_eq!(lengths, [1, 0, 3], "frames of {frame_bytes} bytes");
        }
    }
}
