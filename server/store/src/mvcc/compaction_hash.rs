//! The hash that a compaction takes of the records that it finds.
//!
//! It is the HashKV of the compaction's revision under the previous compact
//! revision. The last ten are kept in memory and answer HashKV for their
//! revisions, so that the answer does not change with the compaction.
//! Source: etcd 3.7; golden values in the tests.
//!
//! The hash covers the records up to the previous compact revision that stay alive, and then all
//! newer ones. A compaction reads only the newer ones, and gets the checksums of the others from
//! the compaction before it. The first one after a start has none, and reads every record.
//! Of records in a block file it reads only the keys and the stored checksums.

use std::ops::ControlFlow;

use parking_lot::RwLock;
use quoin_base::revision::Revision;

use crate::backend;

use super::crc::Crc;
use super::hash::{self, HashKv};
use super::live_checksums::{LiveChecksums, PartialSum};
use super::tree_index::TreeIndex;
use super::{Error, record};

/// Takes the hash of one compaction in bounded pieces: `read_some` before anything is removed,
/// `forget` during the removal, and `finish_some` after it.
#[derive(Debug)]
pub(super) struct CompactionHasher {
    previous: i64,
    revision: i64,
    /// The records up to here need no reading any more.
    cursor: Revision,
    /// The records up to `previous` that are not known to be dead at `revision`.
    older: LiveChecksums,
    older_sum: PartialSum,
    /// The records after `previous` that are alive at `revision`.
    newer: LiveChecksums,
    /// Of all records after `previous`.
    newer_sum: Crc,
}

impl CompactionHasher {
    /// For a compaction at `revision`. No record above `previous` may have been removed.
    /// `known` is what the compaction at `previous` left, if it took its hash.
    pub(super) fn new(previous: i64, revision: i64, known: Option<LiveChecksums>) -> Self {
        Self {
            previous,
            revision,
            cursor: Revision::new(if known.is_some() { previous } else { -1 }, i64::MAX),
            older: known.unwrap_or_default(),
            older_sum: PartialSum::default(),
            newer: LiveChecksums::default(),
            newer_sum: Crc::default(),
        }
    }

    /// Reads the next records; true if there may be more.
    pub(super) fn read_some(
        &mut self,
        records: &backend::ReadTransaction,
        index: &RwLock<TreeIndex>,
    ) -> Result<bool, Error> {
        let mut bytes = 0;
        while self.read_checksums(records, index, &mut bytes)? {
            if bytes >= STEP_BYTES {
                return Ok(true);
            }
        }
        records.scan_after(self.cursor, self.revision, &mut |revision, encoded| {
            let is_tombstone = record::is_tombstone(encoded);
            let crc = hash::append(Crc::default(), revision, encoded, is_tombstone);
            self.add(
                revision,
                crc,
                (!is_tombstone).then(|| record::key_of(encoded)),
                index,
            );
            let turn = bytes / TURN_BYTES;
            bytes += encoded.len() + RECORD_COST_BYTES;
            if bytes / TURN_BYTES != turn {
                std::thread::yield_now();
            }
            match bytes < STEP_BYTES {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            }
        })?;
        Ok(bytes >= STEP_BYTES)
    }

    /// Notes that the compaction has removed these records.
    pub(super) fn forget(&mut self, dead: &[Revision]) {
        for revision in dead.iter().filter(|dead| dead.main <= self.previous) {
            self.older.remove(*revision);
        }
    }

    /// Once the hash is complete, returns it with the checksums for the next compaction.
    pub(super) fn finish_some(&mut self) -> Option<(HashKv, LiveChecksums)> {
        let older_sum = self.older.sum_some(&mut self.older_sum)?;
        let hash = HashKv {
            hash: hash::empty().concat(older_sum).concat(self.newer_sum).value,
            compact_revision: self.previous,
            hash_revision: self.revision,
        };
        self.older.append(&mut self.newer);
        Some((hash, std::mem::take(&mut self.older)))
    }

    /// Takes the records of the next block from their stored checksums; false if it has taken none.
    fn read_checksums(
        &mut self,
        records: &backend::ReadTransaction,
        index: &RwLock<TreeIndex>,
        bytes: &mut usize,
    ) -> Result<bool, Error> {
        let (after, turn) = (self.cursor, *bytes / TURN_BYTES);
        records.next_checksums(after, |info, value, length| {
            let revision = info.revision;
            if revision <= after || revision.main > self.revision {
                return;
            }
            let crc = match info.tombstone {
                true => hash::of_tombstone(revision, info.key),
                false => Crc::default().append(&revision.to_key()).concat(Crc {
                    value,
                    bytes: length as u64,
                }),
            };
            self.add(revision, crc, (!info.tombstone).then_some(info.key), index);
            *bytes += info.key.len() + 4 * RECORD_COST_BYTES;
        })?;
        if *bytes / TURN_BYTES != turn {
            std::thread::yield_now();
        }
        Ok(self.cursor > after)
    }

    /// `key` is `None` for a tombstone.
    fn add(&mut self, revision: Revision, crc: Crc, key: Option<&[u8]>, index: &RwLock<TreeIndex>) {
        self.cursor = revision;
        let live = if revision.main > self.previous {
            self.newer_sum = self.newer_sum.concat(crc);
            &mut self.newer
        } else {
            &mut self.older
        };
        let alive = key.and_then(|key| index.read().alive_at(key, self.revision));
        if alive.is_some_and(|change| change.revision() == revision) {
            live.push(revision, crc);
        }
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
