//! Bulk loading of the index, at a start and after a snapshot.
//!
//! The backend lists records by revision, so their keys come in random order, and inserting
//! each into a large tree would miss the processor's cache at every level. Instead, threads sort
//! parts that fit the cache into runs. Then each merges one range of keys from all runs, and fills
//! its leaves from left to right.
//!
//! An overwrite takes more memory in a run than in the index. So once the records far outnumber
//! the keys, the builder makes the tree and inserts the remaining ones.

use std::thread::available_parallelism;

use parking_lot::Mutex;

use super::generation::Change;
use super::key_index::{Histories, KeyIndex};
use super::key_tree::{KeyTree, is_filled};
use super::parallel;
use super::sorted_keys::SortedKeys;
use super::sorted_run::{self, Batch, Run};
use super::tree_index::TreeIndex;

/// Bytes of key rows that are sorted at once. Unit tests make many runs.
pub(super) const PART_BYTES: usize = if cfg!(test) { 512 } else { 2 << 20 };
/// Parts between two checks of the runs' memory. A store with fewer, as in every simulation, is
/// loaded without threads.
const ROUND_PARTS: usize = if cfg!(test) { 4 } else { 8 };
/// Each merging thread skips the keys before its range, so more would gain little.
const THREADS_MAX: usize = 4;
/// Changes for each key at which the runs take about as much memory as the index.
const SORTED_CHANGES_PER_KEY: usize = 3;
/// Sorted however few keys they have: runs of 10 to 30 MB.
const SORTED_CHANGES_MIN: usize = if cfg!(test) { 4 } else { 1 << 20 };

/// Totals of the changes in some runs.
#[derive(Default)]
struct Tally {
    changes_count: usize,
    /// An estimate of the distinct keys.
    keys_count: usize,
    newest_main: i64,
}

/// Takes changes in the order of key and revision and makes the leaves.
#[derive(Default)]
struct Leaves {
    done: Vec<KeyTree>,
    /// The leaf that is being filled, and its last key.
    entries: SortedKeys<KeyIndex>,
    last_key: Vec<u8>,
    /// The last revision that created or deleted one of `entries`.
    stable_since: i64,
}

/// Makes the index of a store with this compact revision. `read` lists the changes of a part.
/// Both the parts and their changes are in revision order.
pub(super) fn build<Part: Sync, E: Send>(
    compact_revision: i64,
    mut parts: &[Part],
    read: impl Fn(&Part, &mut dyn FnMut(&[u8], Change)) -> Result<(), E> + Sync,
) -> Result<TreeIndex, E> {
    let threads_count = match parts.len() < ROUND_PARTS {
        true => 1,
        false => available_parallelism().map_or(1, |count| count.get().min(THREADS_MAX)),
    };
    let sort = |part: &Part| {
        let (mut batch, mut tally) = (Batch::default(), Tally::default());
        read(part, &mut |key, change| {
            batch.push(key, change);
            tally.add(&Tally::of(change, compact_revision));
        })?;
        Ok((batch.sort(), tally))
    };
    let (mut runs, mut total) = (Vec::new(), Tally::default());
    while !parts.is_empty() && !total.is_long_history() {
        let (round, rest) = parts.split_at(ROUND_PARTS.min(parts.len()));
        for sorted in parallel::map(threads_count, round, sort) {
            let (run, tally) = sorted?;
            runs.push(run);
            total.add(&tally);
        }
        parts = rest;
    }
    let (keys, histories) = merge(threads_count, &runs);
    drop(runs);
    let mut index = TreeIndex::new(keys, histories, total.newest_main);
    for part in parts {
        read(part, &mut |key, change| index.restore(key, change))?;
    }
    Ok(index)
}

fn merge(threads_count: usize, runs: &[Run]) -> (KeyTree, Histories) {
    let (partitions, histories) = (sorted_run::partition(runs, threads_count), Mutex::default());
    let leaves = parallel::map(threads_count, &partitions, |partition| {
        let mut leaves = Leaves::default();
        sorted_run::merge(runs, partition, |key, change| {
            leaves.push(key, change, &histories)
        });
        leaves.end_leaf(&histories);
        leaves.done
    });
    let keys = KeyTree::from_subtrees(leaves.into_iter().flatten().collect());
    (keys, histories.into_inner())
}

impl Tally {
    fn of(change: Change, compact_revision: i64) -> Self {
        Self {
            changes_count: 1,
            keys_count: usize::from(change.version() == 1 || change.main() <= compact_revision),
            newest_main: change.main(),
        }
    }

    fn add(&mut self, other: &Self) {
        self.changes_count += other.changes_count;
        self.keys_count += other.keys_count;
        self.newest_main = self.newest_main.max(other.newest_main);
    }

    fn is_long_history(&self) -> bool {
        self.changes_count > SORTED_CHANGES_MIN + SORTED_CHANGES_PER_KEY * self.keys_count
    }
}

impl Leaves {
    fn push(&mut self, key: &[u8], change: Change, histories: &Mutex<Histories>) {
        let mut was_dead = true;
        if self.entries.len() > 0 && key == self.last_key {
            let entry = self.entries.value_mut(self.entries.len() - 1);
            was_dead = entry.newest().is_tombstone();
            entry.push(change, &mut histories.lock());
        } else {
            if is_filled(&self.entries) {
                self.end_leaf(histories);
            }
            self.entries.push(key, KeyIndex::new(change));
            key.clone_into(&mut self.last_key);
        }
        if was_dead != change.is_tombstone() {
            self.stable_since = self.stable_since.max(change.main());
        }
    }

    fn end_leaf(&mut self, histories: &Mutex<Histories>) {
        if self.entries.len() > 0 {
            let stable_since = std::mem::take(&mut self.stable_since);
            let leaf = KeyTree::leaf(self.entries.take_from(0), stable_since, &histories.lock());
            self.done.push(leaf);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicI64, Ordering};

    use quoin_base::revision::Revision;

    use super::*;

    /// Creates a key at each of 1,000 revisions, and then overwrites the last one.
    fn write(main: i64, visit: &mut dyn FnMut(&[u8], Change)) {
        let create = main.min(1000);
        let change = Change::put(Revision::new(main, 0), create, main - create + 1, false);
        visit(&create.to_le_bytes(), change);
    }

    fn assert_complete(index: &TreeIndex) {
        assert_eq!(index.alive_count(), 1000);
        for main in 1..=5000 {
            write(main, &mut |key, change| {
                assert_eq!(index.alive_at(key, main), Some(change))
            });
        }
    }

    #[test]
    fn keys_are_sorted_in_bulk_and_a_long_history_is_not() {
        let (parts, last_read) = (Vec::from_iter(0..50), AtomicI64::new(0));
        let build = |damaged| {
            build(-1, &parts, |part, visit| {
                last_read.fetch_max(*part, Ordering::Relaxed);
                (1..=100).for_each(|at| write(100 * part + at, visit));
                if *part == damaged {
                    Err(damaged)
                } else {
                    Ok(())
                }
            })
        };
        // A failure ends the sorting after its round, and the insertions at once.
        for (damaged, expected) in [(28, 31), (32, 32)] {
            assert_eq!(build(damaged).err(), Some(damaged));
            assert_eq!(last_read.load(Ordering::Relaxed), expected);
        }
        assert_complete(&build(-1).unwrap());
    }

    #[test]
    fn any_number_of_threads_merges_every_change_once() {
        let runs = Vec::from_iter((0..50).map(|part| {
            let mut batch = Batch::default();
            (1..=100).for_each(|at| write(100 * part + at, &mut |key, it| batch.push(key, it)));
            batch.sort()
        }));
        for threads_count in [1, 2, THREADS_MAX, 20] {
            let (keys, histories) = merge(threads_count, &runs);
            assert_complete(&TreeIndex::new(keys, histories, 5000));
        }
    }
}
