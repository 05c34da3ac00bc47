//! A session's lock: a [`Mutex`] that leaves no key behind.
//!
//! A forgotten key would block the lock for as long as the session lives. So each acquisition
//! has a key that no other one uses, and a [`Claim`] deletes it when it is dropped:
//!
//! 1. It repeats the deletion until that succeeds or the session ends.
//! 2. A write that is not answered may be applied at any later time, but only once. So the claim
//!    watches the key until it has deleted it.
//! 3. The session's `Claims` finds a key that comes after [`PURSUIT_MAX`], or back with a restore.

use std::time::Duration;

use bytes::Bytes;
use tokio::{task::JoinHandle, time::sleep};

use super::mutex::RETRY_PAUSE;
use super::{Mutex, MutexGuard, Session};
use crate::{Client, Compare, Delete, Error, Event, EventType, ServerErrorKind, Txn, Watch};

/// About as long as TCP retransmits. A write that was lost must not cost a watcher for ever.
const PURSUIT_MAX: Duration = Duration::from_secs(15 * 60);

/// A held lock or a won election. Dropping it releases it in the background.
///
/// A process that is paused can lose the lock without noticing in time. Guard writes to the
/// cluster with [`Lock::is_held`] and [`Lock::is_first`], and writes elsewhere with
/// [`Lock::create_revision`].
#[derive(Debug)]
#[must_use = "dropping the lock releases it"]
pub struct Lock {
    guard: MutexGuard,
    claim: Claim,
}

/// The guard of the created key and whether it holds the lock; `None` if none was created.
type Entered = Result<Option<(MutexGuard, bool)>, Error>;

/// Responsibility for a key that may exist.
#[derive(Debug)]
struct Claim {
    session: Session,
    mutex: Mutex,
    key: KeyState,
}

#[derive(Debug)]
enum KeyState {
    /// The write is under way, in a task that outlives a dropped call.
    Entering(JoinHandle<Entered>),
    Present,
    /// The write was not answered.
    Unknown,
    Absent,
}

impl Lock {
    pub(super) async fn acquire(
        session: &Session,
        mutex: Mutex,
        value: Option<Bytes>,
    ) -> Result<Self, Error> {
        let queued = mutex.clone();
        let enter = async move { queued.queue(value).await.map(Some) };
        let lock = Self::run(session, mutex, enter).await?;
        lock.ok_or(Error::Malformed {
            what: "the key of a lock was not created",
        })
    }

    pub(super) async fn try_acquire(
        session: &Session,
        mutex: Mutex,
    ) -> Result<Option<Self>, Error> {
        let tried = mutex.clone();
        let enter = async move { Ok(tried.try_lock().await?.map(|guard| (guard, true))) };
        Self::run(session, mutex, enter).await
    }

    /// The key that holds the lock. It exists as long as the lock is held.
    pub fn key(&self) -> &Bytes {
        self.guard.key()
    }

    /// Revision of the key's creation. It grows from one holder to the next, so it can serve as
    /// a fencing token.
    pub fn create_revision(&self) -> i64 {
        self.guard.create_revision()
    }

    /// A condition that holds while the lock is held, for transactions of a client in the
    /// session's namespace.
    pub fn is_held(&self) -> Compare {
        self.guard.is_held()
    }

    /// As [`MutexGuard::is_first`].
    pub fn is_first(&self) -> Compare {
        self.guard.is_first()
    }

    /// Waits until the lock is lost: the session has ended, the key was deleted, or a restore has
    /// brought an older key back. Cancel safe.
    pub async fn lost(&self) {
        tokio::select! {
            _ = self.claim.session.lost() => {}
            () = self.guard.lost() => {}
        }
    }

    /// Replaces the value that observers of the election see.
    ///
    /// # Errors
    /// [`Error::NotElected`] if the lock is lost; otherwise as for [`Client::put`].
    pub async fn proclaim(&self, value: impl AsRef<[u8]>) -> Result<(), Error> {
        let value = Bytes::copy_from_slice(value.as_ref());
        self.guard.proclaim(value, self.claim.session.lease()).await
    }

    /// Releases the lock and waits for that. Succeeds too if it was lost.
    ///
    /// # Errors
    /// The member's refusal, or that none could be asked. The release then goes on in the
    /// background.
    pub async fn unlock(mut self) -> Result<(), Error> {
        self.guard.unlock().await?;
        self.claim.key = KeyState::Absent;
        Ok(())
    }

    async fn run(
        session: &Session,
        mutex: Mutex,
        enter: impl Future<Output = Entered> + Send + 'static,
    ) -> Result<Option<Self>, Error> {
        let expired = Error::LeaseExpired {
            id: session.lease(),
        };
        if !session.is_alive() {
            return Err(expired);
        }
        session.0.claims.add(mutex.key().clone());
        let mut claim = Claim {
            session: session.clone(),
            mutex,
            key: KeyState::Entering(tokio::spawn(enter)),
        };
        let acquired = tokio::select! {
            _ = session.lost() => return Err(expired),
            acquired = claim.wait_for_turn() => acquired,
        };
        match acquired {
            Err(error) if error.server_kind() != Some(ServerErrorKind::LeaseNotFound) => Err(error),
            Ok(guard) if session.is_alive() => Ok(guard.map(|guard| Self { guard, claim })),
            _ => Err(expired),
        }
    }
}

impl Claim {
    async fn wait_for_turn(&mut self) -> Result<Option<MutexGuard>, Error> {
        let Some((guard, is_first)) = self.key.settle().await? else {
            return Ok(None);
        };
        if !is_first {
            self.mutex.wait_for_turn(&guard).await?;
        }
        Ok(Some(guard))
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.session.0.claims.remove(self.mutex.key());
        let state = std::mem::replace(&mut self.key, KeyState::Absent);
        if matches!(state, KeyState::Absent) {
            return;
        }
        // The task does not keep the session alive: the end of the lease deletes the key too.
        let session = &self.session.0;
        let (client, key) = (session.client.clone(), self.mutex.key().clone());
        let ended = session.keeper.loss();
        session.runtime.spawn(async move {
            tokio::select! {
                _ = ended => {}
                () = sleep(PURSUIT_MAX) => {}
                () = state.delete(client, key) => {}
            }
        });
    }
}

impl KeyState {
    /// Waits for the write and records its outcome. Cancel safe.
    async fn settle(&mut self) -> Entered {
        let Self::Entering(task) = self else {
            return Ok(None);
        };
        let entered = task.await.unwrap_or(Err(Error::Closed));
        *self = match &entered {
            Ok(None) => Self::Absent,
            Err(error) if error.certainly_not_executed() => Self::Absent,
            Err(error) if error.is_outage() => Self::Unknown,
            Ok(Some(_)) | Err(_) => Self::Present,
        };
        entered
    }

    async fn delete(mut self, client: Client, key: Bytes) {
        // The write may have been applied although its reply is lost.
        let late = async {
            sleep(RETRY_PAUSE).await;
            delete_key(&client, &key, true).await;
        };
        tokio::select! {
            _ = self.settle() => {}
            () = late => return,
        }
        if !matches!(self, Self::Absent) {
            delete_key(&client, &key, matches!(self, Self::Unknown)).await;
        }
    }
}

/// If the key is absent and `may_come`, this waits for it.
async fn delete_key(client: &Client, key: &Bytes, may_come: bool) {
    let attempt = || async {
        let is_absent = Compare::missing(key.clone());
        let delete = Txn::new()
            .when(is_absent)
            .otherwise(Delete::key(key.clone()));
        let read = client.before_read();
        let reply = client.txn_repeated(delete).await?;
        let waits = reply.succeeded && may_come;
        if waits {
            let from = reply.header.unwrap_or_default().revision;
            let watch = Watch::key(key.clone()).start_revision(from);
            let mut watcher = read.watch(watch).await?;
            let is_new = |it: &Event| it.r#type() == EventType::Put;
            while !watcher
                .next()
                .await
                .ok_or(Error::Closed)??
                .events
                .iter()
                .any(is_new)
            {}
        }
        Ok::<_, Error>(!waits)
    };
    loop {
        match attempt().await {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => {
                tracing::warn!(%error, "cannot release a lock, trying again");
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}
