//! Files and directories that are removed unless the work on them finishes.
//!
//! A signal runs no destructor, so every such path is also in one list of the process, which a
//! program empties with [`discard_unfinished`] before it ends by the signal.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use parking_lot::Mutex;

/// Another thread may create files in a directory while it is removed.
const REMOVAL_ATTEMPTS: usize = 8;

static PATHS: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// A file or directory that is removed when this is dropped, or by [`discard_unfinished`].
#[derive(Debug)]
#[must_use]
pub struct Unfinished {
    path: PathBuf,
}

impl Unfinished {
    /// Takes charge of `path`, which this process alone writes.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        PATHS.lock().push(path.clone());
        Self { path }
    }

    /// The file or directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Gives the work its final name. The list stays locked meanwhile, so a signal cannot leave a
    /// half-removed directory under that name.
    ///
    /// # Errors
    /// It cannot be renamed, and is removed.
    pub fn rename(self, to: &Path) -> io::Result<()> {
        let mut paths = PATHS.lock();
        let renamed = fs::rename(&self.path, to);
        if renamed.is_ok() {
            paths.retain(|path| *path != self.path);
        }
        drop(paths);
        renamed
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        let mut paths = PATHS.lock();
        if let Some(position) = paths.iter().position(|path| *path == self.path) {
            remove(&paths.swap_remove(position));
        }
    }
}

/// Removes all unfinished work, then calls `end`, which ends the process. Until `end` returns,
/// every thread that begins, finishes or drops such work waits.
pub fn discard_unfinished(end: impl FnOnce()) {
    let paths = PATHS.lock();
    paths.iter().for_each(|path| remove(path));
    end();
}

/// Errors are ignored: the next run removes or overwrites what is left.
fn remove(path: &Path) {
    if fs::remove_file(path).is_err() {
        let _ = (0..REMOVAL_ATTEMPTS).any(|_| fs::remove_dir_all(path).is_ok());
    }
}
