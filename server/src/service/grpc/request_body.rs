//! Reads gRPC request bodies under the stall timeout and the `calls` budget.
//!
//! tonic's decoder has no timeout, and keeps a buffer of its largest message for as long as the
//! stream is open. A stream that is read through [`Messages`] holds nothing between two messages.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt as _, stream};
use http_body::{Body, Frame};
use http_body_util::BodyExt as _;
use prost::Message;
use tokio::time::{Sleep, sleep};
use tonic::{Code, Status};

use super::unary::{self, PREFIX_BYTES};
use crate::service::{Buffered, status};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The messages of a request body, each behind its prefix.
pub(crate) struct Messages {
    source: Pin<Box<dyn Body<Data = Bytes, Error = Status> + Send>>,
    /// The rest of the last frame.
    unread: Bytes,
    bytes_max: usize,
    /// Covers the current message, until the next one is asked for.
    pub(super) buffered: Buffered,
}

/// A body that fails once its client has sent nothing for `timeout`.
pub(crate) struct Timed<B> {
    body: B,
    /// `None` for a stream of requests, which may be idle.
    timeout: Option<Duration>,
    /// Runs while the reader waits. A request that arrives whole needs none.
    timer: Option<Pin<Box<Sleep>>>,
}

impl Messages {
    /// Reads messages of at most `bytes_max` bytes.
    pub(crate) fn new<B>(body: B, bytes_max: usize, buffered: Buffered) -> Self
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<BoxError>,
    {
        Self {
            source: Box::pin(body.map_err(status_of)),
            unread: Bytes::new(),
            bytes_max,
            buffered,
        }
    }

    /// The next message; `None` at the end of the body.
    ///
    /// # Errors
    /// The message is too large or cut off, there is no room for it, or the client stalled in it
    /// or went away.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        self.buffered.release();
        let mut joined = BytesMut::new();
        loop {
            if joined.is_empty()
                && let Some(length) = self.framed_length(&self.unread)?
                && length <= self.unread.len()
            {
                self.buffered.cover(length)?;
                return Ok(Some(self.unread.split_to(length)));
            }
            let missing = self.framed_length(&joined)?.unwrap_or(PREFIX_BYTES) - joined.len();
            if missing == 0 {
                return Ok(Some(joined.freeze()));
            }
            if !self.unread.is_empty() {
                let piece = self.unread.split_to(missing.min(self.unread.len()));
                self.buffered.cover(joined.len() + piece.len())?;
                joined.extend_from_slice(&piece);
                continue;
            }
            tokio::task::coop::consume_budget().await;
            let frame = match joined.len() {
                0 => self.source.frame().await,
                bytes => self.buffered.more(bytes, self.source.frame()).await?,
            };
            match frame.transpose()? {
                Some(frame) => self.unread = frame.into_data().unwrap_or_default(),
                None if joined.len() < PREFIX_BYTES => return Ok(None),
                None => return Err(status::message_cut_off()),
            }
        }
    }

    /// The decoded messages, up to the first error. A client that leaves ends the stream.
    pub(crate) fn decoded<M: Message + Default>(
        self,
    ) -> impl Stream<Item = Result<M, Status>> + Send + Unpin {
        let requests = stream::try_unfold(self, |mut messages| async move {
            let framed = match messages.next().await {
                Ok(Some(framed)) => framed,
                Err(error) if error.code() != Code::Cancelled => return Err(error),
                Ok(None) | Err(_) => return Ok(None),
            };
            match framed.first() {
                Some(&flag @ 1..) => Err(status::message_encoding(flag, None)),
                _ => Ok(Some((unary::decode(framed)?, messages))),
            }
        });
        Box::pin(requests.fuse())
    }

    /// The length of the message that `bytes` begin with, its prefix included, once it is known.
    fn framed_length(&self, bytes: &[u8]) -> Result<Option<usize>, Status> {
        let Some(&[_flag, length @ ..]) = bytes.first_chunk::<PREFIX_BYTES>() else {
            return Ok(None);
        };
        match u32::from_be_bytes(length) as usize {
            length if length <= self.bytes_max => Ok(Some(PREFIX_BYTES + length)),
            length => Err(status::message_too_large(length, self.bytes_max)),
        }
    }
}

impl<B> Timed<B> {
    pub(crate) fn new(body: B, timeout: Option<Duration>) -> Self {
        Self {
            body,
            timeout,
            timer: None,
        }
    }
}

impl<B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin> Body for Timed<B> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) {
            self.timer = None;
            return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
        }
        let Some(timeout) = self.timeout else {
            return Poll::Pending;
        };
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep(timeout)));
        ready!(timer.as_mut().poll(context));
        Poll::Ready(Some(Err(status::client_stalled(timeout).into())))
    }
}

/// The layers of a body fail with a status; any other error is the transport's.
pub(super) fn status_of(error: impl Into<BoxError>) -> Status {
    match error.into().downcast::<Status>() {
        Ok(status) => *status,
        Err(_reset) => status::client_gone(),
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::StreamBody;

    use super::*;
    use crate::service::Meter;

    fn messages(pieces: impl Stream<Item = Vec<u8>> + Send + 'static, meter: &Meter) -> Messages {
        let frames = pieces.map(|piece| Ok::<_, Status>(Frame::data(Bytes::from(piece))));
        Messages::new(StreamBody::new(frames), 16 << 20, meter.buffered())
    }

    #[tokio::test]
    async fn messages_are_found_wherever_the_frames_are_cut() {
        let sent: [&[u8]; 3] = [b"\0\0\0\0\x01a", b"\0\0\0\0\0", b"\0\0\0\0\x03abc"];
        for frame_bytes in 1..20 {
            let pieces: Vec<_> = sent.concat().chunks(frame_bytes).map(Vec::from).collect();
            let mut messages = messages(stream::iter(pieces), &Meter::for_tests());
            for message in sent {
                assert_eq!(messages.next().await.unwrap().unwrap(), message);
            }
            assert_eq!(messages.next().await.unwrap(), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_client_goes_on_and_one_that_trickles_has_stalled() {
        for (piece_bytes, is_received) in [(32 << 10, true), (1, false)] {
            let pieces = stream::repeat(()).then(move |()| async move {
                sleep(Duration::from_secs(7)).await;
                vec![0; piece_bytes]
            });
            let prefix = stream::iter([vec![0, 0, 16, 0, 0]]);
            let result = messages(prefix.chain(pieces), &Meter::for_tests())
                .next()
                .await;
            assert_eq!(result.is_ok(), is_received);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_client_gives_way_sooner_once_the_budget_has_refused_another() {
        let (meter, started) = (Meter::for_tests(), tokio::time::Instant::now());
        let begun = [vec![0, 0, 128, 0, 0], vec![0; 5 << 20]];
        let mut stalled = messages(stream::iter(begun).chain(stream::pending()), &meter);
        let other = async {
            sleep(Duration::from_secs(1)).await;
            meter.buffered().cover(1 << 20).unwrap_err();
        };
        let (result, ()) = tokio::join!(stalled.next(), other);
        assert!(result.unwrap_err().message().contains("stalled"));
        assert_eq!(started.elapsed().as_secs(), 5);
    }
}
