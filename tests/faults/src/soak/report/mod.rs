//! What a round leaves behind: a folder with a readable report, the verdict for
//! programs, the history, the members' logs, and two pictures.

mod latency;
mod page;
mod picture;
#[cfg(test)]
mod tests;
mod timeline;

use std::{
    fs,
    io::{BufWriter, Write},
    path::{Path, PathBuf},
};

use serde::Serialize;
use serde_json::json;

use super::round::Outcome;
use crate::{Error, Result};

/// A round, for its report.
#[derive(Clone, Copy, Debug)]
pub struct Head<'a> {
    /// Its folder, below that of all rounds.
    pub name: &'a str,
    /// What was run on.
    pub target: &'a str,
    /// Its seed.
    pub seed: u64,
    /// What repeats it.
    pub command: &'a str,
}

/// Writes the folder of a round below `folder`; returns its path.
///
/// # Errors
/// A file cannot be written.
pub fn write(folder: &Path, head: &Head<'_>, outcome: &Outcome) -> Result<PathBuf> {
    let folder = folder.join(head.name);
    let create = fs::create_dir_all(&folder);
    create.map_err(Error::io(folder.display().to_string()))?;
    let put = |name: &str, text: &str| {
        let path = folder.join(name);
        fs::write(&path, text).map_err(Error::io(path.display().to_string()))
    };
    let history = outcome
        .history
        .iter()
        .map(|operation| json!({ "operation": operation }));
    let calls = outcome.calls.iter().map(|call| json!({ "call": call }));
    lines(&folder.join("history.jsonl"), history.chain(calls))?;
    for (number, (_, watched)) in outcome.watched.iter().enumerate() {
        let responses = watched.delivered.responses.iter();
        lines(&folder.join(format!("watch-{number}.jsonl")), responses)?;
    }
    for (member, log) in &outcome.logs {
        put(&format!("{member}.log"), log)?;
    }
    put("timeline.svg", &timeline::draw(outcome))?;
    put("latency.svg", &latency::draw(outcome))?;
    put("verdict.json", &format!("{:#}\n", verdict(head, outcome)))?;
    put("report.html", &page::page(head, outcome))?;
    Ok(folder)
}

fn lines<T: Serialize>(path: &Path, items: impl Iterator<Item = T>) -> Result<()> {
    let written = fs::File::create(path).and_then(|file| {
        let mut file = BufWriter::new(file);
        for item in items {
            serde_json::to_writer(&mut file, &item)?;
            file.write_all(b"\n")?;
        }
        file.flush()
    });
    written.map_err(Error::io(path.display().to_string()))
}

/// The verdict for programs.
fn verdict(head: &Head<'_>, outcome: &Outcome) -> serde_json::Value {
    let faults = outcome.spans.iter().map(|span| {
        json!({
            "fault": span.fault.name(),
            "whom": span.whom,
            "effect": span.proof,
            "from_ms": span.from / 1_000_000,
            "to_ms": span.to / 1_000_000,
        })
    });
    let recoveries = outcome.recoveries.iter().map(|recovery| {
        json!({
            "fault": recovery.fault.name(),
            "majority_ms": recovery.majority.map(|took| took.as_millis()),
            "all_ms": recovery.all.map(|took| took.as_millis()),
        })
    });
    json!({
        "good": outcome.verdict.violations.is_empty(),
        "target": head.target,
        "seed": head.seed,
        "workload": outcome.workload.name(),
        "command": head.command,
        "verdict": outcome.verdict,
        "faults": faults.collect::<Vec<_>>(),
        "served_again": recoveries.collect::<Vec<_>>(),
    })
}
