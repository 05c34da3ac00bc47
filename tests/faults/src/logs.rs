//! Searches the logs of members, given as pairs of name and text.

use quoin_tests::process::PANIC_MARKS;

/// Lines in which a member says that it panicked.
#[must_use]
pub(crate) fn panics(logs: &[(String, String)]) -> Vec<String> {
    saying(logs, &PANIC_MARKS)
}

/// Lines that contain one of `texts`, each behind its member's name.
pub(crate) fn saying(logs: &[(String, String)], texts: &[&str]) -> Vec<String> {
    let lines = logs
        .iter()
        .flat_map(|(name, log)| log.lines().map(move |line| (name, line)));
    let found = lines.filter(|(_, line)| texts.iter().any(|text| line.contains(text)));
    found
        .map(|(name, line)| format!("{name}: {line}"))
        .collect()
}
