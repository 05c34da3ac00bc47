//! Directories that may be the roots of volumes.
//!
//! ext4 keeps a `lost+found` there, which only root can open and which is no member's data.

use std::{ffi::OsString, fs, io, path::Path};

use quoin_raft::storage::Anchor;

use crate::config::ServerConfig;

/// Anchors a member's data directory and, if it has one, its separate log. Whatever is inside the
/// member's directory may be replaced by a restore or an adoption. Blocks.
pub fn anchor(config: &ServerConfig) -> Vec<Anchor> {
    let log = Some(&config.wal_directory).filter(|it| !it.starts_with(config.member_directory()));
    let directories = [&config.data_directory].into_iter().chain(log);
    directories.filter_map(|it| Anchor::new(it)).collect()
}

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
