//! Engines that ask a test before each call that writes, on a volume as full as it says.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

use super::Place;
use crate::backend::engine::block_storage::{Access, BlockStorage};
use crate::backend::engine::{Change, Engine, EngineTable, OpenEngine, RowKey, RowVisitor};
use crate::backend::{EngineKind, Error};

/// A call that writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Call {
    Write,
    Commit,
}

type Hook = Arc<dyn Fn(Call) -> Result<(), Error> + Send + Sync>;

/// Calls a hook before each writing call of the engines it creates once it is set.
pub(super) struct HookedOpener {
    /// What is behind it, without a hook.
    pub(super) inner: Arc<dyn OpenEngine>,
    hook: Mutex<Option<Hook>>,
    /// What the volume has free.
    pub(super) free_bytes: AtomicU64,
    /// Whether it cannot create an engine.
    pub(super) fails_creation: AtomicBool,
    /// Whether the engines it created cannot read.
    pub(super) fails_reads: Arc<AtomicBool>,
}

struct HookedEngine {
    inner: Arc<dyn Engine>,
    hook: Option<Hook>,
    fails_reads: Arc<AtomicBool>,
}

impl HookedOpener {
    pub(super) fn set(&self, hook: impl Fn(Call) -> Result<(), Error> + Send + Sync + 'static) {
        *self.hook.lock() = Some(Arc::new(hook));
    }
}

impl std::fmt::Debug for HookedOpener {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("HookedOpener")
    }
}

impl std::fmt::Debug for HookedEngine {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("HookedEngine")
    }
}

impl OpenEngine for HookedOpener {
    fn name(&self) -> &'static str {
        self.inner.name()
    }

    fn create(&self, directory: &Path) -> Result<Arc<dyn Engine>, Error> {
        if self.fails_creation.load(Ordering::Relaxed) {
            return Err(Error::io("create", directory)(io::Error::other(
                "a bad sector",
            )));
        }
        Ok(Arc::new(HookedEngine {
            inner: self.inner.create(directory)?,
            hook: self.hook.lock().clone(),
            fails_reads: Arc::clone(&self.fails_reads),
        }))
    }

    fn open(&self, directory: &Path) -> Result<Arc<dyn Engine>, Error> {
        self.inner.open(directory)
    }

    fn has_block_files(&self) -> bool {
        self.inner.has_block_files()
    }

    fn block_storage(&self, directory: &Path, access: Access) -> io::Result<Box<dyn BlockStorage>> {
        self.inner.block_storage(directory, access)
    }

    fn available_bytes(&self, _: &Path) -> io::Result<u64> {
        Ok(self.free_bytes.load(Ordering::Relaxed))
    }
}

impl HookedEngine {
    fn call(&self, call: Call) -> Result<(), Error> {
        self.hook.as_ref().map_or(Ok(()), |hook| hook(call))
    }
}

impl Engine for HookedEngine {
    fn write(&self, changes: Vec<Change>) -> Result<(), Error> {
        self.call(Call::Write)?;
        self.inner.write(changes)
    }

    fn commit(&self, meta: &[u8]) -> Result<(), Error> {
        self.call(Call::Commit)?;
        self.inner.commit(meta)
    }

    fn meta(&self) -> Result<Option<Bytes>, Error> {
        self.inner.meta()
    }

    fn read(&self, table: EngineTable, key: RowKey) -> Result<Option<Bytes>, Error> {
        if self.fails_reads.load(Ordering::Relaxed) {
            return Err(Error::engine("hooked", "read")(io::Error::other("bad")));
        }
        self.inner.read(table, key)
    }

    fn scan(&self, table: EngineTable, f: &mut RowVisitor<'_>) -> Result<(), Error> {
        self.inner.scan(table, f)
    }

    fn maintain(&self) -> Result<(), Error> {
        self.inner.maintain()
    }

    fn reclaim(&self) -> Result<(), Error> {
        self.inner.reclaim()
    }
}

/// A place whose engines can be hooked.
pub(super) fn hooked(kind: EngineKind) -> (Place, Arc<HookedOpener>) {
    let mut place = Place::new(kind);
    let opener = Arc::new(HookedOpener {
        inner: Arc::clone(&place.opener),
        hook: Mutex::default(),
        free_bytes: AtomicU64::new(u64::MAX),
        fails_creation: AtomicBool::new(false),
        fails_reads: Arc::default(),
    });
    place.opener = Arc::clone(&opener) as Arc<dyn OpenEngine>;
    (place, opener)
}
