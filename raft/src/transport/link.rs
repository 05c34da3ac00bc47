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
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use openraft::type_config::TypeConfigExt;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot, watch};

use super::Class;
use super::callback::{Callback, overtake};
use super::dial::{DialError, Dialer, Framed, Reader, Writer};
use super::frame::{Frame, Kind, OutFrame};
use super::introductions::Requester;
use super::meter::{Meter, ignores_loss};
use super::peers::Shared;
use super::pending::{Outgoing, Pending, Waiter};
use super::processes::Presence;
use super::silence::{Silence, Verdict};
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
    connection: watch::Receiver<Option<Connected>>,
    expired: Arc<Notify>,
    /// See [`Link::take_silence`].
    was_silent: Arc<AtomicBool>,
}

/// What is known of the present connection.
#[derive(Debug)]
struct Connected {
    has_extensions: bool,
    /// Why the peer had to call back; cleared once it can be dialled again.
    dial_error: Option<String>,
}

impl Link {
    /// Spawns the task; it connects on first use.
    pub(super) fn spawn(shared: Arc<Shared>, peer: u64, class: Class, urls: Vec<String>) -> Self {
        let (queue, incoming) = mpsc::channel(QUEUE_FRAMES_MAX);
        let urls = Arc::new(Mutex::new(urls));
        let (connected, connection) = watch::channel(None);
        let expired = Arc::new(Notify::new());
        let was_silent = Arc::default();
        let task = Task {
            dialer: Dialer::new(Arc::clone(&shared), peer, class, false),
            shared,
            peer,
            class,
            urls: Arc::clone(&urls),
            incoming,
            pending: Mutex::default(),
            patience_factor: 1,
            failures: 0,
            successor: None,
            connected,
            expired: Arc::clone(&expired),
            was_silent: Arc::clone(&was_silent),
        };
        tokio::spawn(task.run());
        Self {
            queue,
            next_id: Arc::new(AtomicU64::new(1)),
            urls,
            connection,
            expired,
            was_silent,
        }
    }

    /// The peer has taken this connection, and it has not broken since.
    pub(crate) fn is_connected(&self) -> bool {
        self.connection.borrow().is_some()
    }

    /// The connected peer knows probes, notices and callbacks.
    pub(crate) fn has_extensions(&self) -> bool {
        let connection = self.connection.borrow();
        connection.as_ref().is_some_and(|it| it.has_extensions)
    }

    /// Why the peer cannot be dialled, while the link uses a connection that the peer opened.
    pub(crate) fn dial_error(&self) -> Option<String> {
        self.connection.borrow().as_ref()?.dial_error.clone()
    }

    /// Whether a connection was dropped for its silence since the last call.
    pub(crate) fn take_silence(&self) -> bool {
        self.was_silent.swap(false, Ordering::Relaxed)
    }

    /// Resolves when there is a connection.
    pub(crate) async fn connected(&self) {
        let _ = self.connection.clone().wait_for(Option::is_some).await;
    }

    /// Resolves when there is no connection.
    pub(crate) async fn disconnected(&self) {
        let _ = self.connection.clone().wait_for(Option::is_none).await;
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

    pub(crate) fn link(&self) -> &Link {
        &self.link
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
    Silent(Duration),
    /// A request missed its deadline.
    Expired(String),
    /// The peer has opened this connection, while it was silent on the old one.
    Overtaken(Box<Framed>),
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
    dialer: Dialer,
    /// From [`End::Overtaken`], until the next request.
    successor: Option<Box<Framed>>,
    /// Set while a connection is served.
    connected: watch::Sender<Option<Connected>>,
    /// See [`Stream::expire`].
    expired: Arc<Notify>,
    /// See [`Link::take_silence`].
    was_silent: Arc<AtomicBool>,
}

impl Task {
    async fn run(mut self) {
        let mut down: Option<(openraft::alias::InstantOf<TypeConfig>, String)> = None;
        while let Some(first) = self.incoming.recv().await {
            if first.waiter.is_gone() {
                continue;
            }
            // A probe decides whether a leader is back, so an earlier failure must not answer it.
            if let Some((until, reason)) = &down
                && TypeConfig::now() < *until
                && first.frame.kind != Kind::Probe
            {
                self.refuse(first, reason);
                continue;
            }
            let earlier_count = self.incoming.len();
            match self.open().await {
                Ok((framed, requester, dial_error)) => {
                    self.failures = 0;
                    down = None;
                    self.connected.send_replace(Some(Connected {
                        has_extensions: framed.has_extensions,
                        dial_error,
                    }));
                    let end = self.serve(framed, &requester, first).await;
                    self.connected.send_replace(None);
                    self.close(end);
                }
                Err(reason) => {
                    self.note_failed_dial(&reason);
                    self.refuse(first, &reason);
                    for _ in 0..earlier_count {
                        if let Ok(earlier) = self.incoming.try_recv() {
                            self.refuse(earlier, &reason);
                        }
                    }
                    down = Some((TypeConfig::now() + self.backoff(), reason));
                }
            }
        }
    }

    /// Pings use the control connection, and can pass while a firewall drops every new one.
    fn note_failed_dial(&self, error: &str) {
        self.shared.metrics.peer_failures.add(1);
        if self.class == Class::Bulk && self.failures == QUIET_FAILURES_MAX {
            tracing::warn!(
                "remote-peer-id" = format!("{:x}", self.peer),
                error,
                "cannot open a connection for log entries and writes"
            );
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
            End::Silent(time) => {
                self.was_silent.store(true, Ordering::Relaxed);
                (format!("nothing heard for {time:?}"), 1)
            }
            End::Overtaken(successor) => {
                self.successor = Some(successor);
                (OVERTAKEN.to_owned(), 1)
            }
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

    /// Connects and introduces this process, unless it may be a clone.
    async fn open(&mut self) -> Result<(Framed, Requester, Option<String>), String> {
        if self.shared.processes.presence(Presence::Elsewhere).await == Presence::Elsewhere {
            // The hello shows the peer that it answers at its URL. Members that cannot dial
            // themselves would otherwise wait for each other.
            let urls = self.urls.lock().clone();
            let _ = self.dialer.dial(&urls).await;
            return Err("this process does not answer at its member's peer URL".into());
        }
        let (mut framed, dial_error) = self.connect().await?;
        let requester = Requester::introduce(&self.shared, self.peer, &mut framed).await;
        let requester = requester.map_err(|error| error.to_string())?;
        Ok((framed, requester, dial_error))
    }

    /// Dials, and asks the peer to call back if that fails or is slow. With a connection that the
    /// peer opened comes the reason for it.
    async fn connect(&mut self) -> Result<(Framed, Option<String>), String> {
        if let Some(successor) = self.successor.take() {
            return Ok((*successor, Some(OVERTAKEN.to_owned())));
        }
        let urls = self.urls.lock().clone();
        let (shared, peer, class) = (&self.shared, self.peer, self.class);
        let called_back = || shared.callbacks.ask(peer, class, shared.timing.dead_after);
        let called_back_first = async {
            loop {
                TypeConfig::sleep(shared.timing.connect_timeout / 2).await;
                if let Some(framed) = called_back().await {
                    return framed;
                }
            }
        };
        let dialled = tokio::select! {
            biased;
            dialled = self.dialer.dial(&urls) => dialled,
            framed = called_back_first => {
                return Ok((framed, Some(format!("connect to {}: no answer", urls.join(", ")))));
            }
        };
        match dialled {
            Ok(framed) => Ok((framed, None)),
            Err(DialError::Refused(reason)) => Err(reason),
            // A joiner learns the address from its log, and has no fault of the network to report.
            Err(DialError::Unreachable(reason)) if urls.is_empty() => Err(reason),
            Err(DialError::Unreachable(reason)) => match called_back().await {
                Some(framed) => Ok((framed, Some(reason))),
                None => Err(reason),
            },
        }
    }

    /// Works the connection until it breaks; returns why.
    async fn serve(&mut self, mut framed: Framed, requester: &Requester, first: Outgoing) -> End {
        let heard = framed.reader.received();
        let (ping, overdue) = (Notify::new(), Notify::new());
        let (shared, pending, peer, urls) = (&*self.shared, &self.pending, self.peer, &self.urls);
        let patience = shared.timing.patience() * self.patience_factor;
        let meter = || Meter::new(&shared.metrics, peer).after(framed.exchanges_count);
        let admit = |mut next: Outgoing| {
            if next.frame.kind == Kind::Probe && !framed.has_extensions {
                next.frame.kind = Kind::Ping;
            }
            pending.lock().admit(next)
        };
        let receive = |frame: Frame| {
            if frame.kind != Kind::CallBack {
                pending.lock().answer(frame);
            } else if let Some(class) = u8::try_from(frame.id).ok().and_then(Class::from_byte) {
                let urls = urls.lock().clone();
                shared.callbacks.queue(Callback { peer, class, urls });
            }
        };
        let (incoming, writer) = (&mut self.incoming, &mut framed.writer);
        let redial = redial_loop(shared, &mut self.dialer, urls, &self.connected);
        tokio::select! {
            end = write_loop(incoming, writer, meter(), requester, admit, &ping, first) => end,
            why = read_loop(&mut framed.reader, meter(), requester, receive) => End::Broken(why),
            end = watch_loop(shared, patience, pending, &heard, &ping, &overdue) => end,
            new = overtake(shared, peer, &heard, &overdue), if self.class == Class::Control => {
                End::Overtaken(Box::new(new))
            }
            Some(refusal) = redial => End::Broken(refusal),
            () = self.expired.notified() => End::Expired(missed(Kind::SnapshotChunk)),
        }
    }
}

/// Keeps the dial error of a called-back connection current. Returns a refusal, which ends that
/// connection, or `None` once the peer can be dialled.
async fn redial_loop(
    shared: &Shared,
    dialer: &mut Dialer,
    urls: &Mutex<Vec<String>>,
    connected: &watch::Sender<Option<Connected>>,
) -> Option<String> {
    while connected.borrow().as_ref()?.dial_error.is_some() {
        TypeConfig::sleep(shared.timing.keepalive).await;
        let urls = urls.lock().clone();
        let dial_error = match dialer.dial(&urls).await {
            Ok(_) => None,
            Err(DialError::Unreachable(reason)) => Some(reason),
            Err(DialError::Refused(reason)) => return Some(reason),
        };
        connected.send_replace(Some(Connected {
            has_extensions: true,
            dial_error,
        }));
    }
    None
}

async fn write_loop(
    incoming: &mut mpsc::Receiver<Outgoing>,
    writer: &mut Writer,
    mut meter: Meter<'_>,
    requester: &Requester,
    admit: impl Fn(Outgoing) -> Option<OutFrame>,
    ping: &Notify,
    first: Outgoing,
) -> End {
    let mut batch = vec![first];
    let mut frames = Vec::new();
    loop {
        frames.extend(batch.drain(..).filter_map(&admit));
        if let Err(objection) = requester.precede(&mut frames) {
            return End::Broken(objection.to_string());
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

async fn read_loop(
    reader: &mut Reader,
    mut meter: Meter<'_>,
    requester: &Requester,
    receive: impl Fn(Frame),
) -> String {
    loop {
        let frame = match reader.next().await {
            Ok(frame) => frame,
            Err(error) => return error.to_string(),
        };
        if let Err(reason) = meter.receive(&frame) {
            return reason;
        }
        match requester.receive(frame) {
            Ok(Some(frame)) => receive(frame),
            Ok(None) => {}
            Err(error) => return error.to_string(),
        }
    }
}

/// Pings while answers are due; ends when the peer is silent or a request expires.
async fn watch_loop(
    shared: &Shared,
    patience: Duration,
    pending: &Mutex<Pending>,
    heard: &AtomicU64,
    ping: &Notify,
    overdue: &Notify,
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
            Verdict::Dead(silent) => return End::Silent(silent),
            Verdict::Fine if !pending.awaits_answer() => {}
            // Also while other answers come: the ping shows whether a frame was lost.
            Verdict::Fine | Verdict::Ping => ping.notify_one(),
        }
        if pending.keeps_client_waiting() {
            overdue.notify_waiters();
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

const OVERTAKEN: &str = "the connection fell silent, while the peer could open a new one";
/// Frames queued per connection; senders wait above it.
const QUEUE_FRAMES_MAX: usize = 1024;
/// Frames per write: keeps one write below the slices Linux takes at once in
/// the usual case.
const WRITE_FRAMES_MAX: usize = 128;
/// Deadlines grow to at most this many times `Timing::patience`.
const PATIENCE_FACTOR_MAX: u32 = 16;
/// Failed dials in a row before one is logged.
const QUIET_FAILURES_MAX: u32 = 3;
/// First wait after a failed connect.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
/// Longest wait between two attempts: below the longest pause of replication, so
/// that each of its attempts dials, and a member that comes up is found by the next.
const BACKOFF_MAX: Duration = Duration::from_millis(100);
