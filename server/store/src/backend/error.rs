//! Why the backend could not do something.
//!
//! Corrupt, refused, and failed input or output are never the same variant. An
//! error of the checkpoint thread is sticky: it is kept, handed to everyone who
//! asks afterwards, and the process is expected to stop (see `Backend::failed`).
//! Cloneable, because one failure answers many callers.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::format::meta::Identity;

/// Failure of a backend operation.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A file operation outside the engine failed.
    #[error("cannot {operation} {}", path.display())]
    Io {
        /// What was attempted.
        operation: &'static str,
        /// On which file or directory.
        path: PathBuf,
        /// The system's answer.
        source: Arc<std::io::Error>,
    },
    /// The engine failed.
    #[error("engine {engine} cannot {operation}")]
    Engine {
        /// Name of the engine.
        engine: &'static str,
        /// What was attempted.
        operation: &'static str,
        /// The engine's answer.
        source: Arc<dyn std::error::Error + Send + Sync>,
    },
    /// The engine is a feature that this build lacks. It says nothing about the data.
    #[error("this build has no engine {0}; use one with the default features")]
    EngineMissing(&'static str),
    /// A read that must not wait for the disk would have to.
    #[error("not in memory")]
    NotInMemory,
    /// Stored bytes are not what was written.
    #[error("corrupt data in {}: table {table}, key {key}: {reason}", path.display())]
    Corrupt {
        /// The state directory or file.
        path: PathBuf,
        /// Which kind of row.
        table: &'static str,
        /// Which row.
        key: String,
        /// What is wrong with it.
        reason: String,
    },
    /// Damage that the member cannot run with; says what the operator can do.
    #[error("the state in {} is damaged; {REPLACE}", path.display())]
    Damaged {
        /// The directory.
        path: PathBuf,
        /// What was found.
        source: Arc<Self>,
    },
    /// A file or directory of the state lost its name while the backend was open.
    #[error(
        "{} was deleted, moved or replaced while the member ran; start the member again if its \
         volume was mounted late, put it back if it was moved, otherwise remove this member and \
         add it anew, or run `quoinctl recover --plan` if no quorum is left",
        path.display()
    )]
    Displaced {
        /// Where it was.
        path: PathBuf,
    },
    /// The directory belongs to another member or cluster.
    #[error("{} belongs to {found:?}, not to {expected:?}", path.display())]
    WrongDirectory {
        /// The directory that was opened.
        path: PathBuf,
        /// Who we are.
        expected: Identity,
        /// Whose data it is.
        found: Identity,
    },
    /// The directory was made by another engine.
    #[error("{} was written by engine {found}, not {expected}", path.display())]
    WrongEngine {
        /// The directory that was opened.
        path: PathBuf,
        /// The engine asked for.
        expected: &'static str,
        /// The engine that wrote it.
        found: String,
    },
    /// The directory has a format this version does not read.
    #[error("{} has format version {found}; this version reads {supported}", path.display())]
    UnsupportedFormat {
        /// The directory or file.
        path: PathBuf,
        /// What it says.
        found: u32,
        /// What we read.
        supported: u32,
    },
    /// The state is encrypted, and was opened without a keyring.
    #[error("{} is encrypted, and member/keyring is missing; put that back", path.display())]
    Sealed {
        /// The directory.
        path: PathBuf,
    },
    /// A received snapshot was refused; the state is unchanged.
    #[error("snapshot refused at byte {offset}: {reason}")]
    SnapshotRefused {
        /// Where in the stream.
        offset: u64,
        /// What is wrong with it.
        reason: String,
    },
    /// The disk is too full to write a state safely.
    #[error(
        "{} has {available_bytes} bytes free, and {needed_bytes} are needed; {MAKE_ROOM}",
        path.display()
    )]
    NoSpace {
        /// The directory.
        path: PathBuf,
        /// Free bytes.
        available_bytes: u64,
        /// Bytes wanted, with reserve.
        needed_bytes: u64,
    },
    /// A defragmentation lacked the room for a part of its job. The backend goes on.
    #[error(
        "{} needs {needed_bytes} bytes free to {undone}; make room on this volume, let running \
         backups end, and run defrag again",
        path.display()
    )]
    NotDefragmented {
        /// The directory.
        path: PathBuf,
        /// Bytes wanted, with reserve.
        needed_bytes: u64,
        /// The part that is left.
        undone: &'static str,
    },
    /// The disk filled up while it was written to.
    #[error("the volume of {} is full; {MAKE_ROOM}", path.display())]
    Full {
        /// The directory.
        path: PathBuf,
        /// What failed for it.
        source: Arc<Self>,
    },
    /// The write-ahead log could not say that an entry is durable.
    #[error("log entry {log_index} is not durable")]
    NotDurable {
        /// The entry waited for.
        log_index: u64,
        /// The log's answer.
        source: Arc<dyn std::error::Error + Send + Sync>,
    },
    /// The backend was closed.
    #[error("backend is closed")]
    Closed,
}

/// Begins the reason of an [`Error::Corrupt`] that is the system's answer to a read.
pub(super) const READ_FAILED: &str = "the read failed: ";

/// Whether the system says that there is no room.
pub fn is_full(kind: std::io::ErrorKind) -> bool {
    use std::io::ErrorKind::{QuotaExceeded, StorageFull};
    matches!(kind, StorageFull | QuotaExceeded)
}

impl Error {
    /// Wraps a failed file operation; for `map_err`.
    pub(super) fn io(
        operation: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.into();
        move |source| Self::Io {
            operation,
            path,
            source: Arc::new(source),
        }
    }

    /// A failure of the checkpoint thread, for the one who has to act on it: one
    /// for want of space, or for damage, gets the directory and the way out.
    pub(super) fn explained(self, directory: &Path) -> Self {
        let kind = match &self {
            Self::Io { source, .. } => Some(source.kind()),
            Self::Engine { source, .. } => {
                let answer = source.downcast_ref::<std::io::Error>();
                answer.map(std::io::Error::kind)
            }
            _ => None,
        };
        if kind.is_some_and(is_full) {
            return Self::Full {
                path: directory.to_owned(),
                source: Arc::new(self),
            };
        }
        // sled reports a bad checksum that it has met with the next commit.
        if kind == Some(std::io::ErrorKind::InvalidData) {
            return self.with_advice(directory);
        }
        self
    }

    /// Whether the files hold something else than what was written, as opposed to a
    /// refusal of the system.
    pub fn is_damage(&self) -> bool {
        use std::io::ErrorKind::{InvalidData, UnexpectedEof};
        match self {
            Self::Corrupt { .. } | Self::Damaged { .. } => true,
            Self::Engine { source, .. } => source
                .downcast_ref::<std::io::Error>()
                .is_none_or(|error| matches!(error.kind(), InvalidData | UnexpectedEof)),
            _ => false,
        }
    }

    /// Whether another attempt may read what this one could not. A failed read of the block file
    /// counts as damage all the same, because it is how a bad sector shows.
    pub(super) fn may_pass(&self) -> bool {
        !self.is_damage()
            || matches!(self, Self::Corrupt { reason, .. } if reason.starts_with(READ_FAILED))
    }

    /// Like [`Self::is_damage`], but only if the engine says so: a newer format is none.
    #[doc(hidden)]
    pub fn is_proven_damage(&self) -> bool {
        match self {
            Self::Damaged { source, .. } => source.is_proven_damage(),
            Self::Engine { source, .. } if !source.is::<std::io::Error>() => {
                matches!(source.downcast_ref(), Some(redb::Error::Corrupted(_)))
            }
            _ => self.is_damage(),
        }
    }

    /// For a failure that ends the member: damage gets the directory and the way to repair it.
    pub fn with_advice(self, directory: &Path) -> Self {
        if !self.is_damage() {
            return self;
        }
        Self::Damaged {
            path: directory.to_owned(),
            source: Arc::new(self),
        }
    }

    /// What a failpoint is to answer.
    #[cfg(debug_assertions)]
    pub(super) fn failpoint(text: String) -> Self {
        Self::io("use", "failpoint")(std::io::Error::other(text))
    }

    /// Wraps an engine failure; for `map_err`.
    pub(super) fn engine<E>(engine: &'static str, operation: &'static str) -> impl FnOnce(E) -> Self
    where
        E: std::error::Error + Send + Sync + 'static,
    {
        move |source| Self::Engine {
            engine,
            operation,
            source: Arc::new(source),
        }
    }
}

/// The way out of a full disk.
const MAKE_ROOM: &str = "make room on this volume and start again, nothing acknowledged is lost";
/// The way out of damage that keeps a member from running.
const REPLACE: &str = "keep these files and check the disk; while the other members have a quorum, \
                       remove this one and add it anew with another data directory, otherwise \
                       run `quoinctl recover --plan` on all that are left, or restore a backup";
