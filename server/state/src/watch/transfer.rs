//! A response that leaves in chunks, as the client's window takes them.
//!
//! A gRPC message begins with its length, so an oversized revision is read twice: once to measure
//! it, once to send it. At most one piece is held at a time, and that one may be dropped at any
//! moment, also in the middle of an event: the transfer remembers where the piece began and how
//! many bytes of it were sent. No I/O happens here; `loader` supplies the pieces.

use std::sync::Arc;

use bytes::BufMut;
use prost::encoding::encode_varint;
use quoin_base::budget::Charge;
use quoin_base::revision::Revision;

use super::fragment::{self, encoded_bytes};
use super::piece::{Piece, Selection};
use super::response::{Body, Response};
use super::watcher::Watcher;

/// Tag of `WatchResponse.events`: field 11, length-delimited.
const EVENTS_TAG: u8 = (11 << 3) | 2;

/// The response that a stream is sending.
#[derive(Debug)]
pub(super) struct Transfer {
    pub(super) watcher: Arc<Watcher>,
    pub(super) selection: Selection,
    /// Revision in the header.
    revision: i64,
    /// Where the loaded piece begins, or the one to be read next.
    pub(super) cursor: Revision,
    /// Bytes from `cursor` on that were sent.
    sent_bytes: usize,
    /// Bytes of events still to send; while measuring, those found so far.
    left_bytes: usize,
    is_measured: bool,
    /// The part of `left_bytes` that belongs to the message which has begun.
    message_left_bytes: usize,
    loaded: Option<Loaded>,
    /// The client has been sent a part, so the response cannot be taken back.
    pub(super) has_begun: bool,
    /// The loader knows that a piece is wanted.
    pub(super) is_requested: bool,
}

#[derive(Debug)]
struct Loaded {
    piece: Arc<Piece>,
    /// The first event that was not sent completely.
    index: usize,
    /// Bytes of that event's field that were sent.
    offset: usize,
    _charge: Option<Charge>,
}

/// What a piece meant to a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Examined {
    /// It was counted or skipped; the next one is wanted.
    Passed,
    /// It was the last one to be counted; this is the sum.
    Measured(usize),
    /// It is to be loaded.
    Wanted,
    /// It contradicts the length that was announced.
    Mismatch,
}

impl Transfer {
    /// A transfer whose events have yet to be measured.
    pub(super) fn new(watcher: Arc<Watcher>, selection: Selection, revision: i64) -> Self {
        Self {
            watcher,
            cursor: Revision::new(selection.from, 0),
            selection,
            revision,
            sent_bytes: 0,
            left_bytes: 0,
            is_measured: false,
            message_left_bytes: 0,
            loaded: None,
            has_begun: false,
            is_requested: false,
        }
    }

    /// Ends measuring with this sum; no effect after that.
    pub(super) fn set_size(&mut self, bytes: usize) {
        if !self.is_measured {
            self.is_measured = true;
            self.left_bytes = bytes;
            self.cursor = Revision::new(self.selection.from, 0);
        }
    }

    /// Looks at the piece that begins at the cursor.
    pub(super) fn examine(&mut self, piece: &Piece) -> Examined {
        let is_last = piece.next.main > self.selection.to;
        if !self.is_measured {
            self.left_bytes += piece.bytes;
            self.cursor = piece.next;
            if !is_last {
                return Examined::Passed;
            }
            self.set_size(self.left_bytes);
            return Examined::Measured(self.left_bytes);
        }
        let end_bytes = self.sent_bytes + self.left_bytes;
        if piece.bytes > end_bytes || (is_last && piece.bytes < end_bytes) {
            return Examined::Mismatch;
        }
        if piece.bytes > self.sent_bytes {
            return Examined::Wanted;
        }
        self.sent_bytes -= piece.bytes;
        self.cursor = piece.next;
        Examined::Passed
    }

    /// Holds a piece that is [`Examined::Wanted`].
    pub(super) fn load(&mut self, piece: Arc<Piece>, charge: Option<Charge>) {
        let (mut index, mut offset) = (0, self.sent_bytes);
        for event in &piece.events {
            let Some(rest) = offset.checked_sub(encoded_bytes(event)) else {
                break;
            };
            (index, offset) = (index + 1, rest);
        }
        self.loaded = Some(Loaded {
            piece,
            index,
            offset,
            _charge: charge,
        });
    }

    /// Drops the piece and its charge.
    pub(super) fn unload(&mut self) {
        self.loaded = None;
    }

    /// The next head or chunk, and how many events end in it; `None` without a piece.
    pub(super) fn next(
        &mut self,
        chunk_bytes_max: usize,
        fragment_bytes: usize,
    ) -> Option<(Response, usize)> {
        let loaded = self.loaded.as_mut()?;
        let mut events_count = 0;
        let body = if self.message_left_bytes == 0 {
            let is_split =
                self.watcher.wish.fragment && !fragment::fits(self.left_bytes, fragment_bytes);
            self.message_left_bytes = match is_split {
                true => fragment::first_run(&loaded.piece.events[loaded.index..], fragment_bytes),
                false => self.left_bytes,
            };
            self.has_begun = true;
            Body::Head {
                events_bytes: self.message_left_bytes,
                fragment: self.message_left_bytes < self.left_bytes,
            }
        } else {
            let piece_left_bytes = loaded.piece.bytes - self.sent_bytes;
            let bytes = chunk_bytes_max.min(self.message_left_bytes.min(piece_left_bytes));
            let first = loaded.index;
            let chunk = loaded.copy(bytes);
            events_count = loaded.index - first;
            self.sent_bytes += bytes;
            self.left_bytes -= bytes;
            self.message_left_bytes -= bytes;
            if bytes == piece_left_bytes {
                (self.cursor, self.sent_bytes) = (loaded.piece.next, 0);
                self.loaded = None;
            }
            Body::Chunk(chunk)
        };
        let response = Response {
            watch_id: self.watcher.id,
            revision: self.revision,
            body,
        };
        Some((response, events_count))
    }

    /// Whether nothing is left to send.
    pub(super) fn is_done(&self) -> bool {
        self.is_measured && self.left_bytes == 0
    }
}

impl Loaded {
    /// The next `bytes` of the events' fields. A copy, because a slice would keep the piece alive
    /// in the transport's buffer.
    fn copy(&mut self, bytes: usize) -> Vec<u8> {
        let mut chunk = Vec::with_capacity(bytes);
        while chunk.len() < bytes
            && let Some(event) = self.piece.events.get(self.index)
        {
            let field_bytes = encoded_bytes(event);
            let mut prefix = [0; 11];
            let mut unwritten = &mut prefix[..];
            unwritten.put_u8(EVENTS_TAG);
            encode_varint(event.len() as u64, &mut unwritten);
            let mut skipped = self.offset;
            for part in [&prefix[..field_bytes - event.len()], &event[..]] {
                let unsent = part.get(skipped..).unwrap_or_default();
                skipped = skipped.saturating_sub(part.len());
                let taken = unsent.len().min(bytes - chunk.len());
                chunk.extend_from_slice(&unsent[..taken]);
                self.offset += taken;
            }
            if self.offset == field_bytes {
                (self.index, self.offset) = (self.index + 1, 0);
            }
        }
        chunk
    }
}
