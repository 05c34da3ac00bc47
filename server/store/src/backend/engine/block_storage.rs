//! The bytes below a block file: a file on disk, or a stand-in for one.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use redb::{BackendError, StorageBackend};

use super::page_cache::{is_miss, read_cached, will_need};
use super::read_around::ReadAround;
use super::write_behind::WriteBehind;

/// The block file's name in a state directory.
pub(crate) const BLOCK_FILE: &str = "blocks";

/// How a block file is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// The file is new, and its name is made durable.
    Create,
    Open,
    /// For the scrub: read-only, and past the page cache where that is possible.
    Uncached,
}

/// It extends redb's trait because the simulated, sealed and uncached files serve both.
pub(crate) trait BlockStorage: StorageBackend {
    /// Fills `out` if that needs no wait for the disk.
    fn try_read(&self, _offset: u64, _out: &mut [u8]) -> bool {
        false
    }

    /// As `read`, for a reader that does not go through the file in order.
    fn read_scattered(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        Ok(self.read(offset, out)?)
    }

    /// Starts a sync without waiting for it.
    fn write_behind(&self) -> io::Result<()> {
        Ok(())
    }

    /// Returns the space of an unused extent to the file system, if that can punch holes.
    fn discard(&self, _extent: Range<u64>) -> io::Result<()> {
        Ok(())
    }
}

/// A block file on disk.
#[derive(Debug)]
pub(super) struct DiskFile {
    file: File,
    behind: WriteBehind,
    /// Cleared when the file system turns out not to have reads that do not wait.
    has_nowait: AtomicBool,
    around: ReadAround,
}

impl DiskFile {
    pub(super) fn open(directory: &Path, is_new: bool) -> io::Result<Self> {
        let mut options = File::options();
        options
            .read(true)
            .write(true)
            .create_new(is_new)
            .mode(0o600);
        let file = options.open(directory.join(BLOCK_FILE))?;
        if is_new {
            file.sync_all()?;
            File::open(directory)?.sync_all()?;
        }
        Ok(Self {
            behind: WriteBehind::new(file.try_clone()?),
            file,
            has_nowait: AtomicBool::new(true),
            around: ReadAround::new(),
        })
    }
}

impl BlockStorage for DiskFile {
    fn try_read(&self, offset: u64, out: &mut [u8]) -> bool {
        if !self.has_nowait.load(Ordering::Relaxed) {
            return false;
        }
        let result = read_cached(&self.file, offset, out);
        if result.as_ref().is_err_and(|error| !is_miss(error)) {
            self.has_nowait.store(false, Ordering::Relaxed);
        }
        let is_hit = result.is_ok_and(|count| count == out.len());
        if is_hit {
            self.around.note_hit();
        }
        is_hit
    }

    fn read_scattered(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        if self.try_read(offset, out) {
            return Ok(());
        }
        if let Some(region) = self.around.note_miss(offset) {
            will_need(&self.file, region);
        }
        self.file.read_exact_at(out, offset)
    }

    fn write_behind(&self) -> io::Result<()> {
        self.behind.start()
    }

    #[cfg(target_os = "linux")]
    fn discard(&self, extent: Range<u64>) -> io::Result<()> {
        use rustix::fs::{FallocateFlags, fallocate};
        let mode = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        // After a refusal the extent keeps its space, and the next blocks reuse it.
        let _ = fallocate(&self.file, mode, extent.start, extent.end - extent.start);
        Ok(())
    }
}

impl StorageBackend for DiskFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.file.read_exact_at(out, offset)?)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        Ok(self.file.set_len(length)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.behind.wait()?;
        Ok(self.file.sync_data()?)
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), BackendError> {
        Ok(self.file.write_all_at(bytes, offset)?)
    }
}
