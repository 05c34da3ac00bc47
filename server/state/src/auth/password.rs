//! bcrypt on blocking threads, with bounded concurrency and bounded queues.
//!
//! Any client can ask for a login, and each costs some 50 ms of CPU. Logins use at most half of
//! the processors, or share the only one equally with Raft. Their threads have the normal
//! priority: a lower one would also yield to every other program on the host. New passwords have
//! a queue of their own, so that an administrator does not wait behind logins.

use std::{num::NonZero, sync::Arc, thread};

use bcrypt::Version;
use bytes::Bytes;
use quoin_base::blocking;
use tokio::sync::Semaphore;

use super::Error;

/// bcrypt reads no more of a password.
const PASSWORD_BYTES_MAX: usize = 72;
/// Calls that run or wait in one queue. Further calls are refused.
const QUEUED_COUNT_MAX: usize = 4096;
/// Logins that are checked at once, however many processors there are.
const LOGIN_THREADS_MAX: usize = 4;

/// The part of a password that bcrypt reads. It has no `Debug`, so that it reaches no log.
#[derive(Clone)]
#[expect(missing_debug_implementations, reason = "secrets reach no log")]
pub struct Password(Vec<u8>);

impl Password {
    /// A password to be stored, which must count in full.
    pub fn new(text: String) -> Result<Self, Error> {
        if text.len() > PASSWORD_BYTES_MAX {
            return Err(Error::PasswordTooLong);
        }
        Ok(Self(text.into_bytes()))
    }

    /// A password given at a login. Older releases of etcd stored longer ones, cut like this.
    pub fn truncated(text: String) -> Self {
        Self(text.bytes().take(PASSWORD_BYTES_MAX).collect())
    }
}

/// Hashes and verifies passwords.
#[derive(Debug)]
pub struct Passwords {
    cost: u32,
    logins: Queue,
    changes: Queue,
}

impl Passwords {
    /// New hashes get `cost`, 4 to 31.
    pub(super) fn new(cost: u32) -> Self {
        let processors = thread::available_parallelism().map_or(1, NonZero::get);
        Self {
            cost,
            logins: Queue::new((processors / 2).clamp(1, LOGIN_THREADS_MAX)),
            changes: Queue::new(1),
        }
    }

    /// Hashes a new password in the `$2a$` format that etcd writes.
    pub async fn hash(&self, password: Password) -> Result<Bytes, Error> {
        let cost = self.cost;
        let work = move || bcrypt::hash_with_result(password.0, cost);
        let hash = self.changes.run(work).await?;
        let hash = hash.map_err(|_| Error::Internal("hash a password"))?;
        Ok(hash.format_for_version(Version::TwoA).into())
    }

    /// Whether `password` matches `hash`. A missing or malformed hash costs as much time as a
    /// real one, so that the delay does not tell whether a user exists.
    pub async fn verify(&self, password: Password, hash: Option<Bytes>) -> Result<bool, Error> {
        let cost = self.cost;
        let work = move || {
            let hash = hash.as_deref().and_then(|hash| str::from_utf8(hash).ok());
            let verdict = hash.and_then(|hash| bcrypt::verify(&password.0, hash).ok());
            verdict.unwrap_or_else(|| {
                let _ = std::hint::black_box(bcrypt::hash_with_salt(&password.0, cost, [0; 16]));
                false
            })
        };
        self.logins.run(work).await
    }
}

/// Runs jobs in order of arrival, a few at a time.
#[derive(Debug)]
struct Queue {
    places: Semaphore,
    threads: Arc<Semaphore>,
}

impl Queue {
    fn new(threads_count: usize) -> Self {
        Self {
            places: Semaphore::new(QUEUED_COUNT_MAX),
            threads: Arc::new(Semaphore::new(threads_count)),
        }
    }

    /// A call that is dropped while it waits costs nothing. Once its job runs, the job keeps its
    /// permit to the end.
    async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let _place = self.places.try_acquire().map_err(|_| Error::Busy)?;
        let permit = Arc::clone(&self.threads).acquire_owned().await;
        let result = blocking::spawn(move || {
            let _permit = permit;
            job()
        });
        result.await.map_err(|_| Error::Internal("run bcrypt"))
    }
}
