//! Deletes the keys of a session's released locks when a restore or a promotion brings them back.
//!
//! The session goes on renewing their lease, so they would block their locks until it ends.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quoin_proto::etcdserverpb::LeaseTimeToLiveRequest;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::mutex::RETRY_PAUSE;
use crate::{Client, Delete, Error, Get, ServerErrorKind, task::lock};

/// Behind a proxy, and at a standby that is promoted, the connection outlives the history.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// A session remembers at least this many of the names that it has released last.
const NAMES_MAX: usize = 4096;

/// The keys that a session holds or waits with. It never uses a key twice.
#[derive(Debug, Default)]
pub(super) struct Claims {
    keys: Mutex<HashSet<Bytes>>,
    /// The released keys without their numbers, which tells them from the user's keys on the lease.
    /// The newer set comes first.
    stems: Mutex<[HashSet<Bytes>; 2]>,
    released: Notify,
}

impl Claims {
    /// Comes before the write that creates `key`.
    pub(super) fn add(&self, key: Bytes) {
        let is_new = lock(&self.keys).insert(key);
        debug_assert!(is_new);
    }

    pub(super) fn remove(&self, key: &Bytes) {
        lock(&self.keys).remove(key);
        let mut stems = lock(&self.stems);
        stems[0].insert(stem(key));
        if stems[0].len() == NAMES_MAX {
            stems[1] = std::mem::take(&mut stems[0]);
        }
        self.released.notify_one();
    }

    /// Runs until dropped.
    pub(super) async fn sweep(self: Arc<Self>, client: Client, lease: i64) {
        let mut checked = client.core.balancer.in_use().map(|it| it.left());
        self.released.notified().await;
        loop {
            if let Some(left) = checked {
                let _ = timeout(SWEEP_INTERVAL, left).await;
            }
            sleep(RETRY_PAUSE).await;
            checked = client.core.balancer.in_use().map(|it| it.left());
            if let Err(error) = self.delete_others(&client, lease).await {
                tracing::debug!(%error, "cannot check the keys of a session");
                checked.take_if(|_| {
                    error.is_outage() || error.server_kind() == Some(ServerErrorKind::Standby)
                });
            }
        }
    }

    async fn delete_others(&self, client: &Client, id: i64) -> Result<(), Error> {
        let request = LeaseTimeToLiveRequest { id, keys: true };
        let stems: HashSet<_> = lock(&self.stems).iter().flatten().cloned().collect();
        let keys = match client.lease_time_to_live(request).await {
            // Another user has attached a key to the lease.
            Err(error) if is_denied(&error) => keys_below(client, &stems, id).await?,
            listed => listed?.keys,
        };
        for key in keys {
            if stems.contains(&stem(&key)) && !lock(&self.keys).contains(&key) {
                client.delete(Delete::key(key)).await?;
            }
        }
        Ok(())
    }
}

async fn keys_below(
    client: &Client,
    stems: &HashSet<Bytes>,
    lease: i64,
) -> Result<Vec<Bytes>, Error> {
    let mut keys = Vec::new();
    for stem in stems {
        // With `keys_only`, etcd may leave the lease out.
        match client.get(Get::prefix(stem.clone())).await {
            Err(error) if is_denied(&error) => {}
            read => keys.extend(
                read?
                    .kvs
                    .into_iter()
                    .filter(|it| it.lease == lease)
                    .map(|it| it.key),
            ),
        }
    }
    Ok(keys)
}

fn is_denied(error: &Error) -> bool {
    error.server_kind() == Some(ServerErrorKind::PermissionDenied)
}

fn stem(key: &Bytes) -> Bytes {
    let digits_count = key
        .iter()
        .rev()
        .take_while(|it| it.is_ascii_digit())
        .count();
    key.slice(..key.len() - digits_count)
}
