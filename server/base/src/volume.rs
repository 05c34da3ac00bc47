//! Directories that may be the roots of volumes.
//!
//! ext4 keeps a `lost+found` there, which only root can open and which is no member's data.

use std::path::{Component, Path, PathBuf};
use std::{ffi::OsString, fs, io};

use quoin_raft::storage::Anchor;

use crate::config::ServerConfig;

/// Anchors a member's data directory and, if it has one, its separate log. Whatever is inside the
/// member's directory may be replaced by a restore or an adoption. Blocks.
pub fn anchor(config: &ServerConfig) -> Vec<Anchor> {
    let (member, wal) = (config.member_directory(), config.wal_directory.as_path());
    let log = match wal.starts_with(&member) || resolved(wal).starts_with(resolved(&member)) {
        // The data directory as `--wal-dir` spells it, because anchors compare spellings.
        true => wal
            .ancestors()
            .nth(2)
            .filter(|_| wal.ends_with("member/wal")),
        false => Some(wal),
    };
    let directories = [config.data_directory.as_path()].into_iter().chain(log);
    directories.filter_map(Anchor::new).collect()
}

/// `path` without links and `..`, as far as it exists, so that two spellings compare equal. Blocks.
pub fn resolved(path: &Path) -> PathBuf {
    let whole = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let mut found = PathBuf::new();
    for part in whole.components() {
        match part {
            Component::ParentDir => drop(found.pop()),
            part => found.push(part),
        }
        found = found.canonicalize().unwrap_or(found);
    }
    found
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

/// Refuses a volume to which this process may not write, before a later step blames one file.
///
/// # Errors
/// The text names the directory, its owner and the remedy.
pub fn check_access(config: &ServerConfig) -> io::Result<()> {
    use rustix::fs::{Access, AtFlags, CWD, accessat, stat};
    for wanted in [config.member_directory(), config.wal_directory.clone()] {
        let nearest = wanted.ancestors().find_map(|it| Some((it, stat(it).ok()?)));
        let rights = Access::WRITE_OK | Access::EXEC_OK;
        if let Some((path, found)) = nearest
            && accessat(CWD, path, rights, AtFlags::EACCESS) == Err(rustix::io::Errno::ACCESS)
        {
            let user = rustix::process::geteuid().as_raw();
            return Err(io::Error::other(format!(
                "permission denied: {} belongs to user {} and group {} with mode {:o}, and this \
                 member runs as user {user}; give that user the volume with chown, or in \
                 Kubernetes use a volume that honours fsGroup",
                path.display(),
                found.st_uid,
                found.st_gid,
                found.st_mode & 0o777
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_directory_resolve_alike() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("real")).unwrap();
        std::os::unix::fs::symlink("real", root.path().join("link")).unwrap();
        let expected = root.path().canonicalize().unwrap().join("real/absent");
        for name in ["link/absent", "./real/absent/", "real/other/../absent"] {
            assert_eq!(resolved(&root.path().join(name)), expected, "{name}");
        }
    }
}
