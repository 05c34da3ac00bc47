//! The hub's one worker: hands new revisions out, and lets laggards catch up.
//!
//! Everything here is synchronous and decides alone; [`super::hub`] runs it in
//! a loop and takes what may block ([`Lookups`], [`Job`]) to other threads in
//! between. Because one worker does both, the hand-over from catching up to
//! live has no gap: a watcher goes live exactly when it lacks nothing up to the
//! last dispatched revision, and no revision is dispatched at that moment.
//!
//! Each step does a bounded amount of work, plus at most a few passes over the watchers. A crowd
//! of watchers that would hold a batch up is shed: it lags, and gets a fixed share of each step.
//!
//! Lock order: `processed`, then the group, then a stream's queue.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Waker;
use std::time::Instant;

use bytes::Bytes;
use quoin_failpoint::planted;

use super::catch_up::{Findings, Job, Portion};
use super::event::{RevisionEvents, overlap};
use super::event_ring::EventRing;
use super::eviction::Pressure;
use super::fragment::encoded_bytes;
use super::group::CrowdRule;
use super::history::{ChangesLimits, HistoryError};
use super::hub::Shared;
use super::inbox::hull;
use super::laggards::{Class, Laggards, Readers, WATCHERS_PER_STEP};
use super::loader::{Loader, PieceJob, PieceRead};
use super::lookups::Lookups;
use super::queue::{Effects, Offered};
use super::touched::{Touched, touch};
use super::watcher::{Mode, Watcher};

/// State of the worker; exists once per hub.
#[derive(Debug)]
pub(super) struct Worker {
    shared: Arc<Shared>,
    ring: EventRing,
    /// Last dispatched revision: a copy of `shared.processed`.
    processed: i64,
    /// Taken from the inbox and not yet dispatched.
    batch: VecDeque<Arc<RevisionEvents>>,
    /// Pairs of an event and a watcher that the batch has had so far.
    batch_visits: usize,
    crowd_rule: CrowdRule,
    /// When its first revision was published, until it is dispatched.
    batch_since: Option<Instant>,
    /// When the first revision that the inbox has dropped was published, and the last such
    /// revision, until the light watchers have read them from the store.
    overflow: Option<(Instant, i64)>,
    /// The inbox was not emptied.
    has_more: bool,
    loader: Loader,
    /// Lagging watchers that can go on now.
    backlog: Laggards,
    readers: Readers,
    /// A job is out.
    is_reading: bool,
    /// Watchers of the revision being dispatched.
    touched: Vec<Touched>,
    effects: Effects,
}

/// Events compared with watchers' ranges in one step of catching up from the
/// ring, before other tasks of the runtime get a turn: about a millisecond.
/// Whoever comes later in the step is served by a job, which looks for many at once.
const COMPARISONS_PER_STEP: usize = 16 << 10;
/// What a step spends on shed watchers, in bytes that their streams then send: a few milliseconds.
const SHED_BYTES_PER_STEP: usize = 2 << 20;
/// What a response, and the comparison of an event with a range, count for in that.
const RESPONSE_COST_BYTES: usize = 4 << 10;
const COMPARISON_COST_BYTES: usize = 32;
/// Pairs of an event and a watcher in one batch, after which the crowds of its later revisions are
/// shed. They get many revisions in one response then, which also costs less.
const BATCH_VISITS_MAX: usize = 8 << 10;
/// Events taken from the inbox at once. With a longer backlog previous pairs are looked up in
/// memory alone: a watcher that needs the disk lags, so that the others do not wait for it.
pub(super) const BATCH_EVENTS_MAX: usize = 1 << 10;
/// Pairs of an event and a watcher after which a step dispatches no further revision.
const VISITS_PER_STEP: usize = 32 << 10;
/// Such pairs in one revision, beyond two for each watcher, after which its watchers lag instead:
/// some milliseconds, and 8 MiB of handles.
pub(super) const REVISION_VISITS_MAX: usize = 256 << 10;
/// The least that a stream's queue and a response are limited to while the budget is short.
const SHARE_BYTES_MIN: usize = 16 << 10;

impl Worker {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        let config = &shared.config;
        let ring = EventRing::new(config.ring_revisions_max, config.ring_bytes_max);
        let processed = *shared.processed.read();
        Self {
            ring,
            processed,
            batch: VecDeque::new(),
            batch_visits: 0,
            crowd_rule: CrowdRule::USUAL,
            batch_since: None,
            overflow: None,
            has_more: false,
            loader: Loader::new(config),
            shared,
            backlog: Laggards::default(),
            readers: Readers::default(),
            is_reading: false,
            touched: Vec::new(),
            effects: Effects::default(),
        }
    }

    /// Takes the next batch of what apply has published, once the last one is dispatched. Returns
    /// the lookups of previous pairs that must be made before it is.
    pub(super) fn prepare(&mut self) -> Option<Lookups> {
        let mut inbox = self.shared.inbox.lock();
        let is_restored = inbox.take_restored();
        if !is_restored && !self.batch.is_empty() {
            self.has_more = true;
            return None;
        }
        let (taken, before) = inbox.take(BATCH_EVENTS_MAX);
        let is_backlogged = inbox.holds_more_than(BATCH_EVENTS_MAX);
        self.has_more = inbox.holds_more_than(0);
        self.crowd_rule = match inbox.holds_more_than(4 * BATCH_EVENTS_MAX) {
            true => CrowdRule::STRICT,
            false => CrowdRule::USUAL,
        };
        if let Some(since) = inbox.take_overflow() {
            self.overflow = Some((self.overflow.map_or(since, |(first, _)| first), before));
        }
        drop(inbox);
        self.shared.inbox_taken.notify_waiters();
        self.shared.group.begin_batch();
        self.batch.clear();
        (self.batch_visits, self.batch_since) = (0, taken.first().and_then(|first| first.at));
        if is_restored {
            self.loader.forget();
        }
        if is_restored || before > self.processed {
            self.skip_to(before);
        }
        let shared = taken
            .into_iter()
            .map(|published| self.ring.share(published));
        self.batch.extend(shared);
        if !self.shared.group.wants_previous() {
            return None;
        }
        self.ring.trim();
        Some(Lookups::of(&self.batch, &self.shared, is_backlogged))
            .filter(|lookups| !lookups.is_empty())
    }

    /// Hands revisions of the batch out to the live watchers.
    pub(super) fn dispatch(&mut self) {
        let mut visits = 0;
        while visits < VISITS_PER_STEP
            && let Some(events) = self.batch.pop_front()
        {
            if self.batch_visits + visits > BATCH_VISITS_MAX {
                self.shed_crowds(&events);
            }
            visits += self.dispatch_revision(&events);
            self.ring.push(events);
        }
        self.batch_visits += visits;
        self.observe_delay();
        self.answer_progress();
        self.wake_streams();
    }

    /// Lets laggards catch up as far as that is possible without blocking.
    pub(super) fn catch_up(&mut self) {
        self.shared.close_abandoned(WATCHERS_PER_STEP);
        let ready = std::mem::take(&mut *self.shared.ready.lock());
        self.backlog.extend(ready);
        let mut comparisons = 0;
        for class in [Class::Light, Class::Bulk] {
            for _ in 0..self.backlog.of(class).len().min(WATCHERS_PER_STEP) {
                let Some(watcher) = self.backlog.of(class).pop_front() else {
                    break;
                };
                self.advance(watcher, &mut comparisons);
            }
        }
        let mut bytes = 0;
        while bytes < SHED_BYTES_PER_STEP
            && let Some(watcher) = self.backlog.of(Class::Shed).pop_front()
        {
            let mut comparisons = 0;
            bytes += self.advance(watcher, &mut comparisons);
            bytes += RESPONSE_COST_BYTES + comparisons * COMPARISON_COST_BYTES;
        }
        self.wake_streams();
    }

    /// The next blocking read for transfers, unless one is out.
    pub(super) fn next_piece_job(&mut self) -> Option<PieceJob> {
        let waiting = &mut self.loader.waiting;
        waiting.append(&mut self.shared.pieces_wanted.lock());
        let job = self
            .loader
            .next_job(&*self.shared.history, &mut self.effects);
        self.wake_streams();
        job
    }

    /// Hands out a piece that was read.
    pub(super) fn finish_piece_job(&mut self, read: PieceRead) {
        if let Err((stream, error)) = self.loader.finish_job(read, &mut self.effects) {
            if let HistoryError::Failed(source) = &error {
                tracing::error!(%source, "watch history is unreadable");
            }
            let _no_marks = self.shared.processed.write();
            stream.fail_transfer(&error, &mut self.effects);
        }
        self.wake_streams();
    }

    /// Whether [`Self::sweep`] is of use.
    pub(super) fn wants_sweeps(&self) -> bool {
        !self.effects.listed.is_empty()
    }

    /// Takes memory back from stalled streams, and divides the budget among the others.
    pub(super) fn sweep(&mut self) {
        let (config, listed) = (&self.shared.config, &mut self.effects.listed);
        let usage = config.events_budget.usage();
        let pressure = Pressure::of(usage);
        let no_marks = self.shared.processed.write();
        listed.retain(|stream| stream.sweep(pressure, config.stall_timeout));
        drop(no_marks);
        let share = (usage.capacity_bytes / 2).checked_div(listed.len());
        let share = share.filter(|_| pressure > Pressure::None);
        let share = share.map_or(usize::MAX, |share| share.max(SHARE_BYTES_MIN));
        let bytes_max = &self.shared.limits.bytes_max;
        bytes_max.store(share.min(config.stream_bytes_max), Ordering::Relaxed);
        if listed.is_empty() {
            self.loader.forget();
        }
    }

    /// The next blocking read for laggards, unless one is out.
    pub(super) fn next_job(&mut self) -> Option<Job> {
        if self.is_reading {
            return None;
        }
        let watchers = self
            .readers
            .take(self.shared.config.catch_up_watchers_max)?;
        let from = watchers.first()?.1;
        self.is_reading = true;
        let config = &self.shared.config;
        let limits = ChangesLimits {
            revisions_max: config.catch_up_revisions_max,
            bytes_max: self.portion_bytes_max(),
            revision_bytes_max: config.catch_up_bytes_max,
        };
        let held = self.ring.since(from).map(|held| held.cloned().collect());
        if held.is_none() {
            self.shared
                .metrics
                .store_reads
                .fetch_add(1, Ordering::Relaxed);
        }
        Some(Job {
            from,
            to: self.processed,
            watchers,
            held,
            limits,
        })
    }

    /// Hands out what a job has read.
    pub(super) fn finish_job(&mut self, findings: Findings) {
        self.is_reading = false;
        if let Err(error) = &findings.outcome {
            self.finish_failed_job(&findings, error);
            return;
        }
        for (watcher, portion) in findings.portions {
            // A watcher that was rewound meanwhile lacks more than its portion has.
            if watcher.next() == portion.from && portion.from < portion.next {
                self.offer_missed(watcher, findings.revision, portion);
            } else {
                self.readers.note_passed_over();
                self.backlog.push_back(watcher);
            }
        }
        self.wake_streams();
    }

    /// Whether a step would do something.
    pub(super) fn has_work(&self) -> bool {
        self.has_more
            || !self.batch.is_empty()
            || (!self.is_reading && self.overflow.is_some())
            || !self.backlog.is_empty()
            || (!self.is_reading && !self.readers.waiting.is_empty())
            || self.loader.has_work()
            || self.shared.has_abandoned()
    }

    /// After an overflow no watcher is live, so the light laggards' wait is the delay.
    fn observe_delay(&mut self) {
        let dispatched = self.batch_since.take_if(|_| self.batch.is_empty());
        if let Some(since) = self.overflow.map(|(since, _)| since).or(dispatched) {
            self.shared.metrics.dispatch_delays.observe(since.elapsed());
        }
        self.overflow.take_if(|(_, last)| {
            !(self.is_reading || self.backlog.lacks(*last) || self.readers.waiting.lacks(*last))
        });
    }

    /// Event bytes of one response of a watcher that catches up.
    fn portion_bytes_max(&self) -> usize {
        let share = self.shared.limits.bytes_max.load(Ordering::Relaxed);
        share.min(self.shared.config.catch_up_bytes_max)
    }

    /// Lets the crowds around the events of a revision lag.
    fn shed_crowds(&mut self, events: &RevisionEvents) {
        let _no_marks = self.shared.processed.write();
        let (group, mut were_queued) = (&self.shared.group, false);
        let crowd = |event| group.crowd_around(event, self.crowd_rule);
        for watcher in events.events().iter().flat_map(crowd) {
            let was_live = watcher.stream.fall_behind(&watcher, events.revision);
            group.set_shed(&watcher, true);
            self.backlog.extend(was_live.then_some(watcher));
            were_queued |= !was_live;
        }
        if were_queued {
            self.backlog.regroup();
            self.readers.waiting.regroup();
        }
    }

    /// Returns how many pairs of an event and a watcher it looked at.
    fn dispatch_revision(&mut self, events: &RevisionEvents) -> usize {
        let revision = events.revision;
        let shared = &*self.shared;
        let mut processed = shared.processed.write();
        debug_assert_eq!(*processed + 1, revision);
        let touched = &mut self.touched;
        let visits_max = REVISION_VISITS_MAX + 2 * shared.watchers_count();
        let (mut visits, mut omitted) = (0, events.omitted.clone());
        for (index, event) in events.events().iter().enumerate() {
            if visits > visits_max {
                touched.clear();
                omitted = hull(events.events());
                break;
            }
            shared.group.for_each_around(event, |watcher| {
                visits += 1;
                let is_live = watcher.mode() == Mode::Live && watcher.next() <= revision;
                if is_live && watcher.lets_through(event) {
                    touch(touched, watcher).add(events, index);
                }
            });
        }
        for Touched {
            watcher,
            events,
            is_incomplete,
        } in touched.drain(..)
        {
            if !is_incomplete {
                (watcher.stream).offer_live(&watcher, revision, events, &mut self.effects);
            } else if watcher.stream.fall_behind(&watcher, revision) {
                self.backlog.push_back(watcher);
            }
        }
        if let Some(omitted) = omitted {
            shared.group.for_each(|watcher| {
                visits += 1;
                if watcher.next() <= revision
                    && overlap(&omitted, &watcher.wish.range)
                    && watcher.stream.fall_behind(watcher, revision)
                {
                    self.backlog.push_back(Arc::clone(watcher));
                }
            });
        }
        *processed = revision;
        self.processed = revision;
        visits
    }

    /// Goes on at another revision: nobody was shown what lies between, and what was
    /// handed out may not be the store's past any more.
    fn skip_to(&mut self, revision: i64) {
        let mut processed = self.shared.processed.write();
        let missed = revision.min(*processed) + 1;
        let mut laggards = Vec::new();
        self.shared.group.for_each(|watcher| {
            if watcher.next() <= revision && watcher.stream.fall_behind(watcher, missed) {
                laggards.push(Arc::clone(watcher));
            }
        });
        self.backlog.extend(laggards);
        self.ring.clear();
        *processed = revision;
        self.processed = revision;
    }

    /// One step of one lagging watcher. Returns the bytes of the events that it was offered.
    fn advance(&mut self, watcher: Arc<Watcher>, comparisons: &mut usize) -> usize {
        if watcher.mode() != Mode::Lagging {
            return 0;
        }
        let compact_revision = self.shared.history.compact_revision();
        if watcher.next() < compact_revision {
            self.overtake(&watcher, compact_revision);
            return 0;
        }
        if watcher.next() > self.processed - i64::from(planted!("watch-event-lost-at-hand-over")) {
            self.go_live(&watcher);
            return 0;
        }
        if watcher.stream.park_if_starved(&watcher) {
            return 0;
        }
        let Some((events, next)) = self.missed_in_ring(&watcher, comparisons) else {
            self.readers.waiting.push_back(watcher);
            return 0;
        };
        let bytes = events.iter().map(Bytes::len).sum();
        let portion = Portion::of(watcher.next(), events, next);
        self.offer_missed(watcher, self.processed, portion);
        bytes
    }

    /// What the ring has for a lagging watcher, and the revision after that; nothing
    /// where a job is to look.
    fn missed_in_ring(
        &self,
        watcher: &Watcher,
        comparisons: &mut usize,
    ) -> Option<(Vec<Bytes>, i64)> {
        if *comparisons > COMPARISONS_PER_STEP {
            return None;
        }
        let config = &self.shared.config;
        let (mut missed, mut bytes, mut next) = (Vec::new(), 0, watcher.next());
        let mut revisions_left = config.catch_up_revisions_max;
        let bytes_max = self.portion_bytes_max();
        for events in self.ring.since(next)? {
            if revisions_left == 0 || bytes > bytes_max {
                break;
            }
            if events.omits(&watcher.wish.range) {
                return (next > watcher.next()).then_some((missed, next));
            }
            let whole = missed.len();
            *comparisons += events.events().len();
            for (index, event) in events.events().iter().enumerate() {
                if !watcher.wants(event) {
                    continue;
                }
                let Some(encoding) = watcher.encoding(events, index) else {
                    // Needs a lookup: up to here now, the rest by a job.
                    missed.truncate(whole);
                    return (next > watcher.next()).then_some((missed, next));
                };
                bytes += encoded_bytes(&encoding);
                if bytes > bytes_max && whole > 0 {
                    missed.truncate(whole);
                    return Some((missed, next));
                }
                missed.push(encoding);
            }
            revisions_left -= usize::from(missed.len() > whole);
            next = events.revision + 1;
        }
        Some((missed, next))
    }

    /// Offers missed events, and decides how the watcher goes on.
    fn offer_missed(&mut self, watcher: Arc<Watcher>, revision: i64, portion: Portion) {
        let (stream, next) = (Arc::clone(&watcher.stream), portion.next);
        let offered = stream.offer_missed(&watcher, revision, portion, &mut self.effects);
        if offered == Offered::Advanced {
            if next > self.processed {
                self.go_live(&watcher);
            } else {
                self.backlog.push_back(watcher);
            }
        }
    }

    fn go_live(&mut self, watcher: &Arc<Watcher>) {
        self.shared.group.set_shed(watcher, false);
        self.backlog.extend(watcher.stream.go_live(watcher));
    }

    fn overtake(&mut self, watcher: &Arc<Watcher>, compact_revision: i64) {
        let stream = &watcher.stream;
        if stream.overtake(watcher, compact_revision, &mut self.effects) == Offered::Advanced {
            self.shared.forget(watcher);
        }
    }

    fn finish_failed_job(&mut self, findings: &Findings, error: &HistoryError) {
        let compact_revision = self.shared.history.compact_revision();
        for (watcher, _) in &findings.portions {
            match error {
                // Those behind are ended, the others try again.
                HistoryError::Compacted if watcher.next() > findings.from => {
                    self.backlog.push_back(Arc::clone(watcher));
                }
                HistoryError::Compacted => {
                    self.overtake(watcher, compact_revision.max(findings.from + 1));
                }
                HistoryError::Failed(_) => watcher.stream.fail(&mut self.effects),
            }
        }
        if let HistoryError::Failed(source) = error {
            tracing::error!(from = findings.from, %source, "watch history is unreadable");
        }
        self.wake_streams();
    }

    /// Streams whose progress request waited for the revision reached now.
    fn answer_progress(&mut self) {
        let mut waiting = self.shared.progress_waiting.lock();
        if waiting.is_empty() {
            return;
        }
        for (_, stream) in waiting.extract_if(.., |(revision, _)| *revision <= self.processed) {
            stream.make_progress_due(&mut self.effects);
        }
    }

    fn wake_streams(&mut self) {
        self.effects.wakers.drain(..).for_each(Waker::wake);
    }
}
