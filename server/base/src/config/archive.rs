//! Resolves `--archive` and its settings.

use std::time::Duration;

use super::{extended::ArchiveConfig, flags::Values};

/// A shorter interval would make an object of nearly every write.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

pub(super) fn resolve(values: &Values) -> Result<Option<ArchiveConfig>, String> {
    if !values.is_set("archive") {
        return Ok(None);
    }
    if values.text("archive-retention").starts_with('-') {
        return Err("--archive-retention must not be negative; 0 deletes nothing".into());
    }
    if values.text("archive-check-interval").starts_with('-') {
        return Err("--archive-check-interval must not be negative; 0 turns the check off".into());
    }
    if values.unsigned("archive-check-rate") == 0 {
        return Err("--archive-check-rate must be above 0; see --archive-check-interval".into());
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
        check_interval: Some(values.duration("archive-check-interval"))
            .filter(|time| !time.is_zero()),
        check_bytes_per_second: values.unsigned("archive-check-rate"),
    }))
}
