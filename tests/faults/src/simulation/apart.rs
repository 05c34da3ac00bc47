//! A seed in a process of its own, because some generators are seeded once per
//! process and count on.

use std::path::Path;
use std::process::Command;

use super::{Outcome, Settings};
use crate::{Error, Result};

impl Settings {
    /// The flags of `faults one` and `faults replay` that give these settings.
    pub fn flags(&self) -> Vec<String> {
        fn named(flag: &str, value: Option<impl clap::ValueEnum>) -> Option<String> {
            Some(format!("{flag}={}", value?.to_possible_value()?.get_name()))
        }
        let flags = [
            Some(format!("--trouble-seconds={}", self.trouble_seconds)),
            named("--plant", self.plant),
            named("--situation", self.situation),
            (!self.armed.is_empty()).then(|| format!("--armed={}", self.armed)),
            self.is_calm.then(|| "--calm".to_owned()),
            self.is_told.then(|| "--told".to_owned()),
        ];
        flags.into_iter().flatten().collect()
    }
}

/// Runs a seed by the binary `faults`; a process that does not end as it should
/// is a violation.
///
/// # Errors
/// The process could not be started.
pub fn run_apart(binary: &Path, seed: u64, settings: &Settings) -> Result<Outcome> {
    let mut command = Command::new(binary);
    command.args(["one", &seed.to_string()]);
    command.args(settings.flags());
    let output = command.output().map_err(Error::io("run a seed apart"))?;
    let parsed = serde_json::from_slice(&output.stdout);
    Ok(parsed.unwrap_or_else(|_| Outcome {
        seed,
        violation: Some(format!(
            "the process ended with {}: {}",
            output.status,
            String::from_utf8_lossy(&output.stderr)
        )),
        ..Outcome::default()
    }))
}
