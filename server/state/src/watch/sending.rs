//! The sending end of a stream's queue: what the stream takes next, and how its transfer gets its
//! pieces. Every step runs under the queue's lock.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Poll, Waker};

use quoin_base::revision::Revision;

use super::fragment;
use super::piece::{Piece, Selection};
use super::queue::{Effects, Events, Queued, State, StreamQueue};
use super::response::{Body, Response, StreamError};
use super::transfer::{Examined, Transfer};
use super::watcher::Watcher;

/// An empty queue with room for more responses gives its buffer back.
const KEPT_CAPACITY_MAX: usize = 16;

/// What the stream finds when it asks for the next response.
#[derive(Debug)]
pub(super) enum Next {
    /// To be sent as it is.
    Response(Response),
    /// To be sent if the watcher is still permitted.
    Events(Response, Arc<Watcher>),
    /// A transfer is about to begin; it is to be discarded unless the watcher is still permitted.
    Transfer(Arc<Watcher>),
    /// A postponed progress request is due; it counts as taken.
    ProgressDue,
    /// The stream must end.
    Failed(StreamError),
}

/// What a poll leaves for the worker to do.
#[derive(Debug, Default)]
pub(super) struct Resumed {
    /// Watchers that have room to catch up again.
    pub(super) watchers: Vec<Arc<Watcher>>,
    /// The transfer needs its next piece.
    pub(super) wants_piece: bool,
}

impl StreamQueue {
    /// Takes the next response; remembers `waker` if there is none. Events of more than
    /// `chunk_bytes_max` become a transfer.
    pub(super) fn poll_next(
        &self,
        waker: &Waker,
        chunk_bytes_max: usize,
        resumed: &mut Resumed,
    ) -> Poll<Next> {
        let state = &mut *self.state.lock();
        state.idle_ticks = 0;
        let next = if state.transfer.is_some() {
            self.continue_transfer_locked(state, waker, chunk_bytes_max, resumed)
                .map(Next::Response)
        } else if std::mem::take(&mut state.progress_due) {
            Some(Next::ProgressDue)
        } else if let Some(queued) = state.queued.pop_front() {
            let next = self.unpack_locked(state, queued, chunk_bytes_max);
            resumed.watchers = self.unpark_locked(state);
            Some(next)
        } else {
            state.is_stalled = false;
            if state.queued.capacity() > KEPT_CAPACITY_MAX {
                state.queued = VecDeque::new();
            }
            if state.account.poll_credit(waker).is_ready() {
                resumed.watchers = state.unpark(1);
            }
            state.failure.map(Next::Failed)
        };
        match (next, &state.waker) {
            (Some(next), _) => {
                state.waker = None;
                return Poll::Ready(next);
            }
            (None, Some(known)) if known.will_wake(waker) => {}
            (None, _) => state.waker = Some(waker.clone()),
        }
        Poll::Pending
    }

    fn unpack_locked(&self, state: &mut State, queued: Queued, chunk_bytes_max: usize) -> Next {
        state.held_ticks = 0;
        state.taken_count += 1;
        let mut events = match queued {
            Queued::Reply(response) => return Next::Response(response),
            Queued::Events(events) => events,
        };
        self.uncount_locked(state, &events);
        let may_split = events.watcher.wish.fragment;
        let is_small = |piece: &mut Piece| {
            piece.bytes <= chunk_bytes_max
                && (!may_split || fragment::fits(piece.bytes, self.limits.fragment_bytes))
        };
        let Some(piece) = events.piece.take_if(is_small) else {
            let watcher = Arc::clone(&events.watcher);
            state.begin_transfer(events);
            return Next::Transfer(watcher);
        };
        let response = Response {
            watch_id: events.watcher.id,
            revision: events.revision,
            body: Body::Events {
                events: piece.events,
                fragment: false,
            },
        };
        Next::Events(response, events.watcher)
    }

    /// Those who may go on now. Whoever finds no room has read in vain, so of thousands
    /// only as many as there is room for, and two for each response taken: that fills
    /// the queue again.
    fn unpark_locked(&self, state: &mut State) -> Vec<Arc<Watcher>> {
        let responses_max = self.limits.responses_max;
        if state.queued.len() > responses_max / 2 || state.bytes > self.bytes_max() / 2 {
            return Vec::new();
        }
        let room = responses_max - state.queued.len();
        let taken_count = std::mem::take(&mut state.taken_count);
        state.unpark(room.min(2 * taken_count))
    }

    /// The transfer's next head or chunk; without a piece, asks for one.
    fn continue_transfer_locked(
        &self,
        state: &mut State,
        waker: &Waker,
        chunk_bytes_max: usize,
        resumed: &mut Resumed,
    ) -> Option<Response> {
        let transfer = state.transfer.as_mut()?;
        let fragment_bytes = self.limits.fragment_bytes;
        let Some((response, events_count)) = transfer.next(chunk_bytes_max, fragment_bytes) else {
            if !transfer.is_requested && state.account.poll_credit(waker).is_ready() {
                (transfer.is_requested, resumed.wants_piece) = (true, true);
            }
            return None;
        };
        transfer.watcher.was_busy.store(true, Ordering::Relaxed);
        let events_sent = &self.metrics.events_sent;
        events_sent.fetch_add(events_count as u64, Ordering::Relaxed);
        if transfer.is_done() {
            state.transfer = None;
        }
        Some(response)
    }

    /// Drops a transfer of which nothing was sent, because its watcher lost its permission.
    pub(super) fn discard_transfer(&self) {
        self.state.lock().transfer = None;
    }

    /// The piece that the transfer waits for. `sizes` may spare it the measuring.
    pub(super) fn wanted_piece(
        &self,
        sizes: &VecDeque<(Selection, usize)>,
        effects: &mut Effects,
    ) -> Option<(Selection, Revision)> {
        let mut state = self.state.lock();
        let transfer = state.transfer.as_mut()?;
        if let Some((_, bytes)) = sizes.iter().find(|(of, _)| *of == transfer.selection) {
            transfer.set_size(*bytes);
        }
        if transfer.is_done() {
            state.transfer = None;
            effects.wakers.extend(state.waker.take());
            return None;
        }
        Some((transfer.selection.clone(), transfer.cursor))
    }

    /// Gives the transfer the piece that it wanted; `None` if the stream has ended meanwhile.
    pub(super) fn offer_piece(
        self: &Arc<Self>,
        piece: &Arc<Piece>,
        effects: &mut Effects,
    ) -> Option<Examined> {
        let state = &mut *self.state.lock();
        let transfer = state.transfer.as_mut()?;
        let examined = transfer.examine(piece);
        match examined {
            Examined::Passed | Examined::Measured(_) => return Some(examined),
            Examined::Wanted => {
                transfer.is_requested = false;
                if let Some(charge) = state.account.pay(piece.memory_bytes()) {
                    transfer.load(Arc::clone(piece), Some(charge));
                    state.held_ticks = 0;
                }
                self.list_locked(state, effects);
            }
            Examined::Mismatch => self.end_locked(state, StreamError::Interrupted),
        }
        effects.wakers.extend(state.waker.take());
        Some(examined)
    }
}

impl State {
    /// Makes a transfer of a response whose events are at hand, or of an oversized revision.
    fn begin_transfer(&mut self, queued: Events) {
        let (watcher, to) = (queued.watcher, queued.to);
        let selection = Selection::new(&watcher.wish, queued.from, to, queued.previous);
        let mut transfer = Box::new(Transfer::new(watcher, selection, queued.revision));
        if let Some(piece) = queued.piece {
            transfer.set_size(piece.bytes);
            transfer.load(Arc::new(piece), queued.charge);
        }
        self.transfer = Some(transfer);
    }
}
