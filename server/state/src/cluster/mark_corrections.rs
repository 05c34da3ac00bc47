//! Corrects the time marks of a leader whose state has diverged.
//!
//! Its marks have its own revisions, which would date the others' changes too early or too late.
//! They must store those marks like any other, or their digests would differ from those of older
//! releases. So each member checks a mark against its own revision after the entry that the mark
//! names, keeps a correction in memory, and proposes it once another member has confirmed
//! its state.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;
use quoin_proto::quoinpb::MemberAttributes;
use quoin_store::mvcc::change_set::Position;

use super::time_marks::{SLOTS, TimeMark, write_index_of};
use super::{Cluster, State};

/// More than are ever committed while a mark is on its way, unless the leader stalls.
const WRITES_MAX: usize = 4096;

/// What this member knows better than the stored marks.
#[derive(Debug, Default)]
pub(super) struct Corrections {
    /// The newest entries with a write, ascending and without a gap. The lock of their own keeps
    /// apply from waiting for a reader of the marks.
    writes: Mutex<VecDeque<Write>>,
    /// By slot, what belongs there, and the log index at which that was seen.
    slots: BTreeMap<u64, (MemberAttributes, u64)>,
}

#[derive(Clone, Copy, Debug)]
struct Write {
    index: u64,
    /// The revision after the entry.
    revision: i64,
}

impl Corrections {
    /// What belongs in the slot `id`, if not the stored mark.
    pub(super) fn of(&self, id: u64) -> Option<&MemberAttributes> {
        self.slots.get(&id).map(|(slot, _)| slot)
    }

    /// The right revision for `slot`, if its mark has another. The store is at `revision`.
    fn right_revision(&self, slot: &MemberAttributes, revision: i64) -> Option<i64> {
        let marked = TimeMark::parse(slot)?.revision;
        let known = write_index_of(slot).and_then(|index| self.revision_after(index));
        Some(known.unwrap_or(marked.min(revision))).filter(|right| *right != marked)
    }

    fn revision_after(&self, index: u64) -> Option<i64> {
        let writes = self.writes.lock();
        let count = writes.partition_point(|it| it.index <= index);
        Some(writes.get(count.checked_sub(1)?)?.revision)
    }
}

impl State {
    /// The last marked position of `revision`. A correction with a lower index would pass for an
    /// earlier mark, and date the revision anew.
    fn last_position_of(&self, revision: i64) -> Position {
        let slots = self.attributes.range(SLOTS);
        let marks = slots.filter_map(|(_, slot)| TimeMark::parse(slot));
        let marks = marks.filter(|mark| mark.revision == revision);
        marks.fold(Position::of_revision(revision), |last, it| {
            last.max(it.position())
        })
    }
}

/// `slot` with another position.
fn moved(slot: &MemberAttributes, position: Position) -> Option<MemberAttributes> {
    Some(TimeMark::new(position, TimeMark::parse(slot)?.time).attributes(slot.member_id, None))
}

impl Cluster {
    /// The entry at `index` has a write, which may have changed nothing, and leaves `revision`.
    pub(crate) fn note_write(&self, index: u64, revision: i64) {
        let state = self.state.read();
        let mut writes = state.corrections.writes.lock();
        debug_assert!(writes.back().is_none_or(|last| last.index < index));
        if writes.len() == WRITES_MAX {
            writes.pop_front();
        }
        writes.push_back(Write { index, revision });
    }

    /// The index of the last write that left the store at `revision`, if it is a recent one.
    pub fn write_index(&self, revision: i64) -> Option<u64> {
        let state = self.state.read();
        let writes = state.corrections.writes.lock();
        let last = writes.iter().rev().find(|it| it.revision <= revision)?;
        (last.revision == revision).then_some(last.index)
    }

    /// Notes what a member says of itself, or a time mark, as applied at `revision` and `index`.
    pub(crate) fn publish_at(&self, attributes: MemberAttributes, revision: i64, index: u64) {
        let (id, mut state) = (attributes.member_id, self.state.write());
        if SLOTS.contains(&id) {
            let right = state.corrections.right_revision(&attributes, revision);
            match right.and_then(|it| moved(&attributes, state.last_position_of(it))) {
                Some(slot) => state.corrections.slots.insert(id, (slot, index)),
                None => state.corrections.slots.remove(&id),
            };
        }
        state.attributes.insert(id, attributes);
    }

    /// Finds again what a restart has forgotten: the marks that are still ahead of `revision`.
    pub fn review_time_marks(&self, revision: i64, index: u64) {
        let state = &mut *self.state.write();
        let position = state.last_position_of(revision);
        for (id, slot) in state.attributes.range(SLOTS) {
            if TimeMark::parse(slot).is_some_and(|mark| mark.revision > revision)
                && let Some(slot) = moved(slot, position)
            {
                state.corrections.slots.entry(*id).or_insert((slot, index));
            }
        }
    }

    /// The attributes that correct the wrong marks. None unless this member's state is known to be
    /// right at `confirmed_index`, which must follow the first of them.
    pub fn time_mark_corrections(&self, confirmed_index: u64) -> Vec<MemberAttributes> {
        let state = self.state.read();
        let all = || state.corrections.slots.values();
        match all().any(|(_, index)| *index <= confirmed_index) {
            true => all().map(|(slot, _)| slot.clone()).collect(),
            false => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The revision of a mark at a member whose entries 10, 20 and 30 have left 5, 5 and 8.
    fn marked(revision: i64, write_index: Option<u64>) -> i64 {
        let cluster = Cluster::default();
        for (index, revision) in [(10, 5), (20, 5), (30, 8)] {
            cluster.note_write(index, revision);
        }
        let mark = TimeMark::new(Position::of_revision(revision), 2000);
        for slot in cluster.mark_rings().place(mark, write_index) {
            cluster.publish_at(slot, 8, 40);
        }
        cluster.timeline().at(9000).unwrap().unwrap().revision
    }

    #[test]
    fn a_mark_gets_this_members_revision_after_the_write_that_it_names() {
        assert_eq!([4, 5, 6].map(|it| marked(it, Some(20))), [5; 3]);
        assert_eq!((marked(4, Some(29)), marked(4, Some(30))), (5, 8));
        // A mark of an older release, or of a write that this member has forgotten.
        for unknown in [None, Some(9)] {
            assert_eq!([4, 9].map(|it| marked(it, unknown)), [4, 8]);
        }
    }

    #[test]
    fn a_correction_does_not_date_its_revision_anew() {
        let cluster = Cluster::default();
        for (revision, index, time) in [(4, 10, 1000), (5, 20, 100_000), (6, 30, 900_000)] {
            let mark = TimeMark::new(Position { revision, index }, time);
            for slot in cluster.mark_rings().place(mark, None) {
                cluster.publish_at(slot, 5, index + 1);
            }
        }
        assert_eq!(cluster.timeline().first_with(5).unwrap().time, 100_000);
        assert_eq!(cluster.timeline().at(500_000).unwrap().unwrap().revision, 5);
    }

    #[test]
    fn the_last_write_of_a_revision_is_known_while_it_is_recent() {
        let cluster = Cluster::default();
        cluster.note_write(1, 2);
        cluster.note_write(3, 2);
        cluster.note_write(4, 4);
        let indexes = [1, 2, 3, 4].map(|it| cluster.write_index(it));
        assert_eq!(indexes, [None, Some(3), None, Some(4)]);
        (5..)
            .take(WRITES_MAX)
            .for_each(|it| cluster.note_write(it, 5));
        assert_eq!(cluster.write_index(4), None);
    }

    #[test]
    fn a_mark_ahead_of_the_revision_is_lowered_and_corrected_by_a_confirmed_member() {
        let cluster = Cluster::default();
        let apply = |slot| cluster.publish_at(slot, 5, 70);
        let mark = TimeMark::new(Position::of_revision(6), 2000);
        let slots = cluster.mark_rings().place(mark, None);
        slots.into_iter().for_each(apply);
        let dated = || cluster.timeline().at(9000).unwrap().unwrap().revision;
        let count = |confirmed_index| cluster.time_mark_corrections(confirmed_index).len();
        assert_eq!((dated(), count(69), count(70)), (5, 0, 3));
        cluster.state.write().corrections = Corrections::default();
        cluster.review_time_marks(5, 80);
        assert_eq!((dated(), count(79), count(80)), (5, 0, 3));
        let corrections = cluster.time_mark_corrections(80);
        corrections.into_iter().for_each(apply);
        assert_eq!((dated(), count(u64::MAX)), (5, 0));
    }
}
