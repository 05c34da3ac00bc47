//! A lease that is granted, kept alive and revoked for its owner.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::runtime::Handle;

use quoin_proto::etcdserverpb::lease_client::LeaseClient;
use quoin_proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};

use super::claims::Claims;
use super::{Lock, Mutex};
use crate::api::call::send;
use crate::api::range::copy;
use crate::task::OwnedTask;
use crate::{Client, Error, LeaseKeeper, ServerErrorKind};

/// The presence of this process in the cluster: a lease, with the locks and keys attached to it.
///
/// Clones share the lease, and each [`Lock`] holds one. When the last is dropped, the lease is
/// revoked in the background; if the process ends first, it expires after its time to live.
/// A lost session stays lost: make a new one.
///
/// ```no_run
/// # async fn work() {}
/// # use quoin_client_core as quoin_client;
/// # async fn example(client: quoin_client::Client) -> Result<(), quoin_client::Error> {
/// use std::time::Duration;
/// use quoin_client::recipe::Session;
///
/// let session = Session::new(&client, Duration::from_secs(10)).await?;
/// let lock = session.lock("jobs/nightly").await?;
/// tokio::select! {
///     () = work() => lock.unlock().await?,
///     () = lock.lost() => eprintln!("another process may hold the lock now"),
/// }
/// session.close().await
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Session(pub(super) Arc<Shared>);

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) client: Client,
    pub(super) keeper: LeaseKeeper,
    pub(super) claims: Arc<Claims>,
    /// Runs the cleanup after a drop, which may happen outside the runtime.
    pub(super) runtime: Handle,
    /// Numbers the keys of this session's locks.
    locks_count: AtomicU64,
    is_closed: AtomicBool,
    is_revoked: AtomicBool,
    _sweeper: OwnedTask,
}

impl Session {
    /// Grants a lease and keeps it alive. `ttl` is rounded up to whole seconds, and the server
    /// has a minimum of about 2. It is how long others wait after this process dies.
    ///
    /// # Errors
    /// The member's refusal, or that none could be asked.
    pub async fn new(client: &Client, ttl: Duration) -> Result<Self, Error> {
        let ttl = i64::try_from(ttl.as_nanos().div_ceil(1_000_000_000)).unwrap_or(i64::MAX);
        let request = LeaseGrantRequest { ttl, id: 0 };
        // Harmless to repeat: a lease whose grant was not answered has no keys, and expires.
        let lease = send!(client, Idempotent, LeaseClient::lease_grant, request).await?;
        let (keeper, claims) = (client.keep_alive(lease.id).await?, Arc::<Claims>::default());
        let (ended, sweep) = (
            keeper.loss(),
            claims.clone().sweep(client.clone(), lease.id),
        );
        let _sweeper = OwnedTask::spawn(async {
            tokio::select! {
                _ = ended => {}
                () = sweep => {}
            }
        });
        Ok(Self(Arc::new(Shared {
            client: client.clone(),
            keeper,
            claims,
            _sweeper,
            runtime: Handle::current(),
            locks_count: AtomicU64::new(0),
            is_closed: AtomicBool::new(false),
            is_revoked: AtomicBool::new(false),
        })))
    }

    /// The id of the lease, for [`crate::Put::lease`].
    pub fn lease(&self) -> i64 {
        self.0.keeper.id()
    }

    /// Whether the lease cannot have expired yet, and is not known to be revoked.
    pub fn is_alive(&self) -> bool {
        !self.0.is_closed.load(Ordering::Relaxed) && self.0.keeper.is_alive()
    }

    /// Waits until the session is lost or closed, and says why. Without contact to the cluster
    /// that is no later than the server expires the lease. Cancel safe.
    pub async fn lost(&self) -> Arc<Error> {
        self.0.keeper.loss().await
    }

    /// Waits for the lock `name`. Waiters get it in the order of their arrival. Each call is a
    /// separate owner, also within one session, so the lock is not reentrant.
    ///
    /// # Errors
    /// [`Error::LeaseExpired`] as soon as the session is lost; otherwise the first call that
    /// failed. The place in the queue is given up then.
    ///
    /// # Cancel safety
    /// A dropped call gives up its place in the background, so a timeout around it is safe.
    pub async fn lock(&self, name: &str) -> Result<Lock, Error> {
        Lock::acquire(self, self.mutex(name), None).await
    }

    /// Takes the lock `name` if it is free; otherwise returns `None` at once.
    ///
    /// # Errors
    /// As for [`Session::lock`].
    pub async fn try_lock(&self, name: &str) -> Result<Option<Lock>, Error> {
        Lock::try_acquire(self, self.mutex(name)).await
    }

    /// Waits until this process leads the election `name`, with `value` for those who observe
    /// it through [`super::Election`]. Releasing the lock resigns.
    ///
    /// # Errors
    /// As for [`Session::lock`].
    pub async fn campaign(&self, name: &str, value: impl AsRef<[u8]>) -> Result<Lock, Error> {
        Lock::acquire(self, self.mutex(name), Some(copy(value))).await
    }

    /// Ends the session for all clones and revokes the lease, which releases its locks and
    /// deletes its keys.
    ///
    /// # Errors
    /// No member could be asked. The lease then expires after its time to live.
    pub async fn close(&self) -> Result<(), Error> {
        self.0.is_closed.store(true, Ordering::Relaxed);
        self.0.keeper.stop();
        // Holders of locks are woken before another process can get them.
        self.lost().await;
        revoke(&self.0.client, self.lease()).await?;
        self.0.is_revoked.store(true, Ordering::Relaxed);
        Ok(())
    }

    fn mutex(&self, name: &str) -> Mutex {
        let number = self.0.locks_count.fetch_add(1, Ordering::Relaxed);
        Mutex::new(&self.0.client, name, self.lease()).numbered(number)
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        if !*self.is_revoked.get_mut() {
            let (client, id) = (self.client.clone(), self.keeper.id());
            self.runtime.spawn(async move { revoke(&client, id).await });
        }
    }
}

/// Like [`Client::revoke`], but repeated after a lost reply, and content if the lease is gone.
async fn revoke(client: &Client, id: i64) -> Result<(), Error> {
    let request = LeaseRevokeRequest { id };
    match send!(client, Idempotent, LeaseClient::lease_revoke, request).await {
        Err(error) if error.server_kind() != Some(ServerErrorKind::LeaseNotFound) => Err(error),
        _ => Ok(()),
    }
}
