//! Accepted connections: handshake, then one reading and one writing loop.
//!
//! What frames mean is the business of a [`Session`]. The session may wait
//! (that stops reading from this peer: backpressure), answers go through a
//! bounded outbox. A connection that is silent for long is closed.
//!
//! A frame is answered when it is complete, which on a slow link takes longer
//! than the other side waits for a dead peer. So it is told meanwhile that bytes
//! arrive: only this side can know, because kernels buffer megabytes.

use std::future::Future;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use openraft::type_config::TypeConfigExt;
use tokio::sync::{Semaphore, mpsc, watch};

use super::admission::accept_each;
use super::callback::Callback;
use super::dial::{Dialer, Framed};
use super::frame::{Frame, FrameError, FrameReader, HEADER_BYTES, Kind, OutFrame};
use super::handshake::{HandshakeError, welcome};
use super::introductions::Responder;
use super::meter::Meter;
use super::peers::{Shared, Timing, transfer_time};
use super::processes::Presence;
use super::{Accepted, Class, Connection, Slot, enrolment};
use crate::protocol::types::TypeConfig;

/// Where a session puts its answers; waits when full.
pub(crate) type Outbox = mpsc::Sender<OutFrame>;

/// Makes a session per connection.
pub(crate) trait Service: Clone + Send + 'static {
    type Session: Session;
    fn session(&self, peer: u64, outbox: Outbox) -> Self::Session;
}

/// Handles the frames of one connection in order.
pub(crate) trait Session: Send {
    /// # Errors
    /// The connection is closed with this reason.
    fn handle(&mut self, frame: Frame) -> impl Future<Output = Result<(), String>> + Send;
}

/// Accepts connections, and calls back the peers that ask for it, until the task is dropped.
pub(crate) async fn accept_loop<S: Service>(shared: Arc<Shared>, service: S) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let calling = call_back(Arc::clone(&shared), service.clone(), Arc::clone(&slots));
    let serve_one = |Accepted { address, handshake }, unfinished| {
        let (shared, service, slots) = (Arc::clone(&shared), service.clone(), Arc::clone(&slots));
        async move {
            let reason = admit(&shared, service, handshake, unfinished, &slots).await;
            tracing::debug!(address, reason, "peer connection ended");
        }
    };
    futures_util::future::join(accept_each(&*shared.transport, serve_one), calling).await;
}

async fn call_back<S: Service>(shared: Arc<Shared>, service: S, slots: Arc<Semaphore>) {
    let mut requests = shared.callbacks.requests();
    while let Some(Callback { peer, class, urls }) = requests.recv().await {
        let Ok(slot) = Arc::clone(&slots).try_acquire_owned() else {
            continue;
        };
        let (shared, service) = (Arc::clone(&shared), service.clone());
        tokio::spawn(async move {
            let mut dialer = Dialer::new(Arc::clone(&shared), peer, class, true);
            if !(shared.is_removed)(peer)
                && let Ok(framed) = dialer.dial(&urls).await
            {
                serve(&shared, service, framed, peer, class).await;
            }
            drop(slot);
        });
    }
}

async fn admit<S: Service>(
    shared: &Arc<Shared>,
    service: S,
    handshake: impl Future<Output = io::Result<Connection>>,
    unfinished: Slot,
    slots: &Semaphore,
) -> String {
    let greeted = unfinished.run(async {
        let connection = handshake.await.map_err(|error| error.to_string())?;
        let address = connection.address.clone();
        let mut framed = Framed::new(shared, connection);
        let greeting = welcome(
            &mut framed.reader,
            &mut framed.writer,
            shared.own,
            shared.history.as_ref().map(|_| shared.processes.own),
            &shared.origin,
            |id| (shared.is_removed)(id),
            || (shared.roster)(),
        );
        match TypeConfig::timeout(shared.timing.connect_timeout * 2, greeting).await {
            Ok(Ok(hello)) => Ok((framed, hello)),
            Ok(Err(HandshakeError::Refused(refusal))) => {
                tracing::warn!(address, reason = %refusal, "refused a peer");
                Err(refusal.text)
            }
            Ok(Err(HandshakeError::Broken(error) | HandshakeError::Tls(error))) => Err(error),
            Ok(Err(HandshakeError::Http)) => Err(FrameError::Http.to_string()),
            Ok(Err(HandshakeError::Asked)) => Err("asked for the members".into()),
            Ok(Err(HandshakeError::Enrols(request))) => {
                enrolment::reply(&mut framed.writer, (shared.enrol)(request).await).await;
                Err("asked to enrol".into())
            }
            Err(_) => Err("no hello in time".into()),
        }
    });
    let (framed, hello) = match greeted.await {
        Some(Ok(greeted)) => greeted,
        Some(Err(reason)) => return reason,
        None => return "evicted before its hello".into(),
    };
    let peer = hello.from.member_id;
    if peer == shared.own.member_id {
        return "asked which process answers here".into();
    }
    shared.processes.raise(Presence::Confirmed);
    if hello.is_reversed {
        shared.callbacks.deliver(peer, hello.class, framed);
        return "handed to a link".into();
    }
    let Ok(_slot) = slots.try_acquire() else {
        return "too many peer connections".into();
    };
    serve(shared, service, framed, peer, hello.class).await
}

/// Answers the requests on a greeted connection; returns why it ended.
async fn serve<S: Service>(
    shared: &Arc<Shared>,
    service: S,
    framed: Framed,
    peer: u64,
    class: Class,
) -> String {
    let (reader, mut writer) = (framed.reader, framed.writer);
    let (outbox, mut answers) = mpsc::channel::<OutFrame>(OUTBOX_FRAMES_MAX);
    let session = service.session(peer, outbox.clone());
    let write = async {
        let (mut frames, mut meter) = (Vec::new(), Meter::new(&shared.metrics, peer));
        while answers.recv_many(&mut frames, WRITE_FRAMES_MAX).await > 0 {
            meter.send(&mut frames);
            if let Err(error) = writer.write(&frames).await {
                return error.to_string();
            }
            frames.clear();
        }
        "closed".to_owned()
    };
    let mut removals = shared.removals.clone();
    tokio::select! {
        biased;
        // The peer dials again at once, and is refused with the reason.
        Ok(()) = removed(shared, &mut removals, peer) => "the peer was removed".into(),
        reason = write => reason,
        ended = read(shared, peer, reader, session, outbox) => {
            let Err(error) = ended else {
                return "closed".into();
            };
            shared.metrics.with_peer(peer, |peer| peer.receive_failures.add(1));
            tracing::warn!(
                "remote-peer-id" = format!("{peer:x}"),
                "stream-type" = class.name(),
                error,
                "closed TCP streaming connection from remote peer"
            );
            error
        }
    }
}

/// Resolves once this member knows that `peer` was removed from the cluster.
async fn removed(
    shared: &Shared,
    removals: &mut watch::Receiver<()>,
    peer: u64,
) -> Result<(), watch::error::RecvError> {
    loop {
        removals.changed().await?;
        if (shared.is_removed)(peer) {
            return Ok(());
        }
    }
}

/// Hands frames to the session until the peer closes the connection.
async fn read<R>(
    shared: &Arc<Shared>,
    peer: u64,
    mut reader: FrameReader<R>,
    mut session: impl Session,
    outbox: Outbox,
) -> Result<(), String>
where
    R: tokio::io::AsyncRead + Send + Unpin,
{
    let (received, mut meter) = (reader.received(), Meter::new(&shared.metrics, peer));
    let mut responder = Responder::new(shared, peer);
    while let Some(frame) = receive(&mut reader, &received, &shared.timing, &outbox).await? {
        meter.receive(&frame)?;
        if frame.kind == Kind::Introduce {
            let answer = responder.answer(frame.payload).await;
            let answer = answer.map_err(|error| error.to_string())?;
            outbox.send(answer).await.map_err(|_| "closed")?;
            continue;
        }
        responder.check().await.map_err(|error| error.to_string())?;
        if frame.kind == Kind::Probe {
            shared.callbacks.register(peer, responder.process, &outbox);
        }
        if frame.kind == Kind::Ping {
            let pong = OutFrame::new(Kind::Pong, 0, Bytes::new());
            outbox.send(pong).await.map_err(|_| "closed")?;
        } else {
            session.handle(frame).await?;
        }
    }
    Ok(())
}

/// The next frame, or `None` at the end. While its payload arrives, a pong is sent after each
/// interval that brought some of it, for as long as the slowest supported link needs.
async fn receive<R>(
    reader: &mut FrameReader<R>,
    received: &AtomicU64,
    timing: &Timing,
    outbox: &Outbox,
) -> Result<Option<Frame>, String>
where
    R: tokio::io::AsyncRead + Send + Unpin,
{
    // The dialling side pings an idle connection every `keepalive`.
    let silence_max = timing.keepalive * 3 + timing.dead_after;
    let header = match TypeConfig::timeout(silence_max, reader.header()).await {
        Ok(Ok(header)) => header,
        Ok(Err(FrameError::Closed)) => return Ok(None),
        Ok(Err(error)) => return Err(error.to_string()),
        Err(_) => return Err(format!("nothing heard for {silence_max:?}")),
    };
    let slowest = transfer_time(header.length);
    let mut before = received.load(Ordering::Relaxed);
    let mut payload = pin!(reader.payload(header));
    // Most payloads are in the read buffer already and need no timer.
    if let Some(frame) = payload.as_mut().now_or_never() {
        return frame.map(Some).map_err(|error| error.to_string());
    }
    let (mut waited, mut silence) = (Duration::ZERO, Duration::ZERO);
    loop {
        tokio::select! {
            biased;
            frame = &mut payload => return frame.map(Some).map_err(|error| error.to_string()),
            () = TypeConfig::sleep(timing.ping_interval) => {}
        }
        waited += timing.ping_interval;
        silence += timing.ping_interval;
        let now = received.load(Ordering::Relaxed);
        // After a part of the payload was discarded on the way, pings are taken for the rest.
        if now - std::mem::replace(&mut before, now) > PINGS_BYTES_MAX {
            silence = Duration::ZERO;
            if waited <= slowest {
                // When the outbox is full, answers are on their way anyway.
                let _ = outbox.try_send(OutFrame::new(Kind::Pong, 0, Bytes::new()));
            }
        } else if silence >= silence_max {
            return Err(format!("nothing heard for {silence_max:?}"));
        }
    }
}

pub(crate) async fn send(outbox: &Outbox, kind: Kind, id: u64, head: Bytes) {
    // Nobody is left to tell when the connection is gone.
    let _ = outbox.send(OutFrame::new(kind, id, head)).await;
}

/// The most that pings alone bring in one interval.
const PINGS_BYTES_MAX: u64 = 3 * HEADER_BYTES as u64;
/// Greeted connections at once: three per member and restarts, with room.
const CONNECTIONS_MAX: usize = 256;
/// Answers queued per connection; sessions wait above it.
const OUTBOX_FRAMES_MAX: usize = 1024;
/// Frames per write.
const WRITE_FRAMES_MAX: usize = 128;
