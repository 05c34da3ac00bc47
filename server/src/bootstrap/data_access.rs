//! Checks that a start could open the member's own files again. The running member holds them
//! open, so it would not notice that an operator has given them to another user.

use std::path::{Path, PathBuf};
use std::{fs, io};

use quoin_offline::{identity, pairing};
use quoin_raft::{is_log_file, storage::is_absent};
use quoin_store::backend::own_paths;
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
        if path.parent() == Some(log) && path.is_dir() {
            return Err(at(&path, Errno::ISDIR.into()));
        }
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
    let listed = fs::read_dir(log).into_iter().flatten().flatten();
    let own = listed.filter(|it| it.file_name().to_str().is_some_and(is_log_file));
    let mut paths = own_paths(&backend);
    paths.extend(own.map(|it| it.path()));
    paths.extend([member.to_owned(), log.to_owned(), backend]);
    paths
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    const OWN: [&str; 7] = [
        "wal/0000000000000001.wal",
        "wal/0000000000000002.spare",
        "wal/LOCK",
        "backend/CURRENT",
        "backend/state-1/slabs/64",
        "backend/state-2/state.redb",
        "backend/state-2/blocks",
    ];
    const FOREIGN: [&str; 5] = [
        "backend/state-2/state.redb.bak",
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
            "backend/state-2",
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
        fs::remove_file(member.join(OWN[0])).unwrap();
        fs::remove_file(log.join("LOCK")).unwrap();
        for name in ["wal/LOCK", identity::FILE_NAME] {
            fs::create_dir(member.join(name)).unwrap();
            let error = check(member, &log).unwrap_err().to_string();
            assert!(error.contains(name), "{error}");
        }
    }
}
