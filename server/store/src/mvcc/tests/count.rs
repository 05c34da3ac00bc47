//! The counted index against a plain map, and what a page of a list costs.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use parking_lot::RwLock;
use proptest::prelude::*;
use quoin_base::{key_range::KeyRange, revision::Revision};

use crate::mvcc::{
    RangeQuery, count, index_builder,
    tree_index::{TreeIndex, for_each_alive, for_each_key},
};

/// An index with one change per revision, and whether each change left its key alive.
#[derive(Default)]
struct Pair {
    index: RwLock<TreeIndex>,
    model: BTreeMap<Bytes, Vec<(i64, bool)>>,
    main: i64,
}

impl Pair {
    fn with_keys(count: usize) -> Self {
        let mut pair = Self::default();
        (0..count).for_each(|number| pair.put(numbered(number)));
        pair
    }

    fn put(&mut self, key: Bytes) {
        self.main += 1;
        let revision = Revision::new(self.main, 0);
        self.index.write().put(&key, revision, false);
        self.model.entry(key).or_default().push((self.main, true));
    }

    fn delete(&mut self, key: Bytes) {
        self.main += 1;
        let revision = Revision::new(self.main, 0);
        self.index.write().delete(&key, revision);
        self.model.entry(key).or_default().push((self.main, false));
    }

    fn undo_put(&mut self, key: &Bytes) {
        self.index.write().undo(key);
        self.model.get_mut(key).unwrap().pop();
        self.main -= 1;
    }

    fn delete_range(&mut self, range: &KeyRange) {
        self.main += 1;
        let (mut rest, revision) = (Some(range.clone()), Revision::new(self.main, 0));
        while let Some(from) = rest {
            rest = (self.index.write()).delete_chunk(&from, revision, |_, _, _| {});
        }
        for (_, changes) in self.model.iter_mut().filter(|(key, _)| range.contains(key)) {
            changes.push((self.main, false));
        }
    }

    /// Returns the number of keys visited.
    fn compact(&self, main: i64) -> usize {
        let mut chunk = self.index.write().compact_chunk(None, main, 5);
        let mut visited_count = chunk.visited_count;
        while let Some(last) = chunk.cursor {
            chunk = self.index.write().compact_chunk(Some(&last), main, 5);
            visited_count += chunk.visited_count;
        }
        for_each_key(&self.index, &KeyRange::all(), |_, entry, histories| {
            match entry
                .changes_between(0, main, histories)
                .collect::<Vec<_>>()[..]
            {
                [base] => assert!(!base.is_tombstone() || base.main() == main),
                ref left => assert_eq!(left, []),
            }
            ControlFlow::Continue(())
        });
        visited_count
    }

    /// Builds the index anew, as a start does.
    fn rebuild(&mut self, compact_revision: i64) {
        let mut all = Vec::new();
        for_each_key(&self.index, &KeyRange::all(), |key, entry, histories| {
            let changes = entry.changes_between(0, self.main, histories);
            all.extend(changes.map(|change| (key.to_vec(), change)));
            ControlFlow::Continue(())
        });
        all.sort_by_key(|(_, change)| change.revision());
        let parts = Vec::from_iter(all.chunks(16));
        let built = index_builder::build(compact_revision, &parts, |part, visit| {
            part.iter().for_each(|(key, change)| visit(key, *change));
            Ok::<_, ()>(())
        });
        self.index = built.unwrap().into();
    }

    fn check(&self, range: &KeyRange, main: i64) {
        let is_alive = |changes: &[(i64, bool)]| {
            let last = changes.iter().rfind(|(at, _)| *at <= main);
            last.is_some_and(|(_, is_alive)| *is_alive)
        };
        let expected: Vec<&Bytes> = (self.model.iter())
            .filter(|(key, changes)| range.contains(key) && is_alive(changes))
            .map(|(key, _)| key)
            .collect();
        let mut found = Vec::new();
        for_each_alive(&self.index, range, main, |key, _| {
            found.push(key.to_vec());
            ControlFlow::Continue(())
        });
        assert_eq!(expected, found.iter().collect::<Vec<_>>());
        assert_eq!(count::alive(&self.index, range, main), found.len() as i64);
        let index = self.index.read();
        assert!(found.iter().all(|key| index.alive_at(key, main).is_some()));
    }

    /// Keys that a page of ten from key `first` on visits.
    fn page_cost(&self, first: usize, main: i64) -> usize {
        let mut query = RangeQuery::new(KeyRange::From(numbered(first)));
        query.limit = 10;
        count::query_cost(&self.index, &query, main, usize::MAX)
    }
}

fn numbered(number: usize) -> Bytes {
    Bytes::from(format!("/registry/pods/default/{number:06}"))
}

/// Keys that are prefixes of each other, end in zeros, or differ only far from their start.
fn key() -> impl Strategy<Value = Bytes> {
    let parts = prop::sample::select(vec![&b"\0"[..], b"a", b"b", b"\xff", b"long/common/part"]);
    prop::collection::vec(parts, 1..5).prop_map(|parts| parts.concat().into())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn counts_and_walks_equal_those_of_a_plain_map(
        steps in prop::collection::vec((0..42, key(), key(), 0..200_i64), 1..700),
    ) {
        let (mut pair, mut compacted) = (Pair::default(), 0);
        for (kind, key, other, age) in steps {
            let older = (pair.main - age).max(compacted);
            let range = KeyRange::Until { start: key.clone(), end: other };
            match kind {
                0..22 => pair.put(key),
                22..33 => pair.delete(key),
                33 => {
                    pair.put(key.clone());
                    pair.check(&range, pair.main);
                    pair.undo_put(&key);
                }
                34 => {
                    compacted = older;
                    pair.compact(older);
                }
                35 => pair.check(&KeyRange::One(key), older),
                36 | 37 => pair.check(&KeyRange::From(key), older),
                38 if age < 50 => pair.delete_range(&range),
                39 if age < 50 => pair.rebuild(compacted),
                _ => pair.check(&range, older),
            }
        }
        for key in pair.model.keys().cloned().collect::<Vec<_>>() {
            pair.delete(key);
        }
        pair.compact(pair.main + 1);
        prop_assert_eq!(count::stored(&pair.index, &KeyRange::all()), 0);
        prop_assert_eq!(pair.index.read().alive_count(), 0);
    }
}

#[test]
fn a_page_costs_its_own_size_whatever_is_overwritten_or_deleted_around_it() {
    let mut pair = Pair::with_keys(5000);
    let listed = pair.main;
    (0..5000).for_each(|number| pair.put(numbered(number)));
    assert!(pair.page_cost(0, listed) < 40);
    (0..4000).for_each(|number| pair.delete(numbered(number)));
    assert!(pair.page_cost(0, pair.main) < 40);
    assert_eq!(count::stored(&pair.index, &KeyRange::all()), 5000);
}

#[test]
fn later_pages_stay_cheap_while_keys_come_and_go_everywhere() {
    let mut pair = Pair::with_keys(3000);
    let listed = pair.main;
    (0..1000).for_each(|number| pair.delete(numbered(3 * number)));
    assert!(pair.page_cost(10, listed) > 2000);
    for first in (20..300).step_by(10) {
        pair.put(numbered(5000 + first));
        assert!(pair.page_cost(first, listed) < 40);
        pair.check(&KeyRange::From(numbered(first)), listed);
    }
    pair.check(&KeyRange::From(numbered(5)), listed);
    pair.check(&KeyRange::From(numbered(400)), listed + 500);
}

#[test]
fn a_count_of_a_revision_that_was_taken_back_is_forgotten() {
    let mut pair = Pair::with_keys(1);
    let keys = || (0..600).map(|number| numbered(10 + number));
    keys().for_each(|key| pair.put(key));
    pair.check(&KeyRange::all(), 100);
    keys().rev().for_each(|key| pair.undo_put(&key));
    (0..200).for_each(|_| pair.put(numbered(0)));
    pair.check(&KeyRange::all(), 100);
}

#[test]
fn a_compaction_visits_only_the_leaves_in_which_it_removes_something() {
    let mut pair = Pair::with_keys(3000);
    assert_eq!(pair.compact(pair.main), 0);
    for is_rebuilt in [false, true] {
        (0..10).for_each(|number| pair.put(numbered(300 * number)));
        let main = pair.main;
        (0..3000).for_each(|number| pair.put(numbered(number)));
        if is_rebuilt {
            pair.rebuild(main);
        }
        assert!(pair.compact(main) <= 70);
        assert_eq!(pair.compact(pair.main), 3000);
    }
}
