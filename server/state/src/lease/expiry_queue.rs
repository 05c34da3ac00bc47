//! A queue of lease ids, ordered by the time at which the leader next looks at each.
//!
//! A renewal moves a deadline far more often than one is reached, so it does not
//! touch the queue: an entry says "look at this id not before then". Whoever
//! pops one compares with the deadline in force and puts the id back if that is
//! later. A lease has at most one entry, and keeps its time so that it can be removed.

use std::collections::BTreeSet;
use std::time::Instant;

/// Ids ordered by when to look at them.
#[derive(Debug, Default)]
pub(super) struct ExpiryQueue {
    entries: BTreeSet<(Instant, i64)>,
}

impl ExpiryQueue {
    /// Moves the entry of `id`, whose time is in `entry`, to `when`; `None` removes it.
    pub(super) fn set(&mut self, id: i64, entry: &mut Option<Instant>, when: Option<Instant>) {
        if let Some(old) = std::mem::replace(entry, when) {
            self.entries.remove(&(old, id));
        }
        self.entries.extend(when.map(|when| (when, id)));
    }

    /// The earliest time.
    pub(super) fn first_time(&self) -> Option<Instant> {
        self.entries.first().map(|(when, _)| *when)
    }

    /// The earliest id whose time is at or before `now`.
    pub(super) fn first_due(&self, now: Instant) -> Option<i64> {
        let (when, id) = self.entries.first()?;
        (*when <= now).then_some(*id)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn ids_come_out_in_the_order_of_their_time_and_not_before_it() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut queue = ExpiryQueue::default();
        let (mut early, mut late) = (None, None);
        queue.set(30, &mut late, Some(at(3)));
        queue.set(10, &mut early, Some(at(1)));
        assert_eq!(queue.first_due(at(0)), None);
        assert_eq!(queue.first_due(at(4)), Some(10));
        queue.set(10, &mut early, Some(at(5)));
        assert_eq!(queue.first_due(at(4)), Some(30));
        queue.set(30, &mut late, None);
        assert_eq!(queue.first_due(at(4)), None);
    }
}
