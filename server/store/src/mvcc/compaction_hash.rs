//! The hash that a compaction takes before it removes anything.
//!
//! It is the HashKV of the compaction's revision under the previous compact
//! revision. The last ten are kept in memory and answer HashKV for their
//! revisions, so that the answer does not change with the compaction.
//! Source: etcd 3.7; golden values in the tests.

use std::ops::ControlFlow;

use parking_lot::RwLock;

use crate::backend;

use super::hash::{self, HashKv};
use super::tree_index::TreeIndex;
use super::{Error, record};

/// Hashes the records up to a compaction's revision, a bounded piece at a time.
#[derive(Debug)]
pub(super) struct CompactionHasher {
    /// The hash of the records below `next_main`.
    so_far: HashKv,
    next_main: i64,
}

impl CompactionHasher {
    /// For a compaction at `revision`. No record above `previous` may have been removed.
    pub(super) fn new(previous: i64, revision: i64) -> Self {
        let so_far = HashKv {
            hash: hash::empty(),
            compact_revision: previous,
            hash_revision: revision,
        };
        Self {
            so_far,
            next_main: 0,
        }
    }

    /// Hashes the next piece; returns the hash once it is complete.
    pub(super) fn step(
        &mut self,
        records: &backend::ReadTransaction,
        index: &RwLock<TreeIndex>,
    ) -> Result<Option<HashKv>, Error> {
        let (previous, last) = (self.so_far.compact_revision, self.so_far.hash_revision);
        let (mut bytes, mut is_complete) = (0, true);
        records.scan(self.next_main..=last, &mut |revision, encoded| {
            let is_new_main = revision.main != self.next_main;
            self.next_main = revision.main;
            if is_new_main && bytes >= STEP_BYTES {
                is_complete = false;
                return ControlFlow::Break(());
            }
            let turn = bytes / TURN_BYTES;
            bytes += encoded.len() + RECORD_COST_BYTES;
            if bytes / TURN_BYTES != turn {
                std::thread::yield_now();
            }
            let is_alive = || {
                let alive = index.read().alive_at(record::key_of(encoded), last);
                alive.is_some_and(|change| change.revision() == revision)
            };
            if revision.main > previous || is_alive() {
                let is_tombstone = record::is_tombstone(encoded);
                self.so_far.hash = hash::append(self.so_far.hash, revision, encoded, is_tombstone);
            }
            ControlFlow::Continue(())
        })?;
        Ok(is_complete.then_some(self.so_far))
    }
}

/// Hashes of compactions that are kept.
pub(super) const HASHES_KEPT: usize = 10;
/// Read per step: the installation of a snapshot may have to wait for one.
const STEP_BYTES: usize = 8 << 20;
/// Hashed before the processor is offered to other threads, about 0.1 ms: one that wakes
/// up for a put would otherwise wait for the end of this thread's time slice.
const TURN_BYTES: usize = 256 << 10;
/// Charged per record for its index lookup, so that a step of small records is short too.
const RECORD_COST_BYTES: usize = 256;
