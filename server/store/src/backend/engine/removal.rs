//! Removes a state directory without stalling the log's syncs.
//!
//! Unlinking a file of a gigabyte frees its cached pages and its extents in one go, and every sync
//! on that file system waits for it, for hundreds of milliseconds. So large files are held open
//! while their names are removed, and a thread then truncates them a step at a time.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Instant;

/// Freed at a time.
const STEP_BYTES: u64 = 4 << 20;
/// A step is followed by a pause of this many times its duration.
const IDLE_PARTS: u32 = 3;
/// Files held open at most; the others are freed at once.
const FILES_COUNT_MAX: usize = 16;

/// Removes `directory`. The space of its large files comes back over the next seconds, or when
/// the process ends.
///
/// # Errors
/// A name could not be removed.
pub(super) fn remove_gradually(directory: &Path) -> io::Result<()> {
    quoin_raft::storage::check_anchors(directory)?;
    let mut files = Vec::new();
    // A file that cannot be opened is freed at once, which is only slower.
    let _ = open_large(directory, &mut files);
    if fs::remove_dir_all(directory).is_err() {
        // NFS keeps a name for each open file.
        files.clear();
        return quoin_raft::storage::remove_tree(directory);
    }
    if !files.is_empty() {
        let thread = std::thread::Builder::new().name("removal".to_owned());
        // Without a thread, or after an error, closing the files frees them.
        let _ = thread.spawn(move || files.iter().try_for_each(shrink));
    }
    Ok(())
}

fn open_large(directory: &Path, files: &mut Vec<File>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let (path, metadata) = (entry.path(), entry.metadata()?);
        let is_large = metadata.is_file() && metadata.blocks() * 512 > 4 * STEP_BYTES;
        if metadata.is_dir() {
            open_large(&path, files)?;
        } else if is_large && files.len() < FILES_COUNT_MAX {
            files.push(File::options().write(true).open(path)?);
        }
    }
    Ok(())
}

/// Truncates an unlinked file in steps. A file that still has a hard link is left intact.
fn shrink(file: &File) -> io::Result<()> {
    let metadata = file.metadata()?;
    let mut length = metadata.len();
    while length > 0 && metadata.nlink() == 0 {
        let began = Instant::now();
        length = length.saturating_sub(STEP_BYTES);
        file.set_len(length)?;
        // Otherwise the file system collects the steps in one commit of its journal.
        file.sync_data()?;
        std::thread::sleep(began.elapsed() * IDLE_PARTS);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_files_are_emptied_unless_they_have_another_name() {
        let root = tempfile::tempdir().unwrap();
        let (state, copy) = (root.path().join("state"), root.path().join("copy"));
        let bytes = vec![7; 4 * STEP_BYTES as usize + 4096];
        fs::create_dir_all(state.join("heap")).unwrap();
        fs::write(state.join("heap/own"), &bytes).unwrap();
        fs::write(state.join("linked"), &bytes).unwrap();
        fs::write(state.join("small"), "x").unwrap();
        fs::hard_link(state.join("linked"), &copy).unwrap();
        let mut files = Vec::new();
        open_large(&state, &mut files).unwrap();
        // Not `remove_gradually`: its thread would set the lengths of the same files.
        fs::remove_dir_all(&state).unwrap();
        files.iter().try_for_each(shrink).unwrap();
        let mut lengths: Vec<_> = files
            .iter()
            .map(|it| it.metadata().unwrap().len())
            .collect();
        lengths.sort_unstable();
        assert_eq!(lengths, [0, bytes.len() as u64]);
        assert!(fs::read(copy).unwrap() == bytes);
    }

    #[test]
    fn the_names_are_gone_at_once_and_a_thread_frees_the_space() {
        let root = tempfile::tempdir().unwrap();
        let state = root.path().join("state");
        fs::create_dir(&state).unwrap();
        fs::write(state.join("own"), vec![7; 5 * STEP_BYTES as usize]).unwrap();
        let file = File::open(state.join("own")).unwrap();
        remove_gradually(&state).unwrap();
        assert!(!state.exists());
        let began = Instant::now();
        while file.metadata().unwrap().len() > 0 {
            assert!(began.elapsed().as_secs() < 120, "the file was not emptied");
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
    }
}
