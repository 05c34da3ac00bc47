//! Software transactions: read-modify-write over several keys, with optimistic retries.
//!
//! The first read of an attempt fixes a revision, and all others read at that revision. Writes
//! are buffered. The commit applies them if no key that was read has changed, which makes
//! transactions serializable. An attempt that only reads needs no commit.
//!
//! A restore reuses revisions, but it breaks the connection. So an attempt goes on at another
//! connection only after it has read the same pairs there. A proxy's connection outlives a restore,
//! so a slow attempt reads them again before its commit too.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quoin_proto::etcdserverpb::kv_client::KvClient;
use tokio::time::Instant;

use crate::api::call::send;
use crate::api::kv::text;
use crate::api::range::copy;
use crate::retry::Repeat;
use crate::task::lock;
use crate::{Client, Compare, Delete, Error, Get, KeyValue, Put, ServerErrorKind, Txn};

/// One attempt of [`Client::transact`]: a snapshot of the store, and the writes to commit.
#[derive(Clone, Debug)]
pub struct Stm(Arc<Attempt>);

#[derive(Debug)]
struct Attempt {
    client: Client,
    /// Held during a read, so that concurrent reads agree on the revision.
    reads: tokio::sync::Mutex<Reads>,
    /// The last write to each key: a value and a lease, or `None` for a deletion.
    writes: Mutex<BTreeMap<Bytes, Option<(Bytes, i64)>>>,
}

#[derive(Debug, Default)]
struct Reads {
    /// Of the snapshot; 0 before the first read.
    revision: i64,
    /// The serial of the connection that has answered the first read, and the cluster's id.
    origin: Option<(u64, u64)>,
    /// When that read was answered.
    began: Option<Instant>,
    /// `None` for a key that was missing.
    pairs: BTreeMap<Bytes, Option<KeyValue>>,
    /// The snapshot was compacted during the attempt, or could not be renewed.
    is_void: bool,
}

impl Client {
    /// Runs `body` and commits its writes atomically. If a key that it read has changed
    /// meanwhile, runs it again, so it must have no other effects. The server limits the keys
    /// read and the keys written to `--max-txn-ops` each, 128 by default.
    ///
    /// ```no_run
    /// # use quoin_client_core as quoin_client;
    /// # async fn example(client: quoin_client::Client) -> Result<(), quoin_client::Error> {
    /// let moved = client.transact(|stm| async move {
    ///     let Some(job) = stm.get("queue/next").await? else {
    ///         return Ok::<_, quoin_client::Error>(false);
    ///     };
    ///     stm.delete("queue/next");
    ///     stm.put("queue/running", job);
    ///     Ok(true)
    /// });
    /// println!("moved: {}", moved.await?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The error of `body`, or [`Error::Conflict`] after 1,000 attempts; nothing was written
    /// then. A commit that fails is as for [`Client::put`]: it may have been applied, so it is
    /// not repeated.
    pub async fn transact<T, E, F>(&self, mut body: impl FnMut(Stm) -> F) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        for attempt in 1..=ATTEMPTS_COUNT_MAX {
            let stm = Stm(Arc::new(Attempt {
                client: self.clone(),
                reads: tokio::sync::Mutex::default(),
                writes: Mutex::default(),
            }));
            let result = body(stm.clone()).await;
            let reads = std::mem::take(&mut *stm.0.reads.lock().await);
            if !reads.is_void {
                let output = result?;
                if stm.commit(reads).await? {
                    return Ok(output);
                }
            }
            let pause_max = PAUSE_MAX.min(PAUSE_STEP * u32::try_from(attempt).unwrap_or(u32::MAX));
            tokio::time::sleep(pause_max.mul_f64(rand::random())).await;
        }
        let attempts_count = ATTEMPTS_COUNT_MAX;
        Err(Error::Conflict { attempts_count }.into())
    }
}

impl Stm {
    /// The value of `key` in the snapshot, or what this attempt has written to it.
    ///
    /// # Errors
    /// As for [`Client::get`]. Return the error from the transaction's body.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, Error> {
        let key = copy(key);
        if let Some(written) = lock(&self.0.writes).get(&key) {
            return Ok(written.clone().map(|(value, _)| value));
        }
        let mut reads = self.0.reads.lock().await;
        if !reads.pairs.contains_key(&key) {
            reads.add(&self.0.client, &key).await.inspect_err(|error| {
                reads.is_void |= may_be_of_other_history(error)
                    || error.server_kind() == Some(ServerErrorKind::Compacted);
            })?;
        }
        let pair = reads.pairs.get(&key).and_then(Option::as_ref);
        Ok(pair.map(|pair| pair.value.clone()))
    }

    /// Like [`Stm::get`], as text.
    ///
    /// # Errors
    /// As for [`Client::get_text`].
    pub async fn get_text(&self, key: impl AsRef<[u8]>) -> Result<Option<String>, Error> {
        let key = copy(key);
        let value = self.get(&key).await?;
        value.map(|value| text(key, value)).transpose()
    }

    /// Sets `key` at the commit, without a lease.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.put_with_lease(key, value, 0);
    }

    /// Sets `key` at the commit, attached to `lease`.
    pub fn put_with_lease(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, lease: i64) {
        lock(&self.0.writes).insert(copy(key), Some((copy(value), lease)));
    }

    /// Deletes `key` at the commit.
    pub fn delete(&self, key: impl AsRef<[u8]>) {
        lock(&self.0.writes).insert(copy(key), None);
    }

    /// Returns false after a conflict.
    async fn commit(&self, mut reads: Reads) -> Result<bool, Error> {
        let writes = std::mem::take(&mut *lock(&self.0.writes));
        if writes.is_empty() {
            return Ok(true);
        }
        let mut txn = Txn::new();
        for (key, pair) in &reads.pairs {
            let revision = pair.as_ref().map_or(0, |pair| pair.mod_revision);
            txn = txn.when(Compare::key(key).mod_revision().equals(revision));
        }
        for (key, write) in writes {
            txn = match write {
                Some((value, lease)) => txn.then(Put::new(key, value).lease(lease)),
                None => txn.then(Delete::key(key)),
            };
        }
        let client = &self.0.client;
        let request = client.namespace.enter(txn.0);
        let send = |origin: Option<(u64, u64)>| {
            let repeat = origin.map_or(Repeat::Proposal, |(serial, _)| Repeat::ProposalAt(serial));
            send!(@unary client, repeat, KvClient::txn, request.clone(), None)
        };
        let mut reply = match reads
            .began
            .is_some_and(|at| at.elapsed() > UNCHECKED_AGE_MAX)
        {
            true => Err(CONFLICT),
            false => send(reads.origin).await,
        };
        if matches!(reply, Err(Error::Conflict { .. })) && reads.renew(client).await.is_ok() {
            reply = send(reads.origin).await;
        }
        match reply {
            Err(Error::Conflict { .. }) => Ok(false),
            reply => Ok(reply?.succeeded),
        }
    }
}

impl Reads {
    /// Adds `key` to the pairs.
    async fn add(&mut self, client: &Client, key: &Bytes) -> Result<(), Error> {
        match self.fetch(client, key).await {
            Err(error) if may_be_of_other_history(&error) => {
                self.renew(client).await?;
                self.fetch(client, key).await
            }
            result => result,
        }
    }

    /// Takes a new snapshot on the connection in use. It must have the pairs read so far.
    async fn renew(&mut self, client: &Client) -> Result<(), Error> {
        let mut renewed = Self::default();
        for key in self.pairs.keys() {
            renewed.fetch(client, key).await?;
        }
        if renewed.pairs != self.pairs {
            return Err(CONFLICT);
        }
        *self = renewed;
        Ok(())
    }

    /// Reads `key` at the snapshot, which the first read fixes.
    async fn fetch(&mut self, client: &Client, key: &Bytes) -> Result<(), Error> {
        let get = Get::key(key.clone()).revision(self.revision);
        let request = client.namespace.enter(get.0);
        let answer = send!(@answer client, Repeat::Always, KvClient::range, request, None).await?;
        let (serial, mut reply) = (answer.connection.serial(), answer.reply);
        let header = reply.header.unwrap_or_default();
        let origin = (serial, header.cluster_id);
        if *self.origin.get_or_insert(origin) != origin {
            return Err(CONFLICT);
        }
        if self.revision == 0 {
            (self.revision, self.began) = (header.revision, Some(Instant::now()));
        }
        self.pairs.insert(key.clone(), reply.kvs.pop());
        Ok(())
    }
}

fn may_be_of_other_history(error: &Error) -> bool {
    matches!(error, Error::Conflict { .. })
        || error.server_kind() == Some(ServerErrorKind::FutureRevision)
}

/// Less than any restore takes.
const UNCHECKED_AGE_MAX: Duration = Duration::from_secs(1);
/// Of one attempt.
const CONFLICT: Error = Error::Conflict { attempts_count: 1 };
/// With the pauses between them, about a minute of uninterrupted conflicts.
const ATTEMPTS_COUNT_MAX: usize = 1000;
/// The random pause after a conflict grows by about one commit per attempt, up to [`PAUSE_MAX`].
const PAUSE_STEP: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);
