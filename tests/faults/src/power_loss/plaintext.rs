//! Searches the trace of a run for keys and values in plain text.
//!
//! The trace has every write of the members, so one search covers all images, and also files
//! that were overwritten or removed between them. Runs without encryption are searched too, to
//! show that the search finds something.

use quoin_tests::interpose::trace::{Event, Record};

use memchr::memmem::Finder;

use super::truth::Truth;
use crate::{Error, Result};

/// Pairs that are searched for. The load writes each key many times, all through the run.
const PAIRS_COUNT: usize = 4;

/// Length of the part of a value that is searched for: too long to match by chance.
const VALUE_BYTES: usize = 16;

/// Positions of the writes that contain the key or the value of one of the run's last pairs.
///
/// # Errors
/// The run left no pair to search for.
pub(super) fn writes(records: &[Record], truth: &Truth) -> Result<Vec<usize>> {
    let pairs = truth.at(truth.revision());
    let finders: Vec<Finder<'_>> = pairs
        .iter()
        .filter_map(|(key, (value, _))| Some([key.as_slice(), value.get(..VALUE_BYTES)?]))
        .take(PAIRS_COUNT)
        .flatten()
        .map(Finder::new)
        .collect();
    if finders.is_empty() {
        return Err(Error::malformed("run", "left no pair to search for"));
    }
    let is_plain = |record: &Record| match &record.event {
        Event::Write { data, .. } => finders.iter().any(|finder| finder.find(data).is_some()),
        _ => false,
    };
    let plain = records.iter().enumerate();
    let plain = plain.filter(|(_, record)| is_plain(record));
    Ok(plain.map(|(position, _)| position).collect())
}
