//! `Maintenance/Snapshot`: the whole store as etcd's database file, to one client.
//!
//! A thread of its own reads the store and makes the file; what the client has not
//! taken yet waits in a short queue, and the thread with it. The file is of the
//! moment of the call, whatever is written meanwhile, so the blocks of that moment stay
//! on disk until it is sent. There are few places, and a client loses its own if it
//! takes nothing for long, or if the volume needs the room.
//! If the state turns out to be wrong meanwhile, the file does not end as one.
//! Messages: etcd 3.7, whose clients tell a whole file by the SHA-256 at its end.

use std::ops::ControlFlow;
use std::pin::Pin;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use futures_util::{Stream, TryStreamExt, stream};
use quoin_base::error_chain::error_chain;
use quoin_proto::etcdserverpb::SnapshotResponse;
use quoin_state::agreement::Divergence;
use quoin_store::bbolt::WriteError;
use quoin_store::etcd_file::{Export, ExportError};
use sha2::{Digest, Sha256};
use tokio::runtime::Handle;
use tokio::sync::mpsc::error::SendTimeoutError;
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::service::{Context, status};

/// What the service returns.
pub(super) type SnapshotStream =
    Pin<Box<dyn Stream<Item = Result<SnapshotResponse, Status>> + Send + 'static>>;

/// Bytes of the file in one message. etcd sends 32 KiB, but for each message that is larger than
/// that with its other fields, grpc-go takes a pooled buffer of 1 MiB and clears all of it.
const MESSAGE_BYTES: usize = 31 << 10;
/// Bytes that the reading thread hands over at once, since each hand-over wakes a thread.
const CHUNK_BYTES: usize = 8 * MESSAGE_BYTES;
/// Chunks that wait for the client.
const CHUNKS_WAITING_MAX: usize = 4;
/// Snapshots sent at once: each keeps old blocks on disk, and costs a processor.
pub(crate) const SNAPSHOTS_MAX: usize = 2;
/// How long a client may take nothing.
const STALL_MAX: Duration = Duration::from_secs(300);
/// How often the free space of the volume is checked.
const ROOM_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Begins to send the state of now.
///
/// # Errors
/// All places are taken, or this member is in quarantine.
pub(super) fn open(context: &Context) -> Result<SnapshotStream, Status> {
    // In this order: what is found from here on is seen by one of the two.
    let divergence = context.quarantine.subscribe();
    context.check_sound()?;
    let place = context.snapshot_places.clone().try_acquire_owned();
    let place = place.map_err(|_taken| status::too_many_snapshots(SNAPSHOTS_MAX))?;
    let (sender, receiver) = mpsc::channel(CHUNKS_WAITING_MAX);
    let (context, runtime) = (context.clone(), Handle::current());
    let closing = context.closing.clone();
    tokio::task::spawn_blocking(move || send(&context, &place, runtime, sender));
    Ok(received(receiver, closing, divergence))
}

/// The messages as they come. A stream that ends before the SHA-256 ends with an
/// error, so that nobody takes it for a file.
fn received(
    receiver: mpsc::Receiver<Message>,
    closing: CancellationToken,
    divergence: watch::Receiver<Option<Divergence>>,
) -> SnapshotStream {
    let state = Some((receiver, closing, divergence));
    let chunks = stream::unfold(state, |state| async move {
        let (mut receiver, closing, mut divergence) = state?;
        let message = tokio::select! {
            biased;
            () = closing.cancelled() => Some(Err(status::stopped())),
            // Any change: a repair may have ended the quarantine since, but not mended this.
            Ok(()) = divergence.changed() => {
                let found = *divergence.borrow();
                Some(Err(status::quarantined(found)))
            }
            message = receiver.recv() => message.unwrap_or(Some(Err(status::snapshot_stalled()))),
        };
        let message = message?;
        let next = message.is_ok().then_some((receiver, closing, divergence));
        Some((message, next))
    });
    let messages = chunks.map_ok(|chunk| stream::iter(split(chunk).map(Ok)));
    Box::pin(messages.try_flatten())
}

/// Cuts a chunk into messages, without copying it.
fn split(mut chunk: SnapshotResponse) -> impl Iterator<Item = SnapshotResponse> {
    std::iter::from_fn(move || {
        let blob = chunk.blob.split_to(chunk.blob.len().min(MESSAGE_BYTES));
        (!blob.is_empty()).then(|| SnapshotResponse {
            remaining_bytes: chunk.remaining_bytes + chunk.blob.len() as u64,
            blob,
            ..chunk.clone()
        })
    })
}

/// A piece, or why there is none; `None` behind the last one.
type Message = Option<Result<SnapshotResponse, Status>>;

/// Reads the store and hands it to the stream. Blocks.
fn send(
    context: &Context,
    _place: &OwnedSemaphorePermit,
    runtime: Handle,
    sender: mpsc::Sender<Message>,
) {
    let started = Instant::now();
    let given_up = sender.clone();
    let view = context.store.read();
    if let Err(seeding) = context.check_seeded() {
        let _ = sender.try_send(Some(Err(seeding)));
        return;
    }
    let (backend, records) = (context.backend.clone(), view.backend().clone());
    let export = Export::new(view, context.members()).cancelled_by(move || given_up.is_closed());
    let mut pieces = Pieces {
        sender,
        runtime,
        version: export.storage_version(),
        buffer: BytesMut::new(),
        hasher: Sha256::new(),
        remaining_bytes: 0,
        lacks_room: Box::new(move || backend.lacks_room_for(&records)),
        room_checked: started,
        is_out_of_room: false,
    };
    match send_file(&export, &mut pieces) {
        Ok(total_bytes) => {
            let took = started.elapsed();
            let durations = &context.metrics.disk.backend_snapshot_duration_seconds;
            durations.observe(took.as_secs_f64());
            tracing::info!(
                total_bytes,
                ?took,
                "successfully sent database snapshot to client"
            );
        }
        Err(_) if pieces.is_out_of_room => {
            tracing::warn!("snapshot not sent: it kept more old data than the volume has free");
            // The view goes first, since the client may take long to make room for the error.
            drop((export, pieces.lacks_room));
            let error = Some(Err(status::snapshot_needs_room()));
            let _ = pieces
                .runtime
                .block_on(pieces.sender.send_timeout(error, STALL_MAX));
        }
        Err(ExportError::Format(WriteError::Stopped)) => {
            let remaining_bytes = pieces.remaining_bytes;
            tracing::info!(
                remaining_bytes,
                "snapshot not sent: the client took no more of it"
            );
        }
        Err(error) => {
            tracing::error!(error = error_chain(&error), "snapshot not sent");
            // Whether or not somebody is left to be told.
            let _ = pieces.put(Some(Err(status::internal(&error))));
        }
    }
}

fn send_file(export: &Export, pieces: &mut Pieces) -> Result<u64, ExportError> {
    let layout = export.measure()?;
    let total_bytes = layout.image_bytes();
    tracing::info!(
        total_bytes,
        storage_version = pieces.version,
        "sending database snapshot to client"
    );
    pieces.remaining_bytes = total_bytes;
    export.write(&layout, &mut |bytes| pieces.take(bytes))?;
    match pieces.finish() {
        ControlFlow::Continue(()) => Ok(total_bytes),
        ControlFlow::Break(()) => Err(WriteError::Stopped.into()),
    }
}

/// The file, cut into chunks.
struct Pieces {
    sender: mpsc::Sender<Message>,
    runtime: Handle,
    version: &'static str,
    /// Bytes of a chunk that is not full yet.
    buffer: BytesMut,
    hasher: Sha256,
    /// Bytes of the file that are not in a chunk yet.
    remaining_bytes: u64,
    /// Whether the volume needs the space of the blocks that only this backup keeps.
    lacks_room: Box<dyn Fn() -> bool + Send>,
    room_checked: Instant,
    /// The last answer of `lacks_room`.
    is_out_of_room: bool,
}

impl Pieces {
    fn take(&mut self, mut bytes: &[u8]) -> ControlFlow<()> {
        self.hasher.update(bytes);
        while let Some(head) = bytes.split_off(..CHUNK_BYTES - self.buffer.len()) {
            self.buffer.extend_from_slice(head);
            let piece = self.buffer.split().freeze();
            self.send(piece)?;
            self.buffer.reserve(CHUNK_BYTES);
        }
        self.buffer.extend_from_slice(bytes);
        ControlFlow::Continue(())
    }

    /// The rest, and the SHA-256 in a message of its own.
    fn finish(&mut self) -> ControlFlow<()> {
        if !self.buffer.is_empty() {
            let piece = self.buffer.split().freeze();
            self.send(piece)?;
        }
        let hash = Bytes::copy_from_slice(&self.hasher.finalize_reset());
        self.put(Some(Ok(self.response(hash))))?;
        self.put(None)
    }

    fn send(&mut self, piece: Bytes) -> ControlFlow<()> {
        self.remaining_bytes = self.remaining_bytes.saturating_sub(piece.len() as u64);
        self.put(Some(Ok(self.response(piece))))
    }

    fn response(&self, blob: Bytes) -> SnapshotResponse {
        SnapshotResponse {
            // Source: etcd 3.7, whose messages have none.
            header: None,
            remaining_bytes: self.remaining_bytes,
            blob,
            version: self.version.to_owned(),
        }
    }

    /// Waits for room in the queue; breaks if the client is gone or takes nothing, or if the
    /// volume is out of room.
    fn put(&mut self, mut message: Message) -> ControlFlow<()> {
        let began = Instant::now();
        while began.elapsed() < STALL_MAX {
            if self.room_checked.elapsed() >= ROOM_CHECK_INTERVAL {
                self.is_out_of_room = (self.lacks_room)();
                self.room_checked = Instant::now();
            }
            if self.is_out_of_room {
                break;
            }
            let sent = self.sender.send_timeout(message, ROOM_CHECK_INTERVAL);
            message = match self.runtime.block_on(sent) {
                Ok(()) => return ControlFlow::Continue(()),
                Err(SendTimeoutError::Timeout(message)) => message,
                Err(SendTimeoutError::Closed(_)) => break,
            };
        }
        ControlFlow::Break(())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;

    use super::*;

    fn pieces(sender: mpsc::Sender<Message>, remaining_bytes: u64) -> Pieces {
        Pieces {
            sender,
            runtime: Handle::current(),
            version: "3.7.0",
            buffer: BytesMut::new(),
            hasher: Sha256::new(),
            remaining_bytes,
            lacks_room: Box::new(|| false),
            room_checked: Instant::now(),
            is_out_of_room: false,
        }
    }

    /// The stream of a member that runs on and finds nothing wrong.
    fn sound(receiver: mpsc::Receiver<Message>) -> SnapshotStream {
        let divergence = watch::Sender::new(None).subscribe();
        received(receiver, CancellationToken::new(), divergence)
    }

    #[tokio::test]
    async fn a_file_is_cut_into_messages_and_ends_with_its_hash() {
        let (sender, receiver) = mpsc::channel(CHUNKS_WAITING_MAX);
        let file = vec![7; CHUNK_BYTES * 2 + 4096];
        let mut pieces = pieces(sender, file.len() as u64);
        let (sent, expected) = (file.clone(), Sha256::digest(&file));
        let task = tokio::task::spawn_blocking(move || {
            assert!(
                sent.chunks(5000)
                    .all(|piece| pieces.take(piece).is_continue())
            );
            assert!(pieces.finish().is_continue());
        });
        let stream = sound(receiver);
        let messages: Vec<_> = stream.map(Result::unwrap).collect().await;
        task.await.unwrap();
        let mut remaining_bytes = file.len();
        for message in &messages {
            remaining_bytes = remaining_bytes.saturating_sub(message.blob.len());
            assert_eq!(message.remaining_bytes, remaining_bytes as u64);
            assert!(prost::Message::encoded_len(message) <= 32 << 10);
        }
        let blobs: Vec<_> = messages.iter().map(|message| &message.blob[..]).collect();
        let (hash, blobs) = blobs.split_last().unwrap();
        assert_eq!(blobs.concat(), file);
        assert_eq!(*hash, &expected[..]);
        assert!(messages.iter().all(|message| message.version == "3.7.0"));
    }

    #[tokio::test]
    async fn a_stream_that_breaks_off_ends_with_an_error() {
        let (sender, receiver) = mpsc::channel(CHUNKS_WAITING_MAX);
        let mut pieces = pieces(sender, 4096);
        tokio::task::spawn_blocking(move || {
            let _ = pieces.take(&[0; CHUNK_BYTES]);
        });
        let mut stream = sound(receiver).skip(CHUNK_BYTES / MESSAGE_BYTES - 1);
        assert!(stream.next().await.unwrap().is_ok());
        let status = stream.next().await.unwrap().unwrap_err();
        assert_eq!(status.message(), status::snapshot_stalled().message());
        assert!(stream.next().await.is_none());
    }

    #[tokio::test]
    async fn a_state_that_turns_out_wrong_makes_no_file() {
        let (sender, receiver) = mpsc::channel(CHUNKS_WAITING_MAX);
        let quarantine = watch::Sender::new(None);
        let closing = CancellationToken::new();
        let mut stream = received(receiver, closing, quarantine.subscribe());
        for _ in 0..2 {
            let message = Some(Ok(SnapshotResponse {
                blob: Bytes::from_static(b"page"),
                ..SnapshotResponse::default()
            }));
            sender.try_send(message).unwrap();
        }
        assert!(stream.next().await.unwrap().is_ok());
        quarantine.send_replace(Some(Divergence {
            found_index: 9,
            differed_index: 7,
            is_located: true,
            is_of_hash: false,
            is_unreadable: false,
        }));
        let status = stream.next().await.unwrap().unwrap_err();
        assert_eq!(status.code(), tonic::Code::Unavailable);
        assert!(stream.next().await.is_none());
        assert!(sender.is_closed());
    }

    #[tokio::test]
    async fn a_volume_that_needs_the_room_ends_the_wait_for_a_client() {
        let (sender, _receiver) = mpsc::channel(1);
        let mut pieces = pieces(sender, u64::MAX);
        pieces.lacks_room = Box::new(|| true);
        let task = tokio::task::spawn_blocking(move || {
            pieces.take(&[0; 2 * CHUNK_BYTES]).is_break() && pieces.is_out_of_room
        });
        assert!(task.await.unwrap());
    }

    #[tokio::test]
    async fn a_client_that_goes_ends_the_work() {
        let (sender, receiver) = mpsc::channel(1);
        let mut pieces = pieces(sender, u64::MAX);
        drop(sound(receiver));
        let task = tokio::task::spawn_blocking(move || pieces.take(&[0; CHUNK_BYTES]));
        assert!(task.await.unwrap().is_break());
    }
}
