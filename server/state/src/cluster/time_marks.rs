//! Time marks: the leader's statements that the store was at a revision at a time.
//!
//! Marks are always on, so a new kind of command would make every upgrade a one-way step. They
//! travel like the announcements of `features` instead: as attributes under ids that no member
//! has, which every release stores alike. `mark_rings` chooses the ids.

use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime};

use quoin_base::wall_time::{self, Ambiguous};
use quoin_proto::quoinpb::MemberAttributes;
use quoin_store::{backend::TIME_MARK_ID, mvcc::change_set::Position};

use super::{Cluster, State, mark_rings};

pub(super) const SLOTS: RangeInclusive<u64> = TIME_MARK_ID..=TIME_MARK_ID | 0xffff;

/// The store was at `revision` at `time`, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeMark {
    /// The store's revision at `time`.
    pub revision: i64,
    /// The index of its position, which dates leases and users for the archive; 0 without one.
    pub index: u64,
    /// The cluster's time, as the leader knew it.
    pub time: i64,
}

/// The stored marks, in no order. Lookups do not assume that the leaders' clocks ascend.
#[derive(Debug)]
pub struct Timeline(Vec<TimeMark>);

impl TimeMark {
    /// A mark of `position`.
    pub fn new(position: Position, time: i64) -> Self {
        Self {
            revision: position.revision,
            index: position.index,
            time,
        }
    }

    /// The store had every change up to here.
    pub fn position(&self) -> Position {
        Position {
            revision: self.revision,
            index: self.index,
        }
    }

    /// The order in which marks were made. By time alone, one of a clock that went back would pass
    /// for the first of its revision.
    pub(super) fn order(&self) -> (Position, i64) {
        (self.position(), self.time)
    }

    /// The attributes that store this mark in `slot`. By `write_index`, the last write that it
    /// includes, every member can check the revision.
    pub(super) fn attributes(self, slot: u64, write_index: Option<u64>) -> MemberAttributes {
        debug_assert!(SLOTS.contains(&slot));
        let indexes = match write_index {
            Some(write_index) => vec![self.index, write_index],
            None => Vec::from_iter((self.index > 0).then_some(self.index)),
        };
        MemberAttributes {
            member_id: slot,
            name: format!("{}@{}", self.revision, self.time),
            // Releases before 0.8.1 read only the name, and would drop a longer one.
            client_urls: indexes.iter().map(u64::to_string).collect(),
        }
    }

    pub(super) fn parse(slot: &MemberAttributes) -> Option<Self> {
        let (revision, time) = slot.name.split_once('@')?;
        Some(Self {
            revision: revision.parse().ok()?,
            index: slot
                .client_urls
                .first()
                .map_or(Ok(0), |it| it.parse())
                .ok()?,
            time: time.parse().ok()?,
        })
    }
}

/// The write that the mark in `slot` names; releases before 0.12.17 name none.
pub(super) fn write_index_of(slot: &MemberAttributes) -> Option<u64> {
    slot.client_urls.get(1)?.parse().ok()
}

impl State {
    /// The stored marks by slot, with this member's corrections.
    pub(super) fn marks(&self) -> impl Iterator<Item = (u64, TimeMark)> {
        self.attributes.range(SLOTS).filter_map(|(&id, slot)| {
            Some((
                id,
                TimeMark::parse(self.corrections.of(id).unwrap_or(slot))?,
            ))
        })
    }
}

impl Cluster {
    /// The marks that this member has applied.
    pub fn timeline(&self) -> Timeline {
        let stored = Vec::from_iter(self.state.read().marks());
        Timeline(mark_rings::unbroken(&stored))
    }

    /// The mark that was made last.
    pub fn last_mark(&self) -> Option<TimeMark> {
        let state = self.state.read();
        state.marks().map(|it| it.1).max_by_key(TimeMark::order)
    }
}

impl Timeline {
    /// The last mark at or before `time`.
    ///
    /// # Errors
    /// A leader's clock went back, so that `time` could mean either of two revisions.
    pub fn at(&self, time: i64) -> Result<Option<TimeMark>, Ambiguous<i64>> {
        let mut marks = self.0.clone();
        marks.sort_unstable_by_key(TimeMark::order);
        let stamps = Vec::from_iter(marks.iter().map(|mark| (mark.revision, mark.time)));
        let found = wall_time::last_by(&stamps, time)?;
        Ok(found.map(|(revision, time)| TimeMark::new(Position::of_revision(revision), time)))
    }

    /// The first mark that includes `revision`.
    pub fn first_with(&self, revision: i64) -> Option<TimeMark> {
        let later = self.0.iter().filter(|mark| mark.revision >= revision);
        later.min_by_key(|mark| mark.order()).copied()
    }

    /// Marked revisions, newest first, each with an age that it has at least at `now`.
    ///
    /// A clock that jumped forward looks like a pause between two marks. So an age is the sum of
    /// the steps between the later marks, where no step counts for more than `step_max` and the
    /// longest does not count at all. One jump, however far, makes no revision look older than
    /// it is; each further one adds `step_max` at most. Steps back in time are subtracted.
    pub fn ages(mut self, now: i64, step_max: Duration) -> Vec<(i64, Duration)> {
        let step_max = i64::try_from(step_max.as_millis()).unwrap_or(i64::MAX);
        self.0.sort_by_key(TimeMark::order);
        self.0.dedup();
        let end = self.0.last().map_or(now, |last| last.time.max(now));
        let (mut later, mut sum, mut longest) = (end, 0_i64, 0);
        let age_of = |mark: &TimeMark| {
            let step = later.saturating_sub(mark.time).clamp(-step_max, step_max);
            (later, sum, longest) = (mark.time, sum.saturating_add(step), longest.max(step));
            let age = sum
                .saturating_sub(longest)
                .min(end.saturating_sub(mark.time));
            (
                mark.revision,
                Duration::from_millis(age.max(0).unsigned_abs()),
            )
        };
        self.0.iter().rev().map(age_of).collect()
    }

    /// All marks, some of them more than once.
    pub fn into_marks(self) -> Vec<TimeMark> {
        self.0
    }

    /// The milliseconds by which the leader's clock had passed `time` at its last mark, if it had.
    /// A mark from an unset clock proves nothing.
    pub fn lead_over(&self, time: i64) -> Option<i64> {
        let last = self.0.iter().max_by_key(|mark| mark.order());
        let lead = last.map_or(0, |mark| mark.time.saturating_sub(time));
        (1..wall_time::ERROR_MAX).contains(&lead).then_some(lead)
    }
}

/// This member's clock, in milliseconds since 1970.
pub fn unix_milliseconds() -> i64 {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or(Duration::ZERO);
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timeline(marks: impl IntoIterator<Item = (i64, i64)>) -> Timeline {
        let cluster = Cluster::default();
        let mut rings = cluster.mark_rings();
        for (revision, time) in marks {
            let slots = rings.place(TimeMark::new(Position::of_revision(revision), time), None);
            slots.into_iter().for_each(|slot| cluster.publish(slot));
        }
        cluster.timeline()
    }

    #[test]
    fn a_later_mark_of_a_revision_does_not_backdate_it() {
        let mark = |(revision, index, second): (i64, u64, i64)| TimeMark {
            revision,
            index,
            time: second * 1000,
        };
        // A lease is granted while the clock is ten minutes behind.
        let marks = [(2, 10, 100), (3, 20, 3700), (3, 30, 3100), (4, 40, 3710)];
        let marks = Timeline(marks.map(mark).into());
        let (earlier, later) = (2, 3);
        assert_eq!(marks.at(3_400_000), Err(Ambiguous { earlier, later }));
        assert_eq!(marks.first_with(3).unwrap().time, 3_700_000);
        assert_eq!(marks.at(3_705_000).unwrap().unwrap().revision, 3);
    }

    #[test]
    fn a_clock_that_passes_its_jump_again_keeps_the_marks_of_both_passes() {
        // Revision `n` is marked at second `n`, until the clock goes back from 100 to 60.
        let second = |revision| revision - 40 * i64::from(revision > 100);
        let marks = timeline((1..200).map(|revision| (revision, second(revision) * 1000)));
        for earlier in 61..100 {
            let later = earlier + 40;
            assert_eq!(marks.at(earlier * 1000), Err(Ambiguous { earlier, later }));
        }
        let dated = |second: i64| marks.at(second * 1000).unwrap().unwrap().revision;
        assert_eq!((dated(59), dated(101)), (59, 141));
        assert_eq!(marks.first_with(90).unwrap().time, 90_000);
    }

    #[test]
    fn pauses_after_a_jump_back_do_not_lead_to_the_first_pass() {
        let seconds = (5000..5030).chain([3000, 3650, 4300]).chain(4990..5040);
        let marks = timeline((1..).zip(seconds.map(|it| it * 1000)));
        let (earlier, later) = (11, 54);
        assert_eq!(marks.at(5_010_000), Err(Ambiguous { earlier, later }));
    }

    #[test]
    fn a_clock_that_is_ahead_thins_no_earlier_marks() {
        // By almost an hour, so that its seconds are those of the first marks, and between pauses.
        let second = |revision| match revision {
            ..=100 => revision,
            _ => revision + 3500 + (revision - 100) / 10 * 3590,
        };
        let marks = timeline((1..200).map(|revision| (revision, second(revision) * 1000)));
        for revision in 1..=100 {
            assert_eq!(
                marks.at(revision * 1000).unwrap().unwrap().revision,
                revision
            );
        }
    }

    #[test]
    fn the_last_hour_has_seconds_and_what_is_older_has_minutes() {
        let marks = timeline((0..8000).map(|second| (second, second * 1000)));
        assert!(marks.0.len() < 3800);
        assert_eq!(marks.at(7_000_500).unwrap().unwrap().revision, 7000);
        assert_eq!(marks.at(1_000_500).unwrap().unwrap().revision, 959);
        assert_eq!(marks.first_with(1000).unwrap().time, 1_019_000);
        assert_eq!((marks.at(58_000), marks.first_with(8000)), (Ok(None), None));
    }

    #[test]
    fn no_jump_of_a_clock_makes_a_revision_look_older_than_it_is() {
        let (start, year) = (1_800_000_000_000, 31_557_700_123);
        // Revision `n` is marked at second `n`; the ages are asked for at second 100.
        let ages = |offset_at: &dyn Fn(i64) -> i64| {
            let time = |second| start + second * 1000 + offset_at(second);
            let marks = (0..100).map(|revision| TimeMark {
                revision,
                index: 0,
                time: time(revision),
            });
            let ages = Timeline(marks.collect()).ages(time(100), Duration::from_secs(10));
            for (revision, age) in &ages {
                assert!(age.as_secs() <= 100 - revision.unsigned_abs(), "{revision}");
            }
            ages.last().unwrap().1.as_secs()
        };
        assert_eq!(ages(&|_| 0), 99);
        // Forward at the restart, and between two marks; a start without a clock.
        assert_eq!(ages(&|second| year * (second / 100)), 99);
        assert_eq!(ages(&|second| year * i64::from(second > 50)), 99);
        assert_eq!(ages(&|second| -year * i64::from(second / 10 == 5)), 88);
        // Back, and two leaders in turns whose clocks differ.
        assert_eq!(ages(&|second| -year * i64::from(second > 50)), 0);
        assert_eq!(ages(&|second| year * (second / 25 % 2)), 96);
    }

    #[test]
    fn clocks_that_differ_or_are_wrong_do_not_move_other_times() {
        let (now, year) = (1_800_000_000_000, 31_557_700_123);
        let ahead = (90, now + 2000);
        let marks = timeline([(100, now), ahead, (200, now - year), (300, now + year)]);
        assert_eq!(marks.at(now + 60_000).unwrap().unwrap().revision, 100);
        let behind = timeline([(2, now), (3, now + 600_000), (4, now + 5000)]);
        let (earlier, later) = (2, 4);
        assert_eq!(behind.at(now + 9000), Err(Ambiguous { earlier, later }));
    }
}
