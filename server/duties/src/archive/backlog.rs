//! The times of the changes that are not archived yet.
//!
//! They go into the segments, where a restore to a time finds them. A clock that went back must
//! stay visible there, so stamps are ordered by position alone. The lag uses no wall clock.

use std::time::Duration;

use quoin_archive::Stamp;
use quoin_base::wall_time::{JumpDetector, SKEW_MAX};
use quoin_store::mvcc::change_set::Position;
use tokio::time::Instant;

/// Two hours at one a second. A longer backlog drops every other stamp.
const STAMPS_MAX: usize = 8192;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// Ascending by position, each with the instant from which its change waits.
    stamps: Vec<(Stamp, Instant)>,
    /// The last position that this member has stamped.
    observed: Position,
    clock: JumpDetector,
}

impl Backlog {
    /// Stamps `position` with this member's clock, unless it has a stamp already.
    pub(super) fn observe(&mut self, position: Position, time: i64) {
        if self
            .stamps
            .last()
            .is_some_and(|(last, _)| last.position >= position)
        {
            return;
        }
        let is_new = std::mem::replace(&mut self.observed, position) < position;
        let unjumped = is_new.then(|| self.clock.observe(time)).flatten();
        let times = unjumped.into_iter().chain([time]);
        self.stamps
            .extend(times.map(|time| (Stamp { position, time }, Instant::now())));
        if self.stamps.len() > STAMPS_MAX {
            let newest = self.stamps.pop();
            self.stamps = self
                .stamps
                .iter()
                .copied()
                .step_by(2)
                .chain(newest)
                .collect();
        }
    }

    /// Adds the leaders' time marks, and drops the stamps of this member that contradict them, as
    /// if it was down or behind. The others stay, because no mark dates users or leases.
    pub(super) fn adopt(&mut self, marks: Vec<Stamp>, now: i64) {
        debug_assert!(marks.is_sorted());
        let mut own = std::mem::take(&mut self.stamps).into_iter().peekable();
        for mark in marks {
            // A mark from the future has an unknown age, which must not pass for none.
            let millis = (now - mark.time).max(mark.time - now - SKEW_MAX).max(0);
            let age = Duration::from_millis(millis.unsigned_abs());
            let mut since = Instant::now().checked_sub(age).unwrap_or_else(Instant::now);
            while let Some((stamp, seen)) = own.next_if(|(it, _)| it.position <= mark.position) {
                since = since.min(seen);
                let earliest = self.stamps.last().map_or(i64::MIN, |(last, _)| last.time);
                if stamp.position < mark.position && (earliest..mark.time).contains(&stamp.time) {
                    self.stamps.push((stamp, seen));
                }
            }
            self.stamps.push((mark, since));
        }
        self.stamps.extend(own);
    }

    /// Drops the stamps up to `archived`.
    pub(super) fn trim(&mut self, archived: Position) {
        self.stamps.retain(|(stamp, _)| stamp.position > archived);
    }

    /// Oldest first.
    pub(super) fn stamps(&self) -> Vec<Stamp> {
        self.stamps.iter().map(|(stamp, _)| *stamp).collect()
    }

    /// The instant of the oldest change.
    pub(super) fn oldest(&self) -> Option<Instant> {
        self.stamps.first().map(|(_, since)| *since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stamp((revision, time): (i64, i64)) -> Stamp {
        let position = Position::of_revision(revision);
        Stamp { position, time }
    }

    fn observed(stamps: impl IntoIterator<Item = (i64, i64)>) -> Backlog {
        let mut backlog = Backlog::default();
        for Stamp { position, time } in stamps.into_iter().map(stamp) {
            backlog.observe(position, time);
        }
        backlog
    }

    #[test]
    fn a_position_keeps_the_earliest_time_known() {
        let mut backlog = observed([(2, 50), (9, 60), (9, 70)]);
        backlog.adopt([(1, 10), (5, 20)].map(stamp).to_vec(), 80);
        backlog.trim(Position::of_revision(1));
        assert_eq!(backlog.stamps(), [(5, 20), (9, 60)].map(stamp));
    }

    #[test]
    fn a_timely_stamp_between_two_marks_stays() {
        let mut backlog = observed([(2, 5), (3, 15), (4, 25)]);
        for _ in 0..2 {
            backlog.adopt([(1, 10), (5, 20)].map(stamp).to_vec(), 80);
            assert_eq!(backlog.stamps(), [(1, 10), (3, 15), (5, 20)].map(stamp));
        }
    }

    #[test]
    fn a_clock_that_goes_back_erases_no_stamp() {
        let stamps = observed([(2, 900_000), (3, 5)]).stamps();
        assert_eq!([stamps[0], stamps[2]], [(2, 900_000), (3, 5)].map(stamp));
        assert!(stamps[1] >= stamp((3, 900_000)));
    }

    #[test]
    fn a_clock_that_is_behind_does_not_reset_the_lag() {
        let mut backlog = Backlog::default();
        backlog.adopt(vec![stamp((2, 600_000))], 0);
        assert!(backlog.oldest().unwrap().elapsed() > Duration::from_secs(500));
    }

    #[test]
    fn a_long_backlog_keeps_both_ends() {
        let stamps = observed((1..=9000).map(|at| (at, at))).stamps();
        assert!(stamps.len() <= STAMPS_MAX);
        assert_eq!(stamps.first(), Some(&stamp((1, 1))));
        assert_eq!(stamps.last(), Some(&stamp((9000, 9000))));
    }
}
