//! `Storage` on the real file system.
//!
//! Plain `pwrite` and `fdatasync`: for one serial writer direct I/O, `RWF_DSYNC`
//! and io_uring measured no better. The directory lock is `flock`, so that it
//! ends with the process however it ends.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{FlockOperation, flock};

use super::{LockGuard, Storage, StorageFile, check_anchors, volume_available_bytes};

/// The operating system's files.
#[derive(Clone, Copy, Debug, Default)]
pub struct FileStorage;

#[derive(Debug)]
struct OpenFile(File);

#[derive(Debug)]
pub(super) struct FileLock(pub(super) File);

impl Drop for FileLock {
    fn drop(&mut self) {
        // A child that another thread has forked shares the lock until its `exec`.
        let _ = flock(&self.0, FlockOperation::Unlock);
    }
}

impl Storage for FileStorage {
    fn available_bytes(&self, directory: &Path) -> Option<u64> {
        let available = volume_available_bytes(directory).ok();
        available.filter(|bytes| *bytes != u64::MAX)
    }

    fn create_directory(&self, directory: &Path) -> io::Result<()> {
        create_directory(directory, DIRECTORY_MODE)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn LockGuard>> {
        check_anchors(path)?;
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(FILE_MODE)
            .open(path)?;
        flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        Ok(Box::new(FileLock(file)))
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                names.push(entry.file_name().to_string_lossy().into_owned());
            }
        }
        Ok(names)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn StorageFile>> {
        check_anchors(path)?;
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .mode(FILE_MODE)
            .open(path)?;
        Ok(Arc::new(OpenFile(file)))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn StorageFile>> {
        check_anchors(path)?;
        Ok(Arc::new(OpenFile(
            OpenOptions::new().read(true).write(true).open(path)?,
        )))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        check_anchors(to)?;
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        check_anchors(path)?;
        fs::remove_file(path)
    }

    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        File::open(directory)?.sync_all()
    }
}

impl StorageFile for OpenFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        read_at(&self.0, offset, buffer)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn fill_at(&self, mut offset: u64, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let room = (FOLIO_BYTES - offset % FOLIO_BYTES) as usize;
            let (piece, rest) = bytes.split_at(room.min(bytes.len()));
            self.write_at(offset, piece)?;
            (offset, bytes) = (offset + piece.len() as u64, rest);
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn is_displaced(&self, path: &Path) -> bool {
        is_displaced(&self.0, path)
    }
}

/// Whether `path` no longer names `file`.
pub(super) fn is_displaced(file: &File, path: &Path) -> bool {
    match (file.metadata(), fs::metadata(path)) {
        (Ok(open), Ok(named)) => (open.dev(), open.ino()) != (named.dev(), named.ino()),
        (_, Err(error)) | (Err(error), _) => is_absent(&error),
    }
}

impl LockGuard for FileLock {}

/// Creates a directory and those above it with `mode`, so that they stay: a name is
/// durable once the directory that it is in was synced. One that is there is made
/// durable too: the process that created it may have been killed before that. Blocks.
///
/// # Errors
/// A directory cannot be created or synced. One that is there, in a place that is not
/// ours to read or that knows no syncs, is left to who made it.
pub fn create_directory(directory: &Path, mode: u32) -> io::Result<()> {
    check_anchors(directory)?;
    let above = directory.parent();
    let above = above.filter(|above| !above.as_os_str().is_empty());
    let sync_above = || File::open(above.unwrap_or(Path::new(".")))?.sync_all();
    if directory.is_dir() {
        return match sync_above() {
            Err(error) if is_no_place_of_ours(&error) => Ok(()),
            synced => synced,
        };
    }
    if let Some(above) = above.filter(|above| !above.is_dir()) {
        create_directory(above, mode)?;
    }
    match DirBuilder::new().mode(mode).create(directory) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        created => created?,
    }
    sync_above()
}

/// Renames a member's file or directory, and syncs the directories of both names. Blocks.
///
/// # Errors
/// The system's, or that of [`check_anchors`].
pub fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    FileStorage.rename(from, to)?;
    let left = from.parent().filter(|it| Some(*it) != to.parent());
    let mut parents = to.parent().into_iter().chain(left);
    parents.try_for_each(|parent| FileStorage.sync_directory(parent))
}

/// Removes a member's directory with all that it holds, if it exists. Blocks.
///
/// # Errors
/// The system's, or that of [`check_anchors`].
pub fn remove_tree(directory: &Path) -> io::Result<()> {
    check_anchors(directory)?;
    // NFS and FUSE drop the hidden name of an unlinked file a moment after it is closed.
    let mut pauses = [10, 100, 1000]
        .map(std::time::Duration::from_millis)
        .into_iter();
    loop {
        match fs::remove_dir_all(directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::DirectoryNotEmpty | io::ErrorKind::ResourceBusy
                ) =>
            {
                std::thread::sleep(pauses.next().ok_or(error)?);
                check_anchors(directory)?;
            }
            removed => return removed,
        }
    }
}

/// What a directory answers to a sync that is not ours to read, or on a volume that
/// nobody can write to, or that has no syncs of directories: a mount point may be there.
fn is_no_place_of_ours(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::PermissionDenied
            | io::ErrorKind::ReadOnlyFilesystem
            | io::ErrorKind::InvalidInput
            | io::ErrorKind::Unsupported
    )
}

/// Whether a failed `stat` says that the file is not there, as opposed to a refusal to tell.
pub fn is_absent(error: &io::Error) -> bool {
    use io::ErrorKind::{NotADirectory, NotFound, StaleNetworkFileHandle};
    matches!(
        error.kind(),
        NotFound | NotADirectory | StaleNetworkFileHandle
    )
}

/// Reads at `offset` until `buffer` is full or the file ends.
pub(super) fn read_at(file: &File, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
    let mut done = 0;
    while let Some(rest) = buffer.get_mut(done..).filter(|rest| !rest.is_empty()) {
        match file.read_at(rest, offset + done as u64) {
            Ok(0) => break,
            Ok(count) => done += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(done)
}

/// Linux makes a folio of the page cache as large as the write that creates it, and each later
/// append and sync goes through its whole folio.
const FOLIO_BYTES: u64 = 16 << 10;
/// The log has every value in it: nobody but its owner gets into the directory,
const DIRECTORY_MODE: u32 = 0o700;
/// nor reads a file in one that others made.
const FILE_MODE: u32 = 0o600;

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn directories_are_created_and_those_that_are_there_are_taken() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("one/two");
        for _ in 0..2 {
            create_directory(&path, 0o700).unwrap();
            assert!(path.is_dir());
        }
        // Directories above it that know no syncs, as of a volume mounted there.
        #[cfg(target_os = "linux")]
        create_directory(Path::new("/proc/self"), 0o700).unwrap();
    }

    #[test]
    fn what_is_stored_is_nobody_elses_to_read() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        let (file, lock) = (path.join("file"), path.join("lock"));
        FileStorage.create_directory(&path).unwrap();
        FileStorage.create(&file).unwrap();
        drop(FileStorage.lock(&lock).unwrap());
        for path in [path, file, lock] {
            let mode = fs::metadata(&path).unwrap().permissions().mode();
            assert_eq!(mode & 0o077, 0, "{}", path.display());
        }
    }
}
