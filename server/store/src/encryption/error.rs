//! Why keys could not be read, or do not fit the data. No text contains key material.

use std::{
    io,
    path::{Path, PathBuf},
};

/// A refusal of encryption at rest.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A file operation failed.
    #[error("cannot {operation} {}", path.display())]
    Io {
        /// What was attempted.
        operation: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's answer.
        source: io::Error,
    },
    /// The file holds no keys.
    #[error(
        "{} is not a key file: {reason}; `quoinctl encryption new-key FILE` makes one",
        path.display()
    )]
    KeyFile {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The data is sealed, and no key file was given.
    #[error(
        "{} is encrypted; give --encryption-key-file with the key {key_id}",
        path.display()
    )]
    MissingKey {
        /// The directory or backup.
        path: PathBuf,
        /// The key that sealed it.
        key_id: String,
    },
    /// The key file lacks the key that sealed the data.
    #[error(
        "{} is encrypted with the key {key_id}, which is not in {}; give the key file that has it",
        path.display(), key_file.display()
    )]
    WrongKey {
        /// The directory or backup.
        path: PathBuf,
        /// The key that sealed it.
        key_id: String,
        /// The file that was given.
        key_file: PathBuf,
    },
    /// A keyring or a backup is not what was written, or is of a later format.
    #[error("{} cannot be read: {reason}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
}

impl Error {
    pub(super) const DAMAGED: &str = "it is damaged; put a copy back, or replace the member";

    /// Whether the member's keyring is damaged, although the key file may be right.
    #[doc(hidden)]
    pub fn is_damaged_keyring(&self) -> bool {
        matches!(self, Self::Unreadable { reason, .. } if reason == Self::DAMAGED)
    }

    /// The data in the member directory `directory` is sealed, and its keyring is not there.
    pub fn missing_keyring(directory: &Path) -> Self {
        let reason = "it is encrypted, and its file `keyring` is missing; put that back";
        Self::unreadable(directory, reason)
    }

    /// Wraps a failed file operation; for `map_err`.
    pub(super) fn io(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io {
            operation,
            path,
            source,
        }
    }

    pub(super) fn unreadable(path: &Path, reason: impl ToString) -> Self {
        Self::Unreadable {
            path: path.to_owned(),
            reason: reason.to_string(),
        }
    }
}
