//! The link between two clusters, over which a follower calls its source's router.
//!
//! A call runs on the runtime of the called member, so it arrives even after its caller has given
//! up or crashed. Calls overtake each other; the replies of one call keep their order.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use prost::Message;
use quoin_follow::{Call, Dial, Opaque, Replies, Source, Wire, WireError};
use quoin_proto::{etcdserverpb::SnapshotResponse, quoinapipb::MovePhase};
use quoin_server::bootstrap::SimulatedMember as Running;
use quoin_store::etcd_file::Export;
use tokio::{runtime::Handle, sync::mpsc, time::sleep};
use tonic::{Status, metadata::MetadataMap};

use super::hosts::Hosts;
use super::random::Random;
use super::record::Record;
use super::side::mark_of;

/// Endpoint N is the Nth running member. Removed members may still run.
const ENDPOINTS_COUNT: usize = 8;
/// Replies that travel together.
const WINDOW: usize = 16;
const SNAPSHOT_PIECE_BYTES: usize = 4 << 10;
/// Milliseconds by which a message is late at most: longer than every timeout of a call.
pub(super) const LATE_MAX: u64 = 9000;
/// Milliseconds: long enough for a revocation and a grant, and shorter than a timeout.
const SLOW_TTL_MAX: u64 = 900;
/// An etcd without other clients.
const METRICS: &str =
    "etcd_debugging_mvcc_watch_stream_total 0\netcd_server_client_requests_total 0\n";

#[derive(Debug)]
pub(super) struct Link {
    pub(super) quality: Mutex<Quality>,
    /// The called members hide the Move service, and so pass for an etcd.
    pub(super) is_to_etcd: bool,
    record: Record,
    random: Mutex<Random>,
    /// Holds downloaded snapshots, which are real files.
    scratch: tempfile::TempDir,
}

/// The default is a link without faults.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Quality {
    /// Milliseconds one way.
    pub(super) latency_max: u64,
    /// Milliseconds for which a stream stalls before each window, so that calls overtake it.
    pub(super) stall: u64,
    /// Of 1000 replies with a lease's TTL, so many are slow, and other calls overtake them.
    pub(super) slow_ttls: u64,
    /// Of 1000 messages, so many are lost with their connection, and as many are late.
    pub(super) faulty: u64,
    /// Messages are held until this time.
    pub(super) cut_until: u64,
}

/// One cluster's `--follow`.
#[derive(Debug)]
pub(super) struct Dialer {
    pub(super) link: Arc<Link>,
    /// The other cluster's members.
    pub(super) hosts: Hosts,
}

#[derive(Clone, Debug)]
struct Connection {
    /// All members of the called cluster.
    hosts: Hosts,
    link: Arc<Link>,
    id: u64,
    runtime: Handle,
    member: Weak<Running>,
    is_broken: Arc<AtomicBool>,
}

/// `None` is the regular end of the replies.
type Reply = Option<Result<Bytes, Status>>;

impl Link {
    pub(super) fn open(record: Record, random: Random, is_to_etcd: bool) -> io::Result<Self> {
        // Simulating processes draw equal names, and a collision would draw entropy.
        let scratch = tempfile::TempDir::with_prefix(format!("quoin-{}-", std::process::id()))?;
        Ok(Self {
            quality: Mutex::default(),
            is_to_etcd,
            record,
            random: random.into(),
            scratch,
        })
    }

    async fn delay_ttl(&self) {
        let (quality, mut random) = (*self.quality.lock(), self.random.lock().fork());
        if random.chance(quality.slow_ttls) {
            self.record.note("link-late", &[]);
            sleep(Duration::from_millis(random.between(1, SLOW_TTL_MAX))).await;
        }
    }

    /// Waits for as long as a message travels. `None` if it is lost.
    async fn travel(&self) -> Option<()> {
        let (quality, mut random) = (*self.quality.lock(), self.random.lock().fork());
        let mut delay = random.between(1, quality.latency_max);
        if random.chance(quality.faulty) {
            self.record.note("link-late", &[]);
            delay = random.between(1, LATE_MAX);
        }
        sleep(Duration::from_millis(delay)).await;
        while self.record.now() < self.quality.lock().cut_until {
            sleep(Duration::from_millis(random.between(50, 400))).await;
        }
        if random.chance(quality.faulty) {
            self.record.note("link-loss", &[]);
            return None;
        }
        Some(())
    }
}

impl Dialer {
    /// Draws the limits of a member that starts.
    pub(super) fn source(self: &Arc<Self>) -> Source {
        let mut random = self.link.random.lock();
        Source {
            endpoints: (0..ENDPOINTS_COUNT).map(|it| format!("e{it}")).collect(),
            dial: Arc::clone(self) as _,
            login: None,
            scratch: self.link.scratch.path().to_owned(),
            key_file: None,
            reserve_bytes: 256 << 20,
            spool_bytes: random.pick(&[300, 4000, 1 << 20]).unwrap_or(300),
            batch_bytes: random.pick(&[1, 300, 64 << 10]).unwrap_or(1),
            backlog_revisions_max: random.pick(&[2, 20, 20_000]).unwrap_or(2),
            request_bytes_max: 1 << 20,
            admits_more: false,
            requires_auth: false,
        }
    }

    async fn reach(&self) -> io::Result<()> {
        Ok(self
            .link
            .travel()
            .await
            .ok_or(io::ErrorKind::ConnectionReset)?)
    }
}

impl Dial for Dialer {
    fn connect(&self, endpoint: usize) -> BoxFuture<'_, io::Result<Box<dyn Wire>>> {
        Box::pin(async move {
            self.reach().await?;
            let host = self.hosts.all().into_iter().nth(endpoint);
            let host = host.ok_or(io::ErrorKind::ConnectionRefused)?;
            Ok(Box::new(Connection {
                link: Arc::clone(&self.link),
                hosts: self.hosts.clone(),
                id: host.id,
                runtime: host.runtime,
                member: Arc::downgrade(&host.member),
                is_broken: Arc::default(),
            }) as _)
        })
    }

    /// Also an endpoint without a member answers, or the way back would wait for it.
    fn metrics(&self, _endpoint: usize) -> BoxFuture<'_, io::Result<Bytes>> {
        Box::pin(async move { self.reach().await.map(|()| METRICS.into()) })
    }
}

impl Wire for Connection {
    fn call(&self, call: Call) -> BoxFuture<'_, Result<Replies, WireError>> {
        Box::pin(async move {
            if self.is_broken.load(Ordering::Relaxed) || self.member.strong_count() == 0 {
                return Err(WireError::Closed);
            }
            let to_expiry =
                |deadline: Duration| self.link.record.now() + deadline.as_millis() as u64;
            let expiry = call.deadline.map_or(u64::MAX, to_expiry);
            let message = call.message.await.ok_or(WireError::Closed)?;
            let (sender, replies) = mpsc::channel(WINDOW);
            let served = self
                .clone()
                .serve(call.path, message, call.promotion, expiry, sender);
            self.runtime.spawn(served);
            let replies = stream::try_unfold(replies, |mut replies| async move {
                let reply = replies.recv().await.ok_or_else(reset)?;
                Ok(reply.transpose()?.map(|reply| (reply, replies)))
            });
            Ok(replies.boxed())
        })
    }
}

impl Connection {
    /// `None` if the connection broke, or the caller left. A message that arrives after `expiry`,
    /// in milliseconds, is refused.
    async fn serve(
        self,
        path: &'static str,
        message: Bytes,
        promotion: Option<u64>,
        expiry: u64,
        sender: mpsc::Sender<Reply>,
    ) -> Option<()> {
        let sent = self.link.record.now();
        self.travel().await?;
        let record = &self.link.record;
        record.note("link-call", &[self.id, crc32fast::hash(&message).into()]);
        record.tell(|| {
            format!(
                "{} of {sent} ms: {:?}",
                path,
                message.slice(..message.len().min(40))
            )
        });
        let is_stream = path.ends_with("/Feed") || path.ends_with("/Watch");
        let is_ttl = path.ends_with("/LeaseTimeToLive");
        let replies = match record.now() > expiry {
            true => Err(Status::deadline_exceeded("context deadline exceeded")),
            false => self.answer(path, message, promotion).await,
        };
        if is_ttl {
            self.link.delay_ttl().await;
        }
        let replies = replies.unwrap_or_else(|status| stream::iter([Err(status)]).boxed());
        let mut windows = replies
            .map(Some)
            .chain(stream::iter([None]))
            .ready_chunks(WINDOW);
        loop {
            let window = tokio::select! {
                biased;
                window = windows.next() => window?,
                () = sender.closed() => return None,
            };
            if is_stream {
                let stall = self.link.quality.lock().stall;
                sleep(Duration::from_millis(stall)).await;
            }
            self.travel().await?;
            for reply in window {
                sender.send(reply).await.ok()?;
            }
        }
    }

    async fn travel(&self) -> Option<()> {
        let arrived = self.link.travel().await;
        self.is_broken
            .fetch_or(arrived.is_none(), Ordering::Relaxed);
        arrived
    }

    async fn answer(
        &self,
        path: &'static str,
        message: Bytes,
        promotion: Option<u64>,
    ) -> Result<Replies, Status> {
        let member = self.member.upgrade().ok_or_else(reset)?;
        if self.link.is_to_etcd && path.starts_with("/quoinapipb.") {
            return Err(Status::unimplemented("unknown service"));
        }
        if path == "/etcdserverpb.Maintenance/Snapshot" {
            return snapshot(&member);
        }
        if self.link.is_to_etcd && path.ends_with("/MoveLeader") {
            for host in self.hosts.all() {
                host.member.forget_lease_checkpoints();
            }
        }
        let (client, request) = (member.client(Some("root")), Opaque(message));
        let mut metadata = MetadataMap::new();
        if let Some(id) = promotion {
            metadata.insert(quoin_follow::PROMOTION_KEY, id.into());
        }
        let replies = client.stream_with(path, metadata.into_headers(), stream::iter([request]));
        let replies = replies.await?;
        Ok(replies.map_ok(|Opaque(reply)| reply).boxed())
    }
}

/// Stands in for the real handler, which needs a thread.
fn snapshot(member: &Running) -> Result<Replies, Status> {
    let (view, mut file) = (member.store().read(), Vec::new());
    if mark_of(&view).phase() == MovePhase::Seeding {
        return Err(Status::unavailable("seeding"));
    }
    let saved = Export::new(view, Vec::new()).save(&mut file);
    saved.map_err(|error| Status::internal(error.to_string()))?;
    let pieces = file.chunks(SNAPSHOT_PIECE_BYTES).map(|piece| {
        let piece = SnapshotResponse {
            blob: Bytes::copy_from_slice(piece),
            ..Default::default()
        };
        Ok(piece.encode_to_vec().into())
    });
    Ok(stream::iter(Vec::from_iter(pieces)).boxed())
}

fn reset() -> Status {
    Status::unavailable("the connection was reset")
}
