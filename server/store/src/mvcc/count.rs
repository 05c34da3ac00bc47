//! Counting the live keys of a range without visiting them.
//!
//! A subtree in which no key was created or deleted after the revision that is read
//! contributes its stored count; only the other leaves are read key by key. A paged
//! list keeps its revision, so under writes these leaves become many. Its next page
//! therefore takes the previous page's count and subtracts the keys in between.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use quoin_base::key_range::{KeyRange, RangeEnd};

use super::key_tree::{Step, Summary};
use super::range::RangeQuery;
use super::tree_index::{CHUNK_KEYS, TreeIndex, is_empty_at, walk};

/// Keys of `range` that are alive at `main`.
pub(super) fn alive(index: &RwLock<TreeIndex>, range: &KeyRange, main: i64) -> i64 {
    count(index, range, main, usize::MAX).alive_count as i64
}

/// Keys of `range` that have any stored change.
pub(super) fn stored(index: &RwLock<TreeIndex>, range: &KeyRange) -> usize {
    let mut count = 0;
    let add = |step: Step<'_>, _: &_| {
        count += match step {
            Step::Key(..) => 1,
            Step::Subtree(summary) => summary.keys_count,
        };
        ControlFlow::Continue(())
    };
    walk(index, range, |_| true, add);
    count
}

/// An upper bound on the keys that `query` visits at `main`, capped at `keys_max`.
pub(super) fn query_cost(
    index: &RwLock<TreeIndex>,
    query: &RangeQuery,
    main: i64,
    keys_max: usize,
) -> usize {
    let stored_count = stored(index, &query.range);
    let mut wanted = query.collect_max();
    if stored_count <= CHUNK_KEYS || (wanted >= stored_count && !query.count_only) {
        return stored_count.min(keys_max);
    }
    let mut visited = 0;
    if !query.count_only {
        // Deleted keys may lie between those of the page.
        let visit = |step: Step<'_>, histories: &_| {
            if let Step::Key(_, entry) = step {
                visited += 1;
                wanted -= usize::from(entry.put_at(main, histories).is_some());
            }
            continue_if(wanted > 0 && visited < keys_max)
        };
        walk(index, &query.range, is_empty_at(main), visit);
    }
    if (query.counts || query.count_only) && visited < keys_max {
        visited += count(index, &query.range, main, keys_max - visited).visited_count;
    }
    visited.min(keys_max)
}

/// Counts that were expensive, newest first, for the next page of the same list.
#[derive(Debug, Default)]
pub(super) struct RecentCounts(Mutex<VecDeque<RecentCount>>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct RecentCount {
    main: i64,
    start: Bytes,
    end: RangeEnd,
    alive_count: usize,
}

impl RecentCounts {
    /// The count of a range that ends like `range` and starts no later.
    fn around(&self, range: &KeyRange, main: i64) -> Option<RecentCount> {
        let counts = self.0.lock();
        let mut counts = counts.iter();
        counts.find(|count| count.surrounds(range, main)).cloned()
    }

    fn insert(&self, range: &KeyRange, main: i64, alive_count: usize, from: Option<&RecentCount>) {
        // Copied: the keys are slices of a request.
        let copy = |key: &[u8]| (key.len() <= KEY_BYTES_MAX).then(|| Bytes::copy_from_slice(key));
        let end = match range.end() {
            RangeEnd::Before(end) => copy(&end).map(RangeEnd::Before),
            RangeEnd::Unbounded => Some(RangeEnd::Unbounded),
        };
        let (Some(start), Some(end)) = (copy(range.start()), end) else {
            return;
        };
        let mut counts = self.0.lock();
        // Only the count that this one follows from: another list may be further behind.
        counts.retain(|count| Some(count) != from);
        counts.truncate(RECENT_COUNTS_MAX - 1);
        counts.push_front(RecentCount {
            main,
            start,
            end,
            alive_count,
        });
    }
}

impl RecentCount {
    fn surrounds(&self, range: &KeyRange, main: i64) -> bool {
        self.main == main && self.start <= range.start() && self.end == range.end()
    }
}

#[derive(Debug, Default)]
struct Counted {
    /// Meaningless if `visited_count` has reached the limit.
    alive_count: usize,
    /// Keys that were read one by one.
    visited_count: usize,
}

fn count(index: &RwLock<TreeIndex>, range: &KeyRange, main: i64, keys_max: usize) -> Counted {
    if range.is_empty() {
        return Counted::default();
    }
    let earlier = (index.read().recent_counts(main)).and_then(|counts| counts.around(range, main));
    let counted = match &earlier {
        Some(earlier) => {
            let (start, end) = (earlier.start.clone(), range.start_key().clone());
            let between = count_in_tree(index, &KeyRange::Until { start, end }, main, keys_max);
            Counted {
                alive_count: earlier.alive_count - between.alive_count,
                ..between
            }
        }
        None => count_in_tree(index, range, main, keys_max),
    };
    if (earlier.is_some() || counted.visited_count > CHUNK_KEYS)
        && counted.visited_count < keys_max
        && let Some(counts) = index.read().recent_counts(main)
    {
        counts.insert(range, main, counted.alive_count, earlier.as_ref());
    }
    counted
}

fn count_in_tree(
    index: &RwLock<TreeIndex>,
    range: &KeyRange,
    main: i64,
    keys_max: usize,
) -> Counted {
    let mut counted = Counted::default();
    let is_stable = |summary: &Summary| summary.stable_since <= main;
    walk(index, range, is_stable, |step, histories| {
        match step {
            Step::Subtree(summary) => counted.alive_count += summary.alive_count,
            Step::Key(_, entry) => {
                counted.alive_count += usize::from(entry.put_at(main, histories).is_some());
                counted.visited_count += 1;
            }
        }
        continue_if(counted.visited_count < keys_max)
    });
    counted
}

fn continue_if(condition: bool) -> ControlFlow<()> {
    if condition {
        ControlFlow::Continue(())
    } else {
        ControlFlow::Break(())
    }
}

/// Lists that can be paged through at once without counting again.
const RECENT_COUNTS_MAX: usize = 64;
/// Counts of ranges with longer bounds are not kept, which limits them all to 512 KiB.
const KEY_BYTES_MAX: usize = 4 << 10;
