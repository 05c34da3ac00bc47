//! Encodes the responses of a watch stream, and bounds what the transport holds of them.
//!
//! Frames that hyper and h2 have taken cannot be taken back, and they would take up to a megabyte
//! of each stream. So every frame counts as unsent until the transport drops it. A stream may
//! always have two frames unsent. It may have more, and frames larger than a few kilobytes, only
//! while all streams together stay within a bound; stalled streams that use that bound up make the
//! others send in smaller frames, and never stop them.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use bytes::{BufMut, Bytes};
use futures_util::Stream;
use futures_util::task::AtomicWaker;
use prost::Message;
use quoin_proto::etcdserverpb::WatchRequest;
use tonic::Status;

use super::response::Output;
use super::stream::ResponseStream;
use crate::service::grpc::streaming::Encoded;
use crate::service::grpc::unary::PREFIX_BYTES;
use crate::service::status;

/// Size of a frame while the shared bound has room: two of HTTP/2's default size.
const FRAME_BYTES: usize = 32 << 10;
/// Size of a frame beyond the shared bound.
const SMALL_FRAME_BYTES: usize = 2 << 10;
/// Unsent bytes of one stream while the shared bound has room.
const STREAM_BYTES_MAX: usize = 4 * FRAME_BYTES;
/// A reader may keep a message's first frame while it waits for the next one.
const FRAMES_COUNT_MIN: usize = 2;
/// Memory of a frame beside its bytes, here and in h2.
const FRAME_OVERHEAD_BYTES: usize = 256;

/// The unsent bytes of all watch streams.
#[derive(Debug)]
pub(super) struct UnsentTotal {
    bytes: AtomicUsize,
    bytes_max: usize,
}

/// The frames of one call.
#[derive(Debug)]
pub(crate) struct Frames<R> {
    /// `None` after a response that could not be framed.
    responses: Option<ResponseStream<R>>,
    unsent: Arc<Unsent>,
    /// There was room for the next frame. It is not looked for again, because the hub takes a
    /// stream that waits in `responses` for one whose client reads.
    has_room: bool,
}

/// What the transport holds of one stream.
#[derive(Debug)]
struct Unsent {
    frames_count: AtomicUsize,
    bytes: AtomicUsize,
    task: AtomicWaker,
    total: Arc<UnsentTotal>,
}

/// Owns the bytes of a frame until the transport drops it.
struct Frame {
    bytes: Vec<u8>,
    unsent: Arc<Unsent>,
}

impl UnsentTotal {
    pub(super) fn new(bytes_max: usize) -> Arc<Self> {
        let bytes = AtomicUsize::new(0);
        Arc::new(Self { bytes, bytes_max })
    }

    fn has_room(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) < self.bytes_max
    }
}

impl<R> Frames<R> {
    pub(super) fn new(responses: ResponseStream<R>, total: Arc<UnsentTotal>) -> Self {
        let unsent = Unsent {
            frames_count: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
            task: AtomicWaker::new(),
            total,
        };
        Self {
            responses: Some(responses),
            unsent: Arc::new(unsent),
            has_room: true,
        }
    }
}

impl<R> Stream for Frames<R>
where
    R: Stream<Item = Result<WatchRequest, Status>> + Unpin,
{
    type Item = Result<Encoded, Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let Some(responses) = &mut this.responses else {
            return Poll::Ready(None);
        };
        if !this.has_room && !this.unsent.has_room() {
            this.unsent.task.register(context.waker());
            if !this.unsent.has_room() {
                return Poll::Pending;
            }
        }
        this.has_room = true;
        let frame_bytes = match this.unsent.total.has_room() {
            true => FRAME_BYTES,
            false => SMALL_FRAME_BYTES,
        };
        let encoded = ready!(responses.poll_output(context, frame_bytes)).and_then(encode);
        this.has_room = false;
        if encoded.is_err() {
            this.responses = None;
        }
        Poll::Ready(Some(encoded.map(|bytes| Encoded(this.unsent.track(bytes)))))
    }
}

impl Unsent {
    fn has_room(&self) -> bool {
        self.frames_count.load(Ordering::Acquire) < FRAMES_COUNT_MIN
            || (self.bytes.load(Ordering::Relaxed) < STREAM_BYTES_MAX && self.total.has_room())
    }

    fn track(self: &Arc<Self>, bytes: Vec<u8>) -> Bytes {
        let unsent = Arc::clone(self);
        let frame = Frame { bytes, unsent };
        let memory_bytes = frame.memory_bytes();
        self.total.bytes.fetch_add(memory_bytes, Ordering::Relaxed);
        self.bytes.fetch_add(memory_bytes, Ordering::Relaxed);
        self.frames_count.fetch_add(1, Ordering::Relaxed);
        Bytes::from_owner(frame)
    }
}

impl Frame {
    fn memory_bytes(&self) -> usize {
        self.bytes.len() + FRAME_OVERHEAD_BYTES
    }
}

impl AsRef<[u8]> for Frame {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Frame {
    fn drop(&mut self) {
        let (unsent, bytes) = (&self.unsent, self.memory_bytes());
        unsent.total.bytes.fetch_sub(bytes, Ordering::Relaxed);
        unsent.bytes.fetch_sub(bytes, Ordering::Relaxed);
        unsent.frames_count.fetch_sub(1, Ordering::Release);
        unsent.task.wake();
    }
}

/// A message behind its prefix, whose length includes the chunks that follow; or such a chunk.
fn encode(output: Output) -> Result<Vec<u8>, Status> {
    let (message, chunks_bytes) = match output {
        Output::Message(message, chunks_bytes) => (message, chunks_bytes),
        Output::Chunk(chunk) => return Ok(chunk),
    };
    let own_bytes = message.encoded_len();
    let message_bytes = own_bytes + chunks_bytes;
    let length =
        u32::try_from(message_bytes).map_err(|_| status::reply_too_large(message_bytes))?;
    let mut bytes = Vec::with_capacity(PREFIX_BYTES + own_bytes);
    bytes.put_u8(0);
    bytes.put_u32(length);
    let encoded = message.encode(&mut bytes);
    encoded.map_err(|error| status::internal(&error))?;
    Ok(bytes)
}
