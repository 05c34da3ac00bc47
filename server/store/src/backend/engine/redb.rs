//! The redb engine: one file per state directory.
//!
//! A checkpoint is one write transaction with `Durability::Immediate` and
//! `quick_repair` (without it, opening after a crash walks the whole file). The
//! file is created inside a state directory that nothing names yet (see
//! `state_directory`), which covers that redb's own creation is not atomic.
//! Reads open a short read transaction each; those that must not wait share one
//! between commits. `compact` needs the database for itself, so a reclaim stalls
//! cold reads; it runs on request only.

use std::fs::File;
use std::io;
use std::ops::{Deref, DerefMut};
use std::panic::resume_unwind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use quoin_base::contained;
use redb::{
    CompactionMode, Database, DatabaseError, Durability, ReadOnlyTable, ReadableDatabase,
    ReadableTable, TableDefinition, WriteTransaction,
};

use super::block_storage::{Access, BLOCK_FILE, BlockStorage, DiskFile};
use super::redb_nowait::{self, Failure, NowaitFile};
use super::redb_system::{self, Committer};
use super::redb_uncached::UncachedFile;
use super::state_directory::sync_directory;
use super::write_behind::WriteBehind;
use super::{
    ALLOCATOR_STATE, Change, Engine, EngineTable, OpenEngine, RowKey, RowVisitor, read_ahead,
};
use crate::backend::error::Error;

type Rows = TableDefinition<'static, &'static [u8], &'static [u8]>;

/// Makes redb engines.
#[derive(Debug)]
pub(in crate::backend) struct RedbOpener {
    /// Bytes of pages that redb may keep in memory.
    pub(in crate::backend) cache_bytes_max: usize,
}

impl OpenEngine for RedbOpener {
    fn name(&self) -> &'static str {
        NAME
    }

    fn create(&self, directory: &Path) -> Result<Arc<dyn Engine>, Error> {
        std::fs::create_dir_all(directory).map_err(Error::io("create", directory))?;
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false);
        let file = options.open(directory.join(FILE_NAME));
        let file = file.map_err(failed("create"))?;
        let behind = WriteBehind::new(file.try_clone().map_err(failed("create"))?);
        let mut engine = self.engine_on(file, false, "create")?.with_tables()?;
        engine.behind = Some(behind);
        sync_directory(directory)?;
        Ok(Arc::new(engine))
    }

    fn open(&self, directory: &Path) -> Result<Arc<dyn Engine>, Error> {
        self.open_file(directory, false)
    }

    fn open_verified(&self, directory: &Path) -> Result<Arc<dyn Engine>, Error> {
        self.open_file(directory, true)
    }

    fn has_block_files(&self) -> bool {
        true
    }

    fn block_storage(&self, directory: &Path, access: Access) -> io::Result<Box<dyn BlockStorage>> {
        Ok(match access {
            Access::Uncached => Box::new(UncachedFile::open(&directory.join(BLOCK_FILE))?),
            _ => Box::new(DiskFile::open(directory, access == Access::Create)?),
        })
    }

    fn open_uncached(&self, directory: &Path) -> Result<Option<Arc<dyn Engine>>, Error> {
        let path = directory.join(FILE_NAME);
        let uncached = || UncachedFile::open(&path).map_err(Error::io("open", &path));
        if redb_system::is_damaged(&Arc::new(uncached()?)).map_err(failed("open"))? {
            return Err(Error::Corrupt {
                path,
                table: "free pages",
                key: "any".to_owned(),
                reason: "checksum mismatch; the member's next start rebuilds that record"
                    .to_owned(),
            });
        }
        let file = uncached()?;
        let open = || {
            Database::builder()
                .set_cache_size(UNCACHED_CACHE_BYTES)
                .set_repair_callback(redb::RepairSession::abort)
                .create_with_backend(file)
        };
        match contain(&[], open)? {
            Err(DatabaseError::RepairAborted) => Err(Error::Corrupt {
                path: directory.join(FILE_NAME),
                table: ALLOCATOR_STATE,
                key: "any".to_owned(),
                reason: "redb would have to repair the file".to_owned(),
            }),
            opened => {
                let database = opened.map_err(failed("open"))?;
                Ok(Some(Arc::new(RedbEngine::new(database))))
            }
        }
    }
}

impl RedbOpener {
    /// Opens the file of the engine in `directory`.
    pub(super) fn existing_file(directory: &Path) -> Result<File, Error> {
        let path = directory.join(FILE_NAME);
        let file = File::options().read(true).write(true).open(&path);
        // `CURRENT` names a state only once its files are durable, so this is damage.
        let file = file.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => io::Error::new(
                io::ErrorKind::InvalidData,
                format!("{} is missing", path.display()),
            ),
            _ => error,
        });
        let file = file.map_err(failed("open"))?;
        if file.metadata().map_err(failed("open"))?.len() == 0 {
            // redb would make a new database of it.
            let empty = io::Error::new(io::ErrorKind::InvalidData, "the file is empty");
            return Err(failed("open")(empty));
        }
        Ok(file)
    }

    /// As `open` or `open_verified`, on other storage than a plain file.
    pub(super) fn open_on(
        &self,
        storage: impl redb::StorageBackend,
        verifies: bool,
    ) -> Result<Arc<dyn Engine>, Error> {
        let database = self.database_on(storage, verifies, "open")?;
        Ok(Arc::new(RedbEngine::new(database)))
    }

    fn open_file(&self, directory: &Path, verifies: bool) -> Result<Arc<dyn Engine>, Error> {
        let file = Self::existing_file(directory)?;
        let engine = self.engine_on(file, verifies, "open")?;
        engine.share_blocks();
        Ok(Arc::new(engine))
    }

    fn engine_on(
        &self,
        file: File,
        verifies: bool,
        operation: &'static str,
    ) -> Result<RedbEngine, Error> {
        let file = NowaitFile::new(file).map_err(failed(operation))?;
        let shared = (Arc::clone(&file.is_supported), Arc::clone(&file.committer));
        let mut engine = RedbEngine::new(self.database_on(file, verifies, operation)?);
        (engine.has_nowait, engine.committer) = shared;
        Ok(engine)
    }

    fn database_on(
        &self,
        storage: impl redb::StorageBackend,
        verifies: bool,
        operation: &'static str,
    ) -> Result<Database, Error> {
        let storage = redb_system::drop_if_damaged(storage).map_err(failed(operation))?;
        Database::builder()
            .set_cache_size(self.cache_bytes_max)
            .set_check_integrity_on_open(verifies)
            .create_with_backend(storage)
            .map_err(failed(operation))
    }
}

/// A redb engine on storage that a test or a simulation provides.
pub(in crate::backend) fn redb_on(
    storage: impl redb::StorageBackend,
    is_new: bool,
) -> Result<Arc<dyn Engine>, Error> {
    let database = Database::builder()
        .set_cache_size(1 << 20)
        .create_with_backend(storage)
        .map_err(failed("open"))?;
    let engine = if is_new {
        RedbEngine::new(database).with_tables()?
    } else {
        RedbEngine::new(database)
    };
    Ok(Arc::new(engine))
}

#[derive(Debug)]
struct RedbEngine {
    /// The blocks of the last commit, for `try_read_block`: beginning a transaction can
    /// wait for the writer. Absent during a commit, so that it keeps no page from reuse.
    blocks: RwLock<Option<ReadOnlyTable<&'static [u8], &'static [u8]>>>,
    /// Whether the storage is a `NowaitFile` that works.
    has_nowait: Arc<AtomicBool>,
    /// Shared with the storage, if that is a file.
    committer: Arc<Committer>,
    /// Shared by reads and the writer; taken exclusively by `reclaim`.
    database: RwLock<Open>,
    transaction: Mutex<Transaction>,
    /// Only for a new file, which may receive a snapshot.
    behind: Option<WriteBehind>,
    is_failed: AtomicBool,
    has_committed: AtomicBool,
}

/// A database that the engine takes out when it is dropped.
#[derive(Debug)]
struct Open(Option<Database>);

impl Deref for Open {
    type Target = Database;

    fn deref(&self) -> &Database {
        self.0.as_ref().expect("the engine is not dropped")
    }
}

impl DerefMut for Open {
    fn deref_mut(&mut self) -> &mut Database {
        self.0.as_mut().expect("the engine is not dropped")
    }
}

/// The changes since the last commit.
#[derive(Default)]
struct Transaction(Option<WriteTransaction>);

impl std::fmt::Debug for Transaction {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "Transaction(open: {})", self.0.is_some())
    }
}

impl RedbEngine {
    fn new(database: Database) -> Self {
        Self {
            blocks: RwLock::default(),
            has_nowait: Arc::default(),
            committer: Arc::default(),
            database: RwLock::new(Open(Some(database))),
            transaction: Mutex::default(),
            behind: None,
            is_failed: AtomicBool::new(false),
            has_committed: AtomicBool::new(false),
        }
    }

    /// A new engine: all tables exist afterwards, so that reads need no exception.
    fn with_tables(self) -> Result<Self, Error> {
        let transaction = self.begin()?;
        for definition in [BLOCKS, KEY_ROWS, PAGES, META] {
            transaction
                .open_table(definition)
                .map_err(failed("create a table"))?;
        }
        transaction.commit().map_err(failed("commit"))?;
        Ok(self)
    }

    /// Opens `blocks` at the last commit. If that fails, the next `read` reports why.
    fn share_blocks(&self) {
        if self.has_nowait.load(Ordering::Relaxed) {
            let database = self.database.read();
            let open = || database.begin_read().ok()?.open_table(BLOCKS).ok();
            let blocks = redb_nowait::alone(open).ok().flatten();
            *self.blocks.write() = blocks;
        }
    }

    fn begin(&self) -> Result<WriteTransaction, Error> {
        if self.is_failed.load(Ordering::Acquire) {
            return Err(Error::Closed);
        }
        let mut transaction = self
            .database
            .read()
            .begin_write()
            .map_err(failed("begin"))?;
        transaction
            .set_durability(Durability::Immediate)
            .map_err(failed("begin"))?;
        transaction.set_quick_repair(true);
        Ok(transaction)
    }

    /// Runs `f` on the open transaction; an error ends the engine's writing.
    fn with_transaction(
        &self,
        f: impl FnOnce(&WriteTransaction) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut slot = self.transaction.lock();
        let transaction = match &mut slot.0 {
            Some(transaction) => transaction,
            none => none.insert(self.begin()?),
        };
        let result = f(transaction);
        if result.is_err() {
            self.is_failed.store(true, Ordering::Release);
            slot.0 = None;
        }
        result
    }

    fn read_row(&self, rows: Rows, key: &[u8]) -> Result<Option<Bytes>, Error> {
        // Held for as long as the transaction: a compaction fails beside one.
        let database = self.database.read();
        let read = || {
            let transaction = database.begin_read().map_err(failed("read"))?;
            let table = transaction.open_table(rows).map_err(failed("read"))?;
            let value = table.get(key).map_err(failed("read"))?;
            Ok(value.map(|value| Bytes::copy_from_slice(value.value())))
        };
        contain(key, read)?
    }

    /// Runs every commit, because any of them may read the record of free pages.
    fn finish(&self, commit: impl FnOnce() -> Result<(), redb::Error>) -> Result<(), Error> {
        *self.blocks.write() = None;
        let result = self.committer.run(commit).map_err(failed("commit"));
        result.inspect_err(|_| self.is_failed.store(true, Ordering::Release))
    }

    fn finish_durably(&self, transaction: WriteTransaction) -> Result<(), Error> {
        self.finish(|| Ok(transaction.commit()?))?;
        self.has_committed.store(true, Ordering::Relaxed);
        self.share_blocks();
        Ok(())
    }
}

impl Drop for RedbEngine {
    fn drop(&mut self) {
        *self.blocks.get_mut() = None;
        self.transaction.get_mut().0 = None;
        let database = self.database.get_mut().0.take();
        // redb commits once more when it is dropped, unless its thread is unwinding.
        if *self.has_committed.get_mut() {
            self.committer.run(|| drop(database));
        } else {
            // There is nothing to save, and the caller may just have refused the file as damaged.
            let _ = contained::run(|| {
                let _database = database;
                resume_unwind(Box::new(()))
            });
        }
    }
}

impl Engine for RedbEngine {
    fn write(&self, changes: Vec<Change>) -> Result<(), Error> {
        self.with_transaction(|transaction| {
            let mut blocks = transaction.open_table(BLOCKS).map_err(failed("write"))?;
            let mut key_rows = transaction.open_table(KEY_ROWS).map_err(failed("write"))?;
            let mut pages = transaction.open_table(PAGES).map_err(failed("write"))?;
            let mut meta = transaction.open_table(META).map_err(failed("write"))?;
            for change in changes {
                let (table, key, value) = match &change {
                    Change::Put(table, key, value) => (table, key, Some(value)),
                    Change::Delete(table, key) => (table, key, None),
                };
                let rows = match table {
                    EngineTable::Block => &mut blocks,
                    EngineTable::KeyRow => &mut key_rows,
                    EngineTable::Page => &mut pages,
                    EngineTable::Inventory => &mut meta,
                };
                let key = key.to_bytes();
                match value {
                    Some(value) => rows.insert(key.as_slice(), value.as_ref()),
                    None => rows.remove(key.as_slice()),
                }
                .map_err(failed("write"))?;
            }
            Ok(())
        })
    }

    fn commit(&self, meta: &[u8]) -> Result<(), Error> {
        self.with_transaction(|transaction| {
            if let Some(behind) = &self.behind {
                behind.wait().map_err(failed("sync"))?;
            }
            let mut rows = transaction.open_table(META).map_err(failed("write meta"))?;
            rows.insert(META_KEY, meta).map_err(failed("write meta"))?;
            Ok(())
        })?;
        let Some(transaction) = self.transaction.lock().0.take() else {
            return Ok(());
        };
        self.finish_durably(transaction)
    }

    /// A commit without a sync computes the checksums of the buffered pages, so each is
    /// written once when it leaves the buffer.
    fn settle(&self) -> Result<(), Error> {
        let Some(mut transaction) = self.transaction.lock().0.take() else {
            return Ok(());
        };
        transaction.set_quick_repair(false);
        self.finish(|| {
            transaction.set_durability(Durability::None)?;
            Ok(transaction.commit()?)
        })
    }

    fn write_behind(&self) -> Result<(), Error> {
        match &self.behind {
            Some(behind) => self.with_transaction(|_| behind.start().map_err(failed("sync"))),
            None => Ok(()),
        }
    }

    fn meta(&self) -> Result<Option<Bytes>, Error> {
        self.read_row(META, META_KEY)
    }

    fn read(&self, table: EngineTable, key: RowKey) -> Result<Option<Bytes>, Error> {
        self.read_row(rows_of(table), &key.to_bytes())
    }

    fn try_read_block(&self, key: RowKey) -> Option<Bytes> {
        if !self.has_nowait.load(Ordering::Relaxed) {
            return None;
        }
        let blocks = self.blocks.try_read()?;
        redb_nowait::attempt(|| {
            let value = blocks.as_ref()?.get(key.to_bytes().as_slice()).ok()??;
            Some(Bytes::copy_from_slice(value.value()))
        })
    }

    fn scan(&self, table: EngineTable, f: &mut RowVisitor<'_>) -> Result<(), Error> {
        let database = self.database.read();
        let transaction = database.begin_read().map_err(failed("scan"))?;
        let rows = transaction
            .open_table(rows_of(table))
            .map_err(failed("scan"))?;
        read_ahead::beside_scan(&rows, || {
            for row in rows.iter().map_err(failed("scan"))? {
                let (key, value) = row.map_err(failed("scan"))?;
                let key = RowKey::from_bytes(key.value()).ok_or_else(|| Error::Corrupt {
                    path: FILE_NAME.into(),
                    table: table.name(),
                    key: format!("{:02x?}", key.value()),
                    reason: "not a row key".to_owned(),
                })?;
                f(key, value.value())?;
            }
            Ok(())
        })
    }

    fn may_lack_allocator_state(&self) -> bool {
        !self.has_committed.load(Ordering::Relaxed)
    }

    fn maintain(&self) -> Result<(), Error> {
        Ok(())
    }

    fn reclaim(&self) -> Result<(), Error> {
        *self.blocks.write() = None;
        let compact = || self.database.write().compact(CompactionMode::Balanced);
        self.committer.run(compact).map_err(failed("compact"))?;
        // redb's own commits lack `quick_repair`, and its walk after a crash refuses any damage.
        self.finish_durably(self.begin()?)
    }
}

/// Runs a read on the way to `key`. redb does not verify the pages that a read passes, and
/// panics at one that it cannot parse.
fn contain<T>(key: &[u8], read: impl FnOnce() -> T) -> Result<T, Error> {
    redb_nowait::alone(read).map_err(|failure| match failure {
        Failure::Io(error) => Error::engine(NAME, "read")(error),
        Failure::Panic(panic) => Error::Corrupt {
            path: FILE_NAME.into(),
            table: "redb page",
            key: format!("{key:02x?}"),
            reason: format!("redb cannot parse it: {panic}"),
        },
    })
}

fn rows_of(table: EngineTable) -> Rows {
    match table {
        EngineTable::Block => BLOCKS,
        EngineTable::KeyRow => KEY_ROWS,
        EngineTable::Page => PAGES,
        // Files of older releases have no other table for it.
        EngineTable::Inventory => META,
    }
}

/// Wraps a redb error; for `map_err`. redb names no cause of its errors, so the
/// system's answer is taken out of them.
fn failed<E: Into<redb::Error>>(operation: &'static str) -> impl FnOnce(E) -> Error {
    move |error| match error.into() {
        redb::Error::Io(error) => Error::engine(NAME, operation)(error),
        // Errors of the system's kind, so that they are not taken for damage.
        error @ redb::Error::PreviousIo => Error::engine(NAME, operation)(io::Error::other(error)),
        redb::Error::DatabaseAlreadyOpen => Error::engine(NAME, operation)(io::Error::new(
            io::ErrorKind::ResourceBusy,
            "another process has the state open; stop it, or give this member its own --data-dir",
        )),
        error => Error::engine(NAME, operation)(error),
    }
}

const NAME: &str = "redb";
pub(crate) const FILE_NAME: &str = "state.redb";
/// Holds the upper levels of the trees for the scrub; it starts empty.
const UNCACHED_CACHE_BYTES: usize = 1 << 20;
const BLOCKS: Rows = TableDefinition::new("block");
const KEY_ROWS: Rows = TableDefinition::new("key_row");
const PAGES: Rows = TableDefinition::new("page");
const META: Rows = TableDefinition::new("meta");
const META_KEY: &[u8] = b"meta";

#[cfg(test)]
#[path = "redb_tests.rs"]
mod tests;
