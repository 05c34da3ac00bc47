//! Takes memory back from streams whose clients do not read.
//!
//! The worker sweeps the streams that hold a part of the budget at every [`SWEEP_INTERVAL`]. While
//! the budget is short, a stalled stream loses its queued events and the piece of its transfer.
//! Its watchers are rewound to the first revision that was dropped, and read it from the store
//! when the client reads again.
//!
//! The caller holds `processed` for writing, so that no progress mark is made of a watcher that
//! is being rewound.

use std::sync::Arc;
use std::time::Duration;

use quoin_base::budget::Usage;

use super::history::HistoryError;
use super::queue::{Effects, Queued, State, StreamQueue};
use super::response::{Body, StreamError};
use super::watcher::{Mode, Watcher};

/// Time between two sweeps: one tick.
pub(super) const SWEEP_INTERVAL: Duration = Duration::from_millis(100);
/// Ticks for which a stream may keep a response although the budget is short.
const GRACE_TICKS: u32 = 3;

/// How short the budget is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pressure {
    /// At least half of it is free.
    None,
    /// More than half is used: streams that take nothing give way.
    High,
    /// Streams wait for it: those that read slowly give way too.
    Contended,
}

impl Pressure {
    pub(super) fn of(usage: Usage) -> Self {
        if usage.waiting_count > 0 {
            Self::Contended
        } else if usage.used_bytes > usage.capacity_bytes / 2 {
            Self::High
        } else {
            Self::None
        }
    }
}

impl StreamQueue {
    /// One tick of a listed stream; returns whether it stays listed.
    pub(super) fn sweep(&self, pressure: Pressure, stall_timeout: Duration) -> bool {
        let state = &mut *self.state.lock();
        state.idle_ticks = state.idle_ticks.saturating_add(1);
        state.held_ticks = state.held_ticks.saturating_add(1);
        let has_begun = state.transfer.as_ref().is_some_and(|it| it.has_begun);
        if state.waker.is_some() {
            // The stream waits for the member, not for its client.
            (state.idle_ticks, state.held_ticks) = (0, 0);
            if state.account.is_waiting() {
                // Else streams that all wait for a piece could hold the budget among them.
                self.rewind_locked(state, None);
            } else if state.transfer.is_none() && state.lagging_count == 0 {
                state.account.reset();
            }
        } else if has_begun && SWEEP_INTERVAL * state.idle_ticks > stall_timeout {
            self.end_locked(state, StreamError::Stalled);
        } else if (pressure >= Pressure::High && state.idle_ticks >= GRACE_TICKS)
            || (pressure == Pressure::Contended && state.held_ticks >= GRACE_TICKS)
        {
            self.rewind_locked(state, None);
            state.account.reset();
            state.is_stalled = true;
            if let Some(transfer) = &mut state.transfer {
                transfer.unload();
            }
        }
        state.is_listed =
            state.bytes > 0 || state.transfer.is_some() || !state.account.is_settled();
        state.is_listed
    }

    /// The piece of the transfer could not be read. If nothing was sent and compaction is the
    /// cause, its watcher finds that out by catching up; otherwise the stream ends.
    pub(super) fn fail_transfer(&self, error: &HistoryError, effects: &mut Effects) {
        let state = &mut *self.state.lock();
        let Some(transfer) = state.transfer.take() else {
            return;
        };
        match error {
            HistoryError::Compacted if !transfer.has_begun => {
                self.rewind_locked(state, Some((transfer.watcher, transfer.selection.from)));
            }
            HistoryError::Compacted => self.end_locked(state, StreamError::Interrupted),
            HistoryError::Failed(_) => self.end_locked(state, StreamError::Unreadable),
        }
        effects.wakers.extend(state.waker.take());
    }

    /// Drops all queued events, and the progress marks that speak of them. `first` is a watcher
    /// whose events from this revision on were dropped already.
    fn rewind_locked(&self, state: &mut State, first: Option<(Arc<Watcher>, i64)>) {
        let mut dropped: Vec<_> = first.into_iter().collect();
        if dropped.is_empty() && state.bytes == 0 {
            return;
        }
        for queued in std::mem::take(&mut state.queued) {
            match queued {
                Queued::Events(events) => {
                    self.uncount_locked(state, &events);
                    dropped.push((events.watcher, events.from));
                }
                Queued::Reply(mark) if mark.body == Body::Progress && !dropped.is_empty() => {}
                reply @ Queued::Reply(_) => state.queued.push_back(reply),
            }
        }
        for (watcher, from) in dropped {
            match watcher.mode() {
                Mode::Live => {
                    self.fall_behind_locked(state, &watcher, from);
                    state.parked.push_back(watcher);
                }
                // Parked already, or with the worker.
                Mode::Lagging => watcher.set_next(from.min(watcher.next())),
                Mode::Compacted | Mode::Closed => {}
            }
        }
        state.is_stalled = true;
    }
}
