//! The recent changes that have no record: rows of leases and users, and compactions.
//!
//! The small tables keep no history, so a store with a feed notes their changes here, in
//! memory. The writer appends before it publishes, so the journal covers every view. When the
//! journal is full it drops its oldest changes, and a reader that needed them sends whole tables.

use std::collections::VecDeque;

use parking_lot::Mutex;
use prost::Message;

use super::change_set::{Change, Position};

/// A bounded queue of changes, in the order of their positions.
#[derive(Debug)]
pub struct Journal {
    bytes_max: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// `changes` has every change after this position.
    floor: Position,
    changes: VecDeque<Change>,
    /// The sum of their weights.
    bytes: usize,
}

impl Journal {
    pub(super) fn new(floor: Position, bytes_max: usize) -> Self {
        Self {
            bytes_max,
            state: Mutex::new(State {
                floor,
                ..State::default()
            }),
        }
    }

    /// Drops the changes up to `position`.
    pub fn trim(&self, position: Position) {
        let mut state = self.state.lock();
        while state
            .changes
            .front()
            .is_some_and(|oldest| oldest.position <= position)
        {
            state.drop_oldest();
        }
    }

    /// Whether every change after `position` is here.
    pub fn covers(&self, position: Position) -> bool {
        self.state.lock().floor <= position
    }

    /// The position of the newest change that is here.
    pub fn last(&self) -> Option<Position> {
        self.state
            .lock()
            .changes
            .back()
            .map(|change| change.position)
    }

    /// Whether a reader should take the changes soon.
    pub fn is_half_full(&self) -> bool {
        self.state.lock().bytes > self.bytes_max / 2
    }

    pub(super) fn append(&self, change: Change) {
        let mut state = self.state.lock();
        state.bytes += weight(&change);
        state.changes.push_back(change);
        while state.bytes > self.bytes_max {
            state.drop_oldest();
        }
    }

    /// The store has installed a snapshot at `position`, and so has skipped entries.
    pub(super) fn restart(&self, position: Position) {
        *self.state.lock() = State {
            floor: position,
            ..State::default()
        };
    }

    /// The changes after `from` and up to `to`; `None` if some may be missing.
    pub(super) fn between(&self, from: Position, to: Position) -> Option<Vec<Change>> {
        let state = self.state.lock();
        let first = state
            .changes
            .partition_point(|change| change.position <= from);
        let later = state.changes.range(first..);
        let wanted = later.take_while(|change| change.position <= to);
        (state.floor <= from).then(|| wanted.cloned().collect())
    }
}

impl State {
    fn drop_oldest(&mut self) {
        if let Some(oldest) = self.changes.pop_front() {
            self.bytes -= weight(&oldest);
            self.floor = oldest.position;
        }
    }
}

fn weight(change: &Change) -> usize {
    size_of::<Change>() + change.encoded_len()
}
