//! Leader election.
//!
//! An election is a [`Mutex`] whose keys have values: each candidate puts a key under the
//! election's name, attached to its lease, and the oldest key leads. The leader's value
//! is what it tells the others, typically its address.
//!
//! The key layout is that of etcd's clients, of `etcdctl elect` and of the Election
//! service, so all of them can take part in the same election.

use std::collections::VecDeque;

use bytes::Bytes;

use quoin_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quoin_proto::etcdserverpb::{RangeResponse, ResponseHeader, WatchResponse};
use quoin_proto::mvccpb::KeyValue;
use quoin_proto::mvccpb::event::EventType;

use super::{Mutex, MutexGuard};
use crate::{Client, Compare, Error, Get, Watch, Watcher};

/// An election in the cluster. Candidates campaign in it; anyone may observe it.
#[derive(Clone, Debug)]
pub struct Election {
    client: Client,
    name: String,
}

/// A won election. It ends with [`Leadership::resign`] or with the lease; dropping it
/// ends nothing, because that takes a call.
#[derive(Debug)]
pub struct Leadership {
    guard: MutexGuard,
    lease: i64,
}

/// The leader of an election and its value, at one revision.
#[derive(Clone, Debug)]
pub struct Leader {
    pair: KeyValue,
    header: ResponseHeader,
}

/// The leaders of an election and their values, in order.
#[derive(Debug)]
pub struct Observer {
    election: Election,
    /// Changes since the last read of the leader; `None` if the leader must be read.
    watcher: Option<Watcher>,
    /// The leader that was last queued; with its value, because a restore reuses revisions.
    current: Option<KeyValue>,
    /// Not delivered yet: at most the events of one watch response.
    queue: VecDeque<Leader>,
}

impl Election {
    /// The election `name`.
    pub fn new(client: &Client, name: &str) -> Self {
        Self {
            client: client.clone(),
            name: name.to_owned(),
        }
    }

    /// Enters the election with `value` and waits until the owner of `lease` leads. Keep
    /// the lease alive meanwhile and afterwards. A second campaign with the same lease
    /// keeps its place and replaces the value.
    ///
    /// # Errors
    /// As for [`Mutex::lock`].
    ///
    /// # Cancel safety
    /// A dropped call may leave the candidate's key behind, which can still be elected:
    /// revoke the lease to withdraw.
    pub async fn campaign(&self, lease: i64, value: impl Into<Bytes>) -> Result<Leadership, Error> {
        let mutex = Mutex::new(&self.client, &self.name, lease);
        Ok(Leadership {
            guard: mutex.lock_with(Some(value.into())).await?,
            lease,
        })
    }

    /// The current leader; `None` if there is no candidate.
    ///
    /// # Errors
    /// The member's refusal, or that none could be asked.
    pub async fn leader(&self) -> Result<Option<Leader>, Error> {
        Ok(Leader::of(self.read_oldest().await?))
    }

    /// Follows the election, starting with the current leader.
    pub fn observe(&self) -> Observer {
        Observer {
            election: self.clone(),
            watcher: None,
            current: None,
            queue: VecDeque::new(),
        }
    }

    async fn read_oldest(&self) -> Result<RangeResponse, Error> {
        let oldest = Get::prefix(self.prefix()).sort(SortTarget::Create, SortOrder::Ascend);
        self.client.get(oldest.limit(1)).await
    }

    fn prefix(&self) -> String {
        format!("{}/", self.name)
    }
}

impl Leadership {
    /// The leader's key. It exists as long as the leadership lasts.
    pub fn key(&self) -> &Bytes {
        self.guard.key()
    }

    /// Revision of the key's creation. It grows from one leader to the next, so it can
    /// serve as a fencing token.
    pub fn create_revision(&self) -> i64 {
        self.guard.create_revision()
    }

    /// As [`MutexGuard::lost`].
    pub async fn lost(&self) {
        self.guard.lost().await;
    }

    /// A condition that holds while the leadership lasts, for transactions.
    pub fn is_held(&self) -> Compare {
        self.guard.is_held()
    }

    /// As [`MutexGuard::is_first`].
    pub fn is_first(&self) -> Compare {
        self.guard.is_first()
    }

    /// Replaces the leader's value without another election.
    ///
    /// # Errors
    /// [`Error::NotElected`] if the leadership has ended; otherwise as for [`Client::put`].
    pub async fn proclaim(&self, value: impl Into<Bytes>) -> Result<(), Error> {
        self.guard.proclaim(value.into(), self.lease).await
    }

    /// Lets the next candidate lead. Succeeds too if the leadership has already ended.
    ///
    /// # Errors
    /// As for [`MutexGuard::unlock`].
    pub async fn resign(&self) -> Result<(), Error> {
        self.guard.unlock().await
    }
}

impl Leader {
    fn of(mut reply: RangeResponse) -> Option<Self> {
        let pair = reply.kvs.pop()?;
        let header = reply.header.unwrap_or_default();
        Some(Self { pair, header })
    }

    /// The leader's key, value, lease and revisions.
    pub fn pair(&self) -> &KeyValue {
        &self.pair
    }

    /// The value that the leader campaigned with or proclaimed last.
    pub fn value(&self) -> &Bytes {
        &self.pair.value
    }

    /// Header of the reply that named this leader.
    pub fn header(&self) -> ResponseHeader {
        self.header
    }
}

impl Observer {
    /// Waits for the next leader, or the next value of the current one. A leader whose
    /// term was very short may be skipped; the latest never is.
    ///
    /// # Errors
    /// The member's refusal, or that none could be asked. Call again to go on.
    ///
    /// # Cancel safety
    /// A dropped call loses nothing.
    pub async fn next(&mut self) -> Result<Leader, Error> {
        loop {
            if let Some(leader) = self.queue.pop_front() {
                return Ok(leader);
            }
            let Some(watcher) = &mut self.watcher else {
                match self.restart().await {
                    Ok(()) | Err(Error::HistoryChanged { .. }) => continue,
                    Err(error) => return Err(error),
                }
            };
            match watcher.next().await.unwrap_or(Err(Error::Closed)) {
                Ok(response) => self.handle(response),
                Err(Error::Compacted { .. } | Error::HistoryChanged { .. }) => self.watcher = None,
                Err(error) => {
                    self.watcher = None;
                    return Err(error);
                }
            }
        }
    }

    /// Reads the leader and watches from the revision of that read.
    async fn restart(&mut self) -> Result<(), Error> {
        let read = self.election.client.before_read();
        let reply = self.election.read_oldest().await?;
        let revision = reply.header.map_or(0, |header| header.revision);
        let watch = Watch::prefix(self.election.prefix()).start_revision(revision + 1);
        self.watcher = Some(read.watch(watch).await?);
        match Leader::of(reply) {
            Some(leader) => self.push(leader),
            None => self.current = None,
        }
        Ok(())
    }

    fn handle(&mut self, response: WatchResponse) {
        for event in response.events {
            let is_delete = event.r#type() == EventType::Delete;
            let pair = event.kv.unwrap_or_default();
            // Without a leader, the first candidate leads.
            if (self.current.as_ref()).is_some_and(|it| it.key != pair.key) {
                continue;
            }
            if is_delete {
                self.watcher = None;
                return;
            }
            let header = response.header.unwrap_or_default();
            self.push(Leader { pair, header });
        }
    }

    /// Queues `leader`, unless it is the one queued last.
    fn push(&mut self, leader: Leader) {
        let seen = Some(leader.pair.clone());
        if self.current != seen {
            self.current = seen;
            self.queue.push_back(leader);
        }
    }
}
