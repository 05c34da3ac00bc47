//! Files and directories that are removed unless the work on them finishes.
//!
//! A signal runs no destructor, so every such path is also in one list of the process, which
//! [`discard_unfinished_on_signal`] works off.

use std::{
    fs, io,
    path::{Path, PathBuf},
    thread::sleep,
    time::Duration,
};

use parking_lot::Mutex;
use quoin_base::signals::Signals;

/// Another thread may create files in a directory while it is removed.
const REMOVAL_ATTEMPTS: usize = 8;
/// NFS and FUSE drop the hidden name of an unlinked file a moment after it is closed.
const REMOVAL_PAUSE: Duration = Duration::from_millis(20);

static PATHS: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// A file or directory that is removed when this is dropped, or on a signal.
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

/// From here on, SIGINT and SIGTERM remove all unfinished work, call `last_step`, and end the
/// process by that signal. Meanwhile a thread that begins, finishes or drops such work waits.
///
/// # Errors
/// The system refuses a handler or a thread.
pub fn discard_unfinished_on_signal(last_step: fn()) -> io::Result<()> {
    // The work may block the caller's runtime, so the signals get their own, and a thread.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()?;
    let mut signals = {
        let _context = runtime.enter();
        Signals::listen()?
    };
    let wait = move || {
        let signal = runtime.block_on(signals.next());
        let paths = PATHS.lock();
        paths.iter().for_each(|path| remove(path));
        last_step();
        signal.end_process()
    };
    std::thread::Builder::new().spawn(wait).map(drop)
}

/// Errors are ignored: the next run removes or overwrites what is left.
fn remove(path: &Path) {
    if fs::remove_file(path).is_err() {
        for _ in 0..REMOVAL_ATTEMPTS {
            match fs::remove_dir_all(path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => sleep(REMOVAL_PAUSE),
                _ => break,
            }
        }
    }
}
