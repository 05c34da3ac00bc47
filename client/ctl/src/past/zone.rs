//! Whether local times can be read as the user means them.
//!
//! chrono takes the system's zone, without a word, for a `TZ` that it cannot load. That is the rule
//! in a container without tzdata, where a restore to `14:05` would be hours off.

use std::path::Path;

/// Where chrono looks.
const DIRECTORIES: [&str; 4] = [
    "/usr/share/zoneinfo",
    "/share/zoneinfo",
    "/etc/zoneinfo",
    "/usr/share/lib/zoneinfo",
];

/// False if `TZ` is set to something that is neither a zone's file nor a POSIX rule.
pub(super) fn is_known() -> bool {
    std::env::var("TZ").map_or(true, |zone| is_usable(&zone))
}

fn is_usable(zone: &str) -> bool {
    let name = zone.strip_prefix(':').unwrap_or(zone);
    let is_file = |directory| Path::new(directory).join(name).is_file();
    matches!(name, "" | "localtime" | "UTC" | "Etc/UTC" | "GMT")
        || DIRECTORIES.into_iter().any(is_file)
        || is_rule(zone)
}

/// A name and an offset, as in `JST-9`. A name for summer time needs its dates behind commas.
fn is_rule(zone: &str) -> bool {
    let rest = match zone.strip_prefix('<').and_then(|it| it.split_once('>')) {
        Some((_, rest)) => rest,
        None => zone.trim_start_matches(|it: char| it.is_ascii_alphabetic()),
    };
    let summer = rest.trim_start_matches(|it: char| it.is_ascii_digit() || "+-:".contains(it));
    let (has_name, has_offset) = (zone.len() - rest.len() >= 3, summer.len() < rest.len());
    has_name && has_offset && (summer.is_empty() || summer.matches(',').count() == 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_is_a_file_or_a_rule() {
        let path = format!(":{}", std::env::current_exe().unwrap().display());
        for zone in [
            "",
            "UTC",
            "JST-9",
            "<+0530>-5:30",
            "CET-1CEST,M3.5.0,M10.5.0/3",
            &path,
        ] {
            assert!(is_usable(zone), "{zone}");
        }
        for zone in [
            "Europe/Berln",
            "Etc/GMT+99",
            ":/missing",
            "CEST",
            ":JST-9",
            "+02:00",
            "CET-1CEST",
        ] {
            assert!(!is_usable(zone), "{zone}");
        }
    }
}
