//! The bounded queue of one stream, and the steps that move its watchers.
//!
//! The hub's worker puts responses in, the stream takes them out; both under
//! one short lock, which also guards mode and `next` of the stream's watchers.
//! A watcher that finds the queue full, or whose events the budget refuses, is parked here and
//! lags; once the queue is half empty, as many of the parked ones as find room go back to the
//! worker, which reads what they missed from ring or store. So the queue holds at most its
//! limits (and one response more, or a progress mark for each watcher), and nothing is
//! lost or sent twice.
//!
//! While any are parked, the stream has something to send, waits for the budget, or has a watcher
//! with the worker: that is what lets the others go on. `sending` and `eviction` have more steps.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Waker;

use bytes::Bytes;
use parking_lot::Mutex;
use quoin_base::budget::Charge;
use quoin_base::revision::Revision;

use super::account::Account;
use super::catch_up::{Missed, Portion};
use super::metrics::Metrics;
use super::piece::Piece;
use super::response::{Body, Response, StreamError};
use super::transfer::Transfer;
use super::watcher::{Mode, Watcher};

/// Memory of queued events that is part of a stream's fixed charge. Small events of a stream that
/// reads never touch the budget, so they pass whoever has exhausted it.
pub(super) const ALLOWANCE_BYTES: usize = 4 << 10;

/// What waits to be sent on one stream.
#[derive(Debug)]
pub(super) struct StreamQueue {
    pub(super) state: Mutex<State>,
    pub(super) limits: Arc<QueueLimits>,
    pub(super) metrics: Arc<Metrics>,
}

/// The limits that all queues share.
#[derive(Debug)]
pub(super) struct QueueLimits {
    pub(super) responses_max: usize,
    /// Event bytes in one queue. The worker lowers it to an equal share while the budget is short.
    pub(super) bytes_max: AtomicUsize,
    pub(super) fragment_bytes: usize,
}

/// Everything that the queue's lock guards.
#[derive(Debug)]
pub(super) struct State {
    /// The response that is being sent in chunks; it goes before `queued`.
    pub(super) transfer: Option<Box<Transfer>>,
    pub(super) queued: VecDeque<Queued>,
    /// Event bytes in `queued`.
    pub(super) bytes: usize,
    /// Memory of the events in `queued` that the allowance covers.
    uncharged_bytes: usize,
    pub(super) account: Account,
    /// The stream's task, while it waits for the queue.
    pub(super) waker: Option<Waker>,
    /// Lagging watchers that wait for room, the longest first. Some may be closed by now.
    pub(super) parked: VecDeque<Arc<Watcher>>,
    /// Responses taken since parked watchers could last go on.
    pub(super) taken_count: usize,
    /// Watchers in [`Mode::Lagging`].
    pub(super) lagging_count: usize,
    /// Watchers in [`Mode::Compacted`].
    compacted_count: usize,
    /// Sweeps since the stream was last polled.
    pub(super) idle_ticks: u32,
    /// Sweeps since the stream last began a response or a piece.
    pub(super) held_ticks: u32,
    /// The worker sweeps this stream.
    pub(super) is_listed: bool,
    /// Events were evicted: no others are taken until the stream has sent all that it has.
    pub(super) is_stalled: bool,
    /// A postponed progress request may be answered now.
    pub(super) progress_due: bool,
    /// The stream is gone or has ended: nothing may be added.
    closed: bool,
    /// The stream must end after what is queued.
    pub(super) failure: Option<StreamError>,
}

/// An entry of the queue.
#[derive(Debug)]
pub(super) enum Queued {
    /// Anything but events.
    Reply(Response),
    Events(Events),
}

/// What one watcher gets of the revisions `from..=to`.
#[derive(Debug)]
pub(super) struct Events {
    pub(super) watcher: Arc<Watcher>,
    /// Revision in the header.
    pub(super) revision: i64,
    pub(super) from: i64,
    pub(super) to: i64,
    /// The events come with their previous pairs.
    pub(super) previous: bool,
    /// `None` for an oversized revision, which is read when its turn has come.
    pub(super) piece: Option<Piece>,
    /// `None` within the allowance.
    pub(super) charge: Option<Charge>,
    /// What it counts for in [`State::bytes`].
    bytes: usize,
}

/// What the worker's calls leave for it to do.
#[derive(Debug, Default)]
pub(super) struct Effects {
    /// Streams with something new; woken once per step.
    pub(super) wakers: Vec<Waker>,
    /// Streams that hold or want a part of the budget; each is swept.
    pub(super) listed: Vec<Arc<StreamQueue>>,
}

/// What became of events offered to a lagging watcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Offered {
    /// Queued, or there was nothing to queue; `next` moved on.
    Advanced,
    /// No room; the watcher is parked and will come back.
    Parked,
    /// The watcher no longer lags: cancelled meanwhile.
    Gone,
}

impl StreamQueue {
    pub(super) fn new(limits: Arc<QueueLimits>, account: Account, metrics: Arc<Metrics>) -> Self {
        let state = State {
            transfer: None,
            queued: VecDeque::new(),
            bytes: 0,
            uncharged_bytes: 0,
            account,
            waker: None,
            parked: VecDeque::new(),
            taken_count: 0,
            lagging_count: 0,
            compacted_count: 0,
            idle_ticks: 0,
            held_ticks: 0,
            is_listed: false,
            is_stalled: false,
            progress_due: false,
            closed: false,
            failure: None,
        };
        Self {
            state: Mutex::new(state),
            limits,
            metrics,
        }
    }

    /// Queues a reply to the client itself. Never refused: the stream reads
    /// requests only while its queue has room.
    pub(super) fn reply(&self, response: Response) {
        let mut state = self.state.lock();
        if !state.closed {
            state.queued.push_back(Queued::Reply(response));
        }
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Queues a progress mark of one watcher or, with id -1, of the stream.
    pub(super) fn mark_progress(&self, watch_id: i64, revision: i64) {
        self.reply(Response {
            watch_id,
            revision,
            body: Body::Progress,
        });
    }

    /// Counts a new watcher that starts as a lagging one.
    pub(super) fn start_behind(&self, watcher: &Watcher) {
        self.fall_behind_locked(&mut self.state.lock(), watcher, watcher.next());
    }

    /// Gives a live watcher its events of `revision`; without room it lags.
    pub(super) fn offer_live(
        self: &Arc<Self>,
        watcher: &Arc<Watcher>,
        revision: i64,
        events: Vec<Bytes>,
        effects: &mut Effects,
    ) {
        let state = &mut *self.state.lock();
        if state.closed || watcher.mode() != Mode::Live || revision < watcher.next() {
            return;
        }
        let portion = Portion::of(revision, events, revision + 1);
        if !self.push_or_park_locked(state, watcher, revision, portion, effects) {
            self.fall_behind_locked(state, watcher, revision);
        }
    }

    /// Takes a live watcher out of the live group: it lacks everything from
    /// `next` on. False if it was not live.
    pub(super) fn fall_behind(&self, watcher: &Watcher, next: i64) -> bool {
        let mut state = self.state.lock();
        if watcher.mode() != Mode::Live {
            return false;
        }
        self.fall_behind_locked(&mut state, watcher, next.max(watcher.next()));
        true
    }

    /// Gives a lagging watcher what it missed, under a header with `revision`.
    pub(super) fn offer_missed(
        self: &Arc<Self>,
        watcher: &Arc<Watcher>,
        revision: i64,
        portion: Portion,
        effects: &mut Effects,
    ) -> Offered {
        let state = &mut *self.state.lock();
        if state.closed || watcher.mode() != Mode::Lagging {
            return Offered::Gone;
        }
        let next = portion.next;
        let is_empty = matches!(&portion.missed, Missed::Events(events) if events.is_empty());
        if !is_empty && !self.push_or_park_locked(state, watcher, revision, portion, effects) {
            return Offered::Parked;
        }
        debug_assert!(next > watcher.next());
        watcher.set_next(next);
        Offered::Advanced
    }

    /// Parks a lagging watcher if the stream cannot pay for what a read would find.
    pub(super) fn park_if_starved(&self, watcher: &Arc<Watcher>) -> bool {
        let mut state = self.state.lock();
        let is_starved = state.is_stalled || state.account.is_waiting();
        if is_starved && !state.closed {
            state.parked.push_back(Arc::clone(watcher));
        }
        is_starved
    }

    /// Puts a lagging watcher that misses nothing into the live group. Answers a parked
    /// one to go on in its place if nothing is queued that would let it.
    pub(super) fn go_live(&self, watcher: &Watcher) -> Option<Arc<Watcher>> {
        let mut state = self.state.lock();
        if watcher.mode() == Mode::Lagging {
            self.leave_lagging_locked(&mut state, watcher, Mode::Live);
        }
        if state.queued.is_empty() {
            state.unpark(1).pop()
        } else {
            None
        }
    }

    /// Ends a lagging watcher that compaction has overtaken.
    pub(super) fn overtake(
        &self,
        watcher: &Arc<Watcher>,
        compact_revision: i64,
        effects: &mut Effects,
    ) -> Offered {
        let mut state = self.state.lock();
        if state.closed || watcher.mode() != Mode::Lagging {
            return Offered::Gone;
        }
        if self.is_full_locked(&state) {
            state.parked.push_back(Arc::clone(watcher));
            return Offered::Parked;
        }
        self.leave_lagging_locked(&mut state, watcher, Mode::Compacted);
        state.compacted_count += 1;
        // Source: etcd 3.7 sends this response with header revision 0.
        state.queued.push_back(Queued::Reply(Response {
            watch_id: watcher.id,
            revision: 0,
            body: Body::Compacted { compact_revision },
        }));
        effects.wakers.extend(state.waker.take());
        Offered::Advanced
    }

    /// Ends a watcher for good; returns what it was before.
    pub(super) fn close_watcher(&self, watcher: &Watcher) -> Mode {
        let mut state = self.state.lock();
        let mode = watcher.mode();
        match mode {
            Mode::Lagging => self.leave_lagging_locked(&mut state, watcher, Mode::Closed),
            Mode::Compacted => state.compacted_count -= 1,
            Mode::Live | Mode::Closed => {}
        }
        watcher.set_mode(Mode::Closed);
        // In bulk: one search for each cancellation would take quadratic time.
        if state.parked.len() > 2 * state.lagging_count {
            state.parked.retain(|parked| parked.mode() == Mode::Lagging);
        }
        mode
    }

    /// Asks the stream to look at its postponed progress request.
    pub(super) fn make_progress_due(&self, effects: &mut Effects) {
        let mut state = self.state.lock();
        state.progress_due = true;
        effects.wakers.extend(state.waker.take());
    }

    /// Ends the stream after what is queued already.
    pub(super) fn fail(&self, effects: &mut Effects) {
        let mut state = self.state.lock();
        state.failure.get_or_insert(StreamError::Unreadable);
        effects.wakers.extend(state.waker.take());
    }

    /// The stream is gone: forgets everything and takes nothing more.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        self.end_locked(&mut state, StreamError::Interrupted);
        state.waker = None;
    }

    /// Whether the stream should send before it reads further requests.
    pub(super) fn is_full(&self) -> bool {
        self.is_full_locked(&self.state.lock())
    }

    /// Whether nothing waits to be sent.
    pub(super) fn is_empty(&self) -> bool {
        let state = self.state.lock();
        state.transfer.is_none() && state.queued.is_empty()
    }

    /// Whether no watcher of the stream lags or was overtaken.
    pub(super) fn is_all_live(&self) -> bool {
        let state = self.state.lock();
        state.lagging_count == 0 && state.compacted_count == 0
    }

    /// Drops everything; the next poll fails with `error`.
    pub(super) fn end_locked(&self, state: &mut State, error: StreamError) {
        for queued in std::mem::take(&mut state.queued) {
            if let Queued::Events(events) = queued {
                self.uncount_locked(state, &events);
            }
        }
        state.transfer = None;
        state.parked = VecDeque::new();
        state.account.reset();
        (state.closed, state.failure) = (true, Some(error));
    }

    pub(super) fn fall_behind_locked(&self, state: &mut State, watcher: &Watcher, next: i64) {
        watcher.set_mode(Mode::Lagging);
        watcher.set_next(next);
        state.lagging_count += 1;
        self.metrics.slow_watchers.fetch_add(1, Ordering::Relaxed);
    }

    /// Has the worker sweep this stream.
    pub(super) fn list_locked(self: &Arc<Self>, state: &mut State, effects: &mut Effects) {
        if !std::mem::replace(&mut state.is_listed, true) {
            (state.idle_ticks, state.held_ticks) = (0, 0);
            effects.listed.push(Arc::clone(self));
        }
    }

    /// Accounts for events that have left the queue.
    pub(super) fn uncount_locked(&self, state: &mut State, events: &Events) {
        state.bytes -= events.bytes;
        if let Some(piece) = &events.piece {
            self.count_pending(piece.events.len(), false);
            if events.charge.is_none() {
                state.uncharged_bytes -= piece.memory_bytes();
            }
        }
    }

    fn leave_lagging_locked(&self, state: &mut State, watcher: &Watcher, mode: Mode) {
        watcher.set_mode(mode);
        state.lagging_count -= 1;
        self.metrics.slow_watchers.fetch_sub(1, Ordering::Relaxed);
    }

    fn is_full_locked(&self, state: &State) -> bool {
        state.queued.len() >= self.limits.responses_max || state.bytes >= self.bytes_max()
    }

    pub(super) fn bytes_max(&self) -> usize {
        self.limits.bytes_max.load(Ordering::Relaxed)
    }

    /// Queues a portion; false if its watcher was parked instead.
    fn push_or_park_locked(
        self: &Arc<Self>,
        state: &mut State,
        watcher: &Arc<Watcher>,
        revision: i64,
        portion: Portion,
        effects: &mut Effects,
    ) -> bool {
        if state.is_stalled || self.is_full_locked(state) {
            state.parked.push_back(Arc::clone(watcher));
            return false;
        }
        effects.wakers.extend(state.waker.take());
        let mut events = Events {
            watcher: Arc::clone(watcher),
            revision,
            from: portion.from,
            to: portion.next - 1,
            previous: watcher.wish.previous,
            piece: None,
            charge: None,
            // An oversized revision fills the queue.
            bytes: self.bytes_max(),
        };
        match portion.missed {
            Missed::Oversized { has_previous } => {
                events.from = events.to;
                events.previous &= has_previous;
                self.list_locked(state, effects);
            }
            Missed::Events(encoded) => {
                let piece = Piece::new(encoded, Revision::new(portion.next, 0));
                let memory_bytes = piece.memory_bytes();
                if state.uncharged_bytes + memory_bytes <= ALLOWANCE_BYTES {
                    state.uncharged_bytes += memory_bytes;
                } else {
                    self.list_locked(state, effects);
                    let was_waiting = state.account.is_waiting();
                    events.charge = state.account.pay(memory_bytes);
                    if events.charge.is_none() {
                        // The credit will be of the size that the first one to be refused needs.
                        let place = if was_waiting { state.parked.len() } else { 0 };
                        state.parked.insert(place, events.watcher);
                        return false;
                    }
                }
                self.count_pending(piece.events.len(), true);
                (events.bytes, events.piece) = (piece.bytes, Some(piece));
            }
        }
        state.bytes += events.bytes;
        state.queued.push_back(Queued::Events(events));
        true
    }

    fn count_pending(&self, events_count: usize, added: bool) {
        let count = i64::try_from(events_count).unwrap_or(i64::MAX);
        let change = if added { count } else { -count };
        self.metrics
            .pending_events
            .fetch_add(change, Ordering::Relaxed);
    }
}

impl State {
    /// Takes up to `count` parked watchers, unless they would be parked again at once.
    pub(super) fn unpark(&mut self, count: usize) -> Vec<Arc<Watcher>> {
        if self.parked.is_empty() || self.is_stalled || self.account.is_waiting() {
            return Vec::new();
        }
        std::iter::from_fn(|| self.parked.pop_front())
            .filter(|watcher| watcher.mode() == Mode::Lagging)
            .take(count)
            .collect()
    }
}
