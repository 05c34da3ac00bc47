//! Reads one section of AWS's `config` or `credentials` file.

use std::collections::BTreeMap;

/// Why a credentials file yields no keys. No text quotes the file.
#[derive(Debug, thiserror::Error)]
pub(super) enum Flaw {
    #[error("is malformed: line {0} is neither [PROFILE] nor NAME = VALUE")]
    Syntax(usize),
    #[error("is malformed: line {0} comes before any [PROFILE]")]
    NoSection(usize),
    #[error("is malformed: line {0} has the word profile, which only the config file takes")]
    Title(usize),
    #[error("has no {0} in the chosen profile")]
    Lacks(&'static str),
}

/// The first line of a credentials file that [`section`] cannot use.
pub(super) fn flaw(text: &str) -> Option<Flaw> {
    let mut has_section = false;
    for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim)) {
        let name = line.split_once('=').map(|(name, _)| name.trim());
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        } else if line.starts_with("[profile ") {
            return Some(Flaw::Title(number));
        } else if line.starts_with('[') && line.contains(']') {
            has_section = true;
        } else if name.is_none_or(|name| name.contains([' ', ':', '"'])) {
            return Some(Flaw::Syntax(number));
        } else if !has_section {
            return Some(Flaw::NoSection(number));
        }
    }
    None
}

/// The properties of the sections with one of `titles`, or `None` if there is no such section. A
/// property that is indented below another is named `outer.inner`.
pub(super) fn section(text: &str, titles: &[&str]) -> Option<BTreeMap<String, String>> {
    let mut found: Option<BTreeMap<_, _>> = None;
    let mut is_inside = false;
    let mut outer = None;
    for line in text.trim_start_matches('\u{feff}').lines() {
        let indent = line.len() - line.trim_start().len();
        let words = line
            .split_whitespace()
            .take_while(|word| !word.starts_with(['#', ';']));
        let line = words.collect::<Vec<_>>().join(" ");
        if let Some((title, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            (is_inside, outer) = (titles.contains(&title.trim()), None);
            if is_inside {
                found.get_or_insert_default();
            }
        } else if is_inside && let Some((name, value)) = line.split_once('=') {
            let mut name = name.trim().to_ascii_lowercase();
            match &outer {
                Some((parent, depth)) if indent > *depth => name = format!("{parent}.{name}"),
                _ => outer = value.is_empty().then(|| (name.clone(), indent)),
            }
            if !value.is_empty() {
                found
                    .get_or_insert_default()
                    .insert(name, value.trim().to_owned());
            }
        }
    }
    found
}
