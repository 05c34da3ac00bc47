//! Reads from redb that give up instead of waiting for the disk, or fail without closing it.
//!
//! Handing a read to another thread costs more than copying a block from the system's
//! page cache. Inside [`attempt`], this storage backend reads with `RWF_NOWAIT`, so the
//! thread that serves connections can try first. redb closes the database after any error
//! of its backend, so a read that would wait, or that fails inside [`alone`], leaves it by
//! unwinding; redb holds no exclusive lock and has changed nothing when it reads a page for a
//! read transaction.

use std::cell::{Cell, RefCell};
use std::fs::File;
use std::io;
use std::ops::Bound;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quoin_base::contained;
use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend};

use super::page_cache::{is_miss, read_cached, will_need};
use super::read_ahead::ReadAhead;
use super::redb_system::Committer;

thread_local! {
    static MUST_NOT_WAIT: Cell<bool> = const { Cell::new(false) };
    /// Inside [`alone`], how the reads have gone.
    static OUTCOME: RefCell<Option<io::Result<()>>> = const { RefCell::new(None) };
}

/// redb's own file backend, except for reads inside [`attempt`].
#[derive(Debug)]
pub(super) struct NowaitFile {
    backend: Arc<FileBackend>,
    file: File,
    ahead: ReadAhead,
    /// Cleared when the system or the file system turns out not to have such reads.
    pub(super) is_supported: Arc<AtomicBool>,
    pub(super) committer: Arc<Committer>,
}

/// Runs `read`; `None` if it would have waited for the disk, or redb panicked at a page.
pub(super) fn attempt<T>(read: impl FnOnce() -> Option<T>) -> Option<T> {
    MUST_NOT_WAIT.set(true);
    let result = contained::run(read);
    MUST_NOT_WAIT.set(false);
    result.ok().flatten()
}

/// Why [`alone`] has no result.
#[derive(Debug)]
pub(super) enum Failure {
    /// The system's answer to a read.
    Io(io::Error),
    /// redb's message about a page that it cannot parse.
    Panic(String),
}

/// Runs a read transaction whose failure leaves the database open for all others.
pub(super) fn alone<T>(read: impl FnOnce() -> T) -> Result<T, Failure> {
    let outer = OUTCOME.replace(Some(Ok(())));
    let result = contained::run(read);
    match OUTCOME.replace(outer) {
        Some(Err(error)) => Err(Failure::Io(error)),
        _ => result.map_err(Failure::Panic),
    }
}

impl NowaitFile {
    /// Takes over a file that is open for reading and writing.
    pub(super) fn new(file: File) -> io::Result<Self> {
        Ok(Self {
            backend: Arc::new(FileBackend::new(file.try_clone()?)),
            ahead: ReadAhead::default(),
            file,
            is_supported: Arc::new(AtomicBool::new(true)),
            committer: Arc::default(),
        })
    }
}

impl StorageBackend for NowaitFile {
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        if !MUST_NOT_WAIT.get() {
            self.committer.admit_read(&self.backend)?;
            if let Some(range) = self.ahead.after(offset, out.len()) {
                will_need(&self.file, range);
            }
            return match self.backend.read(offset, out) {
                Err(BackendError::Io(error)) if OUTCOME.with_borrow(Option::is_some) => {
                    OUTCOME.set(Some(Err(error)));
                    resume_unwind(Box::new(()))
                }
                result => result,
            };
        }
        match read_cached(&self.file, offset, out) {
            Ok(count) if count == out.len() => return Ok(()),
            Err(error) if !is_miss(&error) => {
                self.is_supported.store(false, Ordering::Relaxed);
            }
            _ => {}
        }
        // Unlike a panic, this does not call the panic hook.
        resume_unwind(Box::new(()))
    }

    fn len(&self) -> Result<u64, BackendError> {
        self.backend.len()
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.backend.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.backend.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.backend.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.backend.close()
    }

    fn try_lock_range(&self, start: Edge, end: Edge) -> Result<bool, BackendError> {
        self.backend.try_lock_range(start, end)
    }

    fn try_lock_shared_range(&self, start: Edge, end: Edge) -> Result<bool, BackendError> {
        self.backend.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Edge, end: Edge) -> Result<(), BackendError> {
        self.backend.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Edge, end: Edge) -> Result<(), BackendError> {
        self.backend.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Edge, end: Edge) -> Result<(), BackendError> {
        self.backend.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Edge, end: Edge) -> Result<bool, BackendError> {
        self.backend.query_lock_range(start, end)
    }
}

type Edge = Bound<u64>;
