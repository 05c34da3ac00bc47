//! The slots of the time marks: rings with the last mark of each second, minute and hour.
//!
//! A full ring drops the mark that was made first, whatever its time. So the state stays bounded,
//! the past gets coarser with age, and a wrong clock can neither leave a hole in a ring nor
//! overwrite the marks that show its jump.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use quoin_base::wall_time::{MARKS_AGE_MAX, SKEW_MAX};
use quoin_proto::quoinpb::MemberAttributes;
use quoin_store::backend::TIME_MARK_ID;

use super::{Cluster, TimeMark};

/// Leaders before 0.12.19 choose among the slots below this one, by the time of the mark.
const FIRST_SLOT: u64 = TIME_MARK_ID + 28_800;
const SECONDS: Range<u64> = FIRST_SLOT..FIRST_SLOT + 3600;
const MINUTES: Range<u64> = SECONDS.end..SECONDS.end + 1440;
const HOURS: Range<u64> = MINUTES.end..MINUTES.end + MARKS_AGE_MAX.unsigned_abs() / 3_600_000;
pub(super) const SLOTS_END: u64 = HOURS.end;

/// Where the leader's next marks go. Only valid while all its earlier ones have been applied.
#[derive(Debug)]
pub struct MarkRings([Ring; 3]);

#[derive(Debug)]
struct Ring {
    /// The milliseconds for which the ring has one mark.
    period: i64,
    /// The free slots, and then the others in the order of their marks.
    slots: VecDeque<u64>,
    /// The time of the mark in the last slot.
    last_time: Option<i64>,
}

impl Ring {
    fn new(period: i64, slots: Range<u64>, stored: &BTreeMap<u64, TimeMark>) -> Self {
        let mut slots = Vec::from_iter(slots);
        slots.sort_by_cached_key(|slot| stored.get(slot).map(TimeMark::order));
        let last = slots.last().and_then(|slot| stored.get(slot));
        Self {
            period,
            last_time: last.map(|mark| mark.time),
            slots: slots.into(),
        }
    }

    fn slot_for(&mut self, time: i64) -> u64 {
        // The last mark before a clock went back is the proof of that jump, and stays.
        let is_replaced = |last: i64| {
            last / self.period == time / self.period && last.saturating_sub(time) <= SKEW_MAX
        };
        if !self.last_time.replace(time).is_some_and(is_replaced) {
            self.slots.rotate_left(1);
        }
        self.slots[self.slots.len() - 1]
    }
}

impl MarkRings {
    /// The attributes that store `mark`, one for each ring. `write_index` is its last write.
    pub fn place(&mut self, mark: TimeMark, write_index: Option<u64>) -> [MemberAttributes; 3] {
        let rings = self.0.each_mut();
        rings.map(|ring| mark.attributes(ring.slot_for(mark.time), write_index))
    }
}

impl Cluster {
    /// The rings as this member has applied them.
    pub fn mark_rings(&self) -> MarkRings {
        let stored = BTreeMap::from_iter(self.state.read().marks());
        let rings = [(1000, SECONDS), (60_000, MINUTES), (3_600_000, HOURS)];
        MarkRings(rings.map(|(period, slots)| Ring::new(period, slots, &stored)))
    }
}

/// The `stored` marks without those of older releases that the rings have left behind. Nothing
/// overwrites these, so they would answer for the unmarked time between them and the rings.
pub(super) fn unbroken(stored: &[(u64, TimeMark)]) -> Vec<TimeMark> {
    let hours_count = stored.iter().filter(|it| HOURS.contains(&it.0)).count();
    let in_rings = stored.iter().filter(|it| it.0 >= FIRST_SLOT);
    let first = in_rings.map(|it| it.1.order()).min();
    let first = first.filter(|_| hours_count == HOURS.count());
    let marks = stored.iter().map(|it| it.1);
    marks.filter(|mark| Some(mark.order()) >= first).collect()
}

#[cfg(test)]
mod tests {
    use quoin_store::mvcc::change_set::Position;

    use super::*;

    const HOUR: i64 = 3_600_000;

    fn mark(revision: i64, time: i64) -> TimeMark {
        TimeMark::new(Position::of_revision(revision), time)
    }

    /// One leader's term, in which each of `revisions` is marked at its `time`.
    fn lead(cluster: &Cluster, revisions: Range<i64>, time: impl Fn(i64) -> i64) {
        let mut rings = cluster.mark_rings();
        let slots = revisions.flat_map(|it| rings.place(mark(it, time(it)), None));
        slots.for_each(|slot| cluster.publish(slot));
    }

    fn revisions_in(cluster: &Cluster, ring: Range<u64>) -> Vec<i64> {
        let state = cluster.state.read();
        let marks = state.marks().filter(|it| ring.contains(&it.0));
        let mut revisions = Vec::from_iter(marks.map(|it| it.1.revision));
        revisions.sort_unstable();
        revisions
    }

    #[test]
    fn a_ring_keeps_the_newest_marks_through_any_clocks_and_leaders() {
        let cluster = Cluster::default();
        for term in 0..20 {
            let error = (term * 7 % 11 - 5) * 3_500_000;
            let time = |revision| 100 * HOUR + revision * 1000 + error;
            lead(&cluster, term * 300..(term + 1) * 300, time);
        }
        assert_eq!(revisions_in(&cluster, SECONDS), Vec::from_iter(2400..6000));
    }

    #[test]
    fn a_coarse_ring_keeps_the_mark_before_a_jump_within_its_period() {
        let cluster = Cluster::default();
        let seconds = [10, 40, 20, 19, 61];
        lead(&cluster, 0..5, |it| seconds[it as usize] * 1000);
        assert_eq!(revisions_in(&cluster, MINUTES), [1, 3, 4]);
        assert_eq!(revisions_in(&cluster, HOURS), [1, 4]);
    }

    #[test]
    fn the_marks_of_an_older_release_answer_until_the_rings_leave_them_behind() {
        let cluster = Cluster::default();
        cluster.publish(mark(1, HOUR).attributes(TIME_MARK_ID, None));
        let time = |revision| (2 + revision / 2) * HOUR + revision % 2 * 1000;
        let dated = |time| cluster.timeline().at(time).unwrap().map(|it| it.revision);
        lead(&cluster, 2..4000, time);
        assert_eq!((dated(HOUR), dated(time(51))), (Some(1), Some(51)));
        lead(&cluster, 4000..5000, time);
        assert_eq!((dated(HOUR), dated(time(51))), (None, None));
        assert_eq!(dated(time(701)), Some(701));
    }
}
