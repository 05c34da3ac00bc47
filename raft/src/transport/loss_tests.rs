//! Links over a relay that discards bytes, and peers that answer late or never.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};

use super::contract::{CLUSTER, peers};
use super::frame::{Frame, HEADER_BYTES, Kind, OutFrame};
use super::memory::{MemoryNetwork, MemoryTransport};
use super::*;

/// `Timing::patience` of [`peers`].
const PATIENCE: Duration = Duration::from_millis(1500);

/// Dials through a relay that discards the next so many bytes of each direction.
struct Relay {
    inner: MemoryTransport,
    there: Arc<AtomicUsize>,
    back: Arc<AtomicUsize>,
}

impl Transport for Relay {
    fn connect(&self, url: &str) -> BoxFuture<'static, io::Result<Connection>> {
        let dial = self.inner.connect(url);
        let (there, back) = (Arc::clone(&self.there), Arc::clone(&self.back));
        async move {
            let far = dial.await?;
            let (near, relay) = tokio::io::duplex(1 << 16);
            let (from_near, to_near) = tokio::io::split(relay);
            tokio::spawn(async move {
                tokio::select! {
                    _ = carry(from_near, far.writer, &there) => {}
                    _ = carry(far.reader, to_near, &back) => {}
                }
            });
            let (reader, writer) = tokio::io::split(near);
            Ok(Connection {
                reader: Box::new(reader),
                writer: Box::new(writer),
                address: far.address,
            })
        }
        .boxed()
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<Accepted>> {
        self.inner.accept()
    }
}

async fn carry(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    discard: &AtomicUsize,
) -> io::Result<()> {
    let mut buffer = vec![0; 1 << 16];
    while let count @ 1.. = from.read(&mut buffer).await? {
        let lost = discard.load(Ordering::Relaxed).min(count);
        discard.fetch_sub(lost, Ordering::Relaxed);
        to.write_all(&buffer[lost..count]).await?;
    }
    Ok(())
}

/// Answers each request after a delay.
#[derive(Clone)]
struct Slow(Duration);

impl Service for Slow {
    type Session = (Duration, Outbox);

    fn session(&self, _peer: u64, outbox: Outbox) -> Self::Session {
        (self.0, outbox)
    }
}

impl Session for (Duration, Outbox) {
    async fn handle(&mut self, frame: Frame) -> Result<(), String> {
        let (delay, outbox) = self.clone();
        tokio::spawn(async move {
            sleep(delay).await;
            let answer = OutFrame::new(Kind::RequestReply, frame.id, Bytes::new());
            drop(outbox.send(answer).await);
        });
        Ok(())
    }
}

/// A connected link to a peer that answers after `delay`.
async fn connect(network: &MemoryNetwork, delay: Duration) -> (Link, Arc<Relay>) {
    let far = peers(Arc::new(network.join("far:1")), CLUSTER, 2);
    tokio::spawn(accept_loop(Arc::clone(far.shared()), Slow(delay)));
    let relay = Arc::new(Relay {
        inner: network.join("near:1"),
        there: Arc::default(),
        back: Arc::default(),
    });
    let near = peers(relay.clone(), CLUSTER, 1);
    let link = near.link(2, Class::Bulk, &["http://far:1".to_owned()]);
    link.ping().await.unwrap();
    (link, relay)
}

async fn call(link: &Link, kind: Kind, bytes: usize) -> Result<Frame, LinkError> {
    let call = link.call(kind, vec![7; bytes], Vec::new());
    timeout(Duration::from_secs(3600), call).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_discarded_request_or_answer_is_noticed_at_the_next_ping() {
    let (link, relay) = connect(&MemoryNetwork::new(), Duration::ZERO).await;
    for way in [&relay.there, &relay.back] {
        way.store(HEADER_BYTES, Ordering::Relaxed);
        let began = Instant::now();
        let lost = call(&link, Kind::Request, 0).await;
        assert!(matches!(lost, Err(LinkError::Lost(_))), "{lost:?}");
        assert!(began.elapsed() < PATIENCE / 10, "{:?}", began.elapsed());
        call(&link, Kind::Request, 0).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn pings_do_not_pass_for_the_discarded_rest_of_a_large_frame() {
    let network = MemoryNetwork::new();
    network.delay(Duration::from_millis(5));
    let (link, relay) = connect(&network, Duration::ZERO).await;
    let discard = async {
        sleep(Duration::from_millis(20)).await;
        relay.there.store(1 << 20, Ordering::Relaxed);
    };
    let began = Instant::now();
    let (lost, ()) = tokio::join!(call(&link, Kind::Propose, 4 << 20), discard);
    assert!(matches!(lost, Err(LinkError::Lost(_))), "{lost:?}");
    assert!(began.elapsed() < PATIENCE, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_request_that_a_live_peer_never_answers_ends_the_connection() {
    use Kind::{Heartbeat, PreVote, Propose, ReadIndex, Request, Transfer, Vote};
    let never = Duration::from_secs(86_400);
    for kind in [
        Heartbeat, PreVote, Propose, ReadIndex, Request, Transfer, Vote,
    ] {
        let (link, _relay) = connect(&MemoryNetwork::new(), never).await;
        // The deadline holds even after the caller has given up.
        let given_up = timeout(PATIENCE / 2, call(&link, kind, 0)).await;
        assert!(given_up.is_err() && link.is_connected(), "{kind:?}");
        if matches!(kind, Propose | Request) {
            sleep(pending::APPLY_TIME_MAX).await;
            assert!(link.is_connected(), "{kind:?} may wait for apply");
        }
        timeout(PATIENCE, link.disconnected()).await.unwrap();
    }
    let (link, _relay) = connect(&MemoryNetwork::new(), never).await;
    let (mut stream, mut answers) = link.stream(4);
    let sent = stream.send(Kind::Append, Bytes::new(), Vec::new());
    sent.await.unwrap();
    let answer = timeout(PATIENCE * 2, answers.recv()).await.unwrap();
    let error = answer.unwrap().unwrap_err().to_string();
    assert!(error.contains("did not answer log entries"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_stream_may_rest_and_may_stay_busy_for_longer_than_the_deadline() {
    let (link, _relay) = connect(&MemoryNetwork::new(), PATIENCE * 2 / 3).await;
    let (mut stream, mut answers) = link.stream(32);
    for _ in 0..2 {
        for _ in 0..10 {
            let sent = stream.send(Kind::Append, Bytes::new(), Vec::new());
            sent.await.unwrap();
            sleep(PATIENCE / 3).await;
        }
        sleep(PATIENCE * 3).await;
        for _ in 0..10 {
            answers.recv().await.unwrap().unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_is_slower_than_the_deadline_gets_a_longer_one() {
    let (link, _relay) = connect(&MemoryNetwork::new(), PATIENCE * 3).await;
    let mut answered = Vec::new();
    for _ in 0..4 {
        answered.push(call(&link, Kind::ReadIndex, 0).await.is_ok());
    }
    assert_eq!(answered, [false, false, true, true]);
}

#[tokio::test(start_paused = true)]
async fn a_request_behind_a_large_one_on_a_slow_link_is_answered() {
    let network = MemoryNetwork::new();
    network.delay(Duration::from_millis(50));
    let (link, _relay) = connect(&network, Duration::ZERO).await;
    let began = Instant::now();
    let (large, small) = tokio::join!(
        call(&link, Kind::Propose, 8 << 20),
        call(&link, Kind::Propose, 1)
    );
    assert!(large.is_ok() && small.is_ok(), "{small:?}");
    assert!(began.elapsed() > PATIENCE * 3);
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_can_call_back_replaces_a_silent_connection_early_but_no_slow_one() {
    let network = MemoryNetwork::new();
    let relay = Arc::new(Relay {
        inner: network.join("near:1"),
        there: Arc::default(),
        back: Arc::default(),
    });
    let far = peers(Arc::new(network.join("far:1")), CLUSTER, 2);
    let near = peers(relay.clone(), CLUSTER, 1);
    let dead_after = near.shared().timing.dead_after;
    tokio::spawn(accept_loop(Arc::clone(far.shared()), Slow(dead_after)));
    tokio::spawn(accept_loop(Arc::clone(near.shared()), Slow(Duration::ZERO)));
    let back = far.link(1, Class::Control, &["http://near:1".to_owned()]);
    call(&back, Kind::Probe, 0).await.unwrap();
    let link = near.link(2, Class::Control, &["http://far:1".to_owned()]);
    call(&link, Kind::Request, 0).await.unwrap();
    assert_eq!(link.dial_error(), None);

    relay.there.store(usize::MAX, Ordering::Relaxed);
    let began = Instant::now();
    call(&link, Kind::Request, 0).await.unwrap_err();
    link.ping().await.unwrap();
    assert!(began.elapsed() < dead_after / 2, "{:?}", began.elapsed());
}
