//! Watching keys for changes.
//!
//! The watchers of a client share one stream. When its member fails or loses its leader,
//! each watcher goes on at another member from the revision after the last one delivered,
//! so its user sees every change once and in order, and notices nothing but a delay.
//! `resume` decides what to deliver and where to go on, `task` drives one watcher, `stream`
//! drives one stream, and `routes` decides which watcher a response belongs to. `history`
//! checks that the next member continues what the watcher has seen.
//!
//! Limits: `QUEUE_COUNT_MAX` responses wait for a user who does not read, and as many again
//! between stream and task. After that the watcher moves to a private stream that is not
//! read either, so the server keeps the rest and the other watchers go on.

mod history;
mod resume;
mod routes;
mod stream;
mod task;

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use quoin_proto::etcdserverpb::watch_create_request::FilterType;
use quoin_proto::etcdserverpb::{WatchCreateRequest, WatchResponse};

use self::resume::Resume;
pub(crate) use self::stream::WatchStreams;
use self::task::Task;
use super::range::range_constructors;
use crate::{Client, Error};

/// What to watch.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Watch(pub(crate) WatchCreateRequest);

/// Changes to the watched keys, in order. Dropping it ends the watch.
#[derive(Debug)]
pub struct Watcher {
    /// Written by the task; holds up to [`QUEUE_COUNT_MAX`].
    responses: mpsc::Receiver<Result<WatchResponse, Error>>,
    /// Asks the task to ask for progress; one request may wait.
    progress: mpsc::Sender<()>,
    /// The serial of the connection that serves the watch; 0 if none does. Written by the task.
    pub(crate) serial: Arc<AtomicU64>,
    /// Aborted on drop.
    task: JoinHandle<()>,
}

impl Client {
    /// Starts watching. Once this returns, every later change is delivered.
    ///
    /// # Errors
    /// The server's refusal, or that no member with a leader answered in time.
    pub async fn watch(&self, watch: impl Into<Watch>) -> Result<Watcher, Error> {
        self.open_watch(watch.into(), true).await
    }

    /// A recipe takes this before a read, to watch from that read's revision.
    pub(crate) fn before_read(&self) -> BeforeRead<'_> {
        BeforeRead {
            client: self,
            serial: self.core.balancer.served_serial(),
        }
    }

    async fn open_watch(&self, watch: Watch, may_cross: bool) -> Result<Watcher, Error> {
        let (responses_tx, responses) = mpsc::channel(QUEUE_COUNT_MAX);
        let (progress, progress_rx) = mpsc::channel(1);
        let (created_tx, created) = oneshot::channel();
        let resume = Resume::new(self.namespace.enter(watch.0));
        let task = Task::new(
            self.clone(),
            resume,
            may_cross,
            responses_tx,
            progress_rx,
            created_tx,
        );
        let watcher = Watcher {
            responses,
            progress,
            serial: task.serial.clone(),
            task: tokio::spawn(task.run()),
        };
        let created = async { created.await.unwrap_or(Err(Error::Closed)) };
        match self.timeout {
            None => created.await?,
            Some(limit) => tokio::time::timeout(limit, created)
                .await
                .unwrap_or_else(|_| {
                    Err(Error::Timeout {
                        limit,
                        source: self.core.balancer.dial_failure().map(Box::new),
                    })
                })?,
        }
        Ok(watcher)
    }
}

/// The connection that had served last when a recipe began a read.
pub(crate) struct BeforeRead<'a> {
    client: &'a Client,
    pub(crate) serial: u64,
}

impl BeforeRead<'_> {
    /// Fails with [`Error::HistoryChanged`] unless the read and the watch are of one connection.
    /// The watcher ends so even across a cut: a new read is surer than any comparison.
    pub(crate) async fn watch(&self, watch: Watch) -> Result<Watcher, Error> {
        let revision = watch.0.start_revision;
        let watcher = self.client.open_watch(watch, false).await?;
        match self.client.core.balancer.served_serial() == self.serial {
            true => Ok(watcher),
            false => Err(Error::HistoryChanged { revision }),
        }
    }
}

impl Watcher {
    /// The next response: events of one or more whole revisions, or none if it
    /// only reports progress. `None` once the watch has ended; the error before
    /// it says why.
    ///
    /// # Cancel safety
    /// A dropped call loses nothing.
    pub async fn next(&mut self) -> Option<Result<WatchResponse, Error>> {
        self.responses.recv().await
    }

    /// Whether a member serves the watch right now. While this is false, the watcher looks
    /// for a member with a leader, and changes are delayed.
    pub fn is_connected(&self) -> bool {
        self.serial.load(Ordering::Relaxed) != 0
    }

    /// Asks the server how far it has come. The answer is a response without
    /// events, once everything up to its revision has been delivered. A request
    /// made while another one is unanswered joins it, and the watcher repeats it
    /// after a change of member. A watch whose start revision lies beyond the next
    /// write gets its answer once the store has come that far.
    ///
    /// # Errors
    /// The watch has ended.
    pub fn request_progress(&self) -> Result<(), Error> {
        match self.progress.try_send(()) {
            Ok(()) | Err(mpsc::error::TrySendError::Full(())) => Ok(()),
            Err(mpsc::error::TrySendError::Closed(())) => Err(Error::Closed),
        }
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl futures_util::Stream for Watcher {
    type Item = Result<WatchResponse, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.responses.poll_recv(context)
    }
}

range_constructors!(Watch, WatchCreateRequest);

impl Watch {
    /// From this revision on, history included; 0 is from now on.
    #[must_use]
    pub fn start_revision(mut self, revision: i64) -> Self {
        self.0.start_revision = revision;
        self
    }

    /// Events carry the pair as it was before.
    #[must_use]
    pub fn prev_kv(mut self) -> Self {
        self.0.prev_kv = true;
        self
    }

    /// Responses without events report progress from time to time.
    #[must_use]
    pub fn progress_notify(mut self) -> Self {
        self.0.progress_notify = true;
        self
    }

    /// Only deletions.
    #[must_use]
    pub fn without_puts(mut self) -> Self {
        self.0.filters.push(FilterType::Noput.into());
        self
    }

    /// Only puts.
    #[must_use]
    pub fn without_deletes(mut self) -> Self {
        self.0.filters.push(FilterType::Nodelete.into());
        self
    }

    /// Lets the server split responses above its message limit. They are put
    /// together again before delivery.
    #[must_use]
    pub fn fragment(mut self) -> Self {
        self.0.fragment = true;
        self
    }
}

/// Responses that wait for the user of a watcher. The same number as etcd keeps
/// per stream: one more second of a busy prefix.
const QUEUE_COUNT_MAX: usize = 128;
