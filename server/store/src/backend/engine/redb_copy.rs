//! A throw-away copy of a backend, whose redb files are sealed page by page.
//!
//! redb writes when it opens a file, so offline verbs work on a copy. Sealing rows would need the
//! file to be open first; sealing its pages does not. The layout is no format: the key dies with
//! the process, and nothing is synced.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use quoin_raft::Cipher;
use redb::{BackendError, StorageBackend};

use super::block_storage::{Access, BLOCK_FILE, BlockStorage};
use super::redb::{FILE_NAME, RedbOpener};
use super::{Engine, OpenEngine};
use crate::backend::Error;

/// redb's page size, of which the length of a sound file is a multiple.
const PAGE_BYTES: usize = 4096;

/// Writes the files of a copy, and opens it.
#[derive(Debug, Clone)]
pub struct SealedCopy {
    cipher: Arc<dyn Cipher>,
}

#[derive(Debug)]
struct Opener {
    copy: SealedCopy,
    redb: RedbOpener,
}

/// Page `n` is stored sealed in slot `n`. A slot of zeros is a page that was never written.
#[derive(Debug)]
struct SealedFile {
    /// Locked because a write of part of a page reads and rewrites its slot.
    file: Mutex<File>,
    cipher: Arc<dyn Cipher>,
    slot_bytes: u64,
    /// Where [`Write`] goes on.
    appended_bytes: u64,
}

impl SealedCopy {
    /// A copy whose pages `cipher` seals.
    pub fn new(cipher: Arc<dyn Cipher>) -> Self {
        Self { cipher }
    }

    /// Creates a file of the copy. It is sealed if it is redb's, or the block file.
    pub fn create_file(&self, path: &Path) -> io::Result<Box<dyn Write>> {
        let file = File::create_new(path)?;
        Ok(
            match path.ends_with(FILE_NAME) || path.ends_with(BLOCK_FILE) {
                true => Box::new(self.wrap(file)),
                false => Box::new(file),
            },
        )
    }

    /// Returns an opener for the copy's redb files.
    pub(in crate::backend) fn opener(&self, cache_bytes_max: usize) -> Arc<dyn OpenEngine> {
        Arc::new(Opener {
            copy: self.clone(),
            redb: RedbOpener { cache_bytes_max },
        })
    }

    fn wrap(&self, file: File) -> SealedFile {
        SealedFile {
            file: Mutex::new(file),
            slot_bytes: self.cipher.seal(&[], &[0; PAGE_BYTES]).len() as u64,
            cipher: Arc::clone(&self.cipher),
            appended_bytes: 0,
        }
    }
}

impl OpenEngine for Opener {
    fn name(&self) -> &'static str {
        self.redb.name()
    }

    fn create(&self, directory: &Path) -> Result<Arc<dyn Engine>, Error> {
        fs::create_dir_all(directory).map_err(Error::io("create", directory))?;
        let path = directory.join(FILE_NAME);
        let file = File::create_new(&path).map_err(Error::io("create", path))?;
        super::redb_on(self.copy.wrap(file), true)
    }

    fn has_block_files(&self) -> bool {
        true
    }

    fn block_storage(&self, directory: &Path, access: Access) -> io::Result<Box<dyn BlockStorage>> {
        let mut options = File::options();
        options
            .read(true)
            .write(true)
            .create_new(access == Access::Create);
        Ok(Box::new(
            self.copy.wrap(options.open(directory.join(BLOCK_FILE))?),
        ))
    }

    fn open(&self, directory: &Path) -> Result<Arc<dyn Engine>, Error> {
        let file = RedbOpener::existing_file(directory)?;
        self.redb.open_on(self.copy.wrap(file), false)
    }

    fn open_verified(&self, directory: &Path) -> Result<Arc<dyn Engine>, Error> {
        let file = RedbOpener::existing_file(directory)?;
        self.redb.open_on(self.copy.wrap(file), true)
    }
}

impl SealedFile {
    fn read_page(&self, file: &File, number: u64) -> io::Result<Vec<u8>> {
        let mut slot = vec![0; self.slot_bytes as usize];
        file.read_exact_at(&mut slot, number * self.slot_bytes)?;
        match self.cipher.open(&number.to_le_bytes(), &slot) {
            Ok(page) => Ok(page.into()),
            Err(_) if slot.iter().all(|byte| *byte == 0) => Ok(vec![0; PAGE_BYTES]),
            Err(reason) => Err(io::Error::other(reason)),
        }
    }

    fn write_at(&self, mut offset: u64, mut bytes: &[u8]) -> io::Result<()> {
        let file = self.file.lock();
        while !bytes.is_empty() {
            let (number, start) = locate(offset);
            let (piece, rest) = bytes.split_at(bytes.len().min(PAGE_BYTES - start));
            let at = number * self.slot_bytes;
            let mut page = match piece.len() < PAGE_BYTES && at < file.metadata()?.len() {
                true => self.read_page(&file, number)?,
                false => vec![0; PAGE_BYTES],
            };
            page[start..][..piece.len()].copy_from_slice(piece);
            file.write_all_at(&self.cipher.seal(&number.to_le_bytes(), &page), at)?;
            (offset, bytes) = (offset + piece.len() as u64, rest);
        }
        Ok(())
    }
}

impl Write for SealedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_at(self.appended_bytes, bytes)?;
        self.appended_bytes += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl BlockStorage for SealedFile {}

impl StorageBackend for SealedFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file.lock().metadata()?.len() / self.slot_bytes * PAGE_BYTES as u64)
    }

    fn read(&self, mut offset: u64, mut out: &mut [u8]) -> Result<(), BackendError> {
        let file = self.file.lock();
        while !out.is_empty() {
            let (number, start) = locate(offset);
            offset += out.write(&self.read_page(&file, number)?[start..])? as u64;
        }
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        let pages_count = length.div_ceil(PAGE_BYTES as u64);
        Ok(self.file.lock().set_len(pages_count * self.slot_bytes)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), BackendError> {
        Ok(self.write_at(offset, bytes)?)
    }
}

/// The page that holds `offset`, and the offset within it.
fn locate(offset: u64) -> (u64, usize) {
    let page_bytes = PAGE_BYTES as u64;
    (offset / page_bytes, (offset % page_bytes) as usize)
}
