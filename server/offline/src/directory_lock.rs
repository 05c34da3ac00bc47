//! Keeps two runs of a tool from making the same directory.

use std::{fs::File, io, path::Path};

use rustix::fs::{FlockOperation, flock};

/// An exclusive lock on a directory, until it is dropped.
#[derive(Debug)]
pub(crate) struct DirectoryLock(File);

impl DirectoryLock {
    /// Opens `path` without locking it.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        File::open(path).map(Self)
    }

    /// Fails at once if another run holds the lock.
    pub(crate) fn take(&self) -> rustix::io::Result<()> {
        flock(&self.0, FlockOperation::NonBlockingLockExclusive)
    }
}

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        // A child that another thread has forked shares the lock until its `exec`.
        let _ = flock(&self.0, FlockOperation::Unlock);
    }
}
