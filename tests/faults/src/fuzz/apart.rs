//! A campaign in a process of its own, which may die of what it reads.
//!
//! The process is this binary again, with a hidden verb. What it was reading when it
//! ended by an abort, a signal or the watch over time is in its note, and a
//! finding like any other.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::engine::{self, Found, Outcome, Plan};
use super::limits::{Finding, HUNG};
use super::{Target, minimise};
use crate::{Error, Result};

/// Where a campaign apart keeps things.
#[derive(Clone, Debug)]
pub struct Place {
    /// The binary with the hidden verbs.
    pub binary: PathBuf,
    /// Inputs that reached something new, one folder per target.
    pub kept: PathBuf,
    /// Notes and plans.
    pub work: PathBuf,
}

/// Runs a campaign in a process of its own; goes on after one that died.
///
/// # Errors
/// No process can be started, or it says nothing that can be read.
pub fn run(target: &Target, place: &Place, plan: &Plan) -> Result<Outcome> {
    let mut total = Outcome::default();
    let mut known = plan.known.clone();
    let began = Instant::now();
    for attempt in 0..ATTEMPTS_MAX {
        let left = plan.time_max.saturating_sub(began.elapsed());
        let inputs_left = plan.inputs_max.saturating_sub(total.inputs);
        if left.is_zero() || inputs_left == 0 {
            break;
        }
        let part = Plan {
            seed: plan.seed.wrapping_add(attempt << 32),
            inputs_max: inputs_left,
            time_max: left,
            note: Some(place.work.join(format!("{}.note", target.name))),
            known: known.clone(),
            ..plan.clone()
        };
        let (outcome, died) = run_once(target, place, &part)?;
        total.inputs += outcome.inputs;
        total.corpus = total.corpus.max(outcome.corpus);
        total.edges = total.edges.max(outcome.edges);
        total.findings.extend(outcome.findings);
        let Some(finding) = died else {
            break;
        };
        if known.insert(finding.signature.clone()) {
            total
                .findings
                .push(found_dead(target, place, &part, finding)?);
        }
    }
    total.milliseconds = began.elapsed().as_millis() as u64;
    Ok(total)
}

fn run_once(target: &Target, place: &Place, plan: &Plan) -> Result<(Outcome, Option<Finding>)> {
    let mut command = Command::new(&place.binary);
    command.args(["fuzz-worker", "--target", target.name]);
    command.args(["--from", &plan.seed.to_string()]);
    command.args(["--inputs", &plan.inputs_max.to_string()]);
    command.args(["--milliseconds", &plan.time_max.as_millis().to_string()]);
    command.arg("--kept").arg(place.kept.join(target.name));
    if let Some(note) = &plan.note {
        command.arg("--note").arg(note);
    }
    for signature in &plan.known {
        command.args(["--known", signature]);
    }
    let output = command.stdin(Stdio::null()).output();
    let output = output.map_err(Error::io("process that fuzzes"))?;
    if output.status.success() {
        let outcome = serde_json::from_slice(&output.stdout);
        let outcome = outcome.map_err(|error| Error::Build(error.to_string()))?;
        return Ok((outcome, None));
    }
    let said = String::from_utf8_lossy(&output.stderr);
    let last = said.lines().rev().find(|line| !line.trim().is_empty());
    let finding = died(output.status, last.unwrap_or_default());
    Ok((Outcome::default(), Some(finding)))
}

fn died(status: std::process::ExitStatus, said: &str) -> Finding {
    match status.code() {
        Some(HUNG) => Finding::new("hang", "an input did not come to its end"),
        _ => Finding::new("end of the process", &format!("{status}: {said}")),
    }
}

fn found_dead(target: &Target, place: &Place, plan: &Plan, finding: Finding) -> Result<Found> {
    let note = plan.note.as_deref().unwrap_or(Path::new("note"));
    let input = engine::read_note(note)?;
    let file = place.work.join(format!("{}.small", target.name));
    let is_same = |input: &[u8]| {
        std::fs::write(&file, input).is_ok()
            && replay(&place.binary, target.name, &file)
                .is_err_and(|it| it.signature == finding.signature)
    };
    let small = minimise::smallest(&input, is_same, SMALLER_STEPS, SMALLER_TIME);
    Ok(Found {
        signature: finding.signature,
        text: finding.text,
        input: small,
        after: 0,
    })
}

/// Runs one file of inputs in a process of its own.
///
/// # Errors
/// What it did wrong, as far as its process died of it.
pub fn replay(binary: &Path, target: &str, file: &Path) -> std::result::Result<(), Finding> {
    let mut command = Command::new(binary);
    command
        .args(["fuzz-worker", "--target", target, "--only"])
        .arg(file);
    let output = command.stdin(Stdio::null()).output();
    match output {
        Err(_) => Ok(()),
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => {
            let said = String::from_utf8_lossy(&output.stderr);
            let last = said.lines().rev().find(|line| !line.trim().is_empty());
            Err(died(output.status, last.unwrap_or_default()))
        }
    }
}

/// Signatures of what was found.
#[must_use]
pub fn signatures(findings: &[Found]) -> BTreeSet<String> {
    findings
        .iter()
        .map(|found| found.signature.clone())
        .collect()
}

/// Processes that may die in one campaign.
const ATTEMPTS_MAX: u64 = 4;
/// Processes and time for making small what a process died of.
const SMALLER_STEPS: usize = 60;
const SMALLER_TIME: Duration = Duration::from_secs(120);
