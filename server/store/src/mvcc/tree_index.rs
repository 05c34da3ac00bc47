//! The ordered index: every key that has a stored change.
//!
//! It holds revisions, never values, and lives in memory alone: it is rebuilt
//! from the backend at start. It sits under one short-held lock. Writers take
//! it per change, walks and compaction per chunk of at most [`CHUNK_KEYS`]
//! keys, so nobody waits long. Changes of an entry not yet committed are
//! already in here: readers skip them, because they read at a revision.
//!
//! Invariant: what is readable at or above the revision of the last compaction
//! that ran over a key is never lost from its history.

use std::ops::{Bound, ControlFlow};

use parking_lot::RwLock;
use quoin_base::{key_range::KeyRange, revision::Revision};

use super::{
    count::RecentCounts,
    generation::Change,
    index_key::IndexKey,
    key_index::{Histories, KeyIndex},
    key_tree::{KeyTree, Step, Summary},
};

/// All keys in order.
#[derive(Debug, Default)]
pub(super) struct TreeIndex {
    keys: KeyTree,
    histories: Histories,
    recent_counts: RecentCounts,
    /// Main revision of the last write. Earlier revisions get no further changes.
    newest_main: i64,
}

impl TreeIndex {
    /// Records a put. Answers the new change and the put it replaces.
    pub(super) fn put(
        &mut self,
        key: &[u8],
        revision: Revision,
        leased: bool,
    ) -> (Change, Option<Change>) {
        let (mut change, mut replaced) = (Change::creation(revision, leased), None);
        self.keys.update(key, revision.main, |entry| {
            let Some(entry) = entry else {
                return Some(KeyIndex::new(change));
            };
            let previous = entry.newest();
            change = previous.next_put(revision, leased);
            replaced = (!previous.is_tombstone()).then_some(previous);
            entry.push(change, &mut self.histories);
            None
        });
        self.newest_main = revision.main;
        (change, replaced)
    }

    /// Records a deletion of a key that is alive. Answers the put it ends, or
    /// nothing if there was none; then nothing changed.
    pub(super) fn delete(&mut self, key: &[u8], revision: Revision) -> Option<Change> {
        let mut ended = None;
        self.keys.update(key, revision.main, |entry| {
            let entry = entry.filter(|entry| !entry.newest().is_tombstone())?;
            ended = Some(entry.newest());
            entry.push(Change::tombstone(revision), &mut self.histories);
            None
        });
        self.newest_main = revision.main;
        ended
    }

    /// Takes back the newest change of `key`, made by an entry that was not
    /// committed.
    pub(super) fn undo(&mut self, key: &[u8]) {
        let mut has_older = false;
        // The write has moved `stable_since` already, if it had to.
        self.keys.update(key, 0, |entry| {
            debug_assert!(entry.is_some(), "a key that was written is in the index");
            has_older = entry?.pop(&mut self.histories).is_some();
            None
        });
        if !has_older {
            self.keys.remove(key);
        }
        // The revisions of the entry will be written again.
        self.recent_counts = RecentCounts::default();
        self.newest_main = 0;
    }

    /// Takes over a stored change at start, in revision order.
    pub(super) fn restore(&mut self, key: &[u8], change: Change) {
        self.keys.update(key, change.main(), |entry| match entry {
            Some(entry) => {
                entry.push(change, &mut self.histories);
                None
            }
            None => Some(KeyIndex::new(change)),
        });
        self.newest_main = change.main();
    }

    /// The put of `key` that is alive at `main`.
    pub(super) fn alive_at(&self, key: &[u8], main: i64) -> Option<Change> {
        self.keys.entry(key)?.put_at(main, &self.histories)
    }

    /// The newest change of `key` up to `main`, which may be a deletion.
    pub(super) fn change_at(&self, key: &[u8], main: i64) -> Option<Change> {
        self.keys.entry(key)?.change_at(main, &self.histories)
    }

    /// Where counts at `main` are kept; `None` while that revision may still change.
    pub(super) fn recent_counts(&self, main: i64) -> Option<&RecentCounts> {
        (main < self.newest_main).then_some(&self.recent_counts)
    }

    /// Keys whose newest change is a put, uncommitted ones included.
    pub(super) fn alive_count(&self) -> usize {
        self.keys.summary().alive_count
    }

    /// Keys with any stored change.
    pub(super) fn keys_count(&self) -> usize {
        self.keys.summary().keys_count
    }

    /// Compacts up to `keys_max` keys after `cursor` and adds what is removed
    /// to `dead`. Answers the last key looked at while there are more.
    pub(super) fn compact_chunk(
        &mut self,
        cursor: Option<&[u8]>,
        compact_revision: i64,
        keys_max: usize,
        dead: &mut Vec<Revision>,
    ) -> Option<IndexKey> {
        let from = cursor.map_or(Bound::Unbounded, Bound::Excluded);
        let mut looked_at = 0;
        let mut gone: Vec<IndexKey> = Vec::new();
        let walked = self.keys.walk_mut(from, &mut |key, entry| {
            if !entry.compact(compact_revision, &mut self.histories, dead) {
                gone.push(key.clone());
            }
            looked_at += 1;
            if looked_at == keys_max {
                return ControlFlow::Break(key.clone());
            }
            ControlFlow::Continue(())
        });
        for key in gone {
            self.keys.remove(&key);
        }
        walked.break_value()
    }
}

/// Shows every key of `range` that is alive at `main` to `visit`, in order,
/// until it breaks. The lock is dropped between chunks.
pub(super) fn for_each_alive(
    index: &RwLock<TreeIndex>,
    range: &KeyRange,
    main: i64,
    mut visit: impl FnMut(&[u8], Change) -> ControlFlow<()>,
) {
    walk(index, range, is_empty_at(main), |step, histories| {
        if let Step::Key(key, entry) = step
            && let Some(put) = entry.put_at(main, histories)
        {
            visit(key, put)?;
        }
        ControlFlow::Continue(())
    });
}

/// Accepts subtrees that have no live key at `main`.
pub(super) fn is_empty_at(main: i64) -> impl Fn(&Summary) -> bool {
    move |summary| summary.alive_count == 0 && summary.stable_since <= main
}

/// Shows every entry of `range` to `visit`, in order, until it breaks. The lock
/// is dropped between chunks.
pub(super) fn for_each_key(
    index: &RwLock<TreeIndex>,
    range: &KeyRange,
    mut visit: impl FnMut(&[u8], &KeyIndex, &Histories) -> ControlFlow<()>,
) {
    let visit = |step: Step<'_>, histories: &_| match step {
        Step::Key(key, entry) => visit(key, entry, histories),
        Step::Subtree(_) => ControlFlow::Continue(()),
    };
    walk(index, range, |_| false, visit);
}

/// [`KeyTree::walk`] over `range`, dropping the lock after every [`CHUNK_KEYS`] keys.
pub(super) fn walk(
    index: &RwLock<TreeIndex>,
    range: &KeyRange,
    suffices: impl Fn(&Summary) -> bool,
    mut visit: impl FnMut(Step<'_>, &Histories) -> ControlFlow<()>,
) {
    if range.is_empty() {
        return;
    }
    let mut cursor: Option<IndexKey> = None;
    loop {
        let index = index.read();
        let from = (cursor.as_deref()).map_or(Bound::Included(range.start()), Bound::Excluded);
        let mut keys_left = CHUNK_KEYS;
        let mut visit_chunk = |step: Step<'_>| {
            visit(step, &index.histories).map_break(|()| None)?;
            if let Step::Key(key, _) = step {
                keys_left -= 1;
                if keys_left == 0 {
                    return ControlFlow::Break(Some(key.clone()));
                }
            }
            ControlFlow::Continue(())
        };
        let walked = (index.keys).walk((from, range.end_bound()), &suffices, &mut visit_chunk);
        cursor = walked.break_value().flatten();
        if cursor.is_none() {
            return;
        }
    }
}

/// Keys walked per lock hold: a few microseconds, short beside one apply.
pub(super) const CHUNK_KEYS: usize = 256;
