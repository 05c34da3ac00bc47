//! The worker's queues of lagging watchers. Crowds wait apart, so that nobody queues behind them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::watcher::{Mode, Watcher};

/// Watchers that one step advances, closes, or considers for a job.
pub(super) const WATCHERS_PER_STEP: usize = 4 << 10;
/// Shed watchers in one job. Their streams send its portions before the worker's next step.
const SHED_PER_JOB: usize = 16;
/// A stream with more laggards is no light client.
const LIGHT_LAGGARDS_MAX: usize = 8;

/// The queue of a laggard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Class {
    #[default]
    Light,
    /// Many watchers of its stream lag, so that together they would hold the light ones up.
    Bulk,
    /// The worker has taken it out of the index with its crowd.
    Shed,
}

#[derive(Debug, Default)]
pub(super) struct Laggards([VecDeque<Arc<Watcher>>; 3]);

/// Laggards that need a read which may block.
#[derive(Debug, Default)]
pub(super) struct Readers {
    pub(super) waiting: Laggards,
    /// The class of the last job. The classes take turns.
    served: Class,
    /// By class: its last job ended before the revisions that some of its watchers lack.
    has_passed_over: [bool; 3],
}

impl Laggards {
    pub(super) fn of(&mut self, class: Class) -> &mut VecDeque<Arc<Watcher>> {
        &mut self.0[class as usize]
    }

    /// Takes the lock of the watcher's stream.
    pub(super) fn push_back(&mut self, watcher: Arc<Watcher>) {
        let class = if watcher.is_shed.load(Ordering::Relaxed) {
            Class::Shed
        } else if watcher.stream.state.lock().lagging_count > LIGHT_LAGGARDS_MAX {
            Class::Bulk
        } else {
            Class::Light
        };
        self.of(class).push_back(watcher);
    }

    pub(super) fn extend(&mut self, watchers: impl IntoIterator<Item = Arc<Watcher>>) {
        watchers.into_iter().for_each(|it| self.push_back(it));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(VecDeque::is_empty)
    }

    /// Whether a light watcher here has yet to get `revision`.
    pub(super) fn lacks(&self, revision: i64) -> bool {
        let mut light = self.0[Class::Light as usize].iter();
        light.any(|it| it.next() <= revision)
    }

    /// Moves those who were shed while they waited here.
    pub(super) fn regroup(&mut self) {
        let [others @ .., shed] = &mut self.0;
        for queue in others {
            queue.retain(|watcher| {
                let is_shed = watcher.is_shed.load(Ordering::Relaxed);
                shed.extend(is_shed.then(|| Arc::clone(watcher)));
                !is_shed
            });
        }
    }
}

impl Readers {
    pub(super) fn note_passed_over(&mut self) {
        self.has_passed_over[self.served as usize] = self.served != Class::Shed;
    }

    /// The watchers of the next job, each with the revision that it lacks; the first lacks most.
    pub(super) fn take(&mut self, count_max: usize) -> Option<Vec<(Arc<Watcher>, i64)>> {
        let mut turns = [Class::Light, Class::Bulk, Class::Shed];
        turns.rotate_left(self.served as usize + 1);
        self.served = turns
            .into_iter()
            .find(|it| !self.waiting.of(*it).is_empty())?;
        // The watcher that lacks least goes next, because a long catch-up has just passed it over.
        let skips = std::mem::take(&mut self.has_passed_over[self.served as usize]);
        let queue = self.waiting.of(self.served);
        let count_max = match self.served {
            Class::Shed => count_max.min(SHED_PER_JOB),
            Class::Light | Class::Bulk => count_max,
        };
        let nearest = skips.then(|| {
            let waiting = queue.iter().take(WATCHERS_PER_STEP).enumerate();
            let (index, _) = waiting.max_by_key(|(_, watcher)| watcher.next())?;
            queue.swap_remove_back(index)
        });
        let rest = std::iter::from_fn(|| queue.pop_front()).take(WATCHERS_PER_STEP);
        let first =
            (nearest.flatten().into_iter().chain(rest)).find(|it| it.mode() == Mode::Lagging)?;
        let from = first.next();
        let (mut watchers, mut index) = (vec![(first, from)], 0);
        while index < queue.len().min(WATCHERS_PER_STEP) && watchers.len() < count_max {
            let next = queue[index].next();
            match next >= from {
                true => watchers.extend(queue.swap_remove_front(index).zip(Some(next))),
                false => index += 1,
            }
        }
        Some(watchers)
    }
}
