//! A lock held by a lease.
//!
//! Everybody who wants the lock puts a key under the lock's name, attached to
//! their lease. The oldest key holds it; each of the others waits for the key
//! created just before its own to go away, so that one release wakes one
//! waiter. A holder that dies loses its lease, and with it its key.
//!
//! The key layout is the one of etcd's clients, which can share locks with this
//! one: `name/` and the lease id in hexadecimal.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use quoin_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quoin_proto::etcdserverpb::response_op::Response;
use quoin_proto::etcdserverpb::{ResponseHeader, TxnResponse};
use quoin_proto::mvccpb::KeyValue;
use quoin_proto::mvccpb::event::EventType;

use crate::api::watch::BeforeRead;
use crate::{Client, Compare, Delete, Error, Get, Put, ServerErrorKind, Txn, Watch};

/// A lock in the cluster, wanted on behalf of one lease. [`super::Session::lock`] is the same
/// lock with the lease, cancellation and release taken care of.
#[derive(Clone, Debug)]
pub struct Mutex {
    client: Client,
    /// Name of the lock and a slash.
    prefix: String,
    /// The prefix and the lease id.
    key: Bytes,
    lease: i64,
}

/// The lock, held. It is released by [`MutexGuard::unlock`] or with the lease;
/// dropping the guard releases nothing, because that takes a call.
#[derive(Debug)]
pub struct MutexGuard {
    client: Client,
    prefix: String,
    key: Bytes,
    create_revision: i64,
    header: ResponseHeader,
}

impl Mutex {
    /// The lock `name`, for the owner of `lease`. Keep the lease alive while the
    /// lock is wanted or held. Whoever locks with the same lease is the same owner:
    /// two tasks that do both get a guard, as with etcd's clients.
    pub fn new(client: &Client, name: &str, lease: i64) -> Self {
        Self {
            client: client.clone(),
            prefix: format!("{name}/"),
            key: format!("{name}/{}", lease_text(lease)).into(),
            lease,
        }
    }

    /// The same lock for one of several owners that share the lease.
    pub(super) fn numbered(mut self, number: u64) -> Self {
        self.key = format!("{}{}-{number}", self.prefix, lease_text(self.lease)).into();
        self
    }

    pub(super) fn key(&self) -> &Bytes {
        &self.key
    }

    /// Waits for the lock.
    ///
    /// # Errors
    /// The first call that failed; [`Error::LeaseExpired`] if the lease ended
    /// while waiting. If nobody answered in time, a key may be left behind: whoever
    /// locks with the same lease again finds it, else it goes with the lease. The error
    /// is that of one request, so [`Error::certainly_not_executed`] says nothing about this key.
    ///
    /// # Cancel safety
    /// A dropped call may leave the key of the waiter behind, which goes with
    /// the lease.
    pub async fn lock(&self) -> Result<MutexGuard, Error> {
        self.lock_with(None).await
    }

    /// Takes the lock if it is free or held with this lease; otherwise returns `None` at
    /// once. It never queues, so a refusal writes nothing.
    ///
    /// # Errors
    /// As for [`Mutex::lock`].
    pub async fn try_lock(&self) -> Result<Option<MutexGuard>, Error> {
        let is_free = Compare::missing(self.prefix.clone()).for_prefix();
        let reply = self.enter(is_free, None).await?;
        if !reply.succeeded && own_pair(&reply).is_err() {
            return Ok(None);
        }
        let (guard, is_first) = self.guard(&reply)?;
        Ok(is_first.then_some(guard))
    }

    /// Creates the own key unless it exists. Returns its guard, and whether it holds the lock.
    pub(super) async fn queue(&self, value: Option<Bytes>) -> Result<(MutexGuard, bool), Error> {
        let is_new = Compare::missing(self.key.clone());
        self.guard(&self.enter(is_new, value).await?)
    }

    fn guard(&self, reply: &TxnResponse) -> Result<(MutexGuard, bool), Error> {
        let own = own_create_revision(reply)?;
        let oldest = oldest_create_revision(reply)?;
        let guard = MutexGuard {
            client: self.client.clone(),
            prefix: self.prefix.clone(),
            key: self.key.clone(),
            create_revision: own,
            header: reply.header.unwrap_or_default(),
        };
        Ok((guard, oldest.is_none_or(|oldest| oldest == own)))
    }

    /// Like [`Mutex::lock`], and sets the value of the own key, also of an existing one.
    pub(super) async fn lock_with(&self, value: Option<Bytes>) -> Result<MutexGuard, Error> {
        let (mut guard, is_first) = self.queue(value).await?;
        if is_first {
            return Ok(guard);
        }
        match self.wait_for_turn(&guard).await {
            Ok(header) => guard.header = header,
            Err(error) => {
                // Best effort: otherwise the key goes with the lease.
                let _ = guard.unlock().await;
                return Err(error);
            }
        }
        Ok(guard)
    }

    /// Creates the own key if `condition` holds and reads it otherwise; reads the oldest one.
    async fn enter(&self, condition: Compare, value: Option<Bytes>) -> Result<TxnResponse, Error> {
        let key = self.key.clone();
        let oldest = Get::prefix(self.prefix.clone())
            .sort(SortTarget::Create, SortOrder::Ascend)
            .limit(1);
        let read = Txn::new()
            .otherwise(Get::key(key.clone()))
            .otherwise(oldest.clone());
        let find = read.clone().when(Compare::missing(key.clone()));
        let put = Put::new(key, value.clone().unwrap_or_default()).lease(self.lease);
        let mut enter = read.when(condition).then(put.clone()).then(oldest);
        if value.is_some() {
            enter = enter.otherwise(put);
        }
        let error = match self.client.txn(enter).await {
            Err(error) if !error.certainly_not_executed() => error,
            result => return result,
        };
        // Not sent again: a member that was cut off may yet carry out the first request, and
        // after the release that would take the lock for nobody. So only look for the key.
        let has_value = |reply: &TxnResponse| {
            let found = own_pair(reply).map(|pair| &pair.value);
            value.is_none() || found.ok() == value.as_ref()
        };
        match self.client.txn(find).await {
            Ok(reply) if !reply.succeeded && has_value(&reply) => Ok(reply),
            _ => Err(error),
        }
    }

    /// Waits until the key of `guard` is the oldest. Returns the header of the reply
    /// that found it still there.
    pub(super) async fn wait_for_turn(&self, guard: &MutexGuard) -> Result<ResponseHeader, Error> {
        self.wait_for_older(guard).await?;
        self.find(guard).await
    }

    async fn find(&self, guard: &MutexGuard) -> Result<ResponseHeader, Error> {
        let check = self.client.get(Get::key(guard.key.clone())).await?;
        let created = check.kvs.first().map(|pair| pair.create_revision);
        match created == Some(guard.create_revision) {
            true => Ok(check.header.unwrap_or_default()),
            false => Err(Error::LeaseExpired { id: self.lease }),
        }
    }

    /// Waits until no key older than `own` is left.
    async fn wait_for_older(&self, own: &MutexGuard) -> Result<(), Error> {
        loop {
            let read = self.client.before_read();
            let reply = self.client.get(own.newest_older()).await?;
            let Some(older) = reply.kvs.first() else {
                return Ok(());
            };
            let revision = reply.header.map_or(0, |header| header.revision);
            match wait_for_delete(read, older, revision + 1).await {
                Ok(()) => {}
                // The deletion may be among what is forgotten, and so may this waiter's key.
                Err(Error::Compacted { .. } | Error::HistoryChanged { .. }) => {
                    self.find(own).await?;
                }
                Err(error) => return Err(error),
            }
        }
    }
}

impl MutexGuard {
    /// The key that holds the lock. It exists as long as the lock is held.
    pub fn key(&self) -> &Bytes {
        &self.key
    }

    /// Revision of the key's creation: the order in which holders came.
    pub fn create_revision(&self) -> i64 {
        self.create_revision
    }

    /// Header of the reply that found the lock acquired.
    pub fn header(&self) -> ResponseHeader {
        self.header
    }

    /// A condition that holds while the lock is held, for transactions.
    pub fn is_held(&self) -> Compare {
        let equal = quoin_proto::etcdserverpb::compare::CompareResult::Equal;
        Compare::create_revision(self.key.clone(), equal, self.create_revision)
    }

    /// A second condition, beside [`Self::is_held`]: the lock has no older key. A restore or a
    /// standby's promotion can bring back the key of the holder before, and leave this one waiting.
    pub fn is_first(&self) -> Compare {
        let greater = quoin_proto::etcdserverpb::compare::CompareResult::Greater;
        Compare::create_revision(self.prefix.clone(), greater, self.create_revision - 1)
            .for_prefix()
    }

    /// Waits until the key is seen to be gone, or to be behind an older one again, or until the
    /// user has lacked the permission to read it for 5 s. A holder that is cut off sees nothing, so
    /// wait for [`crate::LeaseKeeper::lost`] too. Cancel safe.
    pub async fn lost(&self) {
        let mut denied_since = None;
        while let Err(error) = self.watch_key(&mut denied_since).await {
            // A lease without keys needs no permission, so its renewals do not show the loss.
            if error.server_kind() == Some(ServerErrorKind::PermissionDenied)
                && denied_since.get_or_insert_with(Instant::now).elapsed() >= DENIAL_MAX
            {
                return;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Replaces the key's value, unless the lock is lost.
    pub(super) async fn proclaim(&self, value: Bytes, lease: i64) -> Result<(), Error> {
        let put = Put::new(self.key.clone(), value).lease(lease);
        let guarded = Txn::new().when(self.is_held()).when(self.is_first());
        let reply = self.client.txn(guarded.then(put));
        match reply.await?.succeeded {
            true => Ok(()),
            false => Err(Error::NotElected),
        }
    }

    /// Clears `denied_since` once it has read the lock's keys.
    async fn watch_key(&self, denied_since: &mut Option<Instant>) -> Result<(), Error> {
        let read = self.client.before_read();
        let reply = self.client.get(self.key()).await?;
        let revision = reply.header.map_or(0, |header| header.revision);
        match reply.kvs.first() {
            Some(pair) if pair.create_revision == self.create_revision => {
                // Only another history has an older key, and each change of history ends the watch.
                let older = self.client.get(self.newest_older()).await?;
                *denied_since = None;
                match older.kvs.is_empty() {
                    true => wait_for_delete(read, pair, revision + 1).await,
                    false => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    fn newest_older(&self) -> Get {
        Get::prefix(self.prefix.clone())
            .sort(SortTarget::Create, SortOrder::Descend)
            .limit(1)
            .create_revisions(0, self.create_revision - 1)
    }

    /// Releases the lock. After an error it may still be held: call again, or let
    /// the lease end.
    ///
    /// # Errors
    /// The member's refusal, or that none could be asked.
    pub async fn unlock(&self) -> Result<(), Error> {
        // Harmless to repeat: it deletes the key of this acquisition and no other.
        let release = Txn::new()
            .when(self.is_held())
            .then(Delete::key(self.key.clone()));
        self.client.txn_repeated(release).await.map(drop)
    }
}

async fn wait_for_delete(
    read: BeforeRead<'_>,
    pair: &KeyValue,
    from_revision: i64,
) -> Result<(), Error> {
    let watch = Watch::key(pair.key.clone()).start_revision(from_revision);
    let mut watcher = read.watch(watch).await?;
    loop {
        let response = watcher.next().await.unwrap_or(Err(Error::Closed))?;
        if response
            .events
            .iter()
            .any(|event| event.r#type() == EventType::Delete)
        {
            return Ok(());
        }
    }
}

/// Pause after a call that failed for all its attempts.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// An operator who replaces a role takes its permissions away for a moment.
const DENIAL_MAX: Duration = Duration::from_secs(5);

/// The lease id as etcd's clients write it in lock keys.
fn lease_text(lease: i64) -> String {
    match lease {
        ..0 => format!("-{:x}", lease.unsigned_abs()),
        _ => format!("{lease:x}"),
    }
}

/// Revision at which the own key was created, from the reply of
/// [`Mutex::enter`].
fn own_create_revision(reply: &TxnResponse) -> Result<i64, Error> {
    if reply.succeeded {
        return Ok(reply.header.map_or(0, |header| header.revision));
    }
    own_pair(reply).map(|pair| pair.create_revision)
}

/// The own key as it was, from a reply of [`Mutex::enter`] that found it.
fn own_pair(reply: &TxnResponse) -> Result<&KeyValue, Error> {
    match reply
        .responses
        .first()
        .and_then(|operation| operation.response.as_ref())
    {
        Some(Response::ResponseRange(range)) => range.kvs.first().ok_or(Error::Malformed {
            what: "a key that exists was not returned",
        }),
        _ => Err(Error::Malformed {
            what: "a range was not answered by one",
        }),
    }
}

/// Revision at which the oldest key was created; `None` if there is none.
fn oldest_create_revision(reply: &TxnResponse) -> Result<Option<i64>, Error> {
    match reply
        .responses
        .get(1)
        .and_then(|operation| operation.response.as_ref())
    {
        Some(Response::ResponseRange(range)) => {
            Ok(range.kvs.first().map(|pair| pair.create_revision))
        }
        _ => Err(Error::Malformed {
            what: "a range was not answered by one",
        }),
    }
}
