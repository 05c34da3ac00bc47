//! The worker's queues of lagging watchers. Crowds wait apart, so that nobody queues behind them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::watcher::{Mode, Watcher};

/// Watchers that one step advances, closes, or considers for a job.
pub(super) const WATCHERS_PER_STEP: usize = 4 << 10;
/// Shed watchers in one job. Their streams send its portions before the worker's next step.
const SHED_PER_JOB: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Laggards {
    pub(super) light: VecDeque<Arc<Watcher>>,
    pub(super) shed: VecDeque<Arc<Watcher>>,
}

/// Laggards that need a read which may block.
#[derive(Debug, Default)]
pub(super) struct Readers {
    pub(super) waiting: Laggards,
    /// The last job was for shed watchers. The two queues take turns.
    was_shed: bool,
    /// The last job for light watchers ended before the revisions that some of them lack.
    has_passed_over: bool,
}

impl Laggards {
    pub(super) fn push_back(&mut self, watcher: Arc<Watcher>) {
        match watcher.is_shed.load(Ordering::Relaxed) {
            true => self.shed.push_back(watcher),
            false => self.light.push_back(watcher),
        }
    }

    pub(super) fn extend(&mut self, watchers: impl IntoIterator<Item = Arc<Watcher>>) {
        watchers.into_iter().for_each(|it| self.push_back(it));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.light.is_empty() && self.shed.is_empty()
    }

    /// Moves those who were shed while they waited here.
    pub(super) fn regroup(&mut self) {
        let light = std::mem::take(&mut self.light);
        self.extend(light);
    }
}

impl Readers {
    pub(super) fn note_passed_over(&mut self) {
        self.has_passed_over |= !self.was_shed;
    }

    /// The watchers of the next job, each with the revision that it lacks; the first lacks most.
    pub(super) fn take(&mut self, count_max: usize) -> Option<Vec<(Arc<Watcher>, i64)>> {
        let Laggards { light, shed } = &mut self.waiting;
        self.was_shed = !shed.is_empty() && (light.is_empty() || !self.was_shed);
        // The watcher that lacks least goes next, because a long catch-up has just passed it over.
        let skips = !self.was_shed && std::mem::take(&mut self.has_passed_over);
        let (queue, count_max) = match self.was_shed {
            true => (shed, count_max.min(SHED_PER_JOB)),
            false => (light, count_max),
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
