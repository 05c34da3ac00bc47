//! Reads of one version of everything, beside the writer.
//!
//! A clone costs one reference. It is `'static`, takes no lock that the writer
//! holds for longer than a push, and sees exactly the Raft entry after which it
//! was made, however long it lives. Holding one keeps the memory segments and
//! blocks of its time.

use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use quoin_base::revision::Revision;

use super::block_file::Wait;
use super::cold::ColdStore;
use super::read_view::View;
use super::scattered::RecordPlace;
use super::segment::HotRecord;
use crate::backend::error::Error;
use crate::backend::format::block::{BLOCK_BYTES_MAX, Block, BlockEntry};
use crate::backend::format::digest::Digest;
use crate::backend::format::layout::Slot;
use crate::backend::format::level::{IMPORTED_ROW, LEVEL_ROW, RELEASE_LEVEL, level_of};
use crate::backend::format::position::Applied;
use crate::backend::format::table::Table;

/// A pinned version of the backend.
#[derive(Debug, Clone)]
pub struct ReadTransaction {
    pub(crate) view: Arc<View>,
    /// Fail rather than wait for the disk.
    pub(super) in_memory: bool,
    /// Bytes that may still be fetched from the system's page cache if `in_memory`.
    fetches_left: Allowance,
    /// Whether scans put the blocks they read into the cache.
    fills_cache: bool,
    /// Whether single records are read from the files even if their blocks are cached.
    pub(crate) bypasses_cache: bool,
}

/// A count that goes down to zero; a clone has its own.
#[derive(Debug, Default)]
struct Allowance(AtomicUsize);

impl Allowance {
    fn take(&self, bytes: usize) -> bool {
        let order = Ordering::Relaxed;
        (self.0.try_update(order, order, |left| {
            left.checked_sub(bytes.max(FETCH_BYTES_MIN))
        }))
        .is_ok()
    }
}

impl Clone for Allowance {
    fn clone(&self) -> Self {
        Self(self.0.load(Ordering::Relaxed).into())
    }
}

impl ReadTransaction {
    pub(crate) fn new(view: Arc<View>) -> Self {
        Self {
            view,
            in_memory: false,
            fetches_left: Allowance::default(),
            fills_cache: true,
            bypasses_cache: false,
        }
    }

    /// The same version, but scans do not evict what other readers have cached.
    #[must_use]
    pub fn without_caching(mut self) -> Self {
        self.fills_cache = false;
        self
    }

    /// The same version, but reads of records fail with [`Error::NotInMemory`]
    /// where they would have to wait for the disk, or fetch more than a few blocks.
    #[must_use]
    pub fn in_memory(mut self) -> Self {
        self.in_memory = true;
        self.fetches_left = Allowance(FETCHED_BYTES_MAX.into());
        self
    }

    /// How `bytes` may be fetched.
    fn allow(&self, bytes: usize) -> Result<Wait, Error> {
        match self.in_memory {
            false => Ok(Wait::Allowed),
            true if self.fetches_left.take(bytes) => Ok(Wait::Never),
            true => Err(Error::NotInMemory),
        }
    }

    /// A record of the block `entry`, and that block if the record was not read alone. The caller
    /// may have found its `slot` already.
    fn cold_record(
        &self,
        cold: &ColdStore,
        entry: &BlockEntry,
        revision: Revision,
        slot: Option<Slot>,
    ) -> Result<(Option<Bytes>, Option<Block>), Error> {
        let of_block = |block: Block| (block.record(revision), Some(block));
        let fetch_block = || {
            let wait = self.allow((entry.block_bytes as usize).max(BLOCK_BYTES_MAX))?;
            cold.fetch_block(entry, wait).map(of_block)
        };
        if !self.bypasses_cache
            && let Some(block) = cold.cache.block(entry.id)
        {
            return Ok(of_block(block));
        }
        let Some(file) = cold.file() else {
            return fetch_block();
        };
        // The store has noted any damage, which may be in another record than this one.
        if !self.bypasses_cache
            && cold.cache.admits(entry.id, entry.block_bytes as usize)
            && let Ok(found) = fetch_block()
        {
            return Ok(found);
        }
        let fetch = |slot: Slot| cold.fetch_record(file, entry.id, slot, self.allow(slot.bytes)?);
        let slot = slot.or_else(|| file.slot(entry.id, revision));
        Ok((slot.map(fetch).transpose()?, None))
    }

    /// Whether the blocks are in a block file, from which records are read one at a time.
    pub fn has_block_file(&self) -> bool {
        let cold = self.view.directory.cold.as_ref();
        cold.is_some_and(|cold| cold.file().is_some())
    }

    /// Main revision of the store at this version.
    pub fn revision(&self) -> i64 {
        self.view.revision
    }

    /// Last Raft entry applied at this version.
    pub fn applied(&self) -> Option<Applied> {
        self.view.applied
    }

    /// Digest of everything applied at this version.
    pub fn digest(&self) -> Digest {
        self.view.digest
    }

    /// Raft membership at this version, opaque.
    pub fn membership(&self) -> Option<Bytes> {
        self.view.membership.clone()
    }

    /// The level of the formats that the cluster has finalized.
    pub fn level(&self) -> u32 {
        level_of(self.row(Table::Meta, LEVEL_ROW).as_deref())
    }

    /// Whether the cluster uses the formats of this release, so that no member can go back.
    pub fn is_finalized(&self) -> bool {
        self.level() >= RELEASE_LEVEL
    }

    /// Whether the log is known to have begun without the state of an earlier Quoin cluster.
    pub fn began_empty_or_imported(&self) -> bool {
        // A recovery copies the row, but begins its digest at a later index.
        let imported = self.row(Table::Meta, IMPORTED_ROW).unwrap_or_default();
        (self.digest().base).is_some_and(|base| base == 0 || imported[..] == base.to_be_bytes())
    }

    /// The encoded record named `revision`, `None` when there is none (any more).
    ///
    /// # Errors
    ///
    /// The block that holds it could not be read or is corrupt.
    pub fn record(&self, revision: Revision) -> Result<Option<Bytes>, Error> {
        if revision.main > self.view.revision {
            return Ok(None);
        }
        match self.view.segments.record(revision) {
            None => Ok(self.record_at(revision, None)?.0),
            hot => Ok(hot),
        }
    }

    /// A record in a block, whose `place` may be known, and the block's id if it was read alone.
    pub(super) fn record_at(
        &self,
        revision: Revision,
        place: Option<RecordPlace<'_>>,
    ) -> Result<(Option<Bytes>, Option<u64>), Error> {
        let (directory, (entry, slot)) = (&self.view.directory, place.unzip());
        debug_assert!(slot.is_none_or(|it| it.revision == revision));
        let entry = entry.or_else(|| directory.block_of(revision));
        let Some((cold, entry)) = directory.cold.as_deref().zip(entry) else {
            return Ok((None, None));
        };
        let (record, block) = self.cold_record(cold, entry, revision, slot)?;
        Ok((record, block.is_none().then_some(entry.id)))
    }

    /// The records named, in the order asked for; each block is fetched once.
    ///
    /// # Errors
    ///
    /// A block could not be read or is corrupt.
    pub fn records(&self, revisions: &[Revision]) -> Result<Vec<Option<Bytes>>, Error> {
        let mut records = vec![None; revisions.len()];
        let mut missing = Vec::new();
        for (revision, slot) in revisions.iter().zip(&mut records) {
            if revision.main > self.view.revision {
                continue;
            }
            *slot = self.view.segments.record(*revision);
            if slot.is_none() {
                missing.push((*revision, slot));
            }
        }
        missing.sort_by_key(|(revision, _)| *revision);
        let mut last: Option<(u64, Block)> = None;
        for (revision, slot) in missing {
            let Some((cold, entry)) = self.cold_block_of(revision) else {
                continue;
            };
            let (record, block) = match last.take() {
                Some((id, block)) if id == entry.id => (block.record(revision), Some(block)),
                _ => self.cold_record(cold, entry, revision, None)?,
            };
            (*slot, last) = (record, Some(entry.id).zip(block));
        }
        Ok(records)
    }

    /// Calls `f` for the records of these main revisions, in order, until it breaks.
    ///
    /// Records that compaction discarded may or may not still be among them.
    ///
    /// # Errors
    ///
    /// A block could not be read or is corrupt.
    pub fn scan(
        &self,
        mains: RangeInclusive<i64>,
        f: &mut dyn FnMut(Revision, &Bytes) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let after = Revision::new(mains.start().saturating_sub(1), i64::MAX);
        self.scan_after(after, *mains.end(), f)
    }

    /// Like [`Self::scan`], from behind `after` to the end of main revision `last_main`.
    ///
    /// # Errors
    ///
    /// A block could not be read or is corrupt.
    pub fn scan_after(
        &self,
        after: Revision,
        last_main: i64,
        f: &mut dyn FnMut(Revision, &Bytes) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let to = Revision::new(last_main, i64::MAX).min(self.view.last_revision());
        if self.scan_cold(after, to, f)?.is_break() {
            return Ok(());
        }
        let mut visit = |hot: &HotRecord| Ok(f(hot.revision, &hot.record()));
        self.view.segments.for_each_after(after, to, &mut visit)
    }

    /// Calls `f` for the records in memory, and for those of blocks worth about `bytes_max`, each
    /// with the number of records that it stands for. The chance of a block is proportional to its
    /// size, so a few large values are not missed. The block cache is left alone.
    ///
    /// # Errors
    ///
    /// A block could not be read or is corrupt.
    pub fn sample(&self, bytes_max: u64, f: &mut dyn FnMut(&[u8], f64)) -> Result<(), Error> {
        let (directory, hot) = (&self.view.directory, self.view.segments.first_revision());
        let is_cold = |revision| hot.is_none_or(|hot| revision < hot);
        let blocks = || directory.blocks().filter(|entry| is_cold(entry.first));
        let total_bytes: u64 = blocks().map(|entry| u64::from(entry.block_bytes)).sum();
        let step = match total_bytes > bytes_max {
            true => total_bytes / (bytes_max / BLOCK_BYTES_MAX as u64).max(1),
            false => 1,
        };
        let mut passed = 0;
        for entry in blocks() {
            let (before, bytes) = (passed / step, u64::from(entry.block_bytes));
            passed += bytes;
            if let (true, Some(cold)) = (passed / step > before, &directory.cold) {
                let weight = step.max(bytes) as f64 / bytes as f64;
                let block = cold.block_uncached(entry)?;
                let records = block.records().filter(|(revision, _)| is_cold(*revision));
                records.for_each(|(_, record)| f(&record, weight));
            }
        }
        let (after, to) = (Revision::ZERO, self.view.last_revision());
        self.view
            .segments
            .for_each_after(after, to, &mut |hot: &HotRecord| {
                f(&hot.record(), 1.0);
                Ok(ControlFlow::Continue(()))
            })
    }

    /// The part of a scan below the oldest record in memory.
    fn scan_cold(
        &self,
        after: Revision,
        to: Revision,
        f: &mut dyn FnMut(Revision, &Bytes) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, Error> {
        let Some(cold) = &self.view.directory.cold else {
            return Ok(ControlFlow::Continue(()));
        };
        let hot = self.view.segments.first_revision();
        let is_past = |revision| revision > to || hot.is_some_and(|hot| revision >= hot);
        for entry in self.view.directory.blocks_from(after) {
            if is_past(entry.first) {
                break;
            }
            let block = match cold.cache.block(entry.id) {
                Some(block) => block,
                None if self.fills_cache => cold.fetch_block(entry, Wait::Allowed)?,
                None => cold.block_uncached(entry)?,
            };
            for (revision, record) in block.records() {
                if is_past(revision) {
                    return Ok(ControlFlow::Continue(()));
                }
                if revision > after && f(revision, &record).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// The block that would hold `revision`, with the store to read it from.
    pub(super) fn cold_block_of(&self, revision: Revision) -> Option<(&ColdStore, &BlockEntry)> {
        let directory = &self.view.directory;
        Some((directory.cold.as_deref()?, directory.block_of(revision)?))
    }

    /// The value of one row of a small table.
    pub fn row(&self, table: Table, key: &[u8]) -> Option<Bytes> {
        self.view.tables.table(table).row(key)
    }

    /// All rows of a small table, in key order.
    pub fn rows(&self, table: Table) -> Vec<(Bytes, Bytes)> {
        self.view.tables.table(table).rows()
    }

    /// Number of rows of a small table.
    pub fn rows_count(&self, table: Table) -> usize {
        self.view.tables.table(table).rows_count()
    }
}

/// What an `in_memory` view fetches at most: about 0.1 ms of its thread.
const FETCHED_BYTES_MAX: usize = 8 * BLOCK_BYTES_MAX;
/// A system call costs as much as copying and checking this.
const FETCH_BYTES_MIN: usize = 2 << 10;
