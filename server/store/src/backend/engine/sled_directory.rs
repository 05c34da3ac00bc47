//! A path that leads sled to its own directory, whatever is mounted over that meanwhile.
//!
//! sled creates, renames and removes files by their paths for as long as it is open, partly on its
//! own threads, where no anchor is checked. On Linux it gets the path of an open descriptor.

use std::fs::{File, TryLockError};
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quoin_raft::storage::{check_anchors, create_directory};

/// sled's threads end within milliseconds of its last handle, unless a disk hangs.
const RELEASE_WAIT_MAX: Duration = Duration::from_secs(10);
const RELEASE_POLL: Duration = Duration::from_millis(1);

/// The directory of one opening of a database. Drop it after the database's last handle.
pub(super) struct PinnedDirectory {
    path: PathBuf,
    /// `None` where the system has no `/proc`.
    descriptor: Option<File>,
}

impl PinnedDirectory {
    /// Creates `directory` if it is absent.
    pub(super) fn open(directory: &Path) -> io::Result<Self> {
        if !directory.is_dir() {
            create_directory(directory, 0o700)?;
        }
        let descriptor = File::open(directory)?;
        // After the opening, so that the descriptor cannot be that of a late volume.
        check_anchors(directory)?;
        let pinned = PathBuf::from(format!("/proc/self/fd/{}", descriptor.as_raw_fd()));
        Ok(match pinned.is_dir() {
            true => Self {
                path: pinned,
                descriptor: Some(descriptor),
            },
            false => Self {
                path: directory.to_owned(),
                descriptor: None,
            },
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for PinnedDirectory {
    /// The system reuses the number of a closed descriptor, so a thread of sled that still had the
    /// path would write elsewhere. sled unlocks the directory only after its last such write.
    fn drop(&mut self) {
        let Some(descriptor) = self.descriptor.take() else {
            return;
        };
        let deadline = Instant::now() + RELEASE_WAIT_MAX;
        while let Err(TryLockError::WouldBlock) = descriptor.try_lock() {
            if Instant::now() >= deadline {
                return std::mem::forget(descriptor);
            }
            std::thread::sleep(RELEASE_POLL);
        }
        // A child process that another thread is starting shares the descriptor, and so its lock.
        let _ = descriptor.unlock();
    }
}
