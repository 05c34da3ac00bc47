//! The socket as h2 sees it: frames are filtered, and read no faster than they are dealt with.
//!
//! h2 reads until the socket is empty before it hands out a stream or writes a byte, and defends
//! its memory by counting resets and closing the connection. A backlog of calls that timed out
//! during a pause looks the same to those counters as a flood. They are switched off, and memory
//! is bounded by backpressure instead:
//!
//! - After [`TURN_FRAMES_MAX`] frames or [`BULK_TURN_BYTES_MAX`] bytes, reading pauses until the
//!   task has run the streams that these opened or reset, and has yielded to other tasks. A turn
//!   that has not passed the bulk gate (`schedule`) reads much less.
//! - While the client takes no replies, at most [`BLOCKED_FRAMES_MAX`] more frames are read, which
//!   bounds the resets and replies that h2 queues for it.
//!
//! Open streams are bounded by the `calls` budget, and by `--max-concurrent-streams` as in etcd.

use std::{
    io::{self, IoSlice},
    mem::take,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::BytesMut;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};

use super::{cork::Corked, frames::FrameFilter};

/// Frames read in one turn of the task: some 500 calls, whose replies leave in one write.
pub(super) const TURN_FRAMES_MAX: usize = 1024;
/// Bytes read in one turn that has passed the bulk gate, [`FRAME_COST_BYTES`] included.
pub(super) const BULK_TURN_BYTES_MAX: usize = 512 << 10;
/// The same for any other turn: some 40 small calls. A turn that reads and writes this much makes
/// the next one a bulk turn.
pub(super) const LIGHT_TURN_BYTES_MAX: usize = 32 << 10;
/// What a frame counts as, beside its bytes.
const FRAME_COST_BYTES: usize = 256;
/// Frames read since h2 last had nothing left to write. A queued reset takes about 500 bytes.
pub(super) const BLOCKED_FRAMES_MAX: usize = 32 * 1024;
/// Bytes that a slow client takes to be allowed one more frame. h2 writes queued resets in turn
/// with data, so each frame read is matched by many resets written.
const WRITTEN_BYTES_PER_FRAME: usize = 1024;
/// Longest wait of a frame for its stream's window. Nothing behind it is read meanwhile, not even
/// the end of the connection.
const WINDOW_TIMEOUT: Duration = Duration::from_secs(30);

/// A connection's socket behind the filter and the limits.
#[derive(Debug)]
pub(super) struct Intake<T> {
    io: Corked<T>,
    filter: FrameFilter,
    /// Runs while a frame waits for its window.
    stall: Option<Pin<Box<Sleep>>>,
    pace: Pace,
    /// Bytes read that `pace` has not counted yet.
    read_bytes: usize,
    /// The last value written to `Counts::is_blocked`.
    is_blocked: bool,
    /// Bytes written since that value changed.
    written_bytes: usize,
}

/// The counts that the limits apply to. All clones belong to one task.
#[derive(Clone, Debug, Default)]
pub(super) struct Pace(Arc<Mutex<Counts>>);

#[derive(Debug, Default)]
struct Counts {
    /// Frames read in the current turn.
    turn: usize,
    /// Bytes read in the current turn, [`FRAME_COST_BYTES`] included.
    read_bytes: usize,
    /// Bytes written in the current turn.
    written_bytes: usize,
    /// The limit of `read_bytes`.
    read_bytes_max: usize,
    /// Frames read in earlier turns, since one ended with nothing left to write.
    blocked: usize,
    /// The socket did not take h2's last write.
    is_blocked: bool,
    /// A read was put off, and no waker is registered for it.
    is_paused: bool,
}

impl Pace {
    /// Begins a turn of the task, which may read `bytes_max`.
    pub(super) fn begin_turn(&self, bytes_max: usize) {
        let mut counts = self.0.lock();
        (counts.read_bytes, counts.written_bytes) = (0, 0);
        counts.read_bytes_max = bytes_max;
    }

    /// Whether the current turn has moved more than a light one may.
    pub(super) fn was_bulk(&self) -> bool {
        let counts = self.0.lock();
        counts.read_bytes + counts.written_bytes >= LIGHT_TURN_BYTES_MAX
    }

    /// Ends a turn of the task. Returns true if the task must run again to go on reading.
    pub(super) fn end_turn(&self) -> bool {
        let mut counts = self.0.lock();
        let turn = take(&mut counts.turn);
        counts.blocked = match counts.is_blocked {
            true => counts.blocked + turn,
            false => 0,
        };
        // Above the limit, the socket wakes the task when it takes bytes again.
        counts.blocked < BLOCKED_FRAMES_MAX && take(&mut counts.is_paused)
    }

    /// Counts `frames` and `bytes` as read, and returns whether more may be read.
    fn admits_more(&self, frames: usize, bytes: usize) -> bool {
        let mut counts = self.0.lock();
        counts.turn += frames;
        counts.read_bytes += bytes + frames * FRAME_COST_BYTES;
        counts.is_paused = counts.turn >= TURN_FRAMES_MAX
            || counts.read_bytes >= counts.read_bytes_max
            || counts.blocked >= BLOCKED_FRAMES_MAX;
        !counts.is_paused
    }
}

impl<T> Intake<T> {
    /// The owner of the connection calls [`Pace::end_turn`] whenever its task is about to sleep.
    pub(super) fn new(io: Corked<T>, pace: Pace) -> Self {
        Self {
            io,
            filter: FrameFilter::new(),
            stall: None,
            pace,
            read_bytes: 0,
            is_blocked: false,
            written_bytes: 0,
        }
    }

    fn note_write(&mut self, result: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(count)) = result {
            self.written_bytes = self.written_bytes.saturating_add(count);
            self.pace.0.lock().written_bytes += count;
        }
        if self.is_blocked != result.is_pending() {
            self.is_blocked = result.is_pending();
            // On a saturated link every turn ends blocked, although the client takes replies.
            let credit = take(&mut self.written_bytes) / WRITTEN_BYTES_PER_FRAME;
            let mut counts = self.pace.0.lock();
            counts.is_blocked = self.is_blocked;
            counts.blocked = counts.blocked.saturating_sub(credit);
        }
        result
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncRead for Intake<T> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self {
            io,
            filter,
            pace,
            read_bytes,
            stall,
            is_blocked,
            ..
        } = self.get_mut();
        if !*is_blocked {
            filter.uploads.extend(|bytes| io.insert(bytes));
        }
        let start = buffer.filled().len();
        while filter.ready.is_empty() {
            if !pace.admits_more(take(&mut filter.cost), take(read_bytes)) {
                return Poll::Pending;
            }
            if filter.uploads.is_stalled() {
                filter.push(&mut []);
                if filter.ready.is_empty() {
                    let timer = stall.get_or_insert_with(|| Box::pin(sleep(WINDOW_TIMEOUT)));
                    ready!(timer.as_mut().poll(context));
                    filter.uploads.give_up();
                }
                *stall = None;
                continue;
            }
            ready!(Pin::new(&mut *io).poll_read(context, buffer))?;
            let fresh = &mut buffer.filled_mut()[start..];
            let is_end = fresh.is_empty();
            *read_bytes = fresh.len();
            let count = filter.push(fresh);
            buffer.set_filled(start + count);
            if count > 0 || is_end {
                return Poll::Ready(Ok(()));
            }
        }
        let count = filter.ready.len().min(buffer.remaining());
        buffer.put_slice(&filter.ready.split_to(count));
        if filter.ready.is_empty() {
            // Most connections are idle most of the time.
            filter.ready = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Intake<T> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.io).poll_write_vectored(context, slices);
        if let Poll::Ready(Ok(mut count)) = result {
            for slice in slices {
                let written = &slice[..count.min(slice.len())];
                count -= written.len();
                if self.filter.uploads.note_written(written) {
                    // The next read extends the window, or passes the frame that waited.
                    context.waker().wake_by_ref();
                }
            }
        }
        self.note_write(result)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[test]
    fn a_client_that_takes_replies_slowly_is_still_read() {
        let (socket, mut client) = tokio::io::duplex(64 << 10);
        let pace = Pace::default();
        let mut intake = Intake::new(crate::listener::cork::cork(socket).0, pace.clone());
        let mut reply = vec![0; 128 << 10];
        for _ in 0..BLOCKED_FRAMES_MAX / 16 {
            pace.begin_turn(LIGHT_TURN_BYTES_MAX);
            assert!(pace.admits_more(32, 0));
            assert!(intake.write_all(&reply).now_or_never().is_none());
            pace.end_turn();
            client.read(&mut reply).now_or_never().unwrap().unwrap();
        }
    }
}
