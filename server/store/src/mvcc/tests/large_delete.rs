//! A deletion whose tombstones are packed, against the same deletion key by key.

use quoin_base::{key_range::KeyRange, revision::Revision};

use super::harness::{Harness, Request, delete, put, run};
use crate::mvcc::REVISION_EVENTS_MAX;

const KEYS_COUNT: usize = REVISION_EVENTS_MAX + 3000;

fn key(number: usize) -> String {
    format!("key/{number:06}")
}

/// Revision 3, with a few leases, and 600 deleted keys near the end.
fn filled() -> Harness {
    let mut harness = Harness::new();
    let puts = (0..=KEYS_COUNT).map(|at| put(&key(at), "", i64::from(at % 500 == 0)));
    harness.apply(vec![Request::Write(puts.collect())]);
    harness.delete(&key(KEYS_COUNT - 1000), &key(KEYS_COUNT - 400));
    harness.checkpoint();
    harness
}

#[test]
fn packed_tombstones_differ_from_single_ones_only_in_their_memory() {
    let (mut packed, mut single) = (filled(), filled());
    let again = put(&key(KEYS_COUNT - 5), "again", 0);
    let request = Request::Write(vec![delete("key/", &key(KEYS_COUNT)), again.clone()]);
    // A writer that is dropped leaves no trace.
    run(&mut packed.store.write(), &request);
    let events = packed.apply(vec![request]).remove(0).events;
    let writes = (0..KEYS_COUNT).map(|at| delete(&key(at), ""));
    let request = Request::Write(writes.chain([again]).collect());
    let mut expected = single.apply(vec![request]).remove(0).events;
    let omitted = REVISION_EVENTS_MAX as i64..expected.len() as i64 - 2;
    expected.retain(|event| event.previous_lease != 0 || !omitted.contains(&event.revision.sub));
    assert!(events == expected);

    let bytes = |harness: &Harness| harness.backend.sizes().in_use_bytes;
    assert!(bytes(&packed) + 2000 * 20 < bytes(&single));
    assert!(packed.backend.hot_memory_bytes() + 2000 * 80 < single.backend.hot_memory_bytes());
    let observe = |harness: &Harness| {
        let (records, store) = (harness.backend.read(), &harness.store);
        let subs = (0..KEYS_COUNT as i64).step_by(37);
        let found: Vec<_> = subs
            .map(|sub| records.record(Revision::new(4, sub)).unwrap())
            .collect();
        (
            found,
            records.digest(),
            store.hash_kv(0).unwrap(),
            store.keys_count(),
        )
    };
    let expected = observe(&single);
    assert_eq!(observe(&packed), expected);
    packed.checkpoint();
    single.checkpoint();
    assert_eq!(bytes(&packed), bytes(&single));
    packed.restart();
    assert_eq!(observe(&packed), expected);

    let revision = packed.put("last", "").revision;
    packed.compact_fully(revision);
    packed.restart();
    assert_eq!(packed.store.indexed_keys_count(), 3);
}

#[test]
fn the_size_counts_packed_tombstones_before_their_checkpoint() {
    let mut harness = Harness::new();
    let long = |at| format!("long/{at:01000}");
    let keys = (0..REVISION_EVENTS_MAX).map(key).chain((0..3000).map(long));
    harness.apply(vec![Request::Write(
        keys.map(|key| put(&key, "", 0)).collect(),
    )]);
    harness.checkpoint();
    harness.delete("key/", "m");
    let before = harness.backend.sizes().in_use_bytes;
    harness.checkpoint();
    let after = harness.backend.sizes().in_use_bytes;
    assert!(
        (after..after + after / 4).contains(&before),
        "{before}, then {after}"
    );
}

#[test]
fn a_chunk_of_long_keys_is_bounded_in_bytes() {
    let mut index = crate::mvcc::tree_index::TreeIndex::default();
    for byte in 1..10 {
        index.put(&[byte; 16 << 10], Revision::new(2, byte.into()), false);
    }
    let mut count = 0;
    let rest = index.delete_chunk(&KeyRange::all(), Revision::new(3, 0), |_, _, _| count += 1);
    assert!(count == 2 && rest.is_some(), "{count}");
}
