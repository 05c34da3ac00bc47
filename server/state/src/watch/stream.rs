//! One client's watch stream: its watchers, its requests, its responses.
//!
//! Requests are plain calls, each answered by a response in the queue, in the
//! order of the calls. Dropping the stream ends all its watchers.
//!
//! The caller must not make further requests while [`WatchStream::has_room`]
//! says no: that is what bounds the queue against a client that only asks.

use std::collections::{BTreeSet, HashMap};
use std::future::poll_fn;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Poll, Waker};

use quoin_base::budget::{Charge, Client};
use quoin_base::key_range::KeyRange;
use quoin_failpoint::planted;

use super::account::Account;
use super::hub::Shared;
use super::inbox::key_bytes;
use super::progress;
use super::queue::{ALLOWANCE_BYTES, StreamQueue};
use super::response::{Body, Refusal, Response, StreamError};
use super::sending::{Next, Resumed};
use super::watcher::{Create, Watcher};

/// A client whose start is so far ahead has it from a cluster that was promoted or restored, and
/// then given up. It would wait for ever. A still later start is a client's way to say "never".
const FOREIGN_LEAD: Range<i64> = 100_000_000..100_000_000_000;

/// A stream of one client.
#[derive(Debug)]
pub struct WatchStream {
    shared: Arc<Shared>,
    queue: Arc<StreamQueue>,
    /// Watchers by id, those overtaken by compaction included.
    watchers: HashMap<i64, Arc<Watcher>>,
    /// Next id to assign; ids of cancelled watchers are not reused.
    next_id: i64,
    /// Start revision and id of each watcher that has a start revision.
    starts: BTreeSet<(i64, i64)>,
    client: Client,
    /// Pays for the stream itself, from its first watcher on.
    charge: Option<Charge>,
    /// The postponed progress request may be answered.
    is_progress_due: bool,
    /// A progress request waits for the worker.
    is_progress_postponed: bool,
    /// Watchers that asked for signs of life.
    notified_count: usize,
}

/// What a stream with watchers is charged: its allowance of events, and as much again for its
/// state and the frames that the transport holds at least.
const STREAM_BYTES: usize = 2 * ALLOWANCE_BYTES;
/// What a watcher is charged beside its keys: itself, its places in the stream and the group, and
/// a queued progress mark.
const WATCHER_BYTES: usize = 640;
/// Watchers that a stream closes itself when it is dropped; the worker closes more.
const CLOSED_INLINE_MAX: usize = 1024;
/// Size of the chunks of [`WatchStream::poll_next`].
const CHUNK_BYTES: usize = 32 << 10;

/// Watch id of a response that concerns no watcher.
const NO_WATCHER_ID: i64 = -1;

impl WatchStream {
    pub(super) fn new(shared: Arc<Shared>, client: Client) -> Self {
        shared.metrics.streams.fetch_add(1, Ordering::Relaxed);
        let account = Account::new(shared.config.events_budget.clone(), client);
        let metrics = Arc::clone(&shared.metrics);
        let queue = StreamQueue::new(Arc::clone(&shared.limits), account, metrics);
        Self {
            queue: Arc::new(queue),
            shared,
            watchers: HashMap::new(),
            next_id: 0,
            starts: BTreeSet::new(),
            client,
            charge: None,
            is_progress_due: false,
            is_progress_postponed: false,
            notified_count: 0,
        }
    }

    /// Creates a watcher, or says why not.
    pub fn create(&mut self, wish: Create) {
        let (id, charge) = match self.check(&wish) {
            Ok(admitted) => admitted,
            Err(refusal) => return self.refuse(refusal),
        };
        let revision = self.shared.history.revision();
        if FOREIGN_LEAD.contains(&(wish.start_revision - revision)) {
            return self.answer_compacted(id, revision);
        }
        self.shared.expect_watcher();
        let revision = self.shared.history.revision();
        let next = if wish.start_revision == 0 {
            revision + 1
        } else {
            wish.start_revision - i64::from(planted!("watch-event-twice-at-resume"))
        };
        self.notified_count += usize::from(wish.progress_notify);
        if wish.start_revision > 0 {
            self.starts.insert((wish.start_revision, id));
        }
        let queue = Arc::clone(&self.queue);
        let watcher = Arc::new(Watcher::new(id, wish, queue, next, charge));
        self.queue.reply(Response {
            watch_id: id,
            revision,
            body: Body::Created,
        });
        self.shared.register(&watcher);
        self.watchers.insert(id, watcher);
    }

    /// Creates a watcher only to cancel it in the one way after which every client lists again.
    fn answer_compacted(&self, watch_id: i64, revision: i64) {
        let compact_revision = revision;
        for body in [Body::Created, Body::Compacted { compact_revision }] {
            self.queue.reply(Response {
                watch_id,
                revision,
                body,
            });
        }
    }

    /// Answers a creation that was refused.
    pub fn refuse(&mut self, refusal: Refusal) {
        let revision = self.shared.history.revision();
        let body = Body::Refused(refusal);
        self.queue.reply(Response {
            watch_id: NO_WATCHER_ID,
            revision,
            body,
        });
    }

    /// Cancels a watcher; an unknown id is ignored.
    pub fn cancel(&mut self, watch_id: i64) {
        if !self.remove(watch_id) {
            return;
        }
        let revision = self.shared.history.revision();
        self.queue.reply(Response {
            watch_id,
            revision,
            body: Body::Canceled,
        });
    }

    /// Cancels every watcher whose range `permit` refuses. Call it when the queue is empty: a
    /// queued progress mark would otherwise cover events that the watcher never gets.
    pub fn revoke_unless(&mut self, permit: &mut dyn FnMut(&KeyRange) -> Result<(), String>) {
        let refusal = |watcher: &Arc<Watcher>| {
            let reason = permit(&watcher.wish.range).err()?;
            Some((Arc::clone(watcher), reason))
        };
        let mut refused: Vec<_> = self.watchers.values().filter_map(refusal).collect();
        refused.sort_unstable_by_key(|(watcher, _)| watcher.id);
        for (watcher, reason) in refused {
            let response = self.revoke(&watcher, reason);
            self.queue.reply(response);
        }
    }

    /// Ends a watcher, unless its client has cancelled it already; returns the notice.
    fn revoke(&mut self, watcher: &Arc<Watcher>, reason: String) -> Response {
        watcher.is_revoked.store(true, Ordering::Relaxed);
        let open = self.watchers.get(&watcher.id);
        if open.is_some_and(|open| Arc::ptr_eq(open, watcher)) {
            self.remove(watcher.id);
        }
        Response {
            watch_id: watcher.id,
            revision: self.shared.history.revision(),
            body: Body::Revoked(reason),
        }
    }

    /// Closes a watcher and frees its id; returns whether there was one.
    fn remove(&mut self, watch_id: i64) -> bool {
        let Some(watcher) = self.watchers.remove(&watch_id) else {
            return false;
        };
        self.notified_count -= usize::from(watcher.wish.progress_notify);
        self.starts.remove(&(watcher.wish.start_revision, watch_id));
        self.shared.close_watcher(&watcher);
        true
    }

    /// Answers with a progress mark of the whole stream, if it is caught up.
    pub fn request_progress(&mut self) {
        if !self.is_progress_postponed {
            let latest_start = self.latest_start();
            self.is_progress_postponed = progress::request(&self.shared, &self.queue, latest_start);
        }
    }

    /// The progress interval has passed.
    pub fn tick(&mut self) {
        let watchers: Vec<&Watcher> = self.watchers.values().map(Arc::as_ref).collect();
        progress::tick(&self.shared, &self.queue, &watchers);
    }

    /// The next response; `waker` is woken when there is one after `Pending`.
    pub fn poll_next(&mut self, waker: &Waker) -> Poll<Result<Response, StreamError>> {
        self.poll_permitted(waker, CHUNK_BYTES, &mut |_range| Ok(()))
    }

    /// Like [`WatchStream::poll_next`], but asks `permit` about a watcher's range after taking
    /// its events from the queue. If `permit` refuses, the watcher's cancellation takes the place
    /// of these events, so no event that was committed after a revocation is delivered.
    ///
    /// Events of more than `chunk_bytes_max` come as a [`Body::Head`] and chunks of that size.
    pub fn poll_permitted(
        &mut self,
        waker: &Waker,
        chunk_bytes_max: usize,
        permit: &mut dyn FnMut(&KeyRange) -> Result<(), String>,
    ) -> Poll<Result<Response, StreamError>> {
        loop {
            if self.is_progress_due && !self.shared.is_offloaded(waker) {
                (self.is_progress_due, self.is_progress_postponed) = (false, false);
                progress::answer(&self.shared, &self.queue, self.latest_start());
            }
            let mut resumed = Resumed::default();
            let next = self.queue.poll_next(waker, chunk_bytes_max, &mut resumed);
            self.shared.resume(&self.queue, resumed);
            let (watcher, whole) = match std::task::ready!(next) {
                Next::Response(response) => return Poll::Ready(Ok(response)),
                Next::Events(response, watcher) => (watcher, Some(response)),
                Next::Transfer(watcher) => (watcher, None),
                Next::ProgressDue => {
                    self.is_progress_due = true;
                    continue;
                }
                Next::Failed(error) => return Poll::Ready(Err(error)),
            };
            if watcher.is_revoked.load(Ordering::Relaxed) {
                self.queue.discard_transfer();
            } else if let Err(reason) = permit(&watcher.wish.range) {
                self.queue.discard_transfer();
                return Poll::Ready(Ok(self.revoke(&watcher, reason)));
            } else if let Some(response) = whole {
                self.count_sent(&watcher, &response);
                return Poll::Ready(Ok(response));
            }
        }
    }

    /// The next response.
    ///
    /// # Errors
    ///
    /// The stream must end.
    ///
    /// # Cancel safety
    ///
    /// Nothing is lost if the future is dropped before it is ready.
    pub async fn next(&mut self) -> Result<Response, StreamError> {
        poll_fn(|context| self.poll_next(context.waker())).await
    }

    /// Whether a request may be made.
    #[must_use]
    pub fn has_room(&self) -> bool {
        !self.queue.is_full()
    }

    /// Whether a request or a tick would wait for the hub's locks now, and the thread with it.
    /// If so, `waker` is woken when that is over.
    #[must_use]
    pub fn is_hub_busy(&self, waker: &Waker) -> bool {
        self.shared.is_offloaded(waker)
    }

    /// Whether nothing waits to be sent.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.queue.is_empty()
    }

    /// Whether [`WatchStream::tick`] is of use.
    #[must_use]
    pub fn wants_ticks(&self) -> bool {
        self.notified_count > 0
    }

    /// The id and the charge for a new watcher, or why there cannot be one.
    fn check(&mut self, wish: &Create) -> Result<(i64, Charge), Refusal> {
        // In the order in which etcd checks them.
        if wish.start_revision < 0 {
            return Err(Refusal::StartCompacted);
        }
        if wish.range.is_empty() {
            return Err(Refusal::EmptyRange);
        }
        if wish.watch_id != 0 && self.watchers.contains_key(&wish.watch_id) {
            return Err(Refusal::DuplicateId);
        }
        let budget = &self.shared.config.watchers_budget;
        let pay = |bytes| (budget.try_acquire(self.client, bytes)).ok_or(Refusal::TooMany);
        if self.charge.is_none() {
            self.charge = Some(pay(STREAM_BYTES)?);
        }
        // The group may keep a copy of the keys.
        let charge = pay(WATCHER_BYTES + 2 * key_bytes(&wish.range))?;
        if wish.watch_id != 0 {
            return Ok((wish.watch_id, charge));
        }
        while self.watchers.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        Ok((self.next_id - 1, charge))
    }

    /// The highest start revision of the watchers, if there are any.
    fn latest_start(&self) -> Option<i64> {
        let latest = self.starts.last().map_or(0, |(start, _)| *start);
        (!self.watchers.is_empty()).then_some(latest)
    }

    fn count_sent(&self, watcher: &Watcher, response: &Response) {
        if let Body::Events { events, .. } = &response.body {
            watcher.was_busy.store(true, Ordering::Relaxed);
            let events_sent = &self.shared.metrics.events_sent;
            events_sent.fetch_add(events.len() as u64, Ordering::Relaxed);
        }
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.queue.close();
        let watchers = std::mem::take(&mut self.watchers).into_values();
        if watchers.len() > CLOSED_INLINE_MAX || self.shared.is_offloaded(Waker::noop()) {
            self.shared.abandon(watchers);
        } else {
            watchers.for_each(|watcher| self.shared.close_watcher(&watcher));
        }
        self.shared.metrics.streams.fetch_sub(1, Ordering::Relaxed);
    }
}
