//! The sled engine (1.0 alpha 124), under the rules that make it safe.
//!
//! Measured and read in its source, see docs/decisions: all batches between two
//! flushes form one atomic epoch, so a checkpoint is any number of batches and
//! then `flush`; nothing else may flush (`flush_every_ms` is huge). One thread
//! writes: a batch beside a `remove` deadlocks. Deletes go through `remove`,
//! because batches leak emptied leaves. Reads are `get`; `range` leaks cache and
//! runs at recovery only. Written leaves are never evicted, so the database is
//! closed and reopened (recycled) after 128 MB written and after a scan.
//! Its settings file is created without fsync, so we sync it. An opening that is cut
//! short has the next one delete the database, and damage to its metadata can keep one
//! busy for ever, see `sled_metadata`. After any error a
//! second flush never returns: the handle is then leaked, never dropped, and
//! the process is expected to exit. Dropping flushes, so a handle with
//! uncommitted changes is leaked too, and any other ends in `Handles::close`.

use std::fs::File;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use sled::InlineArray;

use super::sled_directory::PinnedDirectory;
use super::state_directory::sync_directory;
use super::{
    Change, Engine, EngineTable, OpenEngine, ROW_KEY_BYTES, RowKey, RowVisitor, sled_leaves,
    sled_metadata,
};
use crate::backend::error::Error;

type Db = sled::Db<LEAF_FANOUT>;

/// Makes sled engines.
#[derive(Debug)]
pub(in crate::backend) struct SledOpener {
    /// Bytes of leaves that sled may keep in memory.
    pub(in crate::backend) cache_bytes_max: usize,
}

impl OpenEngine for SledOpener {
    fn name(&self) -> &'static str {
        NAME
    }

    fn create(&self, directory: &Path) -> Result<Arc<dyn Engine>, Error> {
        let engine = SledEngine::open(directory, self.cache_bytes_max)?;
        let cookie = directory.join("durability_cookie");
        File::open(&cookie)
            .and_then(|file| file.sync_all())
            .map_err(Error::io("sync", cookie))?;
        for name in ["slabs", "metadata"] {
            sync_directory(&directory.join(name))?;
        }
        sync_directory(directory)?;
        Ok(Arc::new(engine))
    }

    fn open(&self, directory: &Path) -> Result<Arc<dyn Engine>, Error> {
        Ok(Arc::new(SledEngine::open(directory, self.cache_bytes_max)?))
    }
}

/// Opens the database once the lock of its last life is released.
///
/// sled's flusher thread holds the lock on the files a moment longer than the
/// last handle lives, which a recycle or a restart inside one process meets.
/// Another process cannot hold it: the member's log is locked first.
fn open_once_released(settings: &sled::Config) -> std::io::Result<Db> {
    let deadline = Instant::now() + RELEASE_WAIT_MAX;
    loop {
        match settings.open() {
            Err(error)
                if error.kind() == std::io::ErrorKind::WouldBlock && Instant::now() < deadline =>
            {
                // There is no event to wait for: the lock is a file lock.
                std::thread::sleep(RELEASE_POLL);
            }
            other => return other,
        }
    }
}

struct SledEngine {
    directory: PathBuf,
    cache_bytes_max: usize,
    /// Shared by every call; taken exclusively to recycle. `None` when a recycle
    /// failed half way.
    handles: RwLock<Option<Handles>>,
    /// Bytes written since the database was opened.
    written_bytes: AtomicU64,
    /// Whether a scan has filled the cache since the database was opened.
    is_scanned: AtomicBool,
    /// Whether changes wait for a commit.
    is_dirty: AtomicBool,
    is_failed: AtomicBool,
}

/// Clones of one database: a clone may be sent to a thread but not shared.
struct Handles {
    idle: Mutex<Vec<Db>>,
    original: Mutex<Db>,
    metadata: Mutex<sled_metadata::FileWatch>,
    /// Last, so that it is dropped after the database.
    pinned: PinnedDirectory,
}

impl std::fmt::Debug for SledEngine {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("SledEngine")
            .field("directory", &self.directory)
            .finish_non_exhaustive()
    }
}

impl Handles {
    fn open(directory: &Path, cache_bytes_max: usize) -> Result<Self, Error> {
        // sled runs its flushes on rayon's global pool: one thread leaves the
        // other cores to apply and the log. Fails when the pool exists: fine.
        let _ = rayon::ThreadPoolBuilder::new()
            .num_threads(1)
            .thread_name(|_| "sled-io".to_owned())
            // rayon would abort. The thread that waits for the job's result panics in turn.
            .panic_handler(drop)
            .build_global();
        let pinned = PinnedDirectory::open(directory).map_err(failed("open"))?;
        let settings = sled::Config::new()
            .path(pinned.path())
            .cache_capacity_bytes(cache_bytes_max)
            .flush_every_ms(Some(FLUSH_NEVER_MS))
            .zstd_compression_level(ZSTD_LEVEL);
        sled_metadata::check_logs(&directory.join("metadata"))?;
        let metadata = pinned.path().join("metadata");
        sled_metadata::begin_opening(&metadata).map_err(failed("open"))?;
        sled_metadata::follow_snapshot(&metadata).map_err(failed("open"))?;
        let database = open_once_released(&settings).map_err(failed("open"))?;
        if let Err(error) = sled_metadata::end_opening(&metadata) {
            tracing::warn!(%error, "the next start cannot notice a missing log of sled");
        }
        Ok(Self {
            idle: Mutex::default(),
            original: Mutex::new(database),
            metadata: Mutex::default(),
            pinned,
        })
    }

    /// Closes a database without uncommitted changes, or leaks it after an error.
    ///
    /// sled's own thread flushes at the drop, and aborts the process if that fails. Even without
    /// changes a flush moves leaves to free slots, where it can meet damage or a full disk. So this
    /// thread flushes first, until no leaf is left to move.
    fn close(self) -> std::io::Result<()> {
        // Each clone defers the release of the slots that its flushes have vacated.
        drop(self.idle);
        let database = self.original.into_inner();
        let settle = || {
            for _ in 0..CLOSING_FLUSHES_MAX {
                if database.clone().flush()?.objects_flushed == 0 {
                    break;
                }
            }
            Ok(())
        };
        let settled = catch_unwind(AssertUnwindSafe(settle));
        let settled = settled.unwrap_or_else(|_| Err(std::io::Error::other("a flush panicked")));
        let in_drop_order = (database, self.pinned);
        settled.inspect_err(|_| std::mem::forget(in_drop_order))
    }

    fn take(&self) -> Db {
        self.idle
            .lock()
            .pop()
            .unwrap_or_else(|| self.original.lock().clone())
    }

    fn put_back(&self, database: Db) {
        self.idle.lock().push(database);
    }
}

impl SledEngine {
    fn open(directory: &Path, cache_bytes_max: usize) -> Result<Self, Error> {
        sled_leaves::check(directory)?;
        let handles = Handles::open(directory, cache_bytes_max)?;
        Ok(Self {
            directory: directory.to_owned(),
            cache_bytes_max,
            handles: RwLock::new(Some(handles)),
            written_bytes: AtomicU64::new(0),
            is_scanned: AtomicBool::new(false),
            is_dirty: AtomicBool::new(false),
            is_failed: AtomicBool::new(false),
        })
    }

    /// Runs `f` with a database handle of its own.
    fn with_database<T>(
        &self,
        operation: &'static str,
        f: impl FnOnce(&Db) -> std::io::Result<T>,
    ) -> Result<T, Error> {
        let guard = self.handles.read();
        let is_failed = self.is_failed.load(Ordering::Acquire);
        let Some(handles) = guard.as_ref().filter(|_| !is_failed) else {
            return Err(Error::Closed);
        };
        let database = handles.take();
        let result = f(&database);
        handles.put_back(database);
        result.map_err(failed(operation))
    }

    /// As `with_database`, for writing: an error is the end of this engine.
    fn with_writer<T>(
        &self,
        operation: &'static str,
        f: impl FnOnce(&Db) -> std::io::Result<T>,
    ) -> Result<T, Error> {
        let result = self.with_database(operation, f);
        if result.is_err() {
            self.is_failed.store(true, Ordering::Release);
        }
        result
    }

    /// Closes and reopens the database: the only way to get its memory back.
    fn recycle(&self) -> Result<(), Error> {
        // An opening runs the program `sync`, which waits for all disks of the machine, and
        // reads wait for the opening. So what can be written before is written before.
        rustix::fs::sync();
        let mut handles = self.handles.write();
        // Closed first: an open database holds the lock of the directory.
        handles
            .take()
            .map_or(Ok(()), Handles::close)
            .map_err(failed("close"))?;
        let opened = Handles::open(&self.directory, self.cache_bytes_max);
        *handles = Some(opened.inspect_err(|_| self.is_failed.store(true, Ordering::Release))?);
        self.written_bytes.store(0, Ordering::Relaxed);
        self.is_scanned.store(false, Ordering::Relaxed);
        Ok(())
    }
}

impl Drop for SledEngine {
    fn drop(&mut self) {
        let handles = self.handles.get_mut().take();
        if *self.is_dirty.get_mut() || *self.is_failed.get_mut() {
            // Dropping flushes: it would commit half a checkpoint, or hang.
            std::mem::forget(handles);
        } else if let Some(Err(error)) = handles.map(Handles::close) {
            let directory = self.directory.display();
            tracing::warn!(%error, %directory, "sled failed to close; its last commit stands");
        }
    }
}

impl Engine for SledEngine {
    fn write(&self, changes: Vec<Change>) -> Result<(), Error> {
        self.is_dirty.store(true, Ordering::Release);
        self.with_writer("write", |database| {
            let mut batch = sled::Batch::default();
            let mut deleted = Vec::new();
            let mut bytes = 0;
            for change in changes {
                match change {
                    Change::Put(table, key, value) => {
                        bytes += value.len() as u64;
                        batch.insert(row_key(table, key), InlineArray::from(value.as_ref()));
                    }
                    Change::Delete(table, key) => deleted.push(row_key(table, key)),
                }
            }
            database.apply_batch(batch)?;
            for key in deleted {
                database.remove(key)?;
            }
            self.written_bytes.fetch_add(bytes, Ordering::Relaxed);
            Ok(())
        })
    }

    fn commit(&self, meta: &[u8]) -> Result<(), Error> {
        self.is_dirty.store(true, Ordering::Release);
        self.with_writer("commit", |database| {
            let mut batch = sled::Batch::default();
            batch.insert(META_KEY, meta);
            database.apply_batch(batch)?;
            database.flush().map(drop)
        })?;
        self.is_dirty.store(false, Ordering::Release);
        Ok(())
    }

    fn meta(&self) -> Result<Option<Bytes>, Error> {
        self.with_database("read meta", |database| database.get(META_KEY))
            .map(to_bytes)
    }

    fn read(&self, table: EngineTable, key: RowKey) -> Result<Option<Bytes>, Error> {
        self.with_database("read", |database| database.get(row_key(table, key)))
            .map(to_bytes)
    }

    fn scan(&self, table: EngineTable, f: &mut RowVisitor<'_>) -> Result<(), Error> {
        self.is_scanned.store(true, Ordering::Relaxed);
        let rows = self.with_database("scan", |database| {
            Ok(database.range([table as u8]..[table as u8 + 1]))
        })?;
        for row in rows {
            let (key, value) = row.map_err(failed("scan"))?;
            let row_key = key.get(1..).and_then(RowKey::from_bytes);
            let row_key = row_key.ok_or_else(|| Error::Corrupt {
                path: self.directory.clone(),
                table: table.name(),
                key: format!("{key:02x?}"),
                reason: "not a row key".to_owned(),
            })?;
            f(row_key, &value)?;
        }
        Ok(())
    }

    fn maintain(&self) -> Result<(), Error> {
        let is_large = self.written_bytes.load(Ordering::Relaxed) > RECYCLE_BYTES;
        if is_large || self.is_scanned.load(Ordering::Relaxed) {
            return self.recycle();
        }
        Ok(())
    }

    fn reclaim(&self) -> Result<(), Error> {
        // sled reuses freed slots by itself while it flushes: a second flush
        // lets it move what the first one freed.
        self.with_writer("flush", |database| database.flush().map(drop))?;
        self.recycle()
    }

    fn displaced_file(&self) -> Option<PathBuf> {
        // During a recycle, sled's files are incomplete for a moment.
        let handles = self.handles.try_read()?;
        let mut watch = handles.as_ref()?.metadata.lock();
        watch.displaced(&self.directory.join("metadata"))
    }

    fn stalling_file(&self) -> Option<PathBuf> {
        sled_leaves::outdated_slab(&self.directory)
    }

    fn drop_caches(&self) -> Result<(), Error> {
        self.recycle()?;
        #[cfg(target_os = "linux")]
        evict_files(&self.directory.join("slabs"));
        Ok(())
    }
}

/// Drops the files of a directory from the system's page cache, as far as it agrees.
#[cfg(target_os = "linux")]
fn evict_files(directory: &Path) {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    for file in entries.flat_map(|entry| File::open(entry.path())) {
        let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
    }
}

/// All tables share sled's default tree, because a batch cannot span trees.
fn row_key(table: EngineTable, key: RowKey) -> [u8; 1 + ROW_KEY_BYTES] {
    let mut bytes = [table as u8; 1 + ROW_KEY_BYTES];
    bytes[1..].copy_from_slice(&key.to_bytes());
    bytes
}

fn to_bytes(value: Option<InlineArray>) -> Option<Bytes> {
    value.map(|value| Bytes::copy_from_slice(&value))
}

/// Wraps a sled error; for `map_err`.
fn failed(operation: &'static str) -> impl FnOnce(std::io::Error) -> Error {
    Error::engine(NAME, operation)
}

const NAME: &str = "sled";
/// Rows per leaf: a cold read fetches a leaf of at most 4 blocks.
const LEAF_FANOUT: usize = 4;
/// About thirty years. sled counts from the opening, whatever was flushed since, and its
/// own flush would make half a checkpoint durable.
const FLUSH_NEVER_MS: usize = 1_000_000_000_000;
/// As a rule the second flush finds nothing to move.
const CLOSING_FLUSHES_MAX: usize = 8;
/// The cheapest level; compression cannot be switched off.
const ZSTD_LEVEL: i32 = -1000;
/// Everything written stays in memory until the database is reopened.
const RECYCLE_BYTES: u64 = 128 << 20;
/// How long an open waits for the lock of the database's last life.
const RELEASE_WAIT_MAX: Duration = Duration::from_secs(10);
/// How often it looks.
const RELEASE_POLL: Duration = Duration::from_millis(2);
/// Sorts before all tables.
const META_KEY: &[u8] = &[0];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_opening_that_ended_before_the_next_log_was_there_loses_nothing() {
        let root = tempfile::tempdir().unwrap();
        let (whole, cut_short) = (root.path().join("whole"), root.path().join("cut-short"));
        let opener = SledOpener {
            cache_bytes_max: 1 << 20,
        };
        let engine = opener.create(&whole).unwrap();
        engine.commit(b"meta").unwrap();
        drop(engine);
        // Everything is in the snapshot now, and the log that follows it is empty.
        let engine = opener.open(&whole).unwrap();
        for part in ["", "slabs", "metadata"] {
            copy_without_logs(&whole.join(part), &cut_short.join(part));
        }
        drop(engine);
        sled_metadata::begin_opening(&cut_short.join("metadata")).unwrap();
        for _ in 0..3 {
            let engine = opener.open(&cut_short).unwrap();
            assert_eq!(engine.meta().unwrap().unwrap(), "meta");
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_directory_that_replaces_an_open_one_is_left_as_it_is() {
        let root = tempfile::tempdir().unwrap();
        let (state, hidden) = (root.path().join("state"), root.path().join("hidden"));
        let opener = SledOpener {
            cache_bytes_max: 1 << 20,
        };
        let engine = opener.create(&state).unwrap();
        std::fs::rename(&state, &hidden).unwrap();
        std::fs::create_dir_all(state.join("metadata")).unwrap();
        let logs = hidden.join("metadata").read_dir().unwrap().flatten();
        let mut logs = logs.filter(|it| it.file_name().as_encoded_bytes().starts_with(b"log_"));
        let first_log = logs.next().unwrap().path();
        // Until sled has begun a new log of its metadata, and its thread has compacted the first.
        let (mut ids, began) = (0.., Instant::now());
        while first_log.exists() {
            assert!(began.elapsed().as_secs() < 120, "the log was not compacted");
            let keys = ids.by_ref().take(2000).map(|id| RowKey { id, part: 0 });
            let rows = keys.map(|key| Change::Put(EngineTable::Block, key, Bytes::new()));
            engine.write(rows.collect()).unwrap();
            engine.commit(b"meta").unwrap();
        }
        drop(engine);

        assert_eq!(state.join("metadata").read_dir().unwrap().count(), 0);
        assert_eq!(
            opener.open(&hidden).unwrap().meta().unwrap().unwrap(),
            "meta"
        );
    }

    /// The listener keeps file descriptors for three engines.
    #[cfg(target_os = "linux")]
    #[test]
    fn an_engine_keeps_at_most_82_files_open() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path().canonicalize().unwrap();
        let opener = SledOpener {
            cache_bytes_max: 1 << 20,
        };
        let _engine = opener.create(&root.join("state")).unwrap();
        let open = std::fs::read_dir("/proc/self/fd").unwrap();
        let files = open.filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok());
        let count = files.filter(|file| file.starts_with(&root)).count();
        assert!((1..=82).contains(&count), "{count}");
    }

    fn copy_without_logs(from: &Path, to: &Path) {
        std::fs::create_dir_all(to).unwrap();
        for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
            let name = entry.file_name();
            let is_log = name.to_str().unwrap().starts_with("log_");
            if entry.file_type().unwrap().is_file() && !is_log {
                std::fs::copy(entry.path(), to.join(name)).unwrap();
            }
        }
    }
}
