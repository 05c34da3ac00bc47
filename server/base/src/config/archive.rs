//! Resolves `--archive` and its settings.

use std::time::Duration;

use super::{extended::ArchiveConfig, flags::Values};

/// A shorter interval would make an object of nearly every write.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

/// A bare number in the configuration file counts nanoseconds. Days, hours or a year of seconds
/// come to less than this, and as a retention would expire the whole past.
const UNITLESS_BELOW: Duration = Duration::from_millis(50);

pub(super) fn resolve(values: &Values) -> Result<Option<ArchiveConfig>, String> {
    if !values.is_set("archive") {
        return Ok(None);
    }
    if values.unsigned("archive-check-rate") == 0 {
        return Err("--archive-check-rate must be above 0; see --archive-check-interval".into());
    }
    let url = values.text("archive").parse();
    let interval = |flag| match values.duration(flag) {
        interval if interval >= INTERVAL_MIN => Ok(interval),
        _ => Err(format!("--{flag} must be at least {INTERVAL_MIN:?}")),
    };
    let optional = |flag, zero| match values.duration(flag) {
        _ if values.text(flag).starts_with('-') => {
            Err(format!("--{flag} must not be negative; 0 {zero}"))
        }
        Duration::ZERO => Ok(None),
        time if time >= UNITLESS_BELOW => Ok(Some(time)),
        time => Err(format!(
            "--{flag} is only {time:?}; give a unit, as in 14d or 6h"
        )),
    };
    Ok(Some(ArchiveConfig {
        url: url.map_err(|error| format!("--archive: {error}"))?,
        interval: interval("archive-interval")?,
        base_interval: interval("archive-base-interval")?,
        retention: optional("archive-retention", "deletes nothing")?,
        check_interval: optional("archive-check-interval", "turns the check off")?,
        check_bytes_per_second: values.unsigned("archive-check-rate"),
    }))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_retention_of_nanoseconds_is_refused() {
        for (retention, is_taken) in [("14ns", false), ("-1h", false), ("0", true), ("14d", true)] {
            let flags = [
                "--archive=file:///a".to_owned(),
                format!("--archive-retention={retention}"),
            ];
            assert_eq!(
                crate::config::load(&flags, &[]).is_ok(),
                is_taken,
                "{retention}"
            );
        }
    }
}
