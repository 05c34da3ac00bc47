//! Receives the source's changes ahead of the log: a watch of an etcd, or a Quoin's feed.
//!
//! etcd serves a watcher that has fallen behind by reading its whole backlog every 100 ms, under
//! the store's lock. So a task takes each message at once, also while a snapshot is loaded, and
//! waits only when the spool is full.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;
use prost::Message;
use quoin_proto::quoinapipb::{FeedRequest, FeedResponse};
use quoin_proto::raw::WatchResponse;
use quoin_store::mvcc::change_set::{Change, Effect, Position};
use quoin_store::mvcc::{lineage::EpochId, record::Record};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use super::calls::{OPEN_TIMEOUT, path};
use super::{connection::Connection, wire::Replies};
use crate::error::{Error, Result};
use crate::users::{FeedChanges, Users};

/// The memory of a queued message beside its bytes.
const MESSAGE_OVERHEAD_BYTES: usize = 96;

type Queued = Result<(Bytes, OwnedSemaphorePermit), Status>;

#[derive(Debug)]
pub(crate) struct Spool {
    /// The source's revision when the stream began.
    pub(crate) opened_at: i64,
    /// Of a feed: the changes returned so far include the source's state at this log index.
    pub(crate) index: u64,
    /// The revision of the last change returned.
    pub(crate) revision: i64,
    /// Of a feed: users that belong before this place among the changes returned last.
    pub(crate) users: Option<(usize, Users)>,
    /// Of a feed: an epoch of the source that has reached all changes returned so far.
    pub(crate) epoch: Option<EpochId>,
    /// Of a feed: the timeline in the source's archive; may be empty.
    pub(crate) timeline: String,
    /// Of a feed: the cluster whose writes the source has, if it knows.
    pub(crate) writer: Option<u64>,
    /// Of a feed: the source's Raft term.
    pub(crate) term: u64,
    /// The end of the stream, while the caller commits the changes that came before it.
    failure: Option<Error>,
    source: Arc<Connection>,
    queue: mpsc::Receiver<Queued>,
    _receiver: AbortOnDropHandle<()>,
}

/// An `mvccpb.Event`. Its pair is encoded as the store keeps a put or a tombstone.
#[derive(Message)]
struct Event {
    #[prost(bytes = "bytes", tag = "2")]
    pair: Bytes,
}

impl Spool {
    /// The changes after a revision. Without one, they begin after `opened_at` or earlier.
    pub(crate) async fn open(
        source: &Arc<Connection>,
        after: Option<i64>,
        bytes_max: u32,
    ) -> Result<Self> {
        let revision = after.unwrap_or(0);
        let replies = match source.is_etcd() {
            true => source.watch(after.map_or(0, |after| after + 1)).await?,
            false => {
                source
                    .stream(
                        path::FEED,
                        &FeedRequest {
                            after_revision: revision,
                        },
                        OPEN_TIMEOUT,
                    )
                    .await?
            }
        };
        let (sender, queue) = mpsc::channel(bytes_max as usize / MESSAGE_OVERHEAD_BYTES + 1);
        let mut spool = Self {
            opened_at: 0,
            index: 0,
            revision,
            users: None,
            epoch: None,
            timeline: String::new(),
            writer: None,
            term: 0,
            failure: None,
            source: Arc::clone(source),
            queue,
            _receiver: AbortOnDropHandle::new(tokio::spawn(receive(replies, sender, bytes_max))),
        };
        spool.next(0).await?;
        Ok(spool)
    }

    /// Waits for a message, and adds those that are queued up to `bytes_max`. Each has whole
    /// revisions. Cancel safe.
    pub(crate) async fn next(&mut self, bytes_max: usize) -> Result<Vec<Change>> {
        if let Some(failure) = self.failure.take() {
            return Err(failure);
        }
        let (mut changes, mut bytes) = (Vec::new(), 0);
        let mut next = Some(self.queue.recv().await.ok_or_else(|| self.source.ended())?);
        while let Some(queued) = next.take() {
            let (message, _room) = match queued.map_err(|status| self.source.failed(status)) {
                Err(failure) if !changes.is_empty() => {
                    self.failure = Some(failure);
                    break;
                }
                queued => queued?,
            };
            bytes += message.len();
            self.decode(message, &mut changes)?;
            if bytes < bytes_max && self.users.is_none() {
                next = self.queue.try_recv().ok();
            }
        }
        self.revision = changes
            .last()
            .map_or(self.revision, |last| last.position.revision);
        Ok(changes)
    }

    /// Whether [`Self::next`] has returned every message that has arrived.
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    fn decode(&mut self, message: Bytes, changes: &mut Vec<Change>) -> Result<()> {
        let header = if self.source.is_etcd() {
            let reply = WatchResponse::decode(message)?;
            if reply.compact_revision > 0 {
                return Err(Error::Compacted(self.revision));
            }
            if reply.canceled {
                return Err(self.source.failed(Status::aborted(reply.cancel_reason)));
            }
            for event in reply.events {
                let Event { pair } = Event::decode(event)?;
                let revision = Record::decode(pair.clone())?.mod_revision();
                changes.push(Change::new(
                    Position::of_revision(revision),
                    Effect::Record(pair),
                ));
            }
            reply.header
        } else {
            let reply = FeedResponse::decode(message)?;
            let sent = FeedChanges::decode(reply.changes)?;
            self.users = sent.users.map(|users| (changes.len(), users));
            changes.extend(sent.changes);
            (self.epoch, self.timeline) = (self.epoch.max(sent.epoch), sent.timeline);
            self.writer = sent.writer;
            self.index = self.index.max(reply.index);
            self.term = reply.header.as_ref().map_or(0, |it| it.raft_term);
            reply.header
        };
        if self.opened_at == 0 {
            self.opened_at = header.unwrap_or_default().revision;
        }
        Ok(())
    }
}

async fn receive(mut replies: Replies, queue: mpsc::Sender<Queued>, bytes_max: u32) {
    let room = Arc::new(Semaphore::new(bytes_max as usize));
    while let Some(reply) = replies.next().await {
        let bytes = reply.as_ref().map_or(0, Bytes::len) + MESSAGE_OVERHEAD_BYTES;
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(bytes_max);
        let Ok(permit) = Arc::clone(&room).acquire_many_owned(bytes).await else {
            return;
        };
        if queue
            .send(reply.map(|message| (message, permit)))
            .await
            .is_err()
        {
            return;
        }
    }
}
