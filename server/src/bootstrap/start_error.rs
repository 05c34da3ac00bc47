//! Why a member could not start: everything that can be wrong before it runs.

use std::io;

use quoin_base::config::ServerConfig;
use quoin_offline::identity_error::IdentityError;
use quoin_state::{agreement::QuarantineError, apply::SmallStateError};
use quoin_store::mvcc;

use crate::listener;

/// Why a member could not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// It is not known who this member is.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A listen address is taken or not ours.
    #[error(transparent)]
    Bind(#[from] listener::BindError),
    /// A certificate, key, CA bundle or revocation list cannot be used.
    #[error(transparent)]
    Tls(#[from] quoin_tls::LoadError),
    /// The archive's settings or credentials can never work.
    #[error("--archive")]
    Archive(#[source] io::Error),
    /// A TLS file for the followed cluster cannot be used.
    #[error("--follow-cacert, --follow-cert or --follow-key")]
    Follow(#[source] quoin_tls::LoadError),
    /// A directory cannot be created.
    #[error("cannot create {path}")]
    Directory {
        /// The directory.
        path: String,
        /// Why.
        source: io::Error,
    },
    /// The log or Raft cannot be opened.
    #[error(transparent)]
    Raft(#[from] quoin_raft::Error),
    /// The backend cannot be opened.
    #[error(transparent)]
    Backend(#[from] quoin_store::backend::Error),
    /// The store cannot be rebuilt.
    #[error(transparent)]
    Store(#[from] mvcc::Error),
    /// Leases, alarms or members cannot be rebuilt.
    #[error(transparent)]
    SmallState(#[from] SmallStateError),
    /// It is not known whether the member may serve.
    #[error(transparent)]
    Quarantine(#[from] QuarantineError),
    /// The log was removed under a state that it had brought about: the votes
    /// given and the entries acknowledged in it are gone.
    #[error(
        "{path} is empty, but the backend beside it holds a state; put the log back, or move \
         the data directory aside and add the member anew. Keep it: `quoinctl export` and \
         `quoinctl recover` can still read its state. First check the mount and --wal-dir"
    )]
    LogMissing {
        /// The directory of the log.
        path: String,
    },
    /// The state and the log are not of one history, or that cannot be recorded.
    #[error(transparent)]
    Pairing(io::Error),
    /// A state has neither its log nor the file that names it.
    #[error(
        "{path} holds a state, but its file CURRENT and the log are missing; put both back, or \
         move the data directory aside and add the member anew"
    )]
    Incomplete {
        /// The backend's directory.
        path: String,
    },
    /// The mark of a restored log cannot be removed.
    #[error("cannot remove {path}; the member needs write access to its log's directory")]
    LogMark {
        /// The mark.
        path: String,
        /// Why.
        source: io::Error,
    },
    /// The directory was being made from a state, and that has not come to its end.
    #[error(
        "{path} says that quoinctl has not finished making this member; run the same command \
         again, or move the directory that it is in aside"
    )]
    Unfinished {
        /// What tells it.
        path: String,
    },
    /// An earlier run found that the directory is of another history, or a clone's.
    #[error("{path} forbids this start: {reason}")]
    Halted {
        /// The marker file.
        path: String,
        /// What that run found, and what to do.
        reason: String,
    },
    /// The flags are those of another member than the data.
    #[error(
        "{path} is the data of member {owner}, but --name and --initial-advertise-peer-urls are \
         those of member {started}; give each member its own data directory"
    )]
    OthersData {
        /// The data directory.
        path: String,
        /// Whose it is.
        owner: String,
        /// Whom the flags describe.
        started: String,
    },
    /// `--force-new-cluster` cannot be done on this data.
    #[error(
        "--force-new-cluster: {reason}; `quoinctl recover --plan` says what the data directory \
         holds"
    )]
    NotForced {
        /// Why.
        reason: String,
    },
    /// The key for encryption at rest is missing, wrong or unreadable.
    #[error(transparent)]
    Encryption(#[from] quoin_store::encryption::Error),
    /// The audit log or the tracer cannot be opened.
    #[error("{0}")]
    Observers(String),
    /// The state was not moved into an encrypted engine.
    #[error(
        "the state in {path} could not be encrypted: the volume has no room for a second copy of \
         it, or the lines above name damage; mend that and start again"
    )]
    NotEncrypted {
        /// The member's directory.
        path: String,
    },
    /// The keys of `--auth-token=jwt` cannot be used.
    #[error(transparent)]
    AuthToken(#[from] quoin_state::auth::KeyError),
    /// The cluster has removed this member, as its own data says.
    #[error("the member has been permanently removed from the cluster")]
    Removed,
    /// A managed member cannot prepare its directory or its probes.
    #[error("--manage-membership in {path}")]
    Managed {
        /// The data directory.
        path: String,
        /// Why.
        source: io::Error,
    },
    /// The password of `--root-password-file` cannot be used.
    #[error("--root-password-file {path}")]
    RootPassword {
        /// The file.
        path: String,
        /// Why.
        source: io::Error,
    },
    /// The system has refused a thread.
    #[error("cannot start a thread")]
    Thread(#[source] io::Error),
    /// A listener cannot be served.
    #[error("cannot serve {url}")]
    Serve {
        /// The listen URL.
        url: String,
        /// Why.
        source: io::Error,
    },
    /// Raft stopped before the member could serve clients.
    #[error("the member was removed or has failed before it became ready")]
    Stopped,
}

impl StartError {
    pub(super) fn managed(config: &ServerConfig) -> impl Fn(io::Error) -> Self + Copy {
        |source| Self::Managed {
            path: config.data_directory.display().to_string(),
            source,
        }
    }

    /// Which step failed, as the message of the fatal log line.
    #[must_use]
    pub fn summary(&self) -> &'static str {
        match self {
            Self::Identity(
                IdentityError::Io { .. }
                | IdentityError::Damaged { .. }
                | IdentityError::Newer { .. },
            )
            | Self::Directory { .. }
            | Self::Managed { .. }
            | Self::Incomplete { .. }
            | Self::LogMark { .. }
            | Self::Quarantine(_)
            | Self::Halted { .. }
            | Self::Unfinished { .. }
            | Self::OthersData { .. } => "failed to open data directory",
            // etcd's message when a member cannot found or join its cluster; tools match it.
            Self::Identity(_) | Self::Removed => "discovery failed",
            Self::Bind(_) | Self::Serve { .. } => "failed to listen",
            Self::Tls(_) => "failed to load TLS files",
            Self::Raft(_) | Self::Pairing(_) | Self::LogMissing { .. } => {
                "failed to open the write-ahead log"
            }
            Self::Backend(_) | Self::Store(_) | Self::SmallState(_) => "failed to load the state",
            Self::NotForced { .. } => "failed to force a new cluster",
            Self::Encryption(_) | Self::NotEncrypted { .. } => "failed to set up encryption",
            Self::Archive(_) => "failed to set up the archive",
            Self::Follow(_) => "failed to set up --follow",
            Self::Observers(_) => "failed to set up the audit log or tracing",
            Self::RootPassword { .. } => "failed to set up authentication",
            Self::Stopped => "failed to become ready",
            Self::Thread(_) => "failed to start threads",
            Self::AuthToken(_) => "failed to load the keys of --auth-token",
        }
    }
}
