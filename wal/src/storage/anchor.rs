//! Keeps a process from changing the files of a directory that has replaced its own.
//!
//! A volume that is mounted late hides the directory in which a member has started. Open files stay
//! the member's own, but every path then names the volume's, which may be the only copy. So the
//! file functions beside this module call [`check_anchors`] before each change, as do the engines
//! and `atomic_file`. The anchors are global, because these share nothing but the paths.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use super::file::is_displaced;

static PLACES: Mutex<Vec<Arc<Place>>> = Mutex::new(Vec::new());

/// While it lives, [`check_anchors`] fails below a directory that is no longer the same.
#[derive(Debug)]
pub struct Anchor(Arc<Place>);

#[derive(Debug)]
struct Place {
    directory: PathBuf,
    /// `directory`, or its nearest ancestor if it did not exist yet. Absolute, because a relative
    /// path still leads to the hidden directory if the mount covers the working directory.
    witness: PathBuf,
    /// Open, so that no other directory gets its inode.
    file: File,
}

impl Anchor {
    /// Remembers which directory `directory` names now. `None` if that may not be read, like the
    /// parent of some data directories. Blocks.
    pub fn new(directory: &Path) -> Option<Self> {
        let witness = directory.ancestors().find(|it| it.is_dir());
        let witness = witness.unwrap_or(Path::new("."));
        let place = Arc::new(Place {
            directory: directory.to_owned(),
            witness: std::path::absolute(witness).unwrap_or_else(|_| witness.to_owned()),
            file: File::open(witness).ok()?,
        });
        PLACES.lock().push(Arc::clone(&place));
        Some(Self(place))
    }
}

impl Drop for Anchor {
    fn drop(&mut self) {
        PLACES.lock().retain(|it| !Arc::ptr_eq(it, &self.0));
    }
}

/// Succeeds unless `path` is in an anchored directory that was replaced. Blocks.
///
/// # Errors
/// The text names that directory.
pub fn check_anchors(path: &Path) -> io::Result<()> {
    // Without the lock, so that one member's hanging disk holds up no other in this process.
    let mut places = PLACES.lock().clone();
    places.retain(|it| path.starts_with(&it.directory));
    match places.iter().find(|it| is_displaced(&it.file, &it.witness)) {
        None => Ok(()),
        Some(place) => Err(io::Error::other(format!(
            "{} was deleted, moved or replaced while the member ran, and is left as it is; start \
             the member again if its volume was mounted late",
            place.directory.display()
        ))),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::storage::{FileStorage, Storage, remove_tree, rename_durably};

    #[test]
    fn nothing_is_changed_in_a_directory_that_has_replaced_an_anchored_one() {
        // The anchor of a directory that is not there yet is its mount point.
        for anchored in ["mount", "mount/data"] {
            let folder = tempfile::tempdir().unwrap();
            let path = |name: &str| folder.path().join(name);
            fs::create_dir(path("mount")).unwrap();
            let anchor = Anchor::new(&path(anchored)).unwrap();
            FileStorage.create_directory(&path("mount/data")).unwrap();
            fs::rename(path("mount"), path("hidden")).unwrap();
            fs::create_dir_all(path("mount/data")).unwrap();
            let (old, new) = (path("mount/data/old"), path("mount/data/new"));
            fs::write(&old, "kept").unwrap();

            for refused in [
                FileStorage.create_directory(&new),
                FileStorage.lock(&new).map(drop),
                FileStorage.create(&new).map(drop),
                FileStorage.open(&old).map(drop),
                FileStorage.rename(&old, &new),
                FileStorage.remove(&old),
                rename_durably(&old, &new),
                remove_tree(&path("mount/data")),
            ] {
                assert!(refused.unwrap_err().to_string().contains("mounted late"));
            }
            assert!(old.exists() && !new.exists());
            FileStorage.create(&path("beside")).unwrap();
            drop(anchor);
            FileStorage.remove(&old).unwrap();
        }
    }
}
