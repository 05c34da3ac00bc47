//! Wall-clock time as log lines show it: `2006-01-02T15:04:05.000000Z`.

use std::time::{SystemTime, UNIX_EPOCH};

use chrono::{DateTime, SecondsFormat, Utc};

/// Appends the time in UTC with microseconds.
pub(super) fn write_utc(time: SystemTime, text: &mut String) {
    let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    let micros = i64::try_from(since_epoch.as_micros()).unwrap_or(i64::MAX);
    let time = DateTime::from_timestamp_micros(micros).unwrap_or(DateTime::<Utc>::MAX_UTC);
    let stamp = time.to_rfc3339_opts(SecondsFormat::Micros, true);
    // chrono puts a sign before a year of five digits.
    text.push_str(stamp.trim_start_matches('+'));
}

/// The time as lines show it.
pub fn utc(time: SystemTime) -> String {
    let mut text = String::new();
    write_utc(time, &mut text);
    text
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::write_utc;

    #[test]
    fn dates_are_gregorian() {
        for (seconds, expected) in [
            (0, "1970-01-01T00:00:00.000000Z"),
            (951_782_399, "2000-02-28T23:59:59.000000Z"),
            (951_782_400, "2000-02-29T00:00:00.000000Z"),
            (1_704_067_199, "2023-12-31T23:59:59.000000Z"),
            (4_107_542_400, "2100-03-01T00:00:00.000000Z"),
        ] {
            let mut text = String::new();
            write_utc(UNIX_EPOCH + Duration::from_secs(seconds), &mut text);
            assert_eq!(text, expected);
        }
    }

    #[test]
    fn a_fraction_has_six_digits() {
        let mut text = String::new();
        write_utc(UNIX_EPOCH + Duration::from_nanos(1_042_999), &mut text);
        assert_eq!(text, "1970-01-01T00:00:00.001042Z");
    }
}
