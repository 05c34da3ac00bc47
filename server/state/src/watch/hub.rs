//! The hub: where apply hands changes in and clients open streams.
//!
//! Apply publishes each Raft entry's changes in one call that never waits. One
//! worker task takes everything published since its last turn, hands it to the
//! live watchers and wakes each stream at most once. What may block (reads for
//! laggards, lookups of previous pairs) runs on blocking threads, one read at a
//! time, while live events go on. With very many watchers the worker's steps run on a blocking
//! thread too, and streams put off what needs the worker's locks until the step has ended.
//!
//! Task ownership: [`Hub::run`] is the worker; it is spawned by whoever made
//! the hub and ends after [`Hub::close`].

use std::collections::{VecDeque, hash_map};
use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Waker;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use quoin_base::blocking;
use quoin_base::budget::Client;
use quoin_base::key_range::KeyRange;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use super::config::Config;
use super::eviction::SWEEP_INTERVAL;
use super::group::Group;
use super::history::History;
use super::inbox::{Inbox, Published};
use super::metrics::{Metrics, MetricsSnapshot};
use super::queue::{QueueLimits, StreamQueue};
use super::sending::Resumed;
use super::stream::WatchStream;
use super::watcher::{Mode, Watcher};
use super::worker::{BATCH_EVENTS_MAX, Worker};

/// Watchers from which the worker's steps are offloaded: a pass over them takes milliseconds.
const OFFLOADED_WATCHERS_MIN: usize = 32 << 10;
/// Events in the inbox from which writers wait: some tens of milliseconds of the worker. It sheds
/// crowds at a shorter backlog, so a crowd slows no writer.
const CONGESTED_EVENTS_MIN: usize = 6 * BATCH_EVENTS_MAX;
/// The worker may be waiting for a disk, which must not make writes time out.
const CONGESTION_WAIT_MAX: Duration = Duration::from_millis(500);
/// A congested worker goes on for this long before it yields. On a shared thread, apply publishes
/// many batches in one turn, and other members' writers do not wait for this hub.
const CONGESTED_TURN: Duration = Duration::from_millis(20);

/// Fan-out of changes to watch streams. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Hub {
    shared: Arc<Shared>,
}

/// What the worker, the streams and apply share.
pub(super) struct Shared {
    pub(super) history: Arc<dyn History>,
    pub(super) config: Config,
    pub(super) group: Group,
    /// Last revision handed out. Written by the worker, for the time of one
    /// revision; while it is read-locked nobody becomes live or lags.
    pub(super) processed: RwLock<i64>,
    pub(super) inbox: Mutex<Inbox>,
    /// Wakes the writers that wait for the worker.
    pub(super) inbox_taken: Notify,
    /// Lagging watchers that can go on; taken by the worker.
    pub(super) ready: Mutex<VecDeque<Arc<Watcher>>>,
    /// Streams whose progress request waits for a revision to be handed out.
    pub(super) progress_waiting: Mutex<Vec<(i64, Arc<StreamQueue>)>>,
    /// Streams whose transfer needs a piece; taken by the worker.
    pub(super) pieces_wanted: Mutex<VecDeque<Arc<StreamQueue>>>,
    /// Watchers of streams that are gone, for the worker to close a few at a time.
    abandoned: Mutex<Vec<hash_map::IntoValues<i64, Arc<Watcher>>>>,
    /// `Some` during an offloaded step, with the tasks that wait for its end.
    offloaded: Mutex<Option<Vec<Waker>>>,
    pub(super) limits: Arc<QueueLimits>,
    pub(super) metrics: Arc<Metrics>,
    /// Wakes the worker.
    wake: Notify,
    closed: CancellationToken,
}

impl Hub {
    /// A hub over `history`, current as of its revision now.
    #[must_use]
    pub fn new(history: Arc<dyn History>, config: Config) -> Self {
        let revision = history.revision();
        let inbox = Inbox::new(revision, config.inbox_revisions_max, config.inbox_bytes_max);
        let limits = QueueLimits {
            responses_max: config.stream_responses_max,
            bytes_max: config.stream_bytes_max.into(),
            fragment_bytes: config.fragment_bytes,
        };
        let shared = Shared {
            history,
            config,
            group: Group::default(),
            processed: RwLock::new(revision),
            inbox: Mutex::new(inbox),
            inbox_taken: Notify::new(),
            ready: Mutex::default(),
            progress_waiting: Mutex::default(),
            pieces_wanted: Mutex::default(),
            abandoned: Mutex::default(),
            offloaded: Mutex::default(),
            limits: Arc::new(limits),
            metrics: Arc::default(),
            wake: Notify::new(),
            closed: CancellationToken::new(),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// Announces changes that are visible to readers by now: each revision with
    /// its events, in order. Called by apply once per Raft entry; never waits.
    pub fn publish(&self, commits: Vec<impl Into<Published>>) {
        let is_awaited = self.shared.inbox.lock().publish(commits);
        if is_awaited {
            self.shared.wake.notify_one();
        }
    }

    /// Waits briefly while the worker is far behind. Writers call it before they propose, since
    /// they could otherwise outrun the worker and delay every watcher. Cancel safe.
    pub async fn wait_for_room(&self) {
        let room = async {
            loop {
                let taken = self.shared.inbox_taken.notified();
                if !self.is_congested() {
                    return;
                }
                taken.await;
            }
        };
        if self.is_congested() {
            let _ = tokio::time::timeout(CONGESTION_WAIT_MAX, room).await;
        }
    }

    fn is_congested(&self) -> bool {
        self.shared.inbox.lock().is_congested(CONGESTED_EVENTS_MIN)
    }

    /// Whether there are watchers.
    #[must_use]
    pub fn is_watched(&self) -> bool {
        self.shared.inbox.lock().has_listeners()
    }

    /// Announces that everything up to `revision` is visible to readers by now
    /// and will not be published. Watchers read what they lack from the store.
    pub fn skip_to(&self, revision: i64) {
        let is_awaited = self.shared.inbox.lock().skip_to(revision);
        if is_awaited {
            self.shared.wake.notify_one();
        }
    }

    /// Announces that the store was replaced, by a snapshot: what was published before is
    /// not its past, even where the revision is the same or an older one (after a repair).
    pub fn restored(&self) {
        let revision = self.shared.history.revision();
        let is_awaited = self.shared.inbox.lock().restore(revision);
        if is_awaited {
            self.shared.wake.notify_one();
        }
    }

    /// Opens a stream without watchers, whose memory is charged to `client`.
    #[must_use]
    pub fn stream(&self, client: Client) -> WatchStream {
        WatchStream::new(Arc::clone(&self.shared), client)
    }

    /// Hands published changes out until [`Hub::close`]. Run it exactly once.
    pub async fn run(&self) {
        let mut worker = Box::new(Worker::new(Arc::clone(&self.shared)));
        let (mut reading, mut loading) = (None, None);
        let mut closed = pin!(self.shared.closed.cancelled());
        let mut sweeps = tokio::time::interval(SWEEP_INTERVAL);
        sweeps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut has_work = false;
        loop {
            tokio::select! {
                biased;
                () = &mut closed => break,
                _ = sweeps.tick(), if worker.wants_sweeps() => worker.sweep(),
                findings = finished(&mut reading) => worker.finish_job(findings),
                read = finished(&mut loading) => worker.finish_piece_job(read),
                () = self.shared.wake.notified() => {}
                () = std::future::ready(()), if has_work => {}
            }
            worker = self.step(worker).await;
            if let Some(job) = worker.next_job() {
                reading = Some(self.spawn_read(move |history| job.run(history)));
            }
            if let Some(job) = worker.next_piece_job() {
                loading = Some(self.spawn_read(move |history| job.run(history)));
            }
            has_work = worker.has_work();
            if has_work {
                tokio::task::yield_now().await;
            }
        }
        // Not cancellable; what they find is of no use any more.
        if let Some(reading) = reading {
            drop(reading.await);
        }
        if let Some(loading) = loading {
            drop(loading.await);
        }
    }

    /// Stops the worker; streams learn of it through [`Hub::closed`].
    pub fn close(&self) {
        self.shared.closed.cancel();
    }

    /// Is cancelled by [`Hub::close`].
    #[must_use]
    pub fn closed(&self) -> CancellationToken {
        self.shared.closed.clone()
    }

    /// Counts as of now.
    #[must_use]
    pub fn metrics(&self) -> MetricsSnapshot {
        self.shared.metrics.snapshot()
    }

    /// How long the oldest revision of each batch took from apply to the live watchers' queues.
    #[must_use]
    pub fn dispatch_delays(&self) -> Arc<quoin_raft::Histogram> {
        Arc::clone(&self.shared.metrics.dispatch_delays)
    }

    /// Watchers that are open now.
    #[must_use]
    pub fn watchers_count(&self) -> usize {
        self.shared.watchers_count()
    }

    /// Revisions behind, range and client of the `count` watchers that lag most. Walks all.
    #[must_use]
    pub fn most_lagging(&self, count: usize) -> Vec<(i64, KeyRange, Client)> {
        let (revision, mut lagging) = (self.shared.history.revision(), Vec::new());
        self.shared.group.for_each(|watcher| {
            if watcher.mode() == Mode::Lagging && watcher.next() <= revision {
                lagging.push((revision + 1 - watcher.next(), Arc::clone(watcher)));
            }
        });
        lagging.sort_by_key(|(behind, _)| std::cmp::Reverse(*behind));
        let rows = lagging.into_iter().take(count).map(|(behind, watcher)| {
            let client = watcher.stream.state.lock().account.client;
            (behind, watcher.wish.range.clone(), client)
        });
        rows.collect()
    }

    /// Hands out what was published, then lets laggards catch up.
    async fn step(&self, mut worker: Box<Worker>) -> Box<Worker> {
        if self.shared.watchers_count() >= OFFLOADED_WATCHERS_MIN {
            return self.offloaded_step(worker).await;
        }
        let mut began = None;
        loop {
            if let Some(lookups) = worker.prepare() {
                joined(self.spawn_read(move |history| lookups.run(history))).await;
            }
            worker.dispatch();
            if !self.is_congested()
                || began.get_or_insert_with(Instant::now).elapsed() > CONGESTED_TURN
            {
                break;
            }
        }
        worker.catch_up();
        worker
    }

    async fn offloaded_step(&self, mut worker: Box<Worker>) -> Box<Worker> {
        *self.shared.offloaded.lock() = Some(Vec::new());
        let step = self.spawn_read(move |history| {
            if let Some(lookups) = worker.prepare() {
                lookups.run(history);
            }
            worker.dispatch();
            worker.catch_up();
            worker
        });
        let worker = joined(step).await;
        let waiting = self.shared.offloaded.lock().take();
        waiting.into_iter().flatten().for_each(Waker::wake);
        // They go before the next step.
        tokio::task::yield_now().await;
        worker
    }

    fn spawn_read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn History) -> T + Send + 'static,
    ) -> JoinHandle<T> {
        let history = Arc::clone(&self.shared.history);
        blocking::spawn(move || read(&*history))
    }

    #[cfg(test)]
    pub(super) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }
}

impl Shared {
    /// Counts a watcher to come. Only then may the revision be read after
    /// which it starts: changes published from now on are kept for it.
    pub(super) fn expect_watcher(&self) {
        self.inbox.lock().add_listener();
        self.metrics.watchers.fetch_add(1, Ordering::Relaxed);
    }

    /// Puts a new, expected watcher into the group.
    pub(super) fn register(&self, watcher: &Arc<Watcher>) {
        let processed = self.processed.read();
        let start = watcher.wish.start_revision;
        let is_overtaken = start > 0 && start < self.history.compact_revision();
        let is_live = !is_overtaken && watcher.next() > *processed;
        let is_behind = self.history.revision() > *processed;
        if is_live {
            watcher.set_mode(Mode::Live);
        } else {
            watcher.stream.start_behind(watcher);
        }
        self.group.insert(watcher);
        drop(processed);
        if !is_live {
            self.ready.lock().push_back(Arc::clone(watcher));
        }
        if !is_live || is_behind {
            self.wake.notify_one();
        }
    }

    /// Takes a watcher out of the group. Once per registered watcher.
    pub(super) fn forget(&self, watcher: &Watcher) {
        self.group.remove(watcher);
        self.inbox.lock().remove_listener();
        self.metrics.watchers.fetch_sub(1, Ordering::Relaxed);
    }

    /// Ends a watcher for good.
    pub(super) fn close_watcher(&self, watcher: &Watcher) {
        // One overtaken by compaction is out of the group already.
        if watcher.stream.close_watcher(watcher) != Mode::Compacted {
            self.forget(watcher);
        }
    }

    /// Leaves the watchers of a stream that is gone to the worker.
    pub(super) fn abandon(&self, watchers: hash_map::IntoValues<i64, Arc<Watcher>>) {
        self.abandoned.lock().push(watchers);
        self.wake.notify_one();
    }

    /// Closes up to `count` abandoned watchers.
    pub(super) fn close_abandoned(&self, mut count: usize) {
        while count > 0 {
            let Some(mut watchers) = self.abandoned.lock().pop() else {
                return;
            };
            let closed_count = count.min(watchers.len());
            (watchers.by_ref().take(closed_count)).for_each(|it| self.close_watcher(&it));
            count -= closed_count;
            if watchers.len() > 0 {
                self.abandoned.lock().push(watchers);
            }
        }
    }

    pub(super) fn has_abandoned(&self) -> bool {
        !self.abandoned.lock().is_empty()
    }

    /// Whether an offloaded step holds the worker's locks; if so, its end wakes `waker`.
    pub(super) fn is_offloaded(&self, waker: &Waker) -> bool {
        let mut offloaded = self.offloaded.lock();
        let Some(waiting) = &mut *offloaded else {
            return false;
        };
        waiting.push(waker.clone());
        true
    }

    pub(super) fn watchers_count(&self) -> usize {
        usize::try_from(self.metrics.watchers.load(Ordering::Relaxed)).unwrap_or(0)
    }

    /// Gives the worker what a poll of `stream` has left for it.
    pub(super) fn resume(&self, stream: &Arc<StreamQueue>, resumed: Resumed) {
        if resumed.wants_piece {
            self.pieces_wanted.lock().push_back(Arc::clone(stream));
            self.wake.notify_one();
        }
        if !resumed.watchers.is_empty() {
            self.ready.lock().extend(resumed.watchers);
            self.wake.notify_one();
        }
    }

    /// Wakes the worker.
    pub(super) fn wake_worker(&self) {
        self.wake.notify_one();
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared")
            .field("metrics", &self.metrics)
            .finish_non_exhaustive()
    }
}

/// The result of the read that is out; pending while none is. Cancel safe.
async fn finished<T>(reading: &mut Option<JoinHandle<T>>) -> T {
    match reading {
        Some(handle) => {
            let findings = joined(handle).await;
            *reading = None;
            findings
        }
        None => std::future::pending().await,
    }
}

/// The result of a blocking task; a panic in it goes on here.
async fn joined<T>(task: impl Future<Output = Result<T, tokio::task::JoinError>>) -> T {
    match task.await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // Blocking tasks are cancelled only when the runtime goes away, which
        // ends this task too.
        Err(_) => std::future::pending().await,
    }
}
