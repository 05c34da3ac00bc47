//! Extends the HTTP/2 window of a request that its handler has admitted. No I/O.
//!
//! h2 has one window size for all streams. It must be small, because a request that waits for a
//! budget holds that much, and a large request would then take a round trip for each window. So
//! once h2's own window updates show that a handler reads a request, the client gets
//! [`EXTRA_BYTES`] more, of which h2 knows nothing. A frame beyond h2's window stays unread until
//! h2 has made room, which takes no round trip. The extra bytes thus wait in TCP's buffers.
//!
//! The frames behind that frame wait too. Therefore only unanswered requests qualify: their
//! handlers read to the end, whereas a watch stream stops reading while its replies wait.
//! Source: RFC 9113, sections 4.1 and 6.9.

use std::collections::BTreeMap;

use quoin_base::connection::STREAM_WINDOW_BYTES;

use super::frame_head::{
    DATA, END_STREAM, FRAME_BYTES_MAX, HEAD_BYTES, HEADERS, Head, RESET, WINDOW_UPDATE,
};

/// The largest window of grpc-go.
const EXTRA_BYTES: u32 = 16 << 20;
/// A handler reads less than this before it has admitted a request.
const ADMITTED_BYTES_MIN: usize = 2 * FRAME_BYTES_MAX as usize;
/// Unfinished requests that are tracked; further ones keep the ordinary window.
const UPLOADS_MAX: usize = 1024;
const UPDATE_BYTES: usize = HEAD_BYTES + 4;

/// The unfinished requests of one connection.
#[derive(Debug, Default)]
pub(super) struct Uploads {
    open: BTreeMap<u32, Upload>,
    /// An upload may have become eligible since the last [`Self::extend`].
    is_due: bool,
    /// The stream whose next frame waits for h2's window.
    stalled: Option<u32>,
    /// The start of the frame that h2 is writing.
    head: Vec<u8>,
    /// Bytes that h2 writes before its next frame.
    skip_bytes: usize,
}

#[derive(Debug, Default)]
struct Upload {
    /// DATA that h2 was given.
    received_bytes: usize,
    /// The sum of h2's window updates.
    released_bytes: usize,
    is_extended: bool,
}

impl Uploads {
    /// Notes a frame from the client. False if it must wait until h2 has written more.
    pub(super) fn admits(&mut self, head: Head) -> bool {
        let id = u32::from_be_bytes(head.stream);
        self.stalled = None;
        if head.kind == DATA
            && let Some(upload) = self.open.get_mut(&id)
        {
            let end = upload.received_bytes.saturating_add(head.length);
            let window_end = upload.released_bytes.saturating_add(STREAM_WINDOW_BYTES);
            if upload.is_extended && end > window_end && head.length <= FRAME_BYTES_MAX as usize {
                self.stalled = Some(id);
                return false;
            }
            upload.received_bytes = end;
        }
        match (head.kind, head.flags & END_STREAM != 0) {
            (RESET, _) | (DATA | HEADERS, true) => drop(self.open.remove(&id)),
            (HEADERS, false) if self.open.len() < UPLOADS_MAX => {
                self.open.entry(id).or_default();
            }
            _ => {}
        }
        true
    }

    /// Whether the last frame from the client has to wait.
    pub(super) fn is_stalled(&self) -> bool {
        self.stalled.is_some()
    }

    /// Lets the waiting frame pass, for which h2 resets its stream.
    pub(super) fn give_up(&mut self) {
        self.open.retain(|id, _| Some(*id) != self.stalled);
    }

    /// Notes the next bytes that h2 has written. True if they changed the window of an upload.
    pub(super) fn note_written(&mut self, mut bytes: &[u8]) -> bool {
        let mut has_changed = false;
        while self.skip_bytes < bytes.len() {
            bytes = &bytes[std::mem::take(&mut self.skip_bytes)..];
            let known_bytes = self.head.len();
            let wanted_bytes = (UPDATE_BYTES - known_bytes).min(bytes.len());
            self.head.extend_from_slice(&bytes[..wanted_bytes]);
            let is_whole = |it: &Head| it.kind != WINDOW_UPDATE || self.head.len() == UPDATE_BYTES;
            let Some(head) = Head::read(&self.head).filter(is_whole) else {
                return has_changed;
            };
            has_changed |= self.note_frame(head);
            self.skip_bytes = HEAD_BYTES + head.length - known_bytes;
            self.head.clear();
        }
        self.skip_bytes -= bytes.len();
        has_changed
    }

    fn note_frame(&mut self, head: Head) -> bool {
        let id = u32::from_be_bytes(head.stream);
        let Some(upload) = self.open.get_mut(&id) else {
            return false;
        };
        match (head.kind, self.head.last_chunk()) {
            (WINDOW_UPDATE, Some(increment)) => {
                let increment = u32::from_be_bytes(*increment) as usize;
                upload.released_bytes = upload.released_bytes.saturating_add(increment);
                self.is_due |= !upload.is_extended;
            }
            (HEADERS, _) if !upload.is_extended => drop(self.open.remove(&id)),
            (RESET, _) => drop(self.open.remove(&id)),
            _ => return false,
        }
        true
    }

    /// Passes the window updates that are due to `send`. h2 must have written all that it had:
    /// it writes a stream's window updates ahead of its response headers.
    pub(super) fn extend(&mut self, mut send: impl FnMut(&[u8])) {
        if self.skip_bytes > 0 || !self.head.is_empty() || !std::mem::take(&mut self.is_due) {
            return;
        }
        for (id, upload) in &mut self.open {
            if !upload.is_extended && upload.released_bytes >= ADMITTED_BYTES_MIN {
                upload.is_extended = true;
                send(&[0, 0, 4, WINDOW_UPDATE, 0]);
                send(&id.to_be_bytes());
                send(&EXTRA_BYTES.to_be_bytes());
            }
        }
    }
}
