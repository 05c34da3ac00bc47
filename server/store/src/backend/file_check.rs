//! Notices that the backend's files were deleted, moved or replaced while it is open.
//!
//! An engine goes on writing to files that have lost their names, and the next start finds none
//! of it. The check remembers the inodes of each state directory when it first sees it.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::checkpoint::thread::Stop;
use super::engine::state_directory::CURRENT;
use super::engine::{EngineKind, REDB_FILE, block_storage::BLOCK_FILE};
use super::error::Error;
use super::handle::Backend;

/// After a read or a step has taken so long, the engine looks for the cause in its files.
const STALL_MIN: Duration = Duration::from_secs(2);
/// The cause may be a slow disk, so a search is followed by nine times its duration without one.
const IDLE_PARTS: u32 = 9;

/// Checks one backend again and again.
#[derive(Debug)]
pub struct FileCheck {
    backend: Backend,
    /// The number of the state directory that `paths` describes.
    generation: Option<u64>,
    /// What must exist, with the inode for a file that the engine never replaces.
    paths: Vec<(PathBuf, Option<u64>)>,
    /// The disk blocks of each of `paths` at the last check.
    blocks_counts: Vec<u64>,
    /// The earliest time for the next search for the cause of a stall.
    search_due: Instant,
}

impl FileCheck {
    /// A check of the files of `backend`.
    pub fn new(backend: Backend) -> Self {
        Self {
            paths: vec![(backend.shared().state.root().to_owned(), None)],
            generation: None,
            blocks_counts: Vec::new(),
            search_due: Instant::now(),
            backend,
        }
    }

    /// Fails the backend if a file is gone. There is no last checkpoint then, because the paths
    /// may name another state. Blocks.
    pub fn run(&mut self) {
        if let Some(path) = self.displaced().or_else(|| self.stalling()) {
            let shared = self.backend.shared();
            shared.failure.send_replace(Some(Error::Displaced { path }));
            shared.order_stop(Stop::AsIs);
        } else if self.has_shrunk() {
            self.backend.shared().order_scrub();
        }
    }

    /// A file that an older copy has overwritten in place, so that a call of the engine never ends.
    fn stalling(&mut self) -> Option<PathBuf> {
        let began = Instant::now();
        if began < self.search_due || self.backend.step_timer()() < STALL_MIN {
            return None;
        }
        let cold = self.backend.shared().view.load().directory.cold.clone()?;
        let found = cold.engine().ok()?.stalling_file();
        self.search_due = Instant::now() + STALL_MIN.max(began.elapsed() * IDLE_PARTS);
        found
    }

    /// Whether a file may have been truncated. An engine reads from its cache and would not notice.
    /// It also gives space back itself, so only a scrub can tell.
    fn has_shrunk(&mut self) -> bool {
        let count = |path| fs::metadata(path).map_or(0, |it| it.blocks());
        let counts = Vec::from_iter(self.paths.iter().map(|it| count(&it.0)));
        let before = std::mem::replace(&mut self.blocks_counts, counts);
        std::iter::zip(&self.blocks_counts, before).any(|(now, before)| 2 * now < before)
    }

    fn displaced(&mut self) -> Option<PathBuf> {
        let shared = self.backend.shared();
        if shared.opener.is_volatile() {
            return None;
        }
        // While this is held, the backend itself does not remove the state directory.
        let cold = shared.view.load().directory.cold.clone();
        let unseen = (cold.as_ref()).filter(|cold| Some(cold.generation) != self.generation);
        if let Some(cold) = unseen {
            self.paths.truncate(1);
            self.blocks_counts.clear();
            self.paths.push((shared.state.root().join(CURRENT), None));
            // The listing misses a file that was deleted before it.
            let is_redb = shared.config.engine == EngineKind::Redb;
            let names = [
                is_redb.then_some(REDB_FILE),
                cold.file().and(Some(BLOCK_FILE)),
            ];
            let names = names.into_iter().flatten();
            self.paths
                .extend(names.map(|it| (cold.path().join(it), None)));
            // Without a free descriptor the listing fails, and the next check repeats it.
            let listed = list(cold.path(), &mut self.paths);
            self.generation = listed.is_ok().then_some(cold.generation);
        }
        let is_gone = |(path, inode): &&(PathBuf, Option<u64>)| match fs::metadata(path) {
            Ok(found) => inode.is_some_and(|inode| inode != found.ino()),
            Err(error) => quoin_raft::storage::is_absent(&error),
        };
        // Before the first checkpoint, only an anchor tells a late volume from this directory.
        let root = shared.state.root();
        let is_replaced = quoin_raft::storage::check_anchors(root).is_err();
        let gone = self
            .paths
            .iter()
            .find(is_gone)
            .map(|(path, _)| path.clone());
        gone.or(is_replaced.then(|| root.to_owned()))
            .or_else(|| cold?.engine().ok()?.displaced_file())
    }
}

/// Adds `directory` and all below it.
fn list(directory: &Path, paths: &mut Vec<(PathBuf, Option<u64>)>) -> io::Result<()> {
    paths.push((directory.to_owned(), Some(fs::metadata(directory)?.ino())));
    // sled replaces the files in there as it goes, and so watches them itself.
    if directory.ends_with("metadata") {
        return Ok(());
    }
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        match fs::metadata(&path)? {
            found if found.is_dir() => list(&path, paths)?,
            found => paths.push((path, Some(found.ino()))),
        }
    }
    Ok(())
}
