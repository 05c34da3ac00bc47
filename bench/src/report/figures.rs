//! A table of figures and their targets, as Markdown: the page of `archive` and of `move`.

use std::{fmt::Debug, path::Path};

use super::{
    output,
    text::{number, value},
};
use crate::{Result, compare::statistics::Spread, error::ensure};

/// The bound on a row's result.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Target {
    None,
    AtMost(f64),
    AtLeast(f64),
}

/// A page to which the parts of a run add their rows.
pub(crate) struct Page {
    text: String,
    failures: Vec<String>,
}

impl Page {
    /// An empty table below `preamble`.
    pub(crate) fn new(preamble: String) -> Self {
        let text = preamble
            + "| figure | measured | result | target | |\n| --- | --- | ---: | ---: | --- |\n";
        let failures = Vec::new();
        Self { text, failures }
    }

    /// Adds rows of `part`, or one that says that it failed.
    pub(crate) fn add(&mut self, part: impl Debug, rows: Result<Vec<String>>) {
        match rows {
            Ok(rows) => self.text.extend(rows),
            Err(error) => {
                self.text += &format!("| {part:?} | | **FAILED** | | |\n");
                self.failures.push(format!("{part:?}: {error}"));
            }
        }
    }

    /// Prints and writes the page, and then fails if a part has.
    pub(crate) fn write(self, path: &Path) -> Result<()> {
        output::publish(path, &self.text)?;
        ensure(self.failures.is_empty(), || self.failures.join("\n"))
    }
}

/// One line of the table. `measured` has the figures from which `result` follows.
pub(crate) fn row(title: &str, measured: &str, result: f64, target: Target) -> String {
    line(title, measured, &number(result), result, target)
}

/// The same for a result with a range over the rounds. Its median is judged.
pub(crate) fn ranged(
    title: &str,
    measured: &str,
    result: Option<Spread>,
    target: Target,
) -> String {
    let median = result.map_or(f64::NAN, |it| it.median);
    line(title, measured, &value(result), median, target)
}

fn line(title: &str, measured: &str, shown: &str, result: f64, target: Target) -> String {
    let verdict = |is_met| if is_met { "met" } else { "**MISSED**" };
    let judged = match target {
        Target::None => "- |".to_owned(),
        Target::AtMost(most) => format!("<= {most} | {}", verdict(result <= most)),
        Target::AtLeast(least) => format!(">= {least} | {}", verdict(result >= least)),
    };
    format!("| {title} | {measured} | {shown} | {judged} |\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_keeps_ranges_and_failures() {
        let mut page = Page::new(String::new());
        let row = ranged("a", "b", Spread::of(&[1.0, 3.0]), Target::AtMost(1.0));
        page.add(1, Ok(vec![row]));
        page.add(2, Err(crate::Error::Check(String::new())));
        let file = output::without_targets(&page.text);
        assert!(file.ends_with("| a | b | 2.00 (1.00-3.00) |\n| 2 | | **FAILED** |\n"));
    }

    #[test]
    fn a_result_beyond_its_bound_or_without_a_value_misses() {
        for (target, beyond) in [(Target::AtMost(5.0), 5.1), (Target::AtLeast(5.0), 4.9)] {
            let missed =
                [5.0, beyond, f64::NAN].map(|it| row("", "", it, target).contains("MISSED"));
            assert_eq!(missed, [false, true, true]);
        }
    }
}
