//! The body of a reply whose one message a task produces piece by piece.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http_body::Frame;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use super::{streaming::trailers_of, unary};
use crate::service::status;

/// The body of a reply that a task produces.
#[derive(Debug)]
pub(crate) struct Pieces {
    pub(super) message_bytes: usize,
    pub(super) pieces: mpsc::Receiver<[Bytes; 3]>,
    /// What is left of the last message from `pieces`.
    pub(super) parts: Box<[Bytes; 3]>,
    /// `None` once the trailers are sent.
    pub(super) producer: Option<AbortOnDropHandle<Result<(), Status>>>,
}

impl Pieces {
    /// The next piece, or the trailers: with an error if the message is cut off.
    pub(super) fn poll_frame(&mut self, context: &mut Context<'_>) -> Poll<Option<Frame<Bytes>>> {
        loop {
            if let Some(part) = self.parts.iter_mut().find(|part| !part.is_empty()) {
                return Poll::Ready(Some(Frame::data(std::mem::take(part))));
            }
            match ready!(self.pieces.poll_recv(context)) {
                Some(parts) => *self.parts = parts,
                None => break,
            }
        }
        let Some(producer) = &mut self.producer else {
            return Poll::Ready(None);
        };
        let trailers = match ready!(Pin::new(producer).poll(context)) {
            Ok(Ok(())) => unary::trailers(),
            Ok(Err(status)) => trailers_of(&status),
            Err(_aborted) => trailers_of(&status::stopped()),
        };
        self.producer = None;
        Poll::Ready(Some(Frame::trailers(trailers)))
    }

    pub(super) fn is_sent(&self) -> bool {
        self.producer.is_none()
    }
}
