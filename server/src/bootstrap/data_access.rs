//! Checks that a start could open the member's own files again. The running member holds them
//! open, so it would not notice that an operator has given them to another user.

use std::path::{Path, PathBuf};
use std::{fs, io};

use quoin_offline::{identity, pairing};
use quoin_raft::storage::is_absent;
use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;

/// Files of the member's directory that a start reads if they exist.
const READ_FILES: [&str; 3] = [identity::FILE_NAME, "keyring", "backend/CURRENT"];

/// Names the first file that a start could not use. Missing files are left to `file_check`.
pub(super) fn check(member: &Path, log: &Path) -> io::Result<()> {
    let at = |path: &Path, error| io::Error::other(format!("{}: {error}", path.display()));
    let read = READ_FILES.map(|name| member.join(name));
    for path in read.into_iter().chain(pairing::records(member, log)) {
        match fs::read(&path) {
            Err(error) if !is_absent(&error) => return Err(at(&path, error)),
            _ => {}
        }
    }
    if let Some(data) = member.parent()
        && let Err(error) = fs::read_dir(data)
        && !is_absent(&error)
    {
        return Err(at(data, error));
    }
    for path in written(member, log) {
        let mut access = Access::READ_OK | Access::WRITE_OK;
        access.set(Access::EXEC_OK, path.is_dir());
        // An old seccomp profile answers this call with EPERM, which says nothing of the file.
        if let Err(error @ (Errno::ACCESS | Errno::ROFS | Errno::IO)) =
            accessat(CWD, &path, access, AtFlags::EACCESS)
        {
            return Err(at(&path, error.into()));
        }
    }
    Ok(())
}

/// The directories and files that a start opens for writing. The root of a volume may also hold
/// `lost+found` or an operator's files.
fn written(member: &Path, log: &Path) -> Vec<PathBuf> {
    let backend = member.join("backend");
    let is_state = |path: &PathBuf| is_numbered(path, "state-", "");
    let is_segment = |it: &PathBuf| is_numbered(it, "", ".wal") || is_numbered(it, "", ".spare");
    let mut pending = Vec::from_iter(entries(&backend).filter(is_state));
    let mut paths = vec![log.join("LOCK"), backend.join("CURRENT")];
    paths.extend([member.to_owned(), log.to_owned(), backend]);
    paths.extend(entries(log).filter(is_segment));
    while let Some(path) = pending.pop() {
        if path.symlink_metadata().is_ok_and(|it| it.is_dir()) {
            pending.extend(entries(&path));
        }
        paths.push(path);
    }
    paths
}

fn is_numbered(path: &Path, prefix: &str, suffix: &str) -> bool {
    let name = path.file_name().and_then(|it| it.to_str());
    let number = name.and_then(|it| it.strip_prefix(prefix)?.strip_suffix(suffix));
    number.is_some_and(|it| u64::from_str_radix(it, 16).is_ok())
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let listed = fs::read_dir(directory).into_iter().flatten();
    listed.flatten().map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    const OWN: [&str; 5] = [
        "wal/1.wal",
        "wal/2.spare",
        "wal/LOCK",
        "backend/CURRENT",
        "backend/state-1/slabs/64",
    ];
    const FOREIGN: [&str; 4] = [
        "wal/0.stale",
        "wal/copy.wal",
        "wal/lost+found/9",
        "backend/state-1.bak/blocks",
    ];

    fn member() -> tempfile::TempDir {
        let member = tempfile::tempdir().unwrap();
        for path in OWN.iter().chain(&FOREIGN).map(|it| member.path().join(it)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        }
        member
    }

    #[test]
    fn only_what_a_start_opens_is_checked() {
        let member = member();
        let (member, log) = (member.path(), member.path().join("wal"));
        let directories = [
            "",
            "wal",
            "backend",
            "backend/state-1",
            "backend/state-1/slabs",
        ];
        let mut expected = Vec::from_iter(OWN.iter().chain(&directories).map(|it| member.join(it)));
        let mut paths = written(member, &log);
        expected.sort();
        paths.sort();
        assert_eq!(paths, expected);
    }

    #[test]
    fn a_file_is_reported_exactly_if_it_cannot_be_opened() {
        let member = member();
        let (member, log) = (member.path(), member.path().join("wal"));
        check(member, &log).unwrap();
        let segment = member.join(OWN[0]);
        fs::set_permissions(&segment, fs::Permissions::from_mode(0o400)).unwrap();
        // Root may write to any file.
        let opened = fs::File::options().write(true).open(segment);
        assert_eq!(check(member, &log).is_ok(), opened.is_ok());
        fs::create_dir(member.join(identity::FILE_NAME)).unwrap();
        let error = check(member, &log).unwrap_err().to_string();
        assert!(error.contains(identity::FILE_NAME), "{error}");
    }
}
