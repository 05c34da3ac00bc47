//! A client's end of a stream: puts responses together that come as a head and chunks.

use std::future::poll_fn;
use std::ops::{Deref, DerefMut};
use std::task::{Poll, Waker, ready};

use prost::Message;
use quoin_base::budget::Client;
use quoin_proto::raw::WatchResponse;

use crate::watch::{Body, Hub, Response, StreamError, WatchStream};

pub(super) struct Reader {
    stream: WatchStream,
    /// A head, and the chunks behind it so far.
    partial: Option<(Response, Vec<u8>)>,
}

impl Reader {
    pub(super) fn new(hub: &Hub) -> Self {
        Self::of(hub, Client::INTERNAL)
    }

    pub(super) fn of(hub: &Hub, client: Client) -> Self {
        Self {
            stream: hub.stream(client),
            partial: None,
        }
    }

    /// Takes one response, head or chunk; `None` if that does not complete a response.
    pub(super) fn poll_part(
        &mut self,
        waker: &Waker,
        chunk_bytes_max: usize,
    ) -> Poll<Result<Option<Response>, StreamError>> {
        let stream = &mut self.stream;
        let part = ready!(stream.poll_permitted(waker, chunk_bytes_max, &mut |_| Ok(())))?;
        let Some((head, mut bytes)) = self.partial.take() else {
            if !matches!(part.body, Body::Head { .. }) {
                return Poll::Ready(Ok(Some(part)));
            }
            self.partial = Some((part, Vec::new()));
            return Poll::Ready(Ok(None));
        };
        let (
            &Body::Head {
                events_bytes,
                fragment,
            },
            Body::Chunk(chunk),
        ) = (&head.body, &part.body)
        else {
            panic!("{part:?} inside a response");
        };
        assert!((1..=chunk_bytes_max).contains(&chunk.len()));
        bytes.extend_from_slice(chunk);
        if bytes.len() < events_bytes {
            self.partial = Some((head, bytes));
            return Poll::Ready(Ok(None));
        }
        assert_eq!(bytes.len(), events_bytes);
        let events = WatchResponse::decode(&bytes[..]).unwrap().events;
        let body = Body::Events { events, fragment };
        Poll::Ready(Ok(Some(Response { body, ..head })))
    }

    pub(super) fn poll_next(&mut self, waker: &Waker) -> Poll<Result<Response, StreamError>> {
        loop {
            if let Some(response) = ready!(self.poll_part(waker, 32 << 10))? {
                return Poll::Ready(Ok(response));
            }
        }
    }

    pub(super) async fn next(&mut self) -> Result<Response, StreamError> {
        poll_fn(|context| self.poll_next(context.waker())).await
    }
}

impl Deref for Reader {
    type Target = WatchStream;

    fn deref(&self) -> &WatchStream {
        &self.stream
    }
}

impl DerefMut for Reader {
    fn deref_mut(&mut self) -> &mut WatchStream {
        &mut self.stream
    }
}
