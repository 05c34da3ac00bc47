//! `--archive` and its settings.

use std::time::Duration;

use super::{archive_url::ArchiveUrl, flags::Values};

/// A shorter interval would make an object of nearly every write.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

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

pub(super) fn resolve(values: &Values) -> Result<Option<ArchiveConfig>, String> {
    if !values.is_set("archive") {
        return Ok(None);
    }
    let url = values.text("archive").parse();
    let interval = |flag| match values.duration(flag) {
        interval if interval >= INTERVAL_MIN => Ok(interval),
        _ => Err(format!("--{flag} must be at least {INTERVAL_MIN:?}")),
    };
    Ok(Some(ArchiveConfig {
        url: url.map_err(|error| format!("--archive: {error}"))?,
        interval: interval("archive-interval")?,
        base_interval: interval("archive-base-interval")?,
        retention: Some(values.duration("archive-retention")).filter(|time| !time.is_zero()),
    }))
}
