//! Engines: who keeps blocks, key rows and pages on disk.
//!
//! An engine is asked for very little: to take changes, to make all of them
//! since the last commit durable in one atomic step together with one meta row,
//! to answer exact reads, and to list a table at recovery. Everything else
//! (versions, snapshots, garbage) is done once, above, for every engine.
//! `contract.rs` is the suite that every engine passes.

pub(crate) mod block_storage;
#[cfg(test)]
mod contract;
mod memory;
mod page_cache;
mod read_ahead;
mod read_around;
mod redb;
mod redb_copy;
mod redb_nowait;
mod redb_system;
mod redb_uncached;
mod removal;
mod sealed;
pub(crate) mod simulated_disk;
#[cfg(feature = "sled")]
mod sled;
#[cfg(feature = "sled")]
mod sled_directory;
#[cfg(feature = "sled")]
mod sled_leaves;
#[cfg(feature = "sled")]
mod sled_metadata;
pub(crate) mod state_directory;
mod write_behind;

use std::fmt::Debug;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quoin_base::config;
use quoin_raft::Cipher;

use self::block_storage::{Access, BlockStorage};
use super::engine::state_directory::disk_bytes;
use super::error::Error;

pub(super) use self::memory::MemoryOpener;
pub(super) use self::redb::redb_on;
pub(super) use self::redb::{FILE_NAME as REDB_FILE, RedbOpener};
pub use self::redb_copy::SealedCopy;
pub(super) use self::sealed::SealedOpener;
#[cfg(feature = "sled")]
pub(super) use self::sled::SledOpener;

/// Which engine keeps the blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum EngineKind {
    /// redb 4: one file, checksummed pages. The default.
    #[default]
    Redb,
    /// sled 1.0 alpha.
    Sled,
    /// Nothing survives the process: for tests.
    Memory,
}

impl From<config::Engine> for EngineKind {
    fn from(engine: config::Engine) -> Self {
        match engine {
            config::Engine::Sled => Self::Sled,
            config::Engine::Redb => Self::Redb,
            config::Engine::Memory => Self::Memory,
        }
    }
}

impl EngineKind {
    /// The kind that `--backend-engine` and directories call `name`.
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "sled" => Some(Self::Sled),
            "redb" => Some(Self::Redb),
            "memory" => Some(Self::Memory),
            _ => None,
        }
    }

    /// The name of the kind.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sled => "sled",
            Self::Redb => "redb",
            Self::Memory => "memory",
        }
    }

    /// How engines of this kind are created and opened.
    pub(super) fn opener(self, cache_bytes_max: usize) -> Result<Arc<dyn OpenEngine>, Error> {
        match self {
            #[cfg(feature = "sled")]
            Self::Sled => Ok(Arc::new(SledOpener { cache_bytes_max })),
            #[cfg(not(feature = "sled"))]
            Self::Sled => Err(Error::EngineMissing(self.name())),
            Self::Redb => Ok(Arc::new(RedbOpener { cache_bytes_max })),
            Self::Memory => Ok(Arc::new(MemoryOpener::default())),
        }
    }
}

/// What a row of an engine is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub(crate) enum EngineTable {
    /// Parts of blocks, or of their layouts if there is a block file.
    Block = 1,
    /// Parts of key rows.
    KeyRow = 2,
    /// Parts of pages of small tables.
    Page = 3,
    /// The one row that counts the others; it is read, never scanned.
    Inventory = 4,
}

impl EngineTable {
    /// The name used in errors and in engines that name tables.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Block => "block",
            Self::KeyRow => "key_row",
            Self::Page => "page",
            Self::Inventory => "inventory",
        }
    }
}

/// Key of an engine row: a blob's id and the number of the part, big-endian.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct RowKey {
    pub(in crate::backend) id: u64,
    pub(in crate::backend) part: u32,
}

impl RowKey {
    /// The byte form, ordered as the key.
    pub(super) fn to_bytes(self) -> [u8; ROW_KEY_BYTES] {
        let mut bytes = [0; ROW_KEY_BYTES];
        bytes[..8].copy_from_slice(&self.id.to_be_bytes());
        bytes[8..].copy_from_slice(&self.part.to_be_bytes());
        bytes
    }

    /// Reads the byte form; `None` when it is not one.
    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (id, part) = bytes.split_first_chunk()?;
        Some(Self {
            id: u64::from_be_bytes(*id),
            part: u32::from_be_bytes(part.try_into().ok()?),
        })
    }
}

/// One change of an engine row.
#[derive(Debug, Clone)]
pub(crate) enum Change {
    /// Sets a row.
    Put(EngineTable, RowKey, Bytes),
    /// Removes a row that exists.
    Delete(EngineTable, RowKey),
}

/// Takes the rows of a scan.
pub(super) type RowVisitor<'a> = dyn FnMut(RowKey, &[u8]) -> Result<(), Error> + 'a;

/// An open engine.
///
/// `write`, `commit`, `maintain` and `reclaim` are called by one thread at a
/// time; `read` by any number beside it. Whether a read sees changes that are
/// not committed is left open: nobody asks. After any error of a writing call
/// the engine takes no further write, and dropping it must not make uncommitted
/// changes durable.
pub(crate) trait Engine: Debug + Send + Sync {
    /// Adds to the changes of the next commit.
    fn write(&self, changes: Vec<Change>) -> Result<(), Error>;

    /// Makes all changes since the last commit and `meta` durable, atomically.
    fn commit(&self, meta: &[u8]) -> Result<(), Error>;

    /// Lets the engine finish the changes so far while it has them in memory. They may become
    /// durable without a commit, so this is only for a state that `CURRENT` does not name.
    fn settle(&self) -> Result<(), Error> {
        Ok(())
    }

    /// Starts writing settled changes to the disk without waiting, to shorten the next commit.
    fn write_behind(&self) -> Result<(), Error> {
        Ok(())
    }

    /// The meta row of the last commit.
    fn meta(&self) -> Result<Option<Bytes>, Error>;

    /// One committed row.
    fn read(&self, table: EngineTable, key: RowKey) -> Result<Option<Bytes>, Error>;

    /// A committed part of a block, if it can be had without waiting for the disk or for
    /// the writer. `None` says nothing about the row: ask `read`.
    fn try_read_block(&self, _key: RowKey) -> Option<Bytes> {
        None
    }

    /// All committed rows of a table, in key order.
    fn scan(&self, table: EngineTable, f: &mut RowVisitor<'_>) -> Result<(), Error>;

    /// Upkeep between two commits; short.
    fn maintain(&self) -> Result<(), Error>;

    /// Gives free space back to the system; may stall reads.
    fn reclaim(&self) -> Result<(), Error>;

    /// A file that is gone or is another one, among those that the engine itself replaces as it
    /// goes. `FileCheck` watches the others. Blocks.
    fn displaced_file(&self) -> Option<PathBuf> {
        None
    }

    /// A file whose content keeps a call from ever returning. May read from all files, and waits
    /// for no other call. Blocks.
    fn stalling_file(&self) -> Option<PathBuf> {
        None
    }

    /// Makes the next reads go to the disk, for engines without `OpenEngine::open_uncached`.
    /// Called by the writing thread between two commits; may stall reads.
    fn drop_caches(&self) -> Result<(), Error> {
        Ok(())
    }

    /// After a verified open, redb has no allocator state on disk until its next commit. Only
    /// then is it no damage that `OpenEngine::open_uncached` misses the [`ALLOCATOR_STATE`].
    fn may_lack_allocator_state(&self) -> bool {
        false
    }

    /// What encrypts the values of its rows on disk.
    fn cipher(&self) -> Option<Arc<dyn Cipher>> {
        None
    }
}

/// The table of an [`Error::Corrupt`] about a file that needs its engine's repair.
pub(crate) const ALLOCATOR_STATE: &str = "allocator state";

/// How engines of one kind come to be.
pub(crate) trait OpenEngine: Debug + Send + Sync {
    /// The name of the kind, as recorded in the directory.
    fn name(&self) -> &'static str;

    /// Whether nothing survives the process, so that nothing is recorded on disk.
    fn is_volatile(&self) -> bool {
        false
    }

    /// Makes an empty engine in `directory`, which does not exist yet.
    fn create(&self, directory: &Path) -> Result<Arc<dyn Engine>, Error>;

    /// Opens the engine that `create` made.
    fn open(&self, directory: &Path) -> Result<Arc<dyn Engine>, Error>;

    /// As `open`, and has the engine verify all of its files, if its reads do not verify
    /// what they meet. Takes as long as reading them.
    fn open_verified(&self, directory: &Path) -> Result<Arc<dyn Engine>, Error> {
        self.open(directory)
    }

    /// A second handle of an open engine, which reads its last commit from the disk and must
    /// be dropped before the next write; `None` if the engine has none to give.
    fn open_uncached(&self, _directory: &Path) -> Result<Option<Arc<dyn Engine>>, Error> {
        Ok(None)
    }

    /// Whether engines of this kind can have a block file beside them.
    fn has_block_files(&self) -> bool {
        false
    }

    /// The block file beside the engine in `directory`.
    fn block_storage(&self, _directory: &Path, _: Access) -> io::Result<Box<dyn BlockStorage>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// The directories of engines below `root`, whatever became of them.
    fn list(&self, root: &Path) -> io::Result<Vec<PathBuf>> {
        let entries = std::fs::read_dir(root)?;
        entries.map(|entry| Ok(entry?.path())).collect()
    }

    /// Removes an engine that is closed, and its directory.
    fn remove(&self, directory: &Path) -> io::Result<()> {
        removal::remove_gradually(directory)
    }

    /// Bytes that the engine in `directory` takes on disk.
    fn disk_bytes(&self, directory: &Path) -> u64 {
        disk_bytes(directory)
    }

    /// Bytes that the volume of `root` has free for us.
    fn available_bytes(&self, root: &Path) -> io::Result<u64> {
        quoin_raft::storage::volume_available_bytes(root)
    }
}

/// Length of a row key.
pub(super) const ROW_KEY_BYTES: usize = 12;
