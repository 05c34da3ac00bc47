//! Which state directory is the current one.
//!
//! An engine lives in `state-<n>` below the backend's directory; the file
//! `CURRENT` names it together with the engine's kind. It is written beside and
//! renamed, after the engine's first commit: creation and the installation of a
//! snapshot both become true in that one rename, and a `state-<n>` it does not
//! name is rubbish of an interrupted one. Bytes: docs/formats/backend.md.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quoin_failpoint::failpoint;
use quoin_raft::storage::{ReadOnlyStorage, Storage};

use super::block_storage::BLOCK_FILE;
use super::{EngineKind, OpenEngine};
use crate::backend::error::Error;

/// The backend's directory.
#[derive(Debug)]
pub(crate) struct StateDirectory {
    root: PathBuf,
    /// Where `CURRENT` is.
    storage: Arc<dyn Storage>,
}

/// What `CURRENT` says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Current {
    /// Kind of the engine.
    pub(crate) engine: String,
    /// Number of the state directory.
    pub(crate) generation: u64,
}

impl StateDirectory {
    /// Names the directory; touches nothing.
    pub(crate) fn new(root: impl Into<PathBuf>, storage: Arc<dyn Storage>) -> Self {
        let root = root.into();
        Self { root, storage }
    }

    /// The directory itself.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Where state number `generation` lives.
    pub(crate) fn path(&self, generation: u64) -> PathBuf {
        self.root.join(format!("{STATE_PREFIX}{generation}"))
    }

    /// Creates the directory if need be.
    ///
    /// # Errors
    ///
    /// It cannot be made.
    pub(crate) fn create(&self) -> Result<(), Error> {
        let created = self.storage.create_directory(&self.root);
        created.map_err(Error::io("create", &self.root))
    }

    /// Reads `CURRENT`, `None` if there is none.
    ///
    /// # Errors
    ///
    /// The file cannot be read, or is damaged.
    pub(crate) fn read_current(&self) -> Result<Option<Current>, Error> {
        let path = self.root.join(CURRENT);
        let mut bytes = vec![0; CURRENT_BYTES_MAX + 1];
        match self
            .storage
            .open(&path)
            .and_then(|file| file.read_at(0, &mut bytes))
        {
            Ok(length) => bytes.truncate(length),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(Error::io("read", path)(error)),
        }
        let text = std::str::from_utf8(&bytes).map_err(|_| corrupt(&path, "not text"))?;
        Current::parse(text, &path).map(Some)
    }

    /// Makes `current` the current state, durably and in one step.
    ///
    /// # Errors
    ///
    /// A file operation failed; either state may be the current one.
    pub(crate) fn write_current(&self, current: &Current) -> Result<(), Error> {
        failpoint!("backend-current-before-write", |text| Err(
            Error::failpoint(text)
        ));
        let beside = self.root.join(CURRENT_NEW);
        let write = || {
            match self.storage.remove(&beside) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                // Nothing was left behind by a crash, or it is gone now.
                _ => {}
            }
            let file = self.storage.create(&beside)?;
            file.write_at(0, current.to_text().as_bytes())?;
            file.sync_data()
        };
        write().map_err(Error::io("write", &beside))?;
        let path = self.root.join(CURRENT);
        failpoint!("backend-current-before-rename", |text| Err(
            Error::failpoint(text)
        ));
        let renamed = self.storage.rename(&beside, &path);
        renamed.map_err(Error::io("rename", &path))?;
        failpoint!("backend-current-before-sync", |text| Err(Error::failpoint(
            text
        )));
        self.sync()
    }

    fn sync(&self) -> Result<(), Error> {
        let synced = self.storage.sync_directory(&self.root);
        synced.map_err(Error::io("sync", &self.root))
    }

    /// Removes every state directory but the current one, once its name is durable:
    /// an earlier start may have failed to see to that.
    ///
    /// # Errors
    ///
    /// A directory cannot be synced, listed or removed.
    pub(crate) fn remove_others(&self, current: u64, opener: &dyn OpenEngine) -> Result<(), Error> {
        failpoint!("backend-open-before-remove", |text| Err(Error::failpoint(
            text
        )));
        self.sync()?;
        self.remove(Some(current), opener)
    }

    /// Removes every state directory.
    ///
    /// # Errors
    ///
    /// A directory cannot be listed or removed.
    pub(crate) fn remove_all(&self, opener: &dyn OpenEngine) -> Result<(), Error> {
        self.remove(None, opener)
    }

    fn remove(&self, current: Option<u64>, opener: &dyn OpenEngine) -> Result<(), Error> {
        let listed = opener.list(&self.root);
        for path in listed.map_err(Error::io("list", &self.root))? {
            if own_generation(&path, current).is_some_and(|it| Some(it) != current) {
                let removed = opener.remove(&path);
                removed.map_err(Error::io("remove", &path))?;
            }
        }
        Ok(())
    }
}

impl Current {
    fn to_text(&self) -> String {
        let body = format!(
            "{MAGIC} {FORMAT}\nengine {}\nstate {}\n",
            self.engine, self.generation
        );
        let checksum = crc32fast::hash(body.as_bytes());
        format!("{body}crc32 {checksum:08x}\n")
    }

    fn parse(text: &str, path: &Path) -> Result<Self, Error> {
        let mut words = text
            .lines()
            .map(|line| line.split_once(' ').unwrap_or_default());
        let mut next = |name: &str| match words.next() {
            Some((found, value)) if found == name => Ok(value),
            _ => Err(corrupt(path, "a line is missing")),
        };
        let format = next(MAGIC)?
            .parse()
            .map_err(|_| corrupt(path, "no format version"))?;
        if format != FORMAT {
            return Err(Error::UnsupportedFormat {
                path: path.to_owned(),
                found: format,
                supported: FORMAT,
            });
        }
        let engine = next("engine")?.to_owned();
        let generation = next("state")?
            .parse()
            .map_err(|_| corrupt(path, "no state number"))?;
        let current = Self { engine, generation };
        if current.to_text() != text {
            return Err(corrupt(path, "checksum mismatch"));
        }
        Ok(current)
    }
}

/// The text of a `CURRENT`, parsed and written again, for fuzzing.
pub(crate) fn current_again(text: &str) -> Option<String> {
    let current = Current::parse(text, Path::new(CURRENT)).ok()?;
    Some(current.to_text())
}

fn corrupt(path: &Path, reason: &str) -> Error {
    Error::Corrupt {
        path: path.to_owned(),
        table: "current",
        key: CURRENT.to_owned(),
        reason: reason.to_owned(),
    }
}

/// Which engine the state below `directory` was made with; `None` where there is
/// no state.
///
/// # Errors
///
/// `CURRENT` cannot be read, is damaged, or names an engine that is unknown.
pub fn engine_in(directory: &Path) -> Result<Option<EngineKind>, Error> {
    let directory_read = StateDirectory::new(directory, Arc::new(ReadOnlyStorage));
    let Some(current) = directory_read.read_current()? else {
        return Ok(None);
    };
    let kind = EngineKind::from_name(&current.engine);
    let unknown = || Error::Corrupt {
        path: directory.join(CURRENT),
        table: "current",
        key: CURRENT.to_owned(),
        reason: format!("engine {} is unknown", current.engine),
    };
    kind.ok_or_else(unknown).map(Some)
}

/// The files and directories below `directory` that an open of the backend writes to.
#[doc(hidden)]
pub fn own_paths(directory: &Path) -> Vec<PathBuf> {
    let entries = |directory: &Path| {
        let listed = fs::read_dir(directory).into_iter().flatten();
        Vec::from_iter(listed.flatten().map(|entry| entry.path()))
    };
    let mut paths = vec![directory.join(CURRENT)];
    let mut pending = entries(directory);
    let current = StateDirectory::new(directory, Arc::new(ReadOnlyStorage)).read_current();
    let current = current.ok().flatten().map(|it| it.generation);
    pending.retain(|it| own_generation(it, current).is_some());
    while let Some(path) = pending.pop() {
        // sled names its files itself. Beside those of redb, any other is an operator's.
        if path.join(super::redb::FILE_NAME).exists() {
            paths.extend([super::redb::FILE_NAME, BLOCK_FILE].map(|name| path.join(name)));
        } else if !path.is_symlink() || path.parent() == Some(directory) {
            pending.extend(entries(&path));
        }
        paths.push(path);
    }
    paths
}

/// The number of a state that a backend at `current` can have made. An operator's copy may be named
/// `state-1.bak` or `state-20270105`.
fn own_generation(path: &Path, current: Option<u64>) -> Option<u64> {
    let digits = path.file_name()?.to_str()?.strip_prefix(STATE_PREFIX)?;
    let generation: u64 = digits.parse().ok()?;
    let is_reachable = generation.saturating_sub(current.unwrap_or(0)) <= ATTEMPTS_MAX;
    (is_reachable && generation.to_string() == digits).then_some(generation)
}

/// Makes the entries of a directory durable.
///
/// # Errors
///
/// The directory cannot be opened or synced.
pub(super) fn sync_directory(path: &Path) -> Result<(), Error> {
    File::open(path)
        .and_then(|file| file.sync_all())
        .map_err(Error::io("sync", path))
}

/// Bytes that the files below `path` take on disk; unreadable ones count nothing.
pub fn disk_bytes(path: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let Ok(entries) = fs::read_dir(path) else {
        return 0;
    };
    let of_entry = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => disk_bytes(&entry.path()),
        Ok(metadata) => metadata.blocks() * STAT_BLOCK_BYTES,
        Err(_) => 0,
    };
    entries.flatten().map(of_entry).sum()
}

pub(crate) const CURRENT: &str = "CURRENT";
const CURRENT_NEW: &str = "CURRENT.new";
/// States that one process may begin without finishing any. One beyond that stays after a crash.
const ATTEMPTS_MAX: u64 = 100_000;
const STATE_PREFIX: &str = "state-";
/// Far above what it holds: a longer file is not one of ours.
const CURRENT_BYTES_MAX: usize = 4096;
const MAGIC: &str = "quoin-backend";
/// Version of everything below the directory.
pub const FORMAT: u32 = 1;
/// Unit of `st_blocks`, whatever the file system's block size.
const STAT_BLOCK_BYTES: u64 = 512;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn current_survives_writing_and_any_changed_byte_is_refused() {
        let root = tempfile::tempdir().unwrap();
        let storage = Arc::new(quoin_raft::storage::FileStorage);
        let directory = StateDirectory::new(root.path(), storage);
        assert_eq!(directory.read_current().unwrap(), None);
        let current = Current {
            engine: "redb".to_owned(),
            generation: 7,
        };
        directory.write_current(&current).unwrap();
        assert_eq!(directory.read_current().unwrap(), Some(current));
        let path = root.path().join(CURRENT);
        let good = fs::read(&path).unwrap();
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1;
            fs::write(&path, &bad).unwrap();
            assert!(directory.read_current().is_err(), "byte {at}");
            fs::write(&path, &good[..at]).unwrap();
            assert!(directory.read_current().is_err(), "cut at {at}");
        }
    }
}
