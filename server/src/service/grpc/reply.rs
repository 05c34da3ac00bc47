//! The body of a gRPC reply: whole, encoded while it is sent, message by
//! message, or streamed by tonic.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use tonic::Status;

use super::{
    accounting::GuardedStream,
    pieces::Pieces,
    streaming::Messages,
    unary::{self, PREFIX_BYTES},
};

/// What a reply consists of behind its headers.
#[derive(Debug)]
pub(crate) enum ReplyBody {
    /// One framed message, then the trailers that say it succeeded.
    Whole {
        /// Behind its prefix; `None` once it is sent.
        message: Option<Bytes>,
        /// `None` once they are sent.
        trailers: Option<HeaderMap>,
    },
    /// One message of many pairs, then the same trailers.
    Pieces(Pieces),
    /// Messages that come one by one.
    Messages(Messages),
    /// Whatever a generated service answers.
    Streamed(tonic::body::Body),
    /// One of the two above, for a method whose call lasts as long as its reply.
    Guarded(Box<GuardedStream>),
}

impl ReplyBody {
    /// A reply of headers alone.
    pub(crate) const fn empty() -> Self {
        Self::Whole {
            message: None,
            trailers: None,
        }
    }

    /// A reply of one framed message.
    pub(crate) fn whole(message: Bytes) -> Self {
        Self::Whole {
            message: Some(message),
            trailers: Some(unary::trailers()),
        }
    }

    /// The length of the message of a reply that has its one message at hand, before it is sent.
    pub(crate) fn message_bytes(&self) -> Option<usize> {
        let start: &[u8] = match self {
            Self::Whole { message, .. } => message.as_ref()?,
            Self::Pieces(pieces) => return Some(pieces.message_bytes),
            Self::Messages(_) | Self::Streamed(_) | Self::Guarded(_) => return None,
        };
        let [_flag, length @ ..] = *start.first_chunk::<PREFIX_BYTES>()?;
        Some(u32::from_be_bytes(length) as usize)
    }
}

impl Body for ReplyBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        match self.get_mut() {
            Self::Whole { message, trailers } => {
                let data = message.take().map(Frame::data);
                let frame = data.or_else(|| trailers.take().map(Frame::trailers));
                Poll::Ready(frame.map(Ok))
            }
            Self::Pieces(pieces) => pieces.poll_frame(context).map(|frame| frame.map(Ok)),
            Self::Messages(messages) => messages.poll_frame(context).map(|frame| frame.map(Ok)),
            Self::Streamed(body) => Pin::new(body).poll_frame(context),
            Self::Guarded(stream) => stream.poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Whole { message, trailers } => message.is_none() && trailers.is_none(),
            Self::Pieces(pieces) => pieces.is_sent(),
            Self::Messages(messages) => messages.is_sent(),
            Self::Streamed(body) => body.is_end_stream(),
            Self::Guarded(stream) => stream.is_finished(),
        }
    }

    /// Inexact for a whole reply on purpose: gRPC sends no content-length.
    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole { .. } | Self::Pieces(_) | Self::Messages(_) | Self::Guarded(_) => {
                SizeHint::default()
            }
            Self::Streamed(body) => body.size_hint(),
        }
    }
}
