//! Lists a directory that may be the root of a volume.
//!
//! ext4 keeps a `lost+found` there, which only root can open and which is no member's data.

use std::{ffi::OsString, fs, io, path::Path};

/// The names in a directory, without `lost+found`.
pub fn names_in(directory: &Path) -> io::Result<Vec<OsString>> {
    let names = fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.retain(|name| name != "lost+found");
    Ok(names)
}

/// Turns the error for a missing file or directory into `None`.
pub fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
