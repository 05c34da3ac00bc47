//! Finds the data that a removed member has set aside (docs/formats/identity.md).

use std::path::{Path, PathBuf};

use quoin_base::{
    markers::{DAMAGED_MEMBER, REMOVED_MEMBER},
    volume::names_in,
};

use crate::identity::{FILE_NAME, Ids};

/// The directories that were set aside in a data directory or a separate log directory, by name.
pub fn set_aside_in(parent: &Path) -> Vec<PathBuf> {
    let paths = names_in(parent)
        .into_iter()
        .flatten()
        .map(|name| parent.join(name));
    let mut found = Vec::from_iter(paths.filter(|path| is_set_aside(path) && path.is_dir()));
    found.sort();
    found
}

/// The log of the set-aside `member` below a separate log directory.
pub fn set_aside_log_of(member: &Path, wal: &Path) -> Option<PathBuf> {
    let ids = |path: &Path| Ids::read(path).ok().flatten();
    let is_namesake = |log: &PathBuf| log.file_name() == member.file_name();
    // Release 0.7.0 copied no identity to the log, and a crash can leave the names different.
    let is_its = |log: &PathBuf| match ids(log).zip(ids(member)) {
        Some((owner, own)) => owner == own,
        None => is_namesake(log),
    };
    set_aside_in(wal)
        .into_iter()
        .filter(is_its)
        .max_by_key(is_namesake)
}

pub(crate) fn is_set_aside(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.starts_with(REMOVED_MEMBER) || name.starts_with(DAMAGED_MEMBER)
}

/// The member directory that a path means: its `member`, or itself, or else the data of its last
/// removal. A member that waits to rejoin has a `member` without data.
pub(crate) fn member_directory(given: &Path) -> PathBuf {
    let places = [
        given.join("member"),
        given.to_owned(),
        given.join(REMOVED_MEMBER),
    ];
    let may_have = |place: &Path, name| !matches!(place.join(name).try_exists(), Ok(false));
    let has_data = |place: &PathBuf| may_have(place, FILE_NAME) || may_have(place, "backend");
    places
        .into_iter()
        .find(has_data)
        .unwrap_or_else(|| given.join("member"))
}
