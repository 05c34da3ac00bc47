//! A member made from a database file of etcd.
//!
//! The file becomes a snapshot stream, and that a data directory, by the way of
//! every other. All members of the new cluster are made from the same file and
//! stand at the same place of the same log, its first entry.

use std::io;
use std::path::{Path, PathBuf};

use quoin_store::backend::{Applied, Recovered};
use quoin_store::encryption::KeyFile;
use quoin_store::etcd_file::{
    Changes, EtcdFile, EtcdWal, FileStatus, Import, ImportError, WalCheck,
};

use crate::{Founder, NewDirectory, OfflineError};

/// Where the members of a cluster made from a file begin. Source: etcdutl, term.
pub(crate) const PLACE: Applied = Applied { index: 1, term: 1 };

/// What is asked of the SHA-256 behind the image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HashCheck {
    /// It must be there and be right: a snapshot.
    Required,
    /// It must be right if it is there: a snapshot, or a member's own file.
    IfPresent,
    /// Nothing.
    Skipped,
}

/// Why no member could be made from a file. Nothing was changed then.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EtcdError {
    /// The file cannot be taken over.
    #[error(transparent)]
    Import(#[from] ImportError),
    /// The directory cannot be made.
    #[error(transparent)]
    Directory(#[from] OfflineError),
    /// The data cannot be taken over whole.
    #[error("{}: {reason}", path.display())]
    Refused {
        /// The file or data directory.
        path: PathBuf,
        /// What is wrong, and what to do.
        reason: String,
    },
}

impl EtcdError {
    pub(crate) fn refused(path: &Path, reason: impl Into<String>) -> Self {
        Self::Refused {
            path: path.to_owned(),
            reason: reason.into(),
        }
    }
}

/// A file to make members from.
#[derive(Debug)]
pub struct EtcdSource {
    pub(crate) file: EtcdFile,
    pub(crate) import: Import,
    /// On NFS and FUSE, the directory of an unlinked file can go only after the file is closed.
    pub(crate) scratch: Option<crate::Unfinished>,
}

impl EtcdSource {
    /// Opens a file and reads all of it but the history. Blocks.
    ///
    /// # Errors
    /// The file is damaged, or not one of etcd's.
    pub fn open(path: &Path, check: HashCheck) -> Result<Self, ImportError> {
        Self::open_with(path, check, None)
    }

    /// Like [`Self::open`], for a file that may be sealed with `key`.
    ///
    /// # Errors
    /// As [`Self::open`], or the key is missing or wrong.
    pub fn open_with(
        path: &Path,
        check: HashCheck,
        key: Option<&KeyFile>,
    ) -> Result<Self, ImportError> {
        let file = EtcdFile::open_with(path, key)?;
        match check {
            HashCheck::Required => file.verify_hash()?,
            HashCheck::IfPresent => file.verify_hash_if_present()?,
            HashCheck::Skipped => {}
        }
        Self::of(file)
    }

    /// For a file whose hash the caller has checked.
    pub(crate) fn of(file: EtcdFile) -> Result<Self, ImportError> {
        let import = Import::read(&file)?;
        Ok(Self {
            file,
            import,
            scratch: None,
        })
    }

    /// What will be in the store.
    #[must_use]
    pub fn import(&self) -> &Import {
        &self.import
    }

    /// Compares the file with etcd's log in `directory`, by default the one that lies beside
    /// a `member/snap/db`. `None` for a snapshot, which needs no log. Blocks.
    ///
    /// # Errors
    /// The file is damaged, the log cannot be listed, or `directory` holds none.
    pub fn check_wal(&self, directory: Option<&Path>) -> Result<Option<WalCheck>, ImportError> {
        if self.file.has_hash() {
            return Ok(None);
        }
        let Some(path) = directory.map(Path::to_owned).or_else(|| self.wal_beside()) else {
            return Ok(Some(WalCheck::Unverified));
        };
        let listed = EtcdWal::list(&path).and_then(|wal| {
            match directory.is_some() && wal.first_segment().is_none() {
                true => Err(io::Error::other("--etcd-wal-dir holds no log of an etcd")),
                false => Ok(wal),
            }
        });
        let wal = listed.map_err(|source| ImportError::Io { path, source })?;
        Ok(Some(wal.check(self.file.consistent_index()?)))
    }

    pub(crate) fn wal_beside(&self) -> Option<PathBuf> {
        let given = self.file.path();
        // Either the file or its directory may be a link to another volume.
        let paths = [std::path::absolute(given), given.canonicalize()];
        paths.into_iter().flatten().find_map(|path| {
            let snap = path.parent().filter(|parent| parent.ends_with("snap"))?;
            Some(snap.with_file_name("wal")).filter(|wal| !matches!(wal.try_exists(), Ok(false)))
        })
    }

    /// Makes members serve every client, even if authentication is on in the file.
    pub fn waive_auth(&mut self) {
        self.import.waive_auth();
    }

    /// Makes the data directory of `founder`; durable when it returns. Blocks.
    ///
    /// # Errors
    /// The directory is not empty, the file is damaged, or the disk refuses
    /// something.
    pub fn make(&self, founder: Founder, changes: Changes) -> Result<Recovered, EtcdError> {
        let mut directory = NewDirectory::create(founder)?;
        directory.name_source(self.file.path());
        directory.resume_term(self.file.position()?.term);
        self.write_to(&mut directory, changes)?;
        Ok(directory.finish(PLACE)?)
    }

    /// Streams the whole state into `directory`.
    pub(crate) fn write_to(
        &self,
        directory: &mut NewDirectory,
        changes: Changes,
    ) -> Result<(), EtcdError> {
        let mut refusal = None;
        let streamed = self.import.stream(&self.file, changes, &mut |chunk| {
            directory.write(&chunk).map_err(|error| {
                refusal = Some(error);
                ImportError::Receiver
            })
        });
        if let Some(refusal) = refusal {
            return Err(refusal.into());
        }
        Ok(streamed?)
    }
}

/// Reads all of a file and sums it up. Blocks.
///
/// # Errors
/// The file is damaged, or not one of etcd's.
pub fn etcd_file_status(path: &Path, key: Option<&KeyFile>) -> Result<FileStatus, ImportError> {
    FileStatus::of(&EtcdFile::open_with(path, key)?)
}
