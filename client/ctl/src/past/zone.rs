//! Checks that chrono has loaded the time zone that `TZ` names.
//!
//! chrono takes the system's zone, without a word, for a `TZ` that it cannot load. That is the rule
//! in a container without tzdata, where a restore to `14:05` would be hours off.

use std::path::Path;

use chrono::{Local, NaiveDate, NaiveTime, TimeZone as _};

/// Where chrono looks.
const DIRECTORIES: [&str; 4] = [
    "/usr/share/zoneinfo",
    "/share/zoneinfo",
    "/etc/zoneinfo",
    "/usr/share/lib/zoneinfo",
];

/// False if `TZ` is set to something that is neither a zone's file nor a POSIX rule in effect.
pub(super) fn is_known() -> bool {
    let offset = |month| {
        let day = NaiveDate::from_ymd_opt(2026, month, 15).unwrap_or_default();
        (Local.offset_from_utc_datetime(&day.and_time(NaiveTime::MIN))).local_minus_utc()
    };
    std::env::var("TZ").map_or(true, |zone| is_usable(&zone, [1, 7].map(offset)))
}

/// `offsets` are chrono's in January and July, in seconds east of UTC.
fn is_usable(zone: &str, offsets: [i32; 2]) -> bool {
    let name = zone.strip_prefix(':').unwrap_or(zone);
    let is_file = |directory| Path::new(directory).join(name).is_file();
    // chrono rejects some valid rules, which only its offsets show.
    let is_in_effect = |[one, other]: [i32; 2]| offsets == [one, other] || offsets == [other, one];
    matches!(name, "" | "localtime" | "UTC" | "Etc/UTC" | "GMT")
        || DIRECTORIES.into_iter().any(is_file)
        || parse_rule(zone).is_some_and(is_in_effect)
}

/// The offsets of the two seasons of a rule such as `JST-9`.
fn parse_rule(zone: &str) -> Option<[i32; 2]> {
    let (standard, summer) = parse_season(zone)?;
    let usual = if summer.is_empty() { 0 } else { 3600 };
    Some([
        standard,
        parse_season(summer).map_or(standard + usual, |it| it.0),
    ])
}

/// The offset after the name with which `zone` begins, and the text that follows.
fn parse_season(zone: &str) -> Option<(i32, &str)> {
    let rest = match zone.strip_prefix('<').and_then(|it| it.split_once('>')) {
        Some((_, rest)) => rest,
        None => zone.trim_start_matches(|it: char| it.is_ascii_alphabetic()),
    };
    let summer = rest.trim_start_matches(|it: char| it.is_ascii_digit() || "+-:".contains(it));
    let offset = rest.strip_suffix(summer)?;
    let mut seconds = 0;
    for (part, unit) in (offset.trim_start_matches(['+', '-']).split(':')).zip([3600, 60, 1]) {
        seconds += i32::from(part.parse::<u8>().ok()?) * unit;
    }
    // POSIX counts westwards.
    let east = if offset.starts_with('-') {
        seconds
    } else {
        -seconds
    };
    Some((east, summer))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_is_a_file_or_a_rule_that_has_taken_effect() {
        let (path, utc) = (std::env::current_exe().unwrap(), [0, 0]);
        for zone in ["", "UTC", "UTC0", &format!(":{}", path.display())] {
            assert!(is_usable(zone, utc), "{zone}");
        }
        for (zone, offsets) in [
            ("JST-9", [32_400; 2]),
            ("<+0530>-5:30", [19_800; 2]),
            ("EST5EDT,M3.2.0,M11.1.0", [-18_000, -14_400]),
            ("GMT0BST,M3.5.0/1,M10.5.0", [0, 3600]),
            ("IST-1GMT0,M10.5.0,M3.5.0/1", [0, 3600]),
        ] {
            assert!(is_usable(zone, offsets) && !is_usable(zone, utc), "{zone}");
        }
        assert!(!is_usable("IST-2IDT,M3.4.4/26,M10.5.0", [3600, 7200]));
        for zone in ["Europe/Berln", "Etc/GMT+99", ":/missing", "CEST", "+02:00"] {
            assert!(!is_usable(zone, utc), "{zone}");
        }
    }
}
