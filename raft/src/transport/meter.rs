//! Counts the frames of one direction of a connection, for metrics and to detect loss.
//!
//! Checksums do not show that a relay has discarded whole frames. So the id of each ping and
//! pong is its position among the frames sent since the handshake, counted from 1, and the
//! receiver compares it with the number of frames it has read. Older builds send id 0, which
//! is not compared.

use quoin_failpoint::planted;

use super::frame::{Frame, HEADER_BYTES, Kind, OutFrame};
use crate::metrics::Metrics;

/// One direction of a connection with `peer`.
pub(super) struct Meter<'a> {
    metrics: &'a Metrics,
    peer: u64,
    frames_count: u64,
}

impl<'a> Meter<'a> {
    pub(super) fn new(metrics: &'a Metrics, peer: u64) -> Self {
        Self {
            metrics,
            peer,
            frames_count: 0,
        }
    }

    /// Goes on after frames that have passed already.
    pub(super) fn after(self, frames_count: u64) -> Self {
        Self {
            frames_count,
            ..self
        }
    }

    /// Counts frames that are about to be written, and numbers the pings and pongs among them.
    pub(super) fn send(&mut self, frames: &mut [OutFrame]) {
        let mut bytes = 0;
        for frame in frames {
            self.frames_count += 1;
            bytes += (HEADER_BYTES + frame.payload_bytes()) as u64;
            if is_numbered(frame.kind) {
                frame.id = if ignores_loss() { 0 } else { self.frames_count };
            }
        }
        self.metrics
            .with_peer(self.peer, |peer| peer.sent_bytes.add(bytes));
    }

    /// Counts a frame that was read.
    ///
    /// # Errors
    /// Frames before this one are missing. The caller must close the connection.
    pub(super) fn receive(&mut self, frame: &Frame) -> Result<(), String> {
        self.frames_count += 1;
        let bytes = (HEADER_BYTES + frame.payload.len()) as u64;
        self.metrics.peer_received_frames.add(1);
        self.metrics.peer_received_bytes.add(bytes);
        self.metrics
            .with_peer(self.peer, |peer| peer.received_bytes.add(bytes));
        if is_numbered(frame.kind) && frame.id != 0 && frame.id != self.frames_count {
            return Err(format!(
                "messages were lost on the way: the peer sent {}, and {} arrived",
                frame.id, self.frames_count
            ));
        }
        Ok(())
    }
}

fn is_numbered(kind: Kind) -> bool {
    matches!(kind, Kind::Ping | Kind::Pong)
}

/// The planted bug: frames are not numbered and requests have no deadline.
pub(super) fn ignores_loss() -> bool {
    planted!("raft-lost-frames-unnoticed")
}
