//! The settings that have no field in `ServerConfig`.
//!
//! All fields of that struct are public, so a new one would break programs that build it with a
//! literal. These settings are stored in a private field of its `feature_gates` instead, and so
//! pass from `load` to `bootstrap::start` in every existing program.

use std::{fmt, path::PathBuf, time::Duration};

use super::archive_url::ArchiveUrl;
use super::url::Url;

/// Further settings of one member; later releases add fields.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExtendedConfig {
    /// Leadership moves to the healthy voter with the highest priority.
    pub leader_priority: u8,
    /// Revisions that `--force-new-cluster` skips; 0 keeps the revision and the history.
    pub forced_revision_bump: u64,
    /// `None` without `--archive`.
    pub archive: Option<ArchiveConfig>,
    /// `None` without `--follow`.
    pub follow: Option<FollowConfig>,
    /// An empty member founds or joins its cluster by itself, and a leader admits such members.
    pub manages_membership: bool,
    /// The archive to found the cluster from if `archive` has no history.
    pub restore_from: Option<ArchiveUrl>,
    /// History is compacted before it fills the quota, and NOSPACE ends with its cause.
    pub manages_space: bool,
    /// A member with damaged files gets its data from the others again.
    pub repairs_itself: bool,
    /// The member enables authentication before it serves, with this password for a new root.
    pub root_password_file: Option<PathBuf>,
    /// A line break at the end of that file belongs to the password.
    pub is_root_password_verbatim: bool,
    /// The cluster has had data, so empty managed members bootstrap it only from its own archive.
    pub forbids_empty_cluster: bool,
    /// The file that these settings were read from.
    pub config_file: Option<PathBuf>,
}

/// The settings of the continuous backup.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ArchiveConfig {
    /// The directory or bucket.
    pub url: ArchiveUrl,
    /// Longest time between a change and the start of its upload.
    pub interval: Duration,
    /// Age of the newest base at which a change causes another.
    pub base_interval: Duration,
    /// How far back the archive must reach; `None` if nothing expires.
    pub retention: Option<Duration>,
    /// Longest time between two checks that the archive restores; `None` if there are none.
    pub check_interval: Option<Duration>,
    /// The rate at which the leader reads objects back; never 0.
    pub check_bytes_per_second: u64,
}

/// How to reach the cluster that this one follows.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FollowConfig {
    /// Client URLs. The scheme says whether TLS is used.
    pub endpoints: Vec<Url>,
    /// Client certificate and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// `None` trusts the system's authorities.
    pub trusted_ca: Option<PathBuf>,
    /// `None` if the certificate names the user, or if none is needed.
    pub login: Option<FollowLogin>,
}

/// A user of the followed cluster. `Debug` omits the password.
#[derive(Clone, PartialEq, Eq)]
pub struct FollowLogin {
    /// The user's name.
    pub user: String,
    /// The password in plain text.
    pub password: String,
}

impl fmt::Debug for FollowLogin {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.user.fmt(out)
    }
}
