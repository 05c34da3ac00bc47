//! Notices that a leader holds its time marks back, as it does while the clocks are in doubt.
//!
//! Only its memory dates the changes of that wait. If it is lost first, its notice stays, and
//! keeps the last mark before the wait from answering for them.

use std::ops::Range;

use quoin_base::wall_time::{Ambiguous, TICKS_APART_MAX};
use quoin_proto::quoinpb::MemberAttributes;

use super::{Cluster, State, TimeMark, mark_rings, time_marks::Timeline};

const SLOTS: Range<u64> = mark_rings::SLOTS_END..mark_rings::SLOTS_END + 256;

/// One leader's notice.
#[derive(Clone, Copy, Debug)]
pub struct HeldMarks {
    slot: u64,
}

impl HeldMarks {
    /// The revision of a notice in a cluster without marks, which is that of an empty store.
    pub const BEFORE_FIRST: i64 = 1;

    /// The attributes which say that the changes after `revision` have no marks yet.
    pub fn begin(self, revision: i64) -> MemberAttributes {
        MemberAttributes {
            member_id: self.slot,
            // Without an `@`, no release takes it for a mark.
            name: revision.to_string(),
            client_urls: Vec::new(),
        }
    }

    /// The attributes that withdraw the notice, once those marks are applied.
    pub fn end(self) -> MemberAttributes {
        self.begin(0)
    }
}

impl State {
    fn held_after(&self, slot: u64) -> Option<i64> {
        let revision = self.attributes.get(&slot)?.name.parse().ok();
        revision.filter(|it| *it > 0)
    }
}

impl Cluster {
    /// A notice in a free slot, or else in that of the oldest one.
    pub fn held_marks(&self) -> HeldMarks {
        let state = self.state.read();
        let slot = SLOTS.min_by_key(|slot| state.held_after(*slot));
        HeldMarks {
            slot: slot.unwrap_or(SLOTS.start),
        }
    }

    /// Whether the cluster may have served for long before its first mark.
    pub fn has_lost_first_marks(&self) -> bool {
        let state = self.state.read();
        (SLOTS.into_iter()).any(|slot| state.held_after(slot) == Some(HeldMarks::BEFORE_FIRST))
    }

    /// The revisions that `time` may mean, if `mark` is the last before it in `timeline`, and the
    /// marks after that were lost.
    pub fn undated(
        &self,
        timeline: &Timeline,
        mark: TimeMark,
        time: i64,
    ) -> Option<Ambiguous<i64>> {
        let (earlier, state) = (mark.revision, self.state.read());
        let later = timeline.first_with(earlier.saturating_add(1))?.revision;
        let mut notices = SLOTS.filter_map(|slot| state.held_after(slot));
        let is_lost = notices.any(|revision| (earlier..later).contains(&revision));
        let is_covered = time.saturating_sub(mark.time) <= TICKS_APART_MAX;
        (is_lost && !is_covered).then_some(Ambiguous { earlier, later })
    }
}

#[cfg(test)]
mod tests {
    use quoin_store::mvcc::change_set::Position;

    use super::*;

    #[test]
    fn only_a_notice_that_was_not_withdrawn_refuses_the_pause_after_its_mark() {
        let cluster = Cluster::default();
        // Revision `10 * n` is marked at second `10 * n`, each by another leader.
        for revision in [10, 20, 30, 40, 50] {
            let mark = TimeMark::new(Position::of_revision(revision), revision * 1000);
            let slots = cluster.mark_rings().place(mark, None);
            slots.into_iter().for_each(|slot| cluster.publish(slot));
            let notice = cluster.held_marks();
            cluster.publish(notice.begin(revision));
            if revision % 20 == 0 {
                cluster.publish(notice.end());
            }
        }
        let timeline = cluster.timeline();
        let is_refused = |second: &i64| {
            let mark = timeline.at(second * 1000).unwrap().unwrap();
            let found = cluster.undated(&timeline, mark, second * 1000);
            found.is_some_and(|it| (it.earlier, it.later) == (mark.revision, mark.revision + 10))
        };
        let refused = Vec::from_iter((10..50).filter(is_refused));
        assert_eq!(refused, Vec::from_iter((13..20).chain(33..40)));
    }
}
