//! A second, read-only handle of a redb file that is open, for the scrub.
//!
//! redb cannot bypass or clear its page cache, and its read-only mode refuses a
//! file that has a writer. So the scrub opens the file as a start after a crash
//! would, through this backend, which has no way to change it. On Linux it reads
//! with `O_DIRECT`, which neither uses nor fills the system's page cache.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use redb::{BackendError, StorageBackend};

/// Storage for redb that reads from the disk and never writes.
#[derive(Debug)]
pub(super) struct UncachedFile {
    buffered: File,
    /// `None` where the system or the file system has no direct I/O.
    direct: Option<File>,
}

impl UncachedFile {
    /// Opens `path` for reading.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self {
            buffered: File::open(path)?,
            direct: open_direct(path),
        })
    }
}

impl super::block_storage::BlockStorage for UncachedFile {}

impl StorageBackend for UncachedFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.buffered.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        if let Some(direct) = &self.direct {
            match read_aligned(direct, offset, out) {
                // Some file systems accept the flag and refuse the read.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => {}
                result => return Ok(result?),
            }
        }
        Ok(self.buffered.read_exact_at(out, offset)?)
    }

    fn set_len(&self, _: u64) -> Result<(), BackendError> {
        // On opening, redb resizes only a file that is empty or does not fit its header.
        let reason = "the file has been truncated";
        Err(io::Error::new(io::ErrorKind::ReadOnlyFilesystem, reason).into())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    /// An open rewrites the header and never reads it back, so that write is dropped. Any
    /// other fails.
    fn write(&self, offset: u64, _: &[u8]) -> Result<(), BackendError> {
        match offset {
            0 => Ok(()),
            _ => Err(io::Error::from(io::ErrorKind::ReadOnlyFilesystem).into()),
        }
    }
}

#[cfg(target_os = "linux")]
fn open_direct(path: &Path) -> Option<File> {
    use rustix::fs::{Mode, OFlags};
    let flags = OFlags::RDONLY | OFlags::DIRECT | OFlags::CLOEXEC;
    let opened = rustix::fs::open(path, flags, Mode::empty());
    opened.ok().map(File::from)
}

#[cfg(not(target_os = "linux"))]
fn open_direct(_: &Path) -> Option<File> {
    None
}

/// Reads whole pages into an aligned buffer, as direct I/O requires.
fn read_aligned(file: &File, offset: u64, out: &mut [u8]) -> io::Result<()> {
    let skipped = (offset % ALIGNMENT as u64) as usize;
    let length = (skipped + out.len()).next_multiple_of(ALIGNMENT);
    let mut buffer = vec![0; length + ALIGNMENT];
    let start = buffer.as_ptr().addr().wrapping_neg() % ALIGNMENT;
    let pages = &mut buffer[start..start + length];
    file.read_exact_at(pages, offset - skipped as u64)?;
    out.copy_from_slice(&pages[skipped..skipped + out.len()]);
    Ok(())
}

/// redb's page size, of which its file length is a multiple; enough for usual disks.
const ALIGNMENT: usize = 4096;
