//! Light writers, and the holder of a lease. Each put has a key of its own and is sent once, so
//! one read shows a put that was lost, doubled or given another revision.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use quoin_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, kv_client::KvClient,
};
use quoin_tests::{
    cluster::{Cluster, refused},
    wait,
};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use tonic::{Status, transport::Channel};

use crate::Result;

pub(super) const LEASE_ID: i64 = 7;
pub(super) const LEASED_KEY: &str = "leased";

/// Twice the longest outage of a case: a cut link, and the timeout of a dial after it.
const LEASE_SECONDS: i64 = 20;

/// Between two puts of a writer. The pause grows with the latency, because the way back writes one
/// revision at a time and would fall behind on a loaded machine.
const PUT_PAUSE: Duration = Duration::from_millis(600);
const PUT_PAUSE_MAX: Duration = Duration::from_secs(3);
const RENEWAL_PAUSE: Duration = Duration::from_secs(2);

/// The acknowledged puts of some writers. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct Ledger(Arc<Mutex<Vec<Put>>>);

#[derive(Clone, Debug)]
pub(super) struct Put {
    pub(super) key: String,
    pub(super) revision: i64,
}

/// One client on each member of a cluster. Dropping it cancels them.
#[derive(Debug, Default)]
pub(super) struct Clients {
    is_stopped: Arc<AtomicBool>,
    tasks: JoinSet<()>,
}

impl Ledger {
    /// Puts a new key, and records it if the put is acknowledged.
    pub(super) async fn put(&self, mut kv: KvClient<Channel>) -> std::result::Result<(), Status> {
        static NEXT_KEY: AtomicU64 = AtomicU64::new(0);
        let key = format!("put/{}", NEXT_KEY.fetch_add(1, Ordering::Relaxed));
        let request = PutRequest {
            key: key.clone().into(),
            value: key.clone().into(),
            ..PutRequest::default()
        };
        let header = kv.put(request).await?.into_inner().header;
        let revision = header.unwrap_or_default().revision;
        self.0.lock().push(Put { key, revision });
        Ok(())
    }

    /// Waits until each running member has acknowledged a new put.
    pub(super) async fn put_on_all(&self, cluster: &Cluster, side: &str) -> Result<()> {
        for member in cluster.running() {
            let (what, kv) = (format!("a put on {side}'s m{member}"), cluster.kv(member)?);
            wait::until(&what, wait::DEADLINE, async || self.put(kv.clone()).await).await?;
        }
        Ok(())
    }

    pub(super) fn puts(&self) -> Vec<Put> {
        self.0.lock().clone()
    }
}

impl Clients {
    /// Writers that give each put up after `limit`.
    pub(super) fn writing(cluster: &Cluster, ledger: &Ledger, limit: Duration) -> Result<Self> {
        let mut clients = Self::default();
        for member in 0..cluster.members_count() {
            let (kv, ledger) = (cluster.kv(member)?, ledger.clone());
            let is_stopped = Arc::clone(&clients.is_stopped);
            clients.tasks.spawn(async move {
                while !is_stopped.load(Ordering::Relaxed) {
                    let sent = Instant::now();
                    let _ = timeout(limit, ledger.put(kv.clone())).await;
                    sleep((sent.elapsed() * 20).clamp(PUT_PAUSE, PUT_PAUSE_MAX)).await;
                }
            });
        }
        Ok(clients)
    }

    /// Renewers of the lease. A lease that has ended shows in the end as its missing key.
    pub(super) fn renewing(cluster: &Cluster) -> Result<Self> {
        let mut clients = Self::default();
        for member in 0..cluster.members_count() {
            let (mut lease, is_stopped) = (cluster.lease(member)?, Arc::clone(&clients.is_stopped));
            clients.tasks.spawn(async move {
                while !is_stopped.load(Ordering::Relaxed) {
                    let request = tokio_stream::once(LeaseKeepAliveRequest { id: LEASE_ID });
                    if let Ok(replies) = lease.lease_keep_alive(request).await {
                        let _ = replies.into_inner().message().await;
                    }
                    sleep(RENEWAL_PAUSE).await;
                }
            });
        }
        Ok(clients)
    }

    /// Waits for the calls in flight.
    pub(super) async fn stop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        while self.tasks.join_next().await.is_some() {}
    }
}

/// Grants the lease, and attaches its key.
pub(super) async fn grant_lease(cluster: &Cluster) -> Result<()> {
    let grant = LeaseGrantRequest {
        id: LEASE_ID,
        ttl: LEASE_SECONDS,
    };
    let granted = cluster.lease(0)?.lease_grant(grant).await;
    granted.map_err(refused("grant"))?;
    let put = PutRequest {
        key: LEASED_KEY.into(),
        lease: LEASE_ID,
        ..PutRequest::default()
    };
    cluster.kv(0)?.put(put).await.map_err(refused("put"))?;
    Ok(())
}
