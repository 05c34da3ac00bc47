//! HashKV against values that etcd 3.7.3 gave for the same history.

use crate::mvcc::Error;

use super::harness::{Harness, Request, delete, put};

const LEASE: i64 = 0x7392_a1fc_14a3_6706;

/// a=1 b=22 a=333 c=leased del-b del-a a=again txn{t1 t2 del-c}: 2 to 9.
fn history() -> Harness {
    let mut harness = Harness::new();
    harness.put("a", "1");
    harness.put("b", "22");
    harness.put("a", "333");
    harness.put_leased("c", "leased", LEASE);
    harness.delete("b", "");
    harness.delete("a", "");
    harness.put("a", "again");
    let txn = vec![put("t1", "one", 0), put("t2", "two", 0), delete("c", "")];
    harness.apply(vec![Request::Write(txn)]);
    harness
}

fn check(harness: &Harness, expected: &[(i64, u32)]) {
    for (revision, hash) in expected {
        let found = harness.store.hash_kv(*revision).unwrap();
        assert_eq!(
            (found.hash, found.hash_revision),
            (*hash, *revision),
            "at {revision}"
        );
        assert_eq!(found.compact_revision, harness.store.compact_revision());
    }
}

#[test]
fn an_empty_store_hashes_as_etcd_does() {
    let hash = Harness::new().store.hash_kv(0).unwrap();
    assert_eq!(
        (hash.hash, hash.compact_revision, hash.hash_revision),
        (1_084_519_789, -1, 1)
    );
}

#[test]
fn a_history_hashes_as_etcd_does() {
    let expected = [
        (2, 2_587_454_935),
        (3, 2_627_027_711),
        (4, 734_767_682),
        (5, 1_130_869_897),
        (6, 307_809_833),
        (7, 3_741_729_944),
        (8, 3_142_366_794),
        (9, 752_879_041),
    ];
    check(&history(), &expected);
}

#[test]
fn a_compacted_history_hashes_as_etcd_does_before_and_after_removal() {
    let after: [(i64, &[(i64, u32)]); 3] = [
        (4, &[(5, 656_010_743), (9, 2_877_632_602)]),
        (6, &[(7, 2_189_945_467), (9, 2_107_744_483)]),
        (7, &[(8, 543_921_116), (9, 4_081_042_015)]),
    ];
    let mut harness = history();
    for (compact_revision, expected) in after {
        harness.compact(compact_revision);
        check(&harness, expected);
        while harness.store.compaction_step(1) != crate::mvcc::CompactionProgress::Idle {}
        check(&harness, expected);
    }
    // Everything is dead at 10: etcd's filter does not apply there.
    assert_eq!(harness.delete("\0", "\0").revision, 10);
    check(&harness, &[(10, 1_378_588_023)]);
    harness.compact_fully(9);
    check(&harness, &[(10, 2_444_664_412)]);
}

#[test]
fn wrong_revisions_are_refused() {
    let mut harness = history();
    harness.compact(4);
    assert!(matches!(
        harness.store.hash_kv(3),
        Err(Error::Compacted { .. })
    ));
    assert!(matches!(
        harness.store.hash_kv(10),
        Err(Error::FutureRevision { .. })
    ));
}

#[test]
fn the_last_ten_compactions_keep_their_hashes_as_in_etcd() {
    let mut harness = Harness::new();
    harness.put("k", "v");
    harness.delete("k", "");
    for (key, value) in [("k", "w"), ("a", "1"), ("b", "2"), ("a", "3")] {
        harness.put(key, value);
    }
    assert_eq!(harness.delete("\0", "\0").revision, 8);
    for number in 1..=9 {
        harness.put("z", &number.to_string());
    }
    let kept = |harness: &Harness, revision| {
        let hash = harness.store.compaction_hash(revision)?;
        Some((hash.hash, hash.compact_revision))
    };
    let expected = [
        (3, (1_405_952_939, -1)),
        (6, (3_867_175_934, 3)),
        (8, (430_151_478, 6)),
        (9, (3_419_164_979, 8)),
    ];
    for (revision, hash) in expected {
        harness.compact_fully(revision);
        assert_eq!(kept(&harness, revision), Some(hash), "at {revision}");
    }
    (10..=16).for_each(|revision| harness.compact_fully(revision));
    assert_eq!((kept(&harness, 3), kept(&harness, 4)), (None, None));
    assert_eq!(kept(&harness, 6), Some((3_867_175_934, 3)));
    assert_eq!(kept(&harness, 16), Some((3_005_493_274, 15)));

    // The compaction that a restart repeats has lost records, and takes no hash.
    harness.restart();
    while harness.store.compaction_step(1) != crate::mvcc::CompactionProgress::Idle {}
    assert_eq!(kept(&harness, 16), None);
    let before = harness.store.hash_kv(17).unwrap();
    harness.compact_fully(17);
    assert_eq!(harness.store.compaction_hash(17), Some(before));
}

#[test]
fn the_hash_of_a_compaction_is_taken_in_steps() {
    let mut harness = Harness::new();
    let value = "v".repeat(1 << 20);
    for _ in 0..3 {
        let txn = ["a", "b", "c", "d", "e"].map(|key| put(key, &value, 0));
        harness.apply(vec![Request::Write(txn.into())]);
    }
    let before = harness.store.hash_kv(4).unwrap();
    harness.compact(4);
    harness.store.compaction_step(1000);
    assert_eq!(harness.store.compaction_hash(4), None);
    harness.checkpoint();
    harness.store.compaction_step(1000);
    assert_eq!(harness.store.compaction_hash(4), Some(before));
}

#[test]
fn a_compaction_reads_only_the_records_since_the_one_before() {
    let mut harness = Harness::new();
    let value = "v".repeat(1 << 20);
    for number in 0..10 {
        harness.put(&number.to_string(), &value);
    }
    // A step reads 8 MiB at most.
    for (key, steps_count) in [("3", 2), ("7", 1)] {
        let revision = harness.put(key, "small").revision;
        let expected = harness.store.hash_kv(revision).unwrap();
        harness.compact(revision);
        for _ in 0..steps_count {
            assert_eq!(harness.store.compaction_hash(revision), None);
            harness.store.compaction_step(1000);
        }
        assert_eq!(harness.store.compaction_hash(revision), Some(expected));
    }
}

#[test]
fn the_first_compaction_after_a_start_reads_no_value() {
    let (mut harness, value) = (history(), "v".repeat(1 << 20));
    (0..10).for_each(|key| drop(harness.put(&key.to_string(), &value)));
    let expected = harness.store.hash_kv(19).unwrap();
    harness.checkpoint();
    harness.restart();
    harness.compact(19);
    // A step reads 8 MiB at most.
    harness.store.compaction_step(1000);
    assert_eq!(harness.store.compaction_hash(19), Some(expected));
}

#[test]
fn every_compaction_hashes_as_a_read_of_all_records_does() {
    let mut harness = Harness::new();
    harness.put("stays", "");
    for round in 0..60_u64 {
        for request in 0..12 {
            let writes = (0..3).map(|sub| {
                let random = xxhash_rust::xxh3::xxh3_64_with_seed(&[request, sub], round) as usize;
                let key = (random % 199).to_string();
                match sub > 0 && random.is_multiple_of(3) {
                    true => delete(&key, ""),
                    false => put(&key, &"v".repeat(random % 601), 0),
                }
            });
            harness.apply(vec![Request::Write(writes.collect())]);
            if u64::from(request) == round % 20 {
                harness.checkpoint();
            }
        }
        let revision = harness.store.revision() - (round % 7) as i64;
        let expected = harness.store.hash_kv(revision).unwrap();
        if round % 25 == 24 {
            harness.compact(revision);
            harness.store.compaction_step(5);
            harness.restart();
            continue;
        }
        harness.compact_fully(revision);
        assert_eq!(harness.store.compaction_hash(revision), Some(expected));
    }
}
