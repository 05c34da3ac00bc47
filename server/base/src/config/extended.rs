//! The settings that have no field in `ServerConfig`.
//!
//! All fields of that struct are public, so a new one would break programs that build it with a
//! literal. These settings are stored in a private field of its `feature_gates` instead, and so
//! pass from `load` to `bootstrap::start` in every existing program.

use std::time::Duration;

use super::archive_url::ArchiveUrl;

/// Further settings of one member; later releases add fields.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExtendedConfig {
    /// Leadership moves to the healthy voter with the highest priority.
    pub leader_priority: u8,
    /// `None` without `--archive`.
    pub archive: Option<ArchiveConfig>,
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
}
