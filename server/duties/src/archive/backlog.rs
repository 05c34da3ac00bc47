//! The times of the changes that are not archived yet.
//!
//! They go into the segments, where a restore to a time finds them. A clock that went back must
//! stay visible there, so stamps are ordered by position alone. The lag uses no wall clock.

use std::time::Duration;

use quoin_archive::Stamp;
use quoin_base::stopwatch::Split;
use quoin_base::wall_time::{JumpDetector, SKEW_MAX, TICKS_APART_MAX, time_at};
use quoin_store::mvcc::change_set::Position;
use tokio::time::Instant;

/// Two hours at one a second. A longer backlog drops every other stamp.
const STAMPS_MAX: usize = 8192;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// Ascending by position.
    entries: Vec<Entry>,
    /// The last position that this member has stamped.
    observed: Position,
    clock: JumpDetector,
    /// The positions that were reached while the cluster's time was in doubt, ascending, each
    /// with a reading of this member's stopwatch.
    undated: Vec<(Position, Split)>,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    stamp: Stamp,
    /// The instant from which its change waits.
    since: Instant,
    /// The time is a leader's, or was compared with one.
    is_checked: bool,
}

impl Entry {
    /// Whether this member's clock was not behind at the stamp, given that it was right when it
    /// showed `time` at `instant`.
    fn fits(&self, right: (i64, Instant)) -> bool {
        time_at(self.since, right).saturating_sub(self.stamp.time) <= TICKS_APART_MAX
    }
}

impl Backlog {
    /// Leaves the stamp of `position` to the next call of [`Self::observe`].
    pub(super) fn postpone(&mut self, position: Position, own: Split) {
        if self.undated.last().is_none_or(|last| last.0 < position) {
            self.undated.push((position, own));
        }
    }

    /// Stamps `position` with the present `time`, unless it has a stamp already. Dates the
    /// postponed positions back from there, by this member's `own` stopwatch.
    pub(super) fn observe(&mut self, position: Position, time: i64, own: Split) {
        self.postpone(position, own);
        let mut undated = std::mem::take(&mut self.undated);
        let stamped = self.entries.last().map(|last| last.stamp.position);
        undated.retain(|it| Some(it.0) > stamped);
        let Some(&(newest, _)) = undated.last() else {
            return;
        };
        let is_new = std::mem::replace(&mut self.observed, newest) < newest;
        let mut unjumped = is_new.then(|| self.clock.observe(time)).flatten();
        for (position, then) in undated {
            let times = unjumped.take().into_iter().chain([time]);
            self.entries.extend(times.map(|time| Entry {
                stamp: Stamp {
                    position,
                    time: time - own.since(then),
                },
                since: then.instant,
                is_checked: false,
            }));
        }
        if self.entries.len() > STAMPS_MAX {
            let newest = self.entries.pop();
            let thinned = self.entries.iter().copied().step_by(2);
            self.entries = thinned.chain(newest).collect();
        }
    }

    /// Adds the leaders' time marks, and drops the stamps of this member that contradict them, as
    /// if it was down, lagged, or had a clock that was behind. The others stay, because they are
    /// finer than thinned marks, and earlier than a mark that an outage has delayed.
    pub(super) fn adopt(&mut self, marks: Vec<Stamp>, now: i64) {
        debug_assert!(marks.is_sorted_by_key(|mark| mark.position));
        let present = (now, Instant::now());
        let all = std::mem::take(&mut self.entries);
        let mut own = all.iter().peekable();
        for mark in marks {
            // A mark from the future has an unknown age, which must not pass for none.
            let millis = (now - mark.time).max(mark.time - now - SKEW_MAX).max(0);
            let age = Duration::from_millis(millis.unsigned_abs());
            let mut since = present.1.checked_sub(age).unwrap_or(present.1);
            // A reading of this member's clock that agrees with the leader's, if there is one.
            let twin = all.get(all.partition_point(|it| it.stamp.position < mark.position));
            let twin = twin.filter(|it| mark.time - it.stamp.time <= TICKS_APART_MAX);
            let is_fresh = (0..SKEW_MAX).contains(&(now - mark.time));
            let right = (twin.map(|it| (it.stamp.time, it.since))).or(is_fresh.then_some(present));
            while let Some(entry) = own.next_if(|it| it.stamp.position <= mark.position) {
                since = since.min(entry.since);
                let earliest = self.entries.last().map_or(i64::MIN, |last| last.stamp.time);
                if entry.stamp.position < mark.position
                    && (earliest..mark.time).contains(&entry.stamp.time)
                    && (entry.is_checked || right.is_some_and(|right| entry.fits(right)))
                {
                    self.push_checked(entry.stamp, entry.since);
                }
            }
            self.push_checked(mark, since);
        }
        // No mark has these changes yet, so the clock of the present leader dates them.
        (self.entries).extend(own.filter(|it| it.is_checked || it.fits(present)));
    }

    /// This member follows, and its clock shows `now`. If that was ahead of the leader's last mark,
    /// its correction has misdated nothing that it will upload.
    pub(super) fn follow(&mut self, now: i64, marked_time: impl FnOnce() -> i64) {
        self.clock.excuse(now, marked_time);
    }

    fn push_checked(&mut self, stamp: Stamp, since: Instant) {
        self.entries.push(Entry {
            stamp,
            since,
            is_checked: true,
        });
    }

    /// Drops the stamps up to `archived`.
    pub(super) fn trim(&mut self, archived: Position) {
        self.entries.retain(|it| it.stamp.position > archived);
        self.undated.retain(|it| it.0 > archived);
    }

    /// Oldest first.
    pub(super) fn stamps(&self) -> Vec<Stamp> {
        self.entries.iter().map(|it| it.stamp).collect()
    }

    /// The instant of the oldest change.
    pub(super) fn oldest(&self) -> Option<Instant> {
        let dated = self.entries.first().map(|it| it.since);
        dated.or(self.undated.first().map(|(_, then)| then.instant))
    }
}

/// The first time of each position in `marks`. A leader whose clock has gone back marks the
/// previous position again, which may be archived already, so that time goes to the next one.
pub(super) fn stamps_of(mut marks: Vec<Stamp>) -> Vec<Stamp> {
    marks.sort();
    let (mut stamps, mut repeated) = (Vec::new(), None);
    for same in marks.chunk_by(|one, other| one.position == other.position) {
        let (Some(&first), Some(last)) = (same.first(), same.last()) else {
            continue;
        };
        let unjumped = repeated.filter(|time: &i64| time.saturating_sub(first.time) > SKEW_MAX);
        stamps.extend(unjumped.map(|time| Stamp { time, ..first }));
        stamps.push(first);
        repeated = (last.time > first.time).then_some(last.time);
    }
    stamps
}

#[cfg(test)]
mod tests {
    use quoin_base::stopwatch::Stopwatch;

    use super::*;

    fn stamp((revision, time): (i64, i64)) -> Stamp {
        let position = Position::of_revision(revision);
        Stamp { position, time }
    }

    fn own() -> Split {
        Stopwatch::default().split(0, Instant::now())
    }

    fn observed(stamps: impl IntoIterator<Item = (i64, i64)>) -> Backlog {
        let mut backlog = Backlog::default();
        for Stamp { position, time } in stamps.into_iter().map(stamp) {
            backlog.observe(position, time, own());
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

    #[tokio::test(start_paused = true)]
    async fn postponed_positions_count_for_the_lag_and_are_dated_back() {
        let (mut backlog, began) = (Backlog::default(), Instant::now());
        let mut stopwatch = Stopwatch::default();
        let mut own = || stopwatch.split(0, Instant::now());
        for revision in [2, 2, 3] {
            backlog.postpone(Position::of_revision(revision), own());
            tokio::time::advance(Duration::from_secs(8)).await;
        }
        assert_eq!(backlog.oldest(), Some(began));
        backlog.observe(Position::of_revision(4), 100_000, own());
        let stamps = [(2, 76_000), (3, 92_000), (4, 100_000)];
        assert_eq!(backlog.stamps(), stamps.map(stamp));
    }

    #[test]
    fn a_timely_stamp_between_two_marks_stays() {
        let mut backlog = observed([(2, 5), (3, 15), (4, 25)]);
        for _ in 0..2 {
            backlog.adopt([(1, 10), (5, 20)].map(stamp).to_vec(), 80);
            assert_eq!(backlog.stamps(), [(1, 10), (3, 15), (5, 20)].map(stamp));
        }
    }

    /// The stamps that remain of `own`, which are made as many seconds apart as their times are.
    /// The adoption at `now` follows the last one after `waited` seconds.
    async fn adopted(own: &[(i64, i64)], marks: &[(i64, i64)], waited: u64, now: i64) -> Vec<i64> {
        let (mut backlog, mut before) = (Backlog::default(), own[0].1);
        for &(revision, second) in own {
            tokio::time::advance(Duration::from_secs(second.abs_diff(before))).await;
            backlog.observe(Position::of_revision(revision), second * 1000, self::own());
            before = second;
        }
        tokio::time::advance(Duration::from_secs(waited)).await;
        let marks = Vec::from_iter(marks.iter().map(|it| stamp((it.0, it.1 * 1000))));
        for _ in 0..2 {
            backlog.adopt(marks.clone(), now * 1000);
        }
        Vec::from_iter(backlog.stamps().iter().map(|it| it.time / 1000))
    }

    #[tokio::test(start_paused = true)]
    async fn the_stamps_of_a_follower_whose_clock_was_behind_are_dropped() {
        let (own, mark) = ([(3, 400), (5, 401), (6, 402)], [(5, 1001)]);
        // The clock has been corrected, at once or after a long wait.
        assert_eq!(adopted(&own, &mark, 1, 1003).await, [1001]);
        assert_eq!(adopted(&own, &mark, 900, 1902).await, [1001]);
        // It is still behind, which the unmarked change shows.
        assert_eq!(adopted(&own, &mark, 1, 403).await, [1001, 402]);
    }

    #[tokio::test(start_paused = true)]
    async fn stamps_stay_long_before_a_mark_that_is_thinned_or_delayed() {
        let own = [(3, 400), (5, 450)];
        assert_eq!(adopted(&own, &[(5, 451)], 7000, 7450).await, [400, 451]);
        assert_eq!(adopted(&own, &[(5, 1050)], 601, 1051).await, [400, 1050]);
    }

    #[test]
    fn the_mark_before_a_jump_goes_to_the_next_position() {
        let marks = [
            (3, 80_000),
            (2, 50_000),
            (2, 100_000),
            (2, 50_000),
            (4, 90_000),
        ];
        let stamps = [(2, 50_000), (3, 100_000), (3, 80_000), (4, 90_000)];
        assert_eq!(stamps_of(marks.map(stamp).into()), stamps.map(stamp));
    }

    #[test]
    fn a_clock_that_goes_back_erases_no_stamp() {
        let stamps = observed([(2, 900_000), (3, 5)]).stamps();
        assert_eq!([stamps[0], stamps[2]], [(2, 900_000), (3, 5)].map(stamp));
        assert!(stamps[1] >= stamp((3, 900_000)));
    }

    #[test]
    fn a_followers_jump_counts_only_if_it_leaves_the_leaders_time() {
        // It was ahead; it was right; it was right, and stamped an old change after a restart.
        for (marked_time, stamps_count) in [(300_000, 1), (900_000, 2), (880_000, 2)] {
            let mut backlog = observed([(2, 900_000)]);
            backlog.trim(Position::of_revision(2));
            backlog.follow(301_000, || marked_time);
            backlog.observe(Position::of_revision(3), 302_000, own());
            assert_eq!(backlog.stamps().len(), stamps_count);
        }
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
