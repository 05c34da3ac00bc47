//! Small files that are either old or new, never half.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use quoin_failpoint::failpoint;
use quoin_raft::storage::check_anchors;

/// Writes `bytes` aside, syncs, renames, syncs the directory. Blocks.
///
/// # Errors
/// A file operation failed; the file is the old or the new one.
pub fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let aside = path.with_extension("tmp");
    check_anchors(path)?;
    let mut file = File::create(&aside)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    failpoint!("base-file-before-rename", |text| Err(io::Error::other(
        text
    )));
    check_anchors(path)?;
    fs::rename(&aside, path)?;
    failpoint!("base-file-before-directory-sync", |text| Err(
        io::Error::other(text)
    ));
    sync_parent(path)
}

/// Removes the file for good; absent is fine. Blocks.
///
/// # Errors
/// A file operation failed; the file may be back after a crash.
pub fn remove(path: &Path) -> io::Result<()> {
    check_anchors(path)?;
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        removed => removed?,
    }
    sync_parent(path)
}

fn sync_parent(path: &Path) -> io::Result<()> {
    path.parent()
        .map_or(Ok(()), |directory| File::open(directory)?.sync_all())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_replaced_and_removed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file.json");
        remove(&path).unwrap();
        for text in ["long text", "text"] {
            write(&path, text.as_bytes()).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
        }
        remove(&path).unwrap();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}
