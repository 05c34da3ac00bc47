//! The data that the steps of a move bring: seeds, deletions, leases, and a promotion's skip.

use quoin_proto::{quoinapipb::MovePhase, quoinpb::LeaseRecord};
use quoin_store::mvcc::{RangeQuery, change_set::Change};

use super::foreign::record;
use super::moving::{begin, open};
use super::*;
use crate::lease::LeaseRow;
use crate::moving::{Batch, Deletion, MoveStep, Rows};
use crate::proposal::ApplyError;

fn batch(after: i64, through: i64, changes: &[Change]) -> Batch {
    let changes = changes.to_vec();
    Batch {
        after,
        through,
        changes,
    }
}

fn lease_row(row: LeaseRow) -> MoveStep {
    MoveStep::Rows(Rows {
        rows: vec![row.into()],
        compact_revision: None,
    })
}

/// Follows at revision 30 with the keys `a`, `b` and `c`, of which lease 1 holds `b`.
fn seeded(mut bed: Bed) -> Bed {
    let mut second = record(5, "b", (5, 1), 1);
    second.position.index = 3;
    let first = [
        record(5, "a", (2, 3), 1),
        second,
        record(9, "gone", (0, 0), 0),
    ];
    let rest = [record(20, "a", (2, 7), 0), record(21, "c", (21, 1), 0)];
    for step in [
        begin(),
        MoveStep::Seed(batch(1, 9, &first)),
        MoveStep::Seed(batch(9, 30, &rest)),
        lease_row(LeaseRow::of(1, 100, 40)),
        MoveStep::Seeded(()),
    ] {
        bed.advance(step).unwrap();
    }
    bed
}

fn keys_at(bed: &Bed, revision: i64) -> Option<i64> {
    let query = RangeQuery {
        revision,
        counts: true,
        ..RangeQuery::new(KeyRange::all())
    };
    bed.store.read().range(&query).ok().map(|found| found.count)
}

#[tokio::test]
async fn a_seed_with_holes_survives_a_restart_and_an_install() {
    let mut original = seeded(Bed::new());

    let stopped = seeded(Bed::on(TempDir::new().unwrap(), EngineKind::Redb));
    stopped.limit.backend.checkpoint().await.unwrap();
    stopped.limit.backend.close().unwrap();
    let directory = { stopped }._directory;
    let restarted = Bed::on(directory, EngineKind::Redb);

    let mut installed = Bed::in_phase(MovePhase::Seeding);
    let mut source = snapshot::source(&original.limit.backend).unwrap();
    let mut sink = snapshot::sink(&installed.limit.backend).unwrap();
    while let Some(chunk) = source.next_chunk().unwrap() {
        sink.write(chunk).unwrap();
    }
    installed
        .applier
        .install_snapshot(&source.applied(), sink)
        .unwrap();

    let index = original.index;
    let go_on = |bed: &mut Bed| {
        bed.index = index;
        assert_eq!(bed.lessor.keys_count(1), 1);
        assert_eq!(
            bed.ask(Envelope::client(None, put("a", 0))),
            Err(ApplyError::Moved)
        );
        let next = [record(31, "a", (2, 8), 1), record(32, "gone", (32, 1), 0)];
        bed.advance(MoveStep::Changes(batch(30, 32, &next)))
            .unwrap();
        assert_eq!(
            [4, 15, 30, 32].map(|at| keys_at(bed, at)),
            [0, 2, 3, 4].map(Some)
        );
        (
            bed.content(),
            bed.move_mark(),
            bed.limit.backend.read().digest(),
        )
    };
    let expected = go_on(&mut original);
    for mut bed in [restarted, installed] {
        assert_eq!(go_on(&mut bed), expected);
    }
}

#[test]
fn an_unfit_batch_is_refused_whole() {
    let mut bed = seeded(Bed::new());
    bed.advance(begin()).unwrap();
    let (before, new) = (bed.content(), |revision| {
        record(revision, "n", (revision, 1), 0)
    });
    let mut misplaced = new(32);
    misplaced.position.revision = 33;
    for unfit in [
        batch(29, 31, &[new(31)]),
        batch(31, 32, &[new(32)]),
        batch(30, 31, &[new(30)]),
        batch(30, 31, &[new(31), new(31)]),
        batch(30, 30, &[new(31)]),
        batch(30, 32, &[new(32), new(31)]),
        batch(30, 33, &[new(31), misplaced]),
        batch(30, i64::MAX, &[new(i64::MAX)]),
    ] {
        for step in [MoveStep::Seed, MoveStep::Changes] {
            assert!(bed.advance(step(unfit.clone())).is_err(), "{unfit:?}");
            assert_eq!((bed.store.revision(), bed.content()), (30, before));
        }
    }
}

#[test]
fn a_deletion_needs_the_next_revision_and_the_exact_count() {
    let mut bed = seeded(Bed::new());
    let delete = |revision, count| {
        let (key, range_end) = ("a".into(), "c".into());
        MoveStep::Delete(Deletion {
            revision,
            key,
            range_end,
            count,
        })
    };
    for (revision, count) in [(30, 2), (32, 2), (i64::MIN, 2), (31, 1), (31, 3)] {
        bed.advance(delete(revision, count)).unwrap_err();
    }
    bed.advance(delete(31, 2)).unwrap();
    assert_eq!(
        [30, 31, 32].map(|at| keys_at(&bed, at)),
        [Some(3), Some(1), None]
    );
    assert_eq!(bed.lessor.keys_count(1), 0);
}

#[test]
fn a_poll_removes_a_lease_only_after_its_keys() {
    let mut bed = seeded(Bed::new());
    let removal = lease_row(LeaseRow {
        value: None,
        ..LeaseRow::of(1, 1, 0)
    });
    bed.advance(removal.clone()).unwrap();
    assert!(bed.lessor.contains(1));
    let deleted = batch(30, 31, &[record(31, "b", (0, 0), 0)]);
    bed.advance(MoveStep::Changes(deleted)).unwrap();
    bed.advance(removal).unwrap();
    assert!(!bed.lessor.contains(1));
}

#[test]
fn a_cut_renews_every_lease_and_a_late_grant_only_raises_a_ttl() {
    let mut bed = seeded(Bed::new());
    let granted = |id, ttl| {
        MoveStep::Granted(LeaseRecord {
            id,
            ttl,
            remaining_ttl: 0,
        })
    };
    for step in [
        granted(2, 10),
        MoveStep::Cut(()),
        open(30),
        granted(2, 20),
        granted(2, 5),
    ] {
        bed.advance(step).unwrap();
    }
    assert_eq!(bed.advance(granted(3, 10)), Err(ApplyError::LeaseNotFound));
    assert_eq!(
        [1, 2, 3].map(|id| bed.lessor.ttl(id)),
        [Some(100), Some(20), None]
    );
    assert_eq!(bed.lessor.info(1).unwrap().remaining_ttl, 0);
    bed.content();
}

#[test]
fn a_promotion_skips_revisions_and_compacts_even_after_a_halt() {
    let mut bed = seeded(Bed::new());
    bed.advance(MoveStep::Halt("diverged".into())).unwrap();
    assert_eq!(bed.advance(MoveStep::Cut(())), Err(ApplyError::Superseded));
    bed.advance(MoveStep::Promote(1000)).unwrap();
    let mark = bed.move_mark();
    assert_eq!(
        (mark.cut_revision, mark.is_promoted, mark.is_halted),
        (30, true, false)
    );
    assert_eq!(bed.compaction.scheduled(), 1030);
    assert_eq!(bed.lessor.info(1).unwrap().remaining_ttl, 0);
    bed.apply(vec![put("d", 0)], 1);
    assert_eq!(
        [1029, 1030, 1031].map(|at| keys_at(&bed, at)),
        [None, Some(3), Some(4)]
    );
}
