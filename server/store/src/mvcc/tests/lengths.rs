//! A scan measures exactly the pairs that it reads.

use quoin_base::key_range::KeyRange;

use super::harness::Harness;
use crate::mvcc::{RangeQuery, tree_index::CHUNK_KEYS};

#[test]
fn lengths_and_totals_are_those_of_the_pairs_at_any_limit() {
    let (mut harness, chunk) = (Harness::new(), CHUNK_KEYS as i64);
    for number in 0..3 * CHUNK_KEYS {
        harness.put(
            &(number * 7 % (2 * CHUNK_KEYS + 1)).to_string(),
            &"v".repeat(number),
        );
        if number == 2 * CHUNK_KEYS {
            harness.checkpoint();
        }
    }
    let view = harness.store.read();
    assert!(view.backend().has_block_file());
    for limit in [0, 2, chunk, chunk + 1, chunk + 2, 2 * chunk, 2 * chunk + 1] {
        for (revision, mod_min) in [(0, 0), (2 * chunk, 0), (0, 2 * chunk)] {
            let mut query = RangeQuery::new(KeyRange::all());
            (query.limit, query.revision, query.mod_revision.min) = (limit, revision, mod_min);
            let expected = view.range(&query).unwrap();
            let (mut scan, mut lengths) = (view.scan(query).unwrap(), Vec::new());
            scan.read(&view, &mut 1, |it| lengths.push(it.len()))
                .unwrap();
            let step = |_| scan.measure(&view, &mut 1, |it| lengths.push(it)).unwrap();
            let totals = (0..9).find_map(step).unwrap();
            assert!(
                expected.kvs.iter().map(|it| it.len()).eq(lengths),
                "{limit}"
            );
            assert_eq!((totals.more, totals.count), (expected.more, expected.count));
        }
    }
}
