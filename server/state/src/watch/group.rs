//! All watchers of a hub, found by key.
//!
//! Watchers of a single key sit in a sharded map, those of a range in an
//! interval map; a change finds its watchers in O(log ranges + matches). A
//! watcher is in the group from its creation until it is cancelled or
//! overtaken by compaction; one that lags stays and is passed over, so that
//! falling behind and catching up never touch the index. Only a crowd that the
//! worker has shed leaves the index, so that its events cost nothing meanwhile.
//!
//! Lock order: `shed`, shard or range lock, then the queue of a stream. Closures given
//! to this module run under the former.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::{Mutex, RwLock};
use quoin_base::interval_map::IntervalMap;
use quoin_base::key_range::KeyRange;
use quoin_base::sharded_map::ShardedMap;
use quoin_store::mvcc::{Event, EventKind};

use super::watcher::{Mode, Watcher};

/// Room for the events of one batch.
const HITS_BITS: u32 = 16;

/// Which watchers of an event count as a crowd.
#[derive(Clone, Copy, Debug)]
pub(super) struct CrowdRule {
    /// So many are left alone.
    kept_max: usize,
    /// The earlier events of the batch must have cost about this many visits. A watcher that few
    /// events match is cheaper to serve live, because a laggard is compared with all of them.
    visits_min: usize,
}

impl CrowdRule {
    pub(super) const USUAL: Self = Self {
        kept_max: 31,
        visits_min: 1 << 10,
    };
    /// For a worker that is several batches behind.
    pub(super) const STRICT: Self = Self {
        kept_max: 8,
        visits_min: 1,
    };
}

/// Every watcher is in exactly one of its sets.
#[derive(Debug, Default)]
pub(super) struct Group {
    /// Those who want puts, and those who do not.
    indexes: [Index; 2],
    /// Lagging members of crowds. Locked for every move of a watcher, and for its removal.
    shed: Mutex<WatcherSet>,
    /// Watchers that want previous pairs.
    previous_count: AtomicUsize,
    /// The number of the batch being dispatched, shifted by [`HITS_BITS`].
    batch: AtomicU64,
}

#[derive(Debug, Default)]
struct Index {
    keys: ShardedMap<WatcherSet>,
    ranges: RwLock<IntervalMap<WatcherSet>>,
}

/// Watchers of the same key or range; removal takes constant time.
#[derive(Debug, Default)]
pub(super) struct WatcherSet {
    watchers: Vec<Arc<Watcher>>,
    /// Those among them that want previous pairs.
    previous_count: usize,
    /// `Group::batch` at its last event, plus its events in that batch.
    hits: AtomicU64,
}

impl Group {
    pub(super) fn insert(&self, watcher: &Arc<Watcher>) {
        if watcher.wish.previous {
            self.previous_count.fetch_add(1, Ordering::Relaxed);
        }
        self.index_of(watcher).insert(watcher);
    }

    /// Removes a watcher that was inserted, and has been closed or overtaken.
    pub(super) fn remove(&self, watcher: &Watcher) {
        debug_assert!(matches!(watcher.mode(), Mode::Closed | Mode::Compacted));
        if watcher.wish.previous {
            self.previous_count.fetch_sub(1, Ordering::Relaxed);
        }
        let mut shed = self.shed.lock();
        match watcher.is_shed.load(Ordering::Relaxed) {
            true => _ = shed.remove(watcher),
            false => self.index_of(watcher).remove(watcher),
        }
    }

    /// Moves a lagging watcher out of the index, or back before it goes live. Only for the worker.
    pub(super) fn set_shed(&self, watcher: &Arc<Watcher>, is_shed: bool) {
        if watcher.is_shed.load(Ordering::Relaxed) == is_shed {
            return;
        }
        let mut shed = self.shed.lock();
        // Its stream may have closed and removed it meanwhile.
        if watcher.mode() != Mode::Lagging {
            return;
        }
        watcher.is_shed.store(is_shed, Ordering::Relaxed);
        if is_shed {
            self.index_of(watcher).remove(watcher);
            shed.insert(watcher);
        } else {
            shed.remove(watcher);
            self.index_of(watcher).insert(watcher);
        }
    }

    /// Forgets which sets the events so far have matched.
    pub(super) fn begin_batch(&self) {
        self.batch.fetch_add(1 << HITS_BITS, Ordering::Relaxed);
    }

    /// Runs `f` on the indexed watchers that may want `event`. Only for the worker.
    pub(super) fn for_each_around(&self, event: &Event, mut f: impl FnMut(&Arc<Watcher>)) {
        let batch = self.batch.load(Ordering::Relaxed);
        self.for_each_set_around(event, |set| {
            let hits = set.hits.load(Ordering::Relaxed).max(batch);
            set.hits.store(hits + 1, Ordering::Relaxed);
            set.watchers.iter().for_each(&mut f);
        });
    }

    /// Those of them that form a crowd. The smallest sets are left alone, so a crowd on a prefix
    /// includes neither a watcher of one key below it, nor one of all keys.
    pub(super) fn crowd_around(&self, event: &Event, rule: CrowdRule) -> Vec<Arc<Watcher>> {
        let (mut total, mut sizes, mut crowd) = (0, Vec::new(), Vec::new());
        self.for_each_set_around(event, |set| total += set.watchers.len());
        if total <= rule.kept_max {
            return crowd;
        }
        self.for_each_set_around(event, |set| sizes.push(set.watchers.len()));
        sizes.sort_unstable();
        let mut room = rule.kept_max;
        let exceeds = |size: &usize| room.checked_sub(*size).map(|left| room = left).is_none();
        let Some(size_min) = sizes.into_iter().find(exceeds) else {
            return crowd;
        };
        let batch = self.batch.load(Ordering::Relaxed);
        self.for_each_set_around(event, |set| {
            let hits = set.hits.load(Ordering::Relaxed).saturating_sub(batch) as usize;
            if set.watchers.len() >= size_min && hits * total >= rule.visits_min {
                crowd.extend(set.watchers.iter().cloned());
            }
        });
        crowd
    }

    fn for_each_set_around(&self, event: &Event, mut f: impl FnMut(&WatcherSet)) {
        for index in &self.indexes[..=usize::from(event.kind != EventKind::Put)] {
            index.keys.with(&event.key, |set| f(set));
            index.ranges.read().for_each_around(&event.key, &mut f);
        }
    }

    fn index_of(&self, watcher: &Watcher) -> &Index {
        &self.indexes[usize::from(watcher.wish.no_put)]
    }

    /// Whether a watcher wants the previous pair of `event`. Adds its effort to `visits`.
    pub(super) fn wants_previous_of(&self, event: &Event, visits: &mut usize) -> bool {
        let mut is_wanted = false;
        let look = |set: &WatcherSet| {
            *visits += 1;
            if !is_wanted && set.previous_count > 0 {
                is_wanted = set.watchers.iter().any(|watcher| {
                    *visits += 1;
                    watcher.wish.previous && watcher.lets_through(event)
                });
            }
        };
        self.for_each_set_around(event, look);
        is_wanted
    }

    /// Runs `f` on every watcher.
    pub(super) fn for_each(&self, mut f: impl FnMut(&Arc<Watcher>)) {
        let shed = self.shed.lock();
        let mut visit = |set: &WatcherSet| set.watchers.iter().for_each(&mut f);
        visit(&shed);
        for index in &self.indexes {
            index.keys.for_each(|_, set| visit(set));
            index.ranges.read().for_each(&mut visit);
        }
    }

    /// Whether any watcher wants previous pairs.
    pub(super) fn wants_previous(&self) -> bool {
        self.previous_count.load(Ordering::Relaxed) > 0
    }

    /// Whether no watcher is left.
    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        let is_empty = |it: &Index| it.keys.is_empty() && it.ranges.read().is_empty();
        self.indexes.iter().all(is_empty)
            && self.shed.lock().watchers.is_empty()
            && !self.wants_previous()
    }
}

impl Index {
    fn insert(&self, watcher: &Arc<Watcher>) {
        match &watcher.wish.range {
            KeyRange::One(key) => self.keys.with_or_default(key, |set| set.insert(watcher)),
            range => self.ranges.write().value_or_default(range).insert(watcher),
        }
    }

    fn remove(&self, watcher: &Watcher) {
        match &watcher.wish.range {
            KeyRange::One(key) => self.keys.remove_if(key, |set| set.remove(watcher)),
            range => {
                let mut ranges = self.ranges.write();
                if ranges
                    .value_mut(range)
                    .is_some_and(|set| set.remove(watcher))
                {
                    ranges.remove(range);
                }
            }
        }
    }
}

impl WatcherSet {
    fn insert(&mut self, watcher: &Arc<Watcher>) {
        watcher
            .position
            .store(self.watchers.len(), Ordering::Relaxed);
        self.previous_count += usize::from(watcher.wish.previous);
        self.watchers.push(Arc::clone(watcher));
    }

    /// Removes `watcher`; true if the set is empty then.
    fn remove(&mut self, watcher: &Watcher) -> bool {
        let position = watcher.position.load(Ordering::Relaxed);
        let is_there = self
            .watchers
            .get(position)
            .is_some_and(|other| std::ptr::eq(Arc::as_ptr(other), watcher));
        debug_assert!(is_there, "a watcher is removed once, from its own set");
        if is_there {
            self.previous_count -= usize::from(watcher.wish.previous);
            self.watchers.swap_remove(position);
            if let Some(moved) = self.watchers.get(position) {
                moved.position.store(position, Ordering::Relaxed);
            }
        }
        self.watchers.is_empty()
    }
}
