//! Encryption at rest for any engine: a wrapper that seals the value of every row.
//!
//! Row keys are ids and stay plain. Each value is bound to its table and key, so it cannot be
//! read in another place. The meta row says whether a state is sealed: one from before encryption
//! was turned on opens unwrapped, and a move into a new engine converts it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quoin_raft::Cipher;

use super::block_storage::{Access, BlockStorage};
use super::{Change, Engine, EngineTable, OpenEngine, ROW_KEY_BYTES, RowKey, RowVisitor};
use crate::backend::{error::Error, format::meta::VERSION_SEALED};

const META_VERSION: [u8; 4] = VERSION_SEALED.to_le_bytes();
const META_CONTEXT: &[u8] = b"meta";

/// Makes sealed engines of the kind that `inner` makes.
#[derive(Debug)]
pub(in crate::backend) struct SealedOpener {
    pub(in crate::backend) inner: Arc<dyn OpenEngine>,
    pub(in crate::backend) cipher: Arc<dyn Cipher>,
}

#[derive(Debug)]
struct SealedEngine {
    inner: Arc<dyn Engine>,
    cipher: Arc<dyn Cipher>,
    directory: PathBuf,
}

impl SealedOpener {
    fn wrap(&self, inner: Arc<dyn Engine>, directory: &Path) -> Arc<dyn Engine> {
        Arc::new(SealedEngine {
            inner,
            cipher: Arc::clone(&self.cipher),
            directory: directory.to_owned(),
        })
    }

    fn wrap_if_sealed(
        &self,
        inner: Arc<dyn Engine>,
        directory: &Path,
    ) -> Result<Arc<dyn Engine>, Error> {
        Ok(match inner.meta()? {
            Some(meta) if meta.get(4..8) != Some(&META_VERSION) => inner,
            _ => self.wrap(inner, directory),
        })
    }
}

impl OpenEngine for SealedOpener {
    fn name(&self) -> &'static str {
        self.inner.name()
    }

    fn is_volatile(&self) -> bool {
        self.inner.is_volatile()
    }

    fn create(&self, directory: &Path) -> Result<Arc<dyn Engine>, Error> {
        Ok(self.wrap(self.inner.create(directory)?, directory))
    }

    fn open(&self, directory: &Path) -> Result<Arc<dyn Engine>, Error> {
        self.wrap_if_sealed(self.inner.open(directory)?, directory)
    }

    fn open_verified(&self, directory: &Path) -> Result<Arc<dyn Engine>, Error> {
        self.wrap_if_sealed(self.inner.open_verified(directory)?, directory)
    }

    fn open_uncached(&self, directory: &Path) -> Result<Option<Arc<dyn Engine>>, Error> {
        let inner = self.inner.open_uncached(directory)?;
        (inner.map(|inner| self.wrap_if_sealed(inner, directory))).transpose()
    }

    fn has_block_files(&self) -> bool {
        self.inner.has_block_files()
    }

    fn block_storage(&self, directory: &Path, access: Access) -> io::Result<Box<dyn BlockStorage>> {
        self.inner.block_storage(directory, access)
    }

    fn list(&self, root: &Path) -> io::Result<Vec<PathBuf>> {
        self.inner.list(root)
    }

    fn remove(&self, directory: &Path) -> io::Result<()> {
        self.inner.remove(directory)
    }

    fn disk_bytes(&self, directory: &Path) -> u64 {
        self.inner.disk_bytes(directory)
    }

    fn available_bytes(&self, root: &Path) -> io::Result<u64> {
        self.inner.available_bytes(root)
    }
}

impl SealedEngine {
    fn open_row(&self, table: EngineTable, key: RowKey, sealed: &[u8]) -> Result<Bytes, Error> {
        let opened = self.cipher.open(&context(table, key), sealed);
        opened.map_err(|reason| self.corrupt(table.name(), key.id.to_string(), reason))
    }

    fn corrupt(&self, table: &'static str, key: String, reason: &str) -> Error {
        Error::Corrupt {
            path: self.directory.clone(),
            table,
            key,
            reason: reason.to_owned(),
        }
    }
}

impl Engine for SealedEngine {
    fn write(&self, mut changes: Vec<Change>) -> Result<(), Error> {
        for change in &mut changes {
            if let Change::Put(table, key, value) = change {
                *value = self.cipher.seal(&context(*table, *key), value);
            }
        }
        self.inner.write(changes)
    }

    fn commit(&self, meta: &[u8]) -> Result<(), Error> {
        let body = [&META_VERSION[..], &self.cipher.seal(META_CONTEXT, meta)].concat();
        let checksum = crc32fast::hash(&body).to_le_bytes();
        self.inner.commit(&[&checksum[..], &body].concat())
    }

    fn settle(&self) -> Result<(), Error> {
        self.inner.settle()
    }

    fn write_behind(&self) -> Result<(), Error> {
        self.inner.write_behind()
    }

    fn meta(&self) -> Result<Option<Bytes>, Error> {
        let open = |row: Bytes| (self.cipher).open(META_CONTEXT, row.get(8..).unwrap_or_default());
        let opened = self.inner.meta()?.map(open).transpose();
        opened.map_err(|reason| self.corrupt("meta", "meta".to_owned(), reason))
    }

    fn read(&self, table: EngineTable, key: RowKey) -> Result<Option<Bytes>, Error> {
        let sealed = self.inner.read(table, key)?;
        (sealed.map(|sealed| self.open_row(table, key, &sealed))).transpose()
    }

    fn try_read_block(&self, key: RowKey) -> Option<Bytes> {
        let sealed = self.inner.try_read_block(key)?;
        self.open_row(EngineTable::Block, key, &sealed).ok()
    }

    fn scan(&self, table: EngineTable, visit: &mut RowVisitor<'_>) -> Result<(), Error> {
        self.inner.scan(table, &mut |key, sealed| {
            visit(key, &self.open_row(table, key, sealed)?)
        })
    }

    fn maintain(&self) -> Result<(), Error> {
        self.inner.maintain()
    }

    fn reclaim(&self) -> Result<(), Error> {
        self.inner.reclaim()
    }

    fn may_lack_allocator_state(&self) -> bool {
        self.inner.may_lack_allocator_state()
    }

    fn displaced_file(&self) -> Option<PathBuf> {
        self.inner.displaced_file()
    }

    fn stalling_file(&self) -> Option<PathBuf> {
        self.inner.stalling_file()
    }

    fn drop_caches(&self) -> Result<(), Error> {
        self.inner.drop_caches()
    }

    fn cipher(&self) -> Option<Arc<dyn Cipher>> {
        Some(Arc::clone(&self.cipher))
    }
}

fn context(table: EngineTable, key: RowKey) -> [u8; 1 + ROW_KEY_BYTES] {
    let mut context = [table as u8; 1 + ROW_KEY_BYTES];
    context[1..].copy_from_slice(&key.to_bytes());
    context
}
