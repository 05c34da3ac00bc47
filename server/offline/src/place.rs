//! Where a new directory is written until it is complete.
//!
//! The data directory itself may be a mount point and so cannot be renamed; what
//! is renamed is `member.partial` in it, to `member`. A log on a disk of its own is
//! written in place, beside a file ([`LOG_MARK`]) that names the data directory it is for. It
//! goes last: while that directory has no `member`, the log is what an interrupted run
//! left, and is removed by the next one, as `member.partial` is. Two at a time are
//! kept apart by a lock on `member.partial`. The `lost+found` of a volume is never opened.

use std::{
    ffi::{OsStr, OsString},
    fs::{self, File},
    io::{self, Write},
    os::unix::ffi::{OsStrExt, OsStringExt},
    path::{Path, PathBuf},
};

use quoin_base::{
    atomic_file,
    markers::{LOG_MARK, PARTIAL_MEMBER, RESTORING},
    volume::{if_present, names_in},
};
use quoin_failpoint::failpoint;
use quoin_raft::storage::{Anchor, FileStorage, Storage, check_anchors, create_directory};
use quoin_store::etcd_file::etcd_file_in;

use crate::scratch::{is_scratch, remove_abandoned};
use crate::{directory_lock::DirectoryLock, error::OfflineError, unfinished::Unfinished};

/// The member directory under its temporary name.
#[derive(Debug)]
pub(crate) struct MemberPlace {
    data: PathBuf,
    path: PathBuf,
    /// Whether the data directory was made here.
    is_ours: bool,
    /// Held until it is complete.
    lock: Option<DirectoryLock>,
    /// Removes `path` unless it is published.
    unfinished: Option<Unfinished>,
    _anchor: Option<Anchor>,
}

impl MemberPlace {
    /// Claims a data directory that is empty or absent.
    pub(crate) fn claim(data: &Path) -> Result<Self, OfflineError> {
        let taken = || not_empty("data-dir", data);
        let found = names(data).map_err(|_| taken())?;
        let is_content = |name: &OsString| name != PARTIAL_MEMBER && !is_scratch(name);
        if found.iter().flatten().any(is_content) {
            return Err(taken());
        }
        let path = data.join(PARTIAL_MEMBER);
        make_directory(&path)?;
        let lock = DirectoryLock::open(&path).map_err(OfflineError::io("open", &path))?;
        if lock.take().is_err() {
            let path = data.to_owned();
            return Err(OfflineError::Busy { path });
        }
        empty(&path).map_err(OfflineError::io("empty", &path))?;
        remove_abandoned(data);
        Ok(Self {
            data: data.to_owned(),
            unfinished: Some(Unfinished::new(&path)),
            path,
            is_ours: found.is_none(),
            lock: Some(lock),
            _anchor: Anchor::new(data),
        })
    }

    /// Where to write for now.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Makes everything durable, then gives it its name.
    pub(crate) fn publish(mut self) -> Result<(), OfflineError> {
        failpoint!("offline-place-before-sync", |text| Err(OfflineError::io(
            "sync", &self.path
        )(
            io::Error::other(text)
        )));
        sync_tree(&self.path).map_err(OfflineError::io("sync", &self.path))?;
        failpoint!("offline-place-before-rename");
        let member = self.data.join("member");
        let renamed = (self.unfinished.take()).map_or(Ok(()), |it| it.rename(&member));
        renamed.map_err(OfflineError::io("rename", &self.path))?;
        failpoint!("offline-place-after-rename");
        // From here on there is nothing to remove.
        self.lock = None;
        sync(&self.data)?;
        sync_name(&self.data)
    }
}

impl Drop for MemberPlace {
    fn drop(&mut self) {
        if self.lock.is_none() {
            return;
        }
        // What stays is removed by the next run.
        self.unfinished = None;
        if self.is_ours {
            let _ = fs::remove_dir(&self.data);
        }
    }
}

/// A directory of the log outside the data directory.
#[derive(Debug)]
pub(crate) struct LogPlace {
    path: PathBuf,
    /// Whether it goes when this is dropped.
    is_given_up: bool,
    /// Whether it was made here. Inside the data directory, it would bar the next claim.
    is_ours: bool,
    /// The log of a volume that is mounted meanwhile must not go in its place.
    _anchor: Option<Anchor>,
}

impl LogPlace {
    /// Claims a log directory for the member in `data`: one that is empty or absent, or
    /// that an interrupted run has left.
    pub(crate) fn claim(path: &Path, data: &Path) -> Result<Self, OfflineError> {
        let mark = path.join(LOG_MARK);
        let check_free = || match names(path) {
            Ok(found) if found.iter().all(Vec::is_empty) || is_left_over(&mark) => Ok(()),
            _ => Err(not_empty("wal-dir", path)),
        };
        check_free()?;
        let is_ours = !path.exists();
        make_directory(path)?;
        let anchor = Anchor::new(path);
        // Again, because only this listing is certainly that of the anchored directory.
        check_free()?;
        let data = std::path::absolute(data).map_err(OfflineError::io("find", data))?;
        let created = check_anchors(path).and_then(|()| File::create(&mark));
        let marked = created.and_then(|mut file| {
            file.write_all(data.as_os_str().as_bytes())?;
            file.sync_all()
        });
        marked.map_err(OfflineError::io("write", &mark))?;
        sync(path)?;
        // The mark goes last and comes first.
        remove_marked(path).map_err(OfflineError::io("empty", path))?;
        Ok(Self {
            path: path.to_owned(),
            is_given_up: true,
            is_ours,
            _anchor: anchor,
        })
    }

    /// Where to write.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Makes everything durable. From now on the mark tells whether it belongs to a member.
    pub(crate) fn complete(&mut self) -> Result<(), OfflineError> {
        sync_tree(&self.path).map_err(OfflineError::io("sync", &self.path))?;
        sync_name(&self.path)?;
        self.is_given_up = false;
        Ok(())
    }

    /// Takes the mark away, once the member is there.
    pub(crate) fn unmark(self) -> Result<(), OfflineError> {
        let mark = self.path.join(LOG_MARK);
        fs::remove_file(&mark).map_err(OfflineError::io("remove", mark))?;
        sync(&self.path)
    }
}

/// Why a directory with something in it is refused.
fn not_empty(flag: &'static str, directory: &Path) -> OfflineError {
    let member = directory.join("member");
    let of_etcd = etcd_file_in(&member, &member.join("wal"));
    match of_etcd.or_else(|| etcd_file_in(directory, directory)) {
        Some(path) => OfflineError::EtcdData { path },
        None => OfflineError::NotEmpty {
            flag,
            path: directory.to_owned(),
        },
    }
}

/// Whether there is a mark, and the member that it names was certainly never completed.
fn is_left_over(mark: &Path) -> bool {
    let Ok(name) = fs::read(mark) else {
        return false;
    };
    let data = PathBuf::from(OsString::from_vec(name));
    let is_absent = || matches!(data.join("member").try_exists(), Ok(false));
    // A managed founder moves its complete member out of the directory that the mark names.
    data.as_os_str().is_empty() || data.is_dir() && is_absent() && !data.ends_with(RESTORING)
}

impl Drop for LogPlace {
    fn drop(&mut self) {
        if self.is_given_up && self.path.join(LOG_MARK).exists() {
            let _ = remove_with_mark(&self.path);
            if self.is_ours {
                let _ = fs::remove_dir(&self.path);
            }
        }
    }
}

/// Removes the log in `log` if its mark names the data directory `data`. No member has used such
/// a log, because a start removes the mark.
///
/// # Errors
/// The mark cannot be read, or a file cannot be removed.
pub fn discard_log_made_for(log: &Path, data: &Path) -> io::Result<()> {
    let data = data.canonicalize()?;
    // The flag may have been spelled otherwise, or have led through a link.
    let is_data =
        |name: &[u8]| fs::canonicalize(OsStr::from_bytes(name)).is_ok_and(|it| it == data);
    match if_present(fs::read(log.join(LOG_MARK)))? {
        // An empty mark is that of an interrupted claim.
        Some(name) if name.is_empty() || is_data(&name) => remove_with_mark(log),
        _ => Ok(()),
    }
}

/// Removes the mark last: what is left without it would pass for the log of a member.
fn remove_with_mark(log: &Path) -> io::Result<()> {
    remove_marked(log)?;
    File::open(log)?.sync_all()?;
    atomic_file::remove(&log.join(LOG_MARK))
}

/// Removes the files of a log, but not the mark beside them.
fn remove_marked(log: &Path) -> io::Result<()> {
    let found = names(log)?.unwrap_or_default();
    let mut files = found.iter().filter(|name| *name != LOG_MARK);
    files.try_for_each(|name| FileStorage.remove(&log.join(name)))
}

/// As the server makes its own: for its user alone, and to stay. A member that starts on it
/// does not sync the names of the directories above its own.
pub(crate) fn make_directory(path: &Path) -> Result<(), OfflineError> {
    create_directory(path, 0o700).map_err(OfflineError::io("create", path))
}

/// What is in a directory besides `lost+found`; `None` when there is no directory.
fn names(directory: &Path) -> io::Result<Option<Vec<OsString>>> {
    if_present(names_in(directory))
}

/// Makes the name of a directory durable. The parent of a mount point may be unreadable or
/// read-only, which `create_directory` tolerates for a directory that exists.
fn sync_name(directory: &Path) -> Result<(), OfflineError> {
    create_directory(directory, 0o700).map_err(OfflineError::io("sync", directory))
}

/// Removes what is in a directory.
fn empty(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Makes the names in a directory durable.
pub(crate) fn sync(directory: &Path) -> Result<(), OfflineError> {
    let synced = File::open(directory).and_then(|directory| directory.sync_all());
    synced.map_err(OfflineError::io("sync", directory))
}

/// Syncs every file and directory below and including `path`.
pub(crate) fn sync_tree(path: &Path) -> io::Result<()> {
    for name in names_in(path)? {
        let entry = path.join(name);
        if entry.symlink_metadata()?.is_dir() {
            sync_tree(&entry)?;
        } else {
            File::open(entry)?.sync_all()?;
        }
    }
    File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_has_replaced_the_claimed_one_stays() {
        for has_mark in [false, true] {
            let root = tempfile::tempdir().unwrap();
            let log = root.path().join("log");
            let mut place = LogPlace::claim(&log, &root.path().join("data")).unwrap();
            fs::rename(&log, root.path().join("hidden")).unwrap();
            fs::create_dir(&log).unwrap();
            fs::write(log.join("1.wal"), "entries").unwrap();
            if has_mark {
                fs::write(log.join(LOG_MARK), "/another").unwrap();
            }
            assert!(place.complete().is_err());
            drop(place);
            assert!(log.join("1.wal").exists());
        }
    }
}
