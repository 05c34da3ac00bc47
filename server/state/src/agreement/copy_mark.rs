//! Marks a state that came in a snapshot, until other members have confirmed it.
//!
//! A copy repeats whatever is wrong with the sender's state. If its vote counted, a diverged leader
//! and its copy would outvote the member that is right. The file: docs/formats/quarantine.md.

use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use quoin_base::atomic_file;

const FILE_NAME: &str = "COPIED";

/// Whether this member's state is an unconfirmed copy.
#[derive(Debug, Default)]
pub struct CopyMark {
    /// The snapshot's index; 0 if an earlier process installed it.
    since: Mutex<Option<u64>>,
    /// Held for a change on disk and in memory. Without a file the mark ends with the process.
    file: Mutex<Option<PathBuf>>,
}

impl CopyMark {
    /// Reads the mark from a member's directory, and keeps it there from now on. Blocks.
    pub(super) fn keep_in(&self, directory: &Path) {
        *self.since.lock() = Self::is_in(directory).then_some(0);
        *self.file.lock() = Some(directory.join(FILE_NAME));
    }

    /// Whether a member's directory has the mark, or may have it. Blocks.
    pub fn is_in(directory: &Path) -> bool {
        directory.join(FILE_NAME).try_exists().unwrap_or(true)
    }

    /// The index at which the state was copied, unless it has been confirmed since.
    pub fn since(&self) -> Option<u64> {
        *self.since.lock()
    }

    /// Apply calls this before it installs the snapshot of `index`, so that no crash leaves a copy
    /// without its mark. Blocks.
    pub(crate) fn set(&self, index: u64) -> io::Result<()> {
        let file = self.file.lock();
        *self.since.lock() = Some(index);
        (file.as_ref()).map_or(Ok(()), |path| atomic_file::write(path, &[]))
    }

    /// The others had the same state after the entry at `index`. That says nothing about a later
    /// snapshot, which apply may have begun to install meanwhile. Blocks.
    ///
    /// # Errors
    /// The file cannot be removed; the mark stays.
    pub fn confirm(&self, index: u64) -> io::Result<()> {
        let file = self.file.lock();
        if self.since().is_some_and(|since| since <= index) {
            file.as_deref().map_or(Ok(()), atomic_file::remove)?;
            *self.since.lock() = None;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_outlasts_a_restart_and_a_confirmation_of_the_state_before() {
        let directory = tempfile::tempdir().unwrap();
        let start = || {
            let mark = CopyMark::default();
            mark.keep_in(directory.path());
            mark
        };
        let mark = start();
        assert_eq!(mark.since(), None);
        mark.set(7).unwrap();
        mark.confirm(6).unwrap();
        assert_eq!((mark.since(), start().since()), (Some(7), Some(0)));
        mark.confirm(7).unwrap();
        assert_eq!((mark.since(), start().since()), (None, None));
    }
}
