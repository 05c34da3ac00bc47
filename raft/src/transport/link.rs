//! One dialled connection to one peer, kept up by its own task.
//!
//! Connects when there is something to send, reconnects with backoff, fails
//! fast while the peer is known to be down. Requests are pipelined and
//! answered by id; a burst of frames goes out in one write. A connection on
//! which answers are awaited but nothing is heard is pinged, then dropped:
//! a dead peer never holds a request longer than `Timing::dead_after`. While a
//! long frame is on its way, the side that receives it gives signs of life.
//!
//! A live connection is dialled anew too, with a warning, when frames were lost on it
//! (`meter`) or a request misses its deadline (`pending`). After a missed deadline the
//! next connection waits twice as long, so that a peer with a very slow disk still advances.
//!
//! Bounds: the queue waits when full; unanswered requests above the limit are
//! refused as not sent. What was handed to a connection that then broke is
//! reported as lost, because the peer may have acted on it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use openraft::type_config::TypeConfigExt;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot, watch};

use super::frame::{Frame, FrameReader, Kind, OutFrame};
use super::handshake::{HandshakeError, Hello, Reason, greet};
use super::meter::{Meter, ignores_loss};
use super::peers::Shared;
use super::pending::{Outgoing, Pending, Waiter};
use super::silence::{Silence, Verdict};
use super::vectored::FrameWriter;
use super::{Class, Connection};
use crate::protocol::types::TypeConfig;

/// Why a request has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LinkError {
    /// It never left this member.
    #[error("not sent: {0}")]
    NotSent(String),
    /// It may have reached the peer.
    #[error("connection lost: {0}")]
    Lost(String),
}

/// A handle to the connection; clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Link {
    queue: mpsc::Sender<Outgoing>,
    next_id: Arc<AtomicU64>,
    urls: Arc<Mutex<Vec<String>>>,
    is_connected: watch::Receiver<bool>,
    expired: Arc<Notify>,
}

impl Link {
    /// Spawns the task; it connects on first use.
    pub(super) fn spawn(shared: Arc<Shared>, peer: u64, class: Class, urls: Vec<String>) -> Self {
        let (queue, incoming) = mpsc::channel(QUEUE_FRAMES_MAX);
        let urls = Arc::new(Mutex::new(urls));
        let (connected, is_connected) = watch::channel(false);
        let expired = Arc::new(Notify::new());
        let task = Task {
            shared,
            peer,
            class,
            urls: Arc::clone(&urls),
            incoming,
            pending: Mutex::default(),
            patience_factor: 1,
            failures: 0,
            refusal: Mutex::new(None),
            connected,
            expired: Arc::clone(&expired),
        };
        tokio::spawn(task.run());
        Self {
            queue,
            next_id: Arc::new(AtomicU64::new(1)),
            urls,
            is_connected,
            expired,
        }
    }

    /// The peer has taken this connection, and it has not broken since.
    pub(crate) fn is_connected(&self) -> bool {
        *self.is_connected.borrow()
    }

    /// Resolves when there is no connection.
    pub(crate) async fn disconnected(&self) {
        let _ = self.is_connected.clone().wait_for(|is| !is).await;
    }

    /// Waits for a sign of life from the peer, connecting if need be.
    pub(crate) async fn ping(&self) -> Result<(), LinkError> {
        let pong = self.call(Kind::Ping, Bytes::new(), Vec::new());
        pong.await.map(drop)
    }

    /// Replaces the addresses; used at the next connect.
    pub(super) fn set_urls(&self, urls: &[String]) {
        let mut current = self.urls.lock();
        if *current != urls {
            *current = urls.to_vec();
        }
    }

    /// Sends a request and waits for its answer.
    pub(crate) async fn call(
        &self,
        kind: Kind,
        head: impl Into<Bytes>,
        body: Vec<Bytes>,
    ) -> Result<Frame, LinkError> {
        let (sender, answer) = oneshot::channel();
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let frame = OutFrame::new(kind, id, head).with_body(body);
        self.push(Outgoing {
            frame,
            waiter: Waiter::Once(sender),
        })
        .await?;
        answer
            .await
            .unwrap_or_else(|_| Err(LinkError::Lost("link closed".into())))
    }

    /// Opens a stream whose answers are queued up to `answers_max`.
    pub(crate) fn stream(&self, answers_max: usize) -> (Stream, mpsc::Receiver<Answer>) {
        let (sender, answers) = mpsc::channel(answers_max);
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        (
            Stream {
                link: self.clone(),
                id,
                opener: Some(sender),
            },
            answers,
        )
    }

    async fn push(&self, outgoing: Outgoing) -> Result<(), LinkError> {
        let sent = self.queue.send(outgoing).await;
        sent.map_err(|_| LinkError::NotSent("link closed".into()))
    }
}

/// An answer, or why none will come.
pub(crate) type Answer = Result<Frame, LinkError>;

/// The sending half of a stream: frames that share an id.
#[derive(Debug)]
pub(crate) struct Stream {
    link: Link,
    id: u64,
    opener: Option<mpsc::Sender<Answer>>,
}

impl Stream {
    /// Queues the next frame.
    pub(crate) async fn send(
        &mut self,
        kind: Kind,
        head: impl Into<Bytes>,
        body: Vec<Bytes>,
    ) -> Result<(), LinkError> {
        let frame = OutFrame::new(kind, self.id, head).with_body(body);
        let waiter = self.opener.take().map_or(Waiter::Open, Waiter::Stream);
        self.link.push(Outgoing { frame, waiter }).await
    }

    /// An answer has missed a deadline of the caller's own: closes the connection.
    pub(crate) fn expire(&self) {
        self.link.expired.notify_waiters();
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if self.opener.is_none() {
            // Tells the peer to stop; when the queue is full it finds out by
            // the answers being ignored.
            let frame = OutFrame::new(Kind::StreamEnd, self.id, Bytes::new());
            let _ = self.link.queue.try_send(Outgoing {
                frame,
                waiter: Waiter::Close,
            });
        }
    }
}

/// Why a connection ended.
enum End {
    /// Every handle is gone.
    Unused,
    Broken(String),
    /// A request missed its deadline.
    Expired(String),
}

struct Task {
    shared: Arc<Shared>,
    peer: u64,
    class: Class,
    urls: Arc<Mutex<Vec<String>>>,
    incoming: mpsc::Receiver<Outgoing>,
    pending: Mutex<Pending>,
    /// Multiplies `Timing::patience`.
    patience_factor: u32,
    failures: u32,
    /// The refusal that was logged last since the peer took a connection.
    refusal: Mutex<Option<String>>,
    /// Set while a connection is served.
    connected: watch::Sender<bool>,
    /// See [`Stream::expire`].
    expired: Arc<Notify>,
}

impl Task {
    async fn run(mut self) {
        let mut down: Option<(openraft::alias::InstantOf<TypeConfig>, String)> = None;
        while let Some(first) = self.incoming.recv().await {
            if let Some((until, reason)) = &down
                && TypeConfig::now() < *until
            {
                self.refuse(first, reason);
                continue;
            }
            match self.connect().await {
                Ok((reader, writer)) => {
                    self.failures = 0;
                    down = None;
                    *self.refusal.get_mut() = None;
                    self.connected.send_replace(true);
                    let end = self.serve(reader, writer, first).await;
                    self.connected.send_replace(false);
                    self.close(end);
                }
                Err(reason) => {
                    self.shared.metrics.peer_failures.add(1);
                    self.refuse(first, &reason);
                    down = Some((TypeConfig::now() + self.backoff(), reason));
                }
            }
        }
    }

    fn refuse(&self, outgoing: Outgoing, reason: &str) {
        self.count_failures(1);
        outgoing.waiter.fail(LinkError::NotSent(reason.to_owned()));
    }

    fn count_failures(&self, count: u64) {
        let metrics = &self.shared.metrics;
        metrics.with_peer(self.peer, |peer| peer.send_failures.add(count));
    }

    /// Reports the end of a connection and fails what was unanswered on it.
    fn close(&mut self, end: End) {
        let (error, factor) = match end {
            End::Unused => return,
            End::Broken(error) => (error, 1),
            End::Expired(error) => (error, self.patience_factor * 2),
        };
        self.patience_factor = factor.min(PATIENCE_FACTOR_MAX);
        self.shared.metrics.peer_failures.add(1);
        tracing::warn!(
            "remote-peer-id" = format!("{:x}", self.peer),
            "stream-type" = self.class.name(),
            error,
            "lost TCP streaming connection with remote peer"
        );
        let lost_count = self.pending.get_mut().fail_all(&error);
        self.count_failures(lost_count);
    }

    fn backoff(&mut self) -> Duration {
        let wait = BACKOFF_MIN * 2_u32.saturating_pow(self.failures.min(8));
        self.failures += 1;
        wait.min(BACKOFF_MAX)
    }

    async fn connect(&self) -> Result<(Reader, Writer), String> {
        let urls = self.urls.lock().clone();
        let mut reason = format!("member {:x} has no address", self.peer);
        for url in &urls {
            let dial = self.shared.transport.connect(url);
            let attempt = async {
                let connection = dial.await.map_err(|e| format!("connect to {url}: {e}"))?;
                self.greet(connection)
                    .await
                    .map_err(|e| format!("{url}: {e}"))
            };
            let limit = self.shared.timing.connect_timeout;
            match TypeConfig::timeout(limit, attempt).await {
                Ok(Ok(pair)) => return Ok(pair),
                Ok(Err(error)) => reason = error,
                Err(_) => reason = format!("connect to {url}: no answer within {limit:?}"),
            }
        }
        Err(reason)
    }

    async fn greet(&self, connection: Connection) -> Result<(Reader, Writer), String> {
        let mut reader = FrameReader::new(connection.reader, self.shared.pool.clone());
        let mut writer = FrameWriter::new(connection.writer, Arc::clone(&self.shared.metrics));
        let hello = Hello {
            class: self.class,
            from: self.shared.own,
            to: self.peer,
        };
        match greet(&mut reader, &mut writer, &hello, &self.shared.origin).await {
            Ok(()) => Ok((reader, writer)),
            Err(HandshakeError::Broken(error)) => Err(error),
            Err(HandshakeError::Asked) => Err("asked for the members".into()),
            Err(HandshakeError::Refused(refusal)) => {
                let before = self.refusal.lock().replace(refusal.text.clone());
                if before.as_ref() != Some(&refusal.text) {
                    let peer = format!("{:x}", self.peer);
                    tracing::error!("remote-peer-id" = peer, reason = %refusal, "peer refused us");
                }
                if refusal.reason == Reason::Removed {
                    (self.shared.on_removed)();
                }
                Err(format!("refused: {refusal}"))
            }
        }
    }

    /// Works the connection until it breaks; returns why.
    async fn serve(&mut self, mut reader: Reader, mut writer: Writer, first: Outgoing) -> End {
        let heard = reader.received();
        let ping = Notify::new();
        let (shared, pending) = (&*self.shared, &self.pending);
        let patience = shared.timing.patience() * self.patience_factor;
        let meter = || Meter::new(&shared.metrics, self.peer);
        let incoming = &mut self.incoming;
        tokio::select! {
            end = write_loop(incoming, &mut writer, meter(), pending, &ping, first) => end,
            reason = read_loop(&mut reader, meter(), pending) => End::Broken(reason),
            end = watch_loop(shared, patience, pending, &heard, &ping) => end,
            () = self.expired.notified() => End::Expired(missed(Kind::SnapshotChunk)),
        }
    }
}

async fn write_loop(
    incoming: &mut mpsc::Receiver<Outgoing>,
    writer: &mut Writer,
    mut meter: Meter<'_>,
    pending: &Mutex<Pending>,
    ping: &Notify,
    first: Outgoing,
) -> End {
    let mut batch = vec![first];
    let mut frames = Vec::new();
    loop {
        {
            let mut pending = pending.lock();
            frames.extend(batch.drain(..).filter_map(|next| pending.admit(next)));
        }
        meter.send(&mut frames);
        if let Err(error) = writer.write(&frames).await {
            return End::Broken(error.to_string());
        }
        frames.clear();
        tokio::select! {
            biased;
            () = ping.notified() => frames.push(OutFrame::new(Kind::Ping, 0, Bytes::new())),
            count = incoming.recv_many(&mut batch, WRITE_FRAMES_MAX) => {
                if count == 0 {
                    return End::Unused;
                }
            }
        }
    }
}

async fn read_loop(reader: &mut Reader, mut meter: Meter<'_>, pending: &Mutex<Pending>) -> String {
    loop {
        let frame = match reader.next().await {
            Ok(frame) => frame,
            Err(error) => return error.to_string(),
        };
        if let Err(reason) = meter.receive(&frame) {
            return reason;
        }
        pending.lock().answer(frame);
    }
}

/// Pings while answers are due; ends when the peer is silent or a request expires.
async fn watch_loop(
    shared: &Shared,
    patience: Duration,
    pending: &Mutex<Pending>,
    heard: &AtomicU64,
    ping: &Notify,
) -> End {
    let timing = &shared.timing;
    let (mut last, mut silence) = (heard.load(Ordering::Relaxed), Silence::default());
    loop {
        TypeConfig::sleep(timing.ping_interval).await;
        let now = heard.load(Ordering::Relaxed);
        let mut pending = pending.lock();
        if let Some(kind) = pending.tick(timing.ping_interval, patience)
            && !ignores_loss()
        {
            return End::Expired(missed(kind));
        }
        match silence.look(timing, now != last, !pending.is_empty()) {
            Verdict::Dead(silent) => return End::Broken(format!("nothing heard for {silent:?}")),
            Verdict::Fine if !pending.awaits_answer() => {}
            // Also while other answers come: the ping shows whether a frame was lost.
            Verdict::Fine | Verdict::Ping => ping.notify_one(),
        }
        last = now;
    }
}

/// Says that a request of this kind missed its deadline.
fn missed(kind: Kind) -> String {
    let request = match kind {
        Kind::Append => "log entries",
        Kind::Heartbeat => "a heartbeat",
        Kind::Vote | Kind::PreVote => "a vote request",
        Kind::Propose => "a forwarded proposal",
        Kind::ReadIndex => "a read index request",
        Kind::SnapshotBegin | Kind::SnapshotChunk => "a part of a snapshot",
        _ => "a request",
    };
    format!("the peer did not answer {request} in time")
}

type Reader = FrameReader<Box<dyn tokio::io::AsyncRead + Send + Unpin>>;
type Writer = FrameWriter<Box<dyn tokio::io::AsyncWrite + Send + Unpin>>;

/// Frames queued per connection; senders wait above it.
const QUEUE_FRAMES_MAX: usize = 1024;
/// Frames per write: keeps one write below the slices Linux takes at once in
/// the usual case.
const WRITE_FRAMES_MAX: usize = 128;
/// Deadlines grow to at most this many times `Timing::patience`.
const PATIENCE_FACTOR_MAX: u32 = 16;
/// First wait after a failed connect.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
/// Longest wait between two attempts: below the longest pause of replication, so
/// that each of its attempts dials, and a member that comes up is found by the next.
const BACKOFF_MAX: Duration = Duration::from_millis(100);
