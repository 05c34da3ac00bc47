//! One of the programs in bench/clients, run as `PROGRAM MODE ENDPOINTS TASKS`.
//!
//! | mode | each task | prints |
//! |---|---|---|
//! | `get`, `put` | calls for one second, without a pause | `calls COUNT`, once for all |
//! | `reads`, `writes` | calls with pauses of 5 ms | `answered` or `failed` |
//! | `commands` | the same, with a new client for each put | the same |
//! | `follow` | reads, watches `key` and renews a lease of 6 s | also `event` and `renewal` |

use std::path::Path;

use quoin_tests::{process::Process, wait};
use tempfile::NamedTempFile;

use crate::{Error, Result};

pub(super) struct Worker {
    pub(super) process: Process,
    _log: NamedTempFile,
}

impl Worker {
    pub(super) fn start(
        program: &Path,
        mode: &str,
        urls: &[String],
        tasks_count: usize,
    ) -> Result<Self> {
        let log = NamedTempFile::new().map_err(Error::io("a client's log"))?;
        let arguments = [mode.to_owned(), urls.join(","), tasks_count.to_string()].map(Into::into);
        let process = Process::spawn(mode, program, &arguments, &[], log.path())?;
        Ok(Self { process, _log: log })
    }

    pub(super) fn count(&self, word: &str) -> usize {
        self.process
            .output()
            .lines()
            .filter(|it| *it == word)
            .count()
    }

    /// Whether each call so far has failed.
    pub(super) fn failures(&self) -> Vec<bool> {
        let output = self.process.output();
        let outcomes = output
            .lines()
            .filter(|it| ["answered", "failed"].contains(it));
        outcomes.map(|it| it == "failed").collect()
    }

    /// Waits for the calls with these numbers, and counts those that have failed.
    pub(super) async fn failed_among(&self, calls: std::ops::Range<usize>) -> Result<f64> {
        let have_ended = || self.failures().len() >= calls.end;
        wait::until_true("the client's calls", wait::DEADLINE * 2, have_ended).await?;
        Ok(self.failures()[calls].iter().filter(|it| **it).count() as f64)
    }
}
