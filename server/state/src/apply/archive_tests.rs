//! The archive's commands: their fences, the hold that they move, and gaps.

use quoin_store::mvcc::change_set::Position;

use super::*;
use crate::cluster::{ArchiveCommand, ArchiveMark, ArchiveStep};
use crate::proposal::ApplyError;

const WRITER: u64 = 7;

pub(super) fn command(term: u64, timeline: &str, step: ArchiveStep) -> Envelope {
    Envelope::archive(ArchiveCommand {
        term,
        timeline: timeline.to_owned(),
        member_id: WRITER,
        step: Some(step),
    })
}

fn archived(revision: i64) -> ArchiveStep {
    ArchiveStep::Archived(Position::of_revision(revision))
}

impl Bed {
    /// At revision 6, of which timeline "t" has 2.
    fn archiving() -> Self {
        let mut bed = Self::new();
        bed.ask(command(1, "", ArchiveStep::Begin("t".into())))
            .unwrap();
        bed.step(ArchiveStep::Rebase(()));
        bed.apply(vec![put("a", 0); 5], 1);
        bed.step(ArchiveStep::Intend(Position::of_revision(6)));
        bed.step(archived(2));
        bed
    }

    /// Returns the history floor, the number of gaps, and whether one is open.
    fn step(&mut self, step: ArchiveStep) -> (i64, u64, bool) {
        self.ask(command(1, "t", step)).unwrap();
        let mark = self.mark();
        (
            self.store.write().history_floor(),
            mark.gaps_count,
            mark.is_in_gap,
        )
    }

    fn mark(&self) -> ArchiveMark {
        ArchiveMark::read(self.store.read().backend(), 1)
    }
}

#[test]
fn a_command_of_another_term_or_timeline_is_void() {
    let mut bed = Bed::archiving();
    let before = bed.mark();
    for void in [
        command(0, "t", archived(5)),
        command(1, "other", archived(5)),
    ] {
        assert_eq!(bed.ask(void), Err(ApplyError::Superseded));
    }
    bed.step(ArchiveStep::Intend(Position::of_revision(3)));
    assert_eq!(bed.mark(), before);
    assert_eq!(
        ArchiveMark::read(bed.store.read().backend(), 99).timeline,
        ""
    );
}

#[test]
fn a_release_opens_one_gap_that_only_a_new_base_closes() {
    let mut bed = Bed::archiving();
    bed.apply(vec![compact(2)], 1);
    assert_eq!(bed.step(ArchiveStep::Release(())), (2, 0, false));
    bed.apply(vec![compact(5)], 1);
    assert_eq!(bed.step(archived(3)), (3, 0, false));
    assert_eq!(bed.step(ArchiveStep::Release(())), (5, 1, true));
    assert_eq!(bed.step(archived(4)), (5, 1, true));
    assert_eq!(bed.step(ArchiveStep::Rebase(())), (5, 1, true));
    bed.apply(vec![put("a", 0), compact(7)], 1);
    assert_eq!(bed.step(archived(6)), (6, 1, false));
}

#[test]
fn the_quarantine_of_a_writer_ends_the_timeline() {
    let mut bed = Bed::archiving();
    for (member_id, timeline) in [(WRITER + 1, "t"), (WRITER, "")] {
        bed.apply(
            vec![Request::Quarantine(Quarantine {
                member_id,
                index: bed.index,
            })],
            1,
        );
        assert_eq!(bed.mark().timeline, timeline);
    }
    assert_eq!(
        bed.ask(command(1, "t", archived(6))),
        Err(ApplyError::Superseded)
    );
    bed.ask(command(1, "", ArchiveStep::Begin("u".into())))
        .unwrap();
    assert_eq!(bed.mark().distrusted, "t");
}
