//! Filters the HTTP/2 frames of a client before h2 reads them. No I/O.
//!
//! Two things change. A header block gets a valid `:authority` (see `authority`). An empty DATA
//! frame that does not end its stream is hidden, because h2 closes a connection after 100 of them
//! in its lifetime. Everything else passes in place, errors included, for h2 to judge; bytes are
//! only copied when a read ends inside a frame header or a header block, or when a frame waits
//! for its window (see `uploads`).
//! Source: RFC 9113, sections 3.4, 4.1, 5.5, 6.1, 6.2 and 6.10.

use std::borrow::Cow;

use bytes::BytesMut;

use super::{
    authority::AuthorityRewriter,
    frame_head::{
        CONTINUATION, DATA, END_HEADERS, END_STREAM, FRAME_BYTES_MAX, HEAD_BYTES, HEADERS, Head,
        PADDED, PRIORITY, UNASSIGNED,
    },
    uploads::Uploads,
};

/// Frames of one header block that are buffered, 128 KiB in all. h2 refuses the eighth.
const BLOCK_FRAMES_MAX: usize = 8;
const PREFACE_BYTES: usize = 24;
const PRIORITY_BYTES: usize = 5;

/// The filter of one connection, from its first byte.
#[derive(Debug)]
pub(super) struct FrameFilter {
    /// Filtered bytes that did not pass in place. The caller drains them before its next `push`.
    pub(super) ready: BytesMut,
    /// Work since the caller last reset it, counted in frames.
    pub(super) cost: usize,
    pub(super) uploads: Uploads,
    /// Bytes up to the next frame header.
    skip_bytes: usize,
    /// An incomplete frame header or header block, or the input from a waiting frame on.
    held: Vec<u8>,
    authority: AuthorityRewriter,
}

/// What to do with the frame, or the header block, at the front of the input.
enum Step {
    /// Wait for more input, or for the window.
    Wait,
    /// Pass this many bytes.
    Pass(usize),
    /// Replace this many bytes.
    Replace(usize, Vec<u8>),
}

impl FrameFilter {
    pub(super) fn new() -> Self {
        Self {
            ready: BytesMut::new(),
            cost: 0,
            uploads: Uploads::default(),
            skip_bytes: PREFACE_BYTES,
            held: Vec::new(),
            authority: AuthorityRewriter::default(),
        }
    }

    /// Filters the next bytes of the connection. The output is as many leading bytes of `fresh`
    /// as are returned, followed by `ready`.
    pub(super) fn push(&mut self, fresh: &mut [u8]) -> usize {
        let mut joined = std::mem::take(&mut self.held);
        let mut is_in_place = joined.is_empty();
        let mut rest = fresh;
        if !is_in_place {
            joined.extend_from_slice(rest);
            rest = &mut joined;
        }
        let mut in_place_count = 0;
        loop {
            let (passed, tail) = rest.split_at_mut(self.skip_bytes.min(rest.len()));
            self.skip_bytes -= passed.len();
            match is_in_place {
                true => in_place_count += passed.len(),
                false => self.ready.extend_from_slice(passed),
            }
            rest = tail;
            match self.step(rest) {
                Step::Wait => break,
                Step::Pass(count) => self.skip_bytes = count,
                Step::Replace(count, frames) => {
                    self.ready.extend_from_slice(&frames);
                    is_in_place = false;
                    rest = &mut rest[count..];
                }
            }
            self.cost += 1;
        }
        self.held = rest.to_vec();
        in_place_count
    }

    fn step(&mut self, bytes: &mut [u8]) -> Step {
        let Some(head) = Head::read(bytes).filter(|head| self.uploads.admits(*head)) else {
            return Step::Wait;
        };
        if head.kind == HEADERS {
            return self.header_block(head, bytes);
        }
        if head.kind == DATA && head.length == 0 && head.flags == 0 {
            bytes[3] = UNASSIGNED;
        }
        Step::Pass(HEAD_BYTES + head.length)
    }

    /// Examines the header block that `bytes` begin with.
    fn header_block(&mut self, first: Head, bytes: &[u8]) -> Step {
        let malformed = Step::Pass(HEAD_BYTES + first.length);
        let (mut end, mut priority, mut block) = (0, &[][..], Cow::Borrowed(&[][..]));
        for number in 0..BLOCK_FRAMES_MAX {
            let Some(head) = Head::read(&bytes[end..]) else {
                return Step::Wait;
            };
            let is_continuation = head.kind == CONTINUATION && head.stream == first.stream;
            if head.length > FRAME_BYTES_MAX as usize || (number > 0 && !is_continuation) {
                return malformed;
            }
            let start = end + HEAD_BYTES;
            end = start + head.length;
            let Some(payload) = bytes.get(start..end) else {
                return Step::Wait;
            };
            if number > 0 {
                block.to_mut().extend_from_slice(payload);
            } else if let Some(parts) = split_payload(head.flags, payload) {
                (priority, block) = (parts.0, Cow::Borrowed(parts.1));
            } else {
                return malformed;
            }
            if head.flags & END_HEADERS != 0 {
                self.cost += number;
                return match self.authority.rewrite(&block, &mut self.cost) {
                    Some(block) => Step::Replace(end, frame(first, &[priority, &block].concat())),
                    None => Step::Pass(end),
                };
            }
        }
        malformed
    }
}

/// The priority and the block fragment of a HEADERS payload, without padding.
fn split_payload(flags: u8, mut payload: &[u8]) -> Option<(&[u8], &[u8])> {
    if flags & PADDED != 0 {
        let (padding, rest) = payload.split_first()?;
        payload = rest.get(..rest.len().checked_sub(usize::from(*padding))?)?;
    }
    let has_priority = flags & PRIORITY != 0;
    payload.split_at_checked(if has_priority { PRIORITY_BYTES } else { 0 })
}

/// `payload` as an unpadded HEADERS frame like `first`, and as many CONTINUATION frames as needed.
fn frame(first: Head, payload: &[u8]) -> Vec<u8> {
    let mut frames = Vec::with_capacity(HEAD_BYTES + payload.len());
    let (mut kind, mut flags) = (HEADERS, first.flags & (END_STREAM | PRIORITY));
    let mut chunks = payload.chunks(FRAME_BYTES_MAX as usize).peekable();
    while let Some(chunk) = chunks.next() {
        if chunks.peek().is_none() {
            flags |= END_HEADERS;
        }
        frames.extend_from_slice(&(chunk.len() as u32).to_be_bytes()[1..]);
        frames.extend_from_slice(&[kind, flags]);
        frames.extend_from_slice(&first.stream);
        frames.extend_from_slice(chunk);
        (kind, flags) = (CONTINUATION, 0);
    }
    frames
}

/// For fuzzing: what h2 gets to read of a connection whose bytes arrive in `pieces`.
pub fn filter_frames<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let (mut filter, mut output) = (FrameFilter::new(), Vec::new());
    for piece in pieces {
        let mut piece = piece.to_vec();
        let count = filter.push(&mut piece);
        output.extend_from_slice(&piece[..count]);
        output.extend_from_slice(&filter.ready.split());
    }
    output
}
