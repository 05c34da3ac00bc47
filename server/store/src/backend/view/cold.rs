//! One state directory: an engine, and the block file beside it.
//!
//! Blocks, key rows and pages are blobs of any size; an engine sees them in parts
//! of at most 31 KB under one id. A cold store belongs to one state directory and
//! is shared by every view that knows its blocks; when a newer state replaced it
//! and the last such view is gone, it removes its directory.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use quoin_raft::storage::ReadTimer;

use super::block_cache::BlockCache;
use super::block_file::BlockFile;
use crate::backend::engine::block_storage::{Access, BLOCK_FILE, BlockStorage};
use crate::backend::engine::{ALLOCATOR_STATE, Change, Engine, EngineTable, OpenEngine, RowKey};
use crate::backend::error::{Error, READ_FAILED};
use crate::backend::format::block::{BLOCK_BYTES_MAX, BlockEntry, KeyRow};
use crate::backend::format::version::StateVersion;

/// One open state directory.
#[derive(Debug)]
pub(crate) struct ColdStore {
    /// `None` only while dropping.
    engine: Option<Arc<dyn Engine>>,
    /// Set before the first block is written or read, or never.
    file: OnceLock<BlockFile>,
    /// Shared with the store that these blocks were moved from.
    pub(super) cache: Arc<BlockCache>,
    /// Shared with the backend's other stores.
    pub(super) reads: Arc<ReadTimer>,
    path: PathBuf,
    /// Who made the engine, and removes it.
    opener: Arc<dyn OpenEngine>,
    /// Number of the state directory.
    pub(crate) generation: u64,
    is_obsolete: AtomicBool,
    /// The first thing that could not be read: the files are not to be trusted since.
    damage: Mutex<Option<Error>>,
    /// The damage of the files that these have replaced, until these have been read back.
    inherited_damage: Mutex<Option<Error>>,
    /// The reads that have met damage. It changes under the lock of `damage`.
    failures_count: AtomicU64,
}

impl ColdStore {
    /// Takes over an open engine.
    pub(crate) fn new(
        engine: Arc<dyn Engine>,
        opener: Arc<dyn OpenEngine>,
        path: PathBuf,
        generation: u64,
        cache_bytes_max: usize,
        reads: Arc<ReadTimer>,
    ) -> Self {
        let cache = Arc::new(BlockCache::new(cache_bytes_max));
        Self {
            engine: Some(engine),
            file: OnceLock::new(),
            cache,
            reads,
            path,
            opener,
            generation,
            is_obsolete: AtomicBool::new(false),
            damage: Mutex::default(),
            inherited_damage: Mutex::default(),
            failures_count: AtomicU64::new(0),
        }
    }

    /// The same store with the cache of another one that has the same blocks.
    pub(crate) fn with_cache_of(mut self, other: &Self) -> Self {
        self.cache = Arc::clone(&other.cache);
        self
    }

    /// A store that reads the last commit from disk; for use until the next write.
    ///
    /// # Errors
    ///
    /// The files cannot be opened, or are damaged.
    pub(crate) fn uncached(self: &Arc<Self>) -> Result<Arc<Self>, Error> {
        let opened = match self.opener.open_uncached(&self.path) {
            // Rebuilding it would read the whole file at once.
            Err(Error::Corrupt { table, .. })
                if table == ALLOCATOR_STATE && self.engine()?.may_lack_allocator_state() =>
            {
                None
            }
            opened => opened?,
        };
        let Some(engine) = opened else {
            return Ok(Arc::clone(self));
        };
        let (opener, path) = (Arc::clone(&self.opener), self.path.clone());
        let mut store = Self::new(
            engine,
            opener,
            path,
            self.generation,
            0,
            Arc::clone(&self.reads),
        );
        if let Some(file) = self.file() {
            store.file = file.reader(self.block_storage(Access::Uncached)?).into();
        }
        Ok(Arc::new(store))
    }

    /// The engine itself.
    ///
    /// # Errors
    ///
    /// Never while the store is in use.
    pub(crate) fn engine(&self) -> Result<&dyn Engine, Error> {
        self.engine.as_deref().ok_or(Error::Closed)
    }

    /// Where the engine lives.
    pub(crate) fn path(&self) -> &PathBuf {
        &self.path
    }

    /// Bytes that its files take.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.opener.disk_bytes(&self.path)
    }

    /// Why these files are not to be trusted.
    pub(crate) fn damage(&self) -> Option<Error> {
        let inherited = self.inherited_damage.lock().clone();
        self.own_damage().or(inherited)
    }

    /// The first damage that a read has met, or else the first read that the system refused.
    pub(crate) fn own_damage(&self) -> Option<Error> {
        self.damage.lock().clone()
    }

    /// The caller has read the whole state back from the disk, and found it intact. Fails if
    /// another reader has met damage since [`Self::failures_count`] gave `failures_before`.
    pub(crate) fn note_verified(&self, failures_before: u64) -> Result<(), Error> {
        let mut damage = self.damage.lock();
        damage.take_if(|_| self.failures_count() == failures_before);
        self.inherited_damage.lock().take();
        damage.clone().map_or(Ok(()), Err)
    }

    /// New files on the same disk are under suspicion until they have been read back.
    pub(crate) fn inherit_damage(&self, replaced: &Self) {
        let damage = replaced.damage().filter(|_| !self.opener.is_volatile());
        *self.inherited_damage.lock() = damage;
    }

    pub(crate) fn failures_count(&self) -> u64 {
        self.failures_count.load(Ordering::Relaxed)
    }

    /// Says whether the directory goes when this store does.
    pub(crate) fn set_obsolete(&self, is_obsolete: bool) {
        self.is_obsolete.store(is_obsolete, Ordering::Release);
    }

    /// The block file, unless the blocks are in the engine.
    pub(crate) fn file(&self) -> Option<&BlockFile> {
        self.file.get()
    }

    /// Whether a new state of this version would have a block file, which this one lacks.
    pub(crate) fn lacks_file_for(&self, version: StateVersion) -> bool {
        version == StateVersion::BlockFile && self.opener.has_block_files() && self.file().is_none()
    }

    /// Gives a store that has no block yet the format for states of this version.
    pub(crate) fn format_for(&self, version: StateVersion) -> Result<(), Error> {
        if self.lacks_file_for(version) {
            self.open_file(Access::Create)?;
        }
        Ok(())
    }

    /// Opens the block file, unless it is open.
    pub(super) fn open_file(&self, access: Access) -> Result<&BlockFile, Error> {
        if let Some(file) = self.file() {
            return Ok(file);
        }
        let file = BlockFile::new(self.block_storage(access)?, self.engine()?.cipher());
        Ok(self.file.get_or_init(|| file))
    }

    fn block_storage(&self, access: Access) -> Result<Box<dyn BlockStorage>, Error> {
        let opened = self.opener.block_storage(&self.path, access);
        opened.map_err(|error| match (error.kind(), access) {
            (io::ErrorKind::NotFound, Access::Open) => self.damaged_file("any", &error),
            _ => self.file_failed("open")(error),
        })
    }

    pub(super) fn file_failed(&self, operation: &'static str) -> impl FnOnce(io::Error) -> Error {
        move |error| Error::io(operation, self.path.join(BLOCK_FILE))(error)
    }

    pub(crate) fn damaged_file(&self, key: impl ToString, error: &io::Error) -> Error {
        self.unreadable(Error::Corrupt {
            path: self.path.join(BLOCK_FILE),
            table: EngineTable::Block.name(),
            key: key.to_string(),
            reason: match error.raw_os_error() {
                Some(_) if error.kind() != io::ErrorKind::NotFound => {
                    format!("{READ_FAILED}{error}")
                }
                _ => error.to_string(),
            },
        })
    }

    /// As [`Engine::commit`], with the blocks. Every change must have been handed to the engine.
    pub(crate) fn commit(&self, meta: &[u8]) -> Result<(), Error> {
        let synced = self.file().map_or(Ok(()), BlockFile::sync);
        synced.map_err(self.file_failed("sync"))?;
        self.engine()?.commit(meta)?;
        self.file().inspect(|file| file.note_committed());
        Ok(())
    }

    /// As [`Engine::write_behind`], for the file that has the blocks.
    pub(crate) fn write_behind(&self) -> Result<(), Error> {
        match self.file() {
            Some(file) => file.write_behind().map_err(self.file_failed("sync")),
            None => self.engine()?.write_behind(),
        }
    }

    /// As [`Engine::reclaim`], for all files.
    pub(crate) fn reclaim(&self) -> Result<(), Error> {
        self.punch_holes()?;
        if self.damage().is_some() {
            // A crash in the engine's compaction would leave files that it refuses as a whole.
            return Ok(());
        }
        self.engine()?.reclaim()
    }

    /// The part of [`Self::reclaim`] that needs no room on the volume.
    pub(crate) fn punch_holes(&self) -> Result<(), Error> {
        let shrunk = self.file().map_or(Ok(()), BlockFile::reclaim);
        shrunk.map_err(self.file_failed("shrink"))
    }

    /// The key row of a block.
    ///
    /// # Errors
    ///
    /// It could not be read or is corrupt.
    pub(crate) fn key_row(&self, entry: &BlockEntry) -> Result<KeyRow, Error> {
        let bytes = self.blob(EngineTable::KeyRow, entry.id, entry.key_row_bytes)?;
        KeyRow::parse(entry.id, bytes)
            .map_err(|reason| self.corrupt(EngineTable::KeyRow, entry.id, reason))
    }

    /// Forgets a block that was removed.
    pub(crate) fn forget(&self, id: u64) {
        self.cache.remove(id);
    }

    /// Calls `f` with every blob of a table, in order of ids.
    ///
    /// # Errors
    ///
    /// The table could not be read, or `f` failed.
    pub(crate) fn for_each_blob(
        &self,
        table: EngineTable,
        f: &mut dyn FnMut(u64, Bytes) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut current: Option<(u64, BytesMut)> = None;
        let mut next_part = 0;
        self.engine()?.scan(table, &mut |key, part| {
            let is_continued = current.as_ref().is_some_and(|(id, _)| *id == key.id);
            if key.part != if is_continued { next_part } else { 0 } {
                return Err(self.corrupt(table, key.id, "a part is missing"));
            }
            next_part = key.part + 1;
            match &mut current {
                Some((id, blob)) if *id == key.id => blob.extend_from_slice(part),
                _ => {
                    let complete = current.replace((key.id, BytesMut::from(part)));
                    if let Some((id, blob)) = complete {
                        f(id, blob.freeze())?;
                    }
                }
            }
            Ok(())
        })?;
        current.map_or(Ok(()), |(id, blob)| f(id, blob.freeze()))
    }

    /// The error for a blob that is not what was written.
    pub(crate) fn corrupt(&self, table: EngineTable, id: u64, reason: &str) -> Error {
        self.unreadable(Error::Corrupt {
            path: self.path.clone(),
            table: table.name(),
            key: id.to_string(),
            reason: reason.to_owned(),
        })
    }

    /// Remembers that something cannot be read.
    pub(crate) fn unreadable(&self, error: Error) -> Error {
        let mut damage = self.damage.lock();
        damage.take_if(|known| known.may_pass() && !error.may_pass());
        damage.get_or_insert_with(|| error.clone());
        self.failures_count.fetch_add(1, Ordering::Relaxed);
        error
    }

    /// The blob of this length, not verified.
    ///
    /// # Errors
    ///
    /// A part is missing or cannot be read.
    pub(crate) fn blob(&self, table: EngineTable, id: u64, bytes: u32) -> Result<Bytes, Error> {
        let engine = self.engine()?;
        let part = |part| {
            (self.reads.time(|| engine.read(table, RowKey { id, part })))
                .map_err(|error| self.unreadable(error))?
                .ok_or_else(|| self.corrupt(table, id, "a part is missing"))
        };
        let parts_count = parts_count(bytes as usize);
        if parts_count == 1 {
            return part(0);
        }
        let mut blob = BytesMut::with_capacity(bytes as usize);
        for number in 0..parts_count {
            blob.extend_from_slice(&part(number)?);
        }
        Ok(blob.freeze())
    }
}

impl Drop for ColdStore {
    fn drop(&mut self) {
        let files = (self.engine.take(), self.file.take());
        if !*self.is_obsolete.get_mut() {
            return;
        }
        let (opener, path) = (Arc::clone(&self.opener), self.path.clone());
        let remove = move || {
            // Closed before its files go.
            drop(files);
            if let Err(error) = opener.remove(&path)
                && error.kind() != io::ErrorKind::NotFound
            {
                // Harmless: the next start removes what CURRENT does not name.
                tracing::warn!(path = %path.display(), %error, "cannot remove old state");
            }
        };
        // The last view may end on the Raft thread, and removing gigabytes takes seconds.
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) if self.disk_bytes() > INLINE_REMOVAL_BYTES_MAX => {
                drop(runtime.spawn_blocking(remove));
            }
            _ => remove(),
        }
    }
}

/// The changes that store a blob.
pub(crate) fn put_blob(table: EngineTable, id: u64, blob: &Bytes, out: &mut Vec<Change>) {
    for part in 0..parts_count(blob.len()) {
        let start = part as usize * PART_BYTES_MAX;
        let end = (start + PART_BYTES_MAX).min(blob.len());
        out.push(Change::Put(
            table,
            RowKey { id, part },
            blob.slice(start..end),
        ));
    }
}

/// The changes that remove a blob of this length.
pub(crate) fn delete_blob(table: EngineTable, id: u64, bytes: u32, out: &mut Vec<Change>) {
    for part in 0..parts_count(bytes as usize) {
        out.push(Change::Delete(table, RowKey { id, part }));
    }
}

fn parts_count(bytes: usize) -> u32 {
    bytes.div_ceil(PART_BYTES_MAX).max(1) as u32
}

/// Files that a thread of a runtime removes itself: some milliseconds.
const INLINE_REMOVAL_BYTES_MAX: u64 = 16 << 20;
/// Largest value handed to an engine.
const PART_BYTES_MAX: usize = BLOCK_BYTES_MAX;
