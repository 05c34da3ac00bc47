//! Reads one section of AWS's `config` or `credentials` file.

use std::collections::BTreeMap;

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
