//! The record of long runs: what was run on which commit, and what came out.
//!
//! Every verb of `faults` that runs for long takes `--record FILE` ([`RecordTo`]) and
//! appends one line of JSON to it, a [`Run`]. The lines are committed below
//! `tests/testdata/record`, one file per verb; [`page`] makes docs/faults.md from them.
//! `bugs.jsonl` lists what they found. Figures do not depend on the machine: how
//! long a run took is told, how fast is not.

mod bugs;
mod page;
mod run;
#[cfg(test)]
mod tests;
mod to;

pub use bugs::Bug;
pub use page::page;
pub use run::{Catch, Figures, Run, Verb};
pub use to::{Entry, RecordTo};

use std::{
    fs,
    path::{Path, PathBuf},
};

use serde::de::DeserializeOwned;

use crate::{Error, Result};

/// Where the lines are kept, from the root of the repository.
pub const FOLDER: &str = "tests/testdata/record";

/// The page, from the root of the repository.
pub const PAGE: &str = "docs/faults.md";

/// The file of [`Bug`]s in the folder.
const BUGS: &str = "bugs.jsonl";

/// Everything that the folder holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// All runs, by date, then in the order of their files.
    pub runs: Vec<Run>,
    /// All bugs.
    pub bugs: Vec<Bug>,
}

impl Record {
    /// Reads a folder.
    ///
    /// # Errors
    /// A file cannot be read, or a line is not what it should be: the error names both.
    pub fn read(folder: &Path) -> Result<Self> {
        let entries = fs::read_dir(folder).map_err(Error::io(folder.display().to_string()))?;
        let mut files: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
        files.retain(|file| file.extension().is_some_and(|kind| kind == "jsonl"));
        files.sort();
        let mut record = Self::default();
        for file in files {
            if file.ends_with(BUGS) {
                record.bugs = lines(&file)?;
            } else {
                record.runs.extend(lines(&file)?);
            }
        }
        record.runs.sort_by(|one, other| one.date.cmp(&other.date));
        Ok(record)
    }
}

/// The lines of a file.
fn lines<T: DeserializeOwned>(file: &Path) -> Result<Vec<T>> {
    let text = fs::read_to_string(file).map_err(Error::io(file.display().to_string()))?;
    let lines = text.lines().enumerate();
    let lines = lines.filter(|(_, line)| !line.trim().is_empty());
    let parsed = lines.map(|(number, line)| {
        let wrong = |error| Error::malformed(file, format!("line {}: {error}", number + 1));
        serde_json::from_str(line).map_err(wrong)
    });
    parsed.collect()
}
