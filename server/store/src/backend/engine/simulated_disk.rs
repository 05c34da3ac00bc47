//! Engines and files of a simulated member, on a disk that loses power.
//!
//! Either the real redb on a simulated file, or rows in memory whose commit is atomic
//! and durable when it returns. `CURRENT` lies on the simulated disk in both cases.
//! What a power loss leaves of that disk is `FaultyStorage`; rows in memory, being
//! durable, are handed on as they are. sled opens its own files and runs its own
//! threads, so it cannot be simulated.

use std::fmt;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quoin_raft::storage::{FaultyStorage, Storage, StorageFile};

use super::block_storage::{Access, BLOCK_FILE, BlockStorage};
use super::{Change, Engine, EngineTable, MemoryOpener, OpenEngine, RowKey, RowVisitor, redb_on};
use crate::backend::error::Error;

/// Which engine a simulated backend has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SimulatedEngine {
    /// Rows in memory; a commit is atomic.
    Memory,
    /// redb on a simulated file.
    Redb,
}

/// The disk of one simulated member.
#[derive(Clone, Debug)]
pub struct SimulatedDisk {
    engine: SimulatedEngine,
    storage: FaultyStorage,
    rows: Arc<MemoryOpener>,
}

impl SimulatedDisk {
    /// A disk without a state.
    pub fn new(engine: SimulatedEngine, storage: FaultyStorage) -> Self {
        Self {
            engine,
            storage,
            rows: Arc::new(MemoryOpener::durable()),
        }
    }

    /// The same after a power loss, which left `storage`.
    pub fn after_crash(&self, storage: FaultyStorage) -> Self {
        Self {
            storage,
            ..self.clone()
        }
    }

    /// A disk of its own with the same content, as far as it is not on `storage`.
    pub fn copy(&self, storage: FaultyStorage) -> Self {
        Self {
            engine: self.engine,
            storage,
            rows: Arc::new(self.rows.copy()),
        }
    }

    /// From now on every commit loses a row that it was given: a planted fault.
    pub fn lose_rows(&self) {
        self.rows.lose_rows();
    }

    pub(crate) fn files(&self) -> Arc<dyn Storage> {
        Arc::new(self.storage.clone())
    }

    pub(crate) fn opener(&self) -> Arc<dyn OpenEngine> {
        Arc::new(self.clone())
    }

    fn engine_on(&self, directory: &Path, is_new: bool) -> Result<Arc<dyn Engine>, Error> {
        let path = directory.join(FILE_NAME);
        let file = match is_new {
            true => self.storage.create(&path),
            false => self.storage.open(&path),
        };
        let file = file.map_err(Error::io("open", &path))?;
        let engine: Arc<dyn Engine> = match self.engine {
            SimulatedEngine::Redb => {
                let storage = self.storage.clone();
                redb_on(
                    RedbFile {
                        storage,
                        path,
                        file,
                    },
                    is_new,
                )?
            }
            SimulatedEngine::Memory => {
                let rows = match is_new {
                    true => self.rows.create(directory)?,
                    false => self.rows.open(directory)?,
                };
                Arc::new(RowsOnDisk { rows, file, path })
            }
        };
        if is_new {
            let synced = self.storage.sync_directory(directory);
            synced.map_err(Error::io("sync", directory))?;
        }
        Ok(engine)
    }
}

impl OpenEngine for SimulatedDisk {
    fn name(&self) -> &'static str {
        match self.engine {
            SimulatedEngine::Memory => "memory",
            SimulatedEngine::Redb => "redb",
        }
    }

    fn create(&self, directory: &Path) -> Result<Arc<dyn Engine>, Error> {
        self.engine_on(directory, true)
    }

    fn open(&self, directory: &Path) -> Result<Arc<dyn Engine>, Error> {
        self.engine_on(directory, false)
    }

    fn has_block_files(&self) -> bool {
        true
    }

    fn block_storage(&self, directory: &Path, access: Access) -> io::Result<Box<dyn BlockStorage>> {
        let (storage, path) = (self.storage.clone(), directory.join(BLOCK_FILE));
        if access == Access::Create {
            storage.create(&path)?;
            storage.sync_directory(directory)?;
        }
        let file = storage.open(&path)?;
        Ok(Box::new(RedbFile {
            storage,
            path,
            file,
        }))
    }

    fn list(&self, root: &Path) -> io::Result<Vec<PathBuf>> {
        let files = self.storage.paths().into_iter();
        let directories = files.filter_map(|file| file.parent().map(Path::to_path_buf));
        let mut below: Vec<_> = directories
            .filter(|directory| directory.parent() == Some(root))
            .collect();
        below.dedup();
        Ok(below)
    }

    fn remove(&self, directory: &Path) -> io::Result<()> {
        let remove = |name| match self.storage.remove(&directory.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        };
        [FILE_NAME, BLOCK_FILE].into_iter().try_for_each(remove)
    }

    fn disk_bytes(&self, directory: &Path) -> u64 {
        self.storage.length_of(&directory.join(FILE_NAME))
            + self.storage.length_of(&directory.join(BLOCK_FILE))
    }

    fn available_bytes(&self, _root: &Path) -> io::Result<u64> {
        Ok(self.storage.free_bytes())
    }
}

/// Rows in memory behind a file that is written and synced for each commit, so that
/// the disk can fail it.
#[derive(Debug)]
struct RowsOnDisk {
    rows: Arc<dyn Engine>,
    file: Arc<dyn StorageFile>,
    path: PathBuf,
}

impl Engine for RowsOnDisk {
    fn write(&self, changes: Vec<Change>) -> Result<(), Error> {
        self.rows.write(changes)
    }

    fn commit(&self, meta: &[u8]) -> Result<(), Error> {
        let written = self.file.write_at(0, b"commit");
        let synced = written.and_then(|()| self.file.sync_data());
        synced.map_err(Error::io("commit", &self.path))?;
        self.rows.commit(meta)
    }

    fn meta(&self) -> Result<Option<Bytes>, Error> {
        self.rows.meta()
    }

    fn read(&self, table: EngineTable, key: RowKey) -> Result<Option<Bytes>, Error> {
        self.rows.read(table, key)
    }

    fn scan(&self, table: EngineTable, f: &mut RowVisitor<'_>) -> Result<(), Error> {
        self.rows.scan(table, f)
    }

    fn maintain(&self) -> Result<(), Error> {
        Ok(())
    }

    fn reclaim(&self) -> Result<(), Error> {
        Ok(())
    }
}

/// The file under redb, or the block file.
struct RedbFile {
    storage: FaultyStorage,
    path: PathBuf,
    file: Arc<dyn StorageFile>,
}

impl fmt::Debug for RedbFile {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "RedbFile({})", self.path.display())
    }
}

impl BlockStorage for RedbFile {
    /// A hole reads as zeros, and like a write it may outlast a power loss in part.
    fn discard(&self, extent: Range<u64>) -> io::Result<()> {
        let zeros = vec![0; (extent.end - extent.start) as usize];
        self.file.write_at(extent.start, &zeros)
    }
}

impl redb::StorageBackend for RedbFile {
    fn len(&self) -> Result<u64, redb::BackendError> {
        Ok(self.file.length()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), redb::BackendError> {
        match self.file.read_at(offset, out)? {
            length if length == out.len() => Ok(()),
            _ => Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
        }
    }

    fn set_len(&self, length: u64) -> Result<(), redb::BackendError> {
        Ok(self.storage.set_length(&self.path, length)?)
    }

    fn sync_data(&self) -> Result<(), redb::BackendError> {
        Ok(self.file.sync_data()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), redb::BackendError> {
        Ok(self.file.write_at(offset, data)?)
    }
}

const FILE_NAME: &str = "state";
