//! One campaign: inputs for one target in this process, from a seed.
//!
//! The committed inputs come first, in the order of their names, then changed ones for
//! ever. Seed, committed inputs and build decide every input; only where a target
//! starts threads can what it reaches, and so what is kept, differ.

use std::collections::{BTreeSet, VecDeque};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::coverage::{self, Reached};
use super::limits::{self, Finding};
use super::{Target, corpus, minimise, mutate};
use crate::simulation::random::Random;
use crate::{Error, Result};

/// How far a campaign goes, and where it keeps things.
#[derive(Clone, Debug)]
pub struct Plan {
    /// What decides the inputs.
    pub seed: u64,
    /// Inputs at most.
    pub inputs_max: u64,
    /// Time at most.
    pub time_max: Duration,
    /// Folders of inputs to begin with.
    pub from: Vec<PathBuf>,
    /// Where inputs go that reached something new; nowhere if there is none.
    pub kept: Option<PathBuf>,
    /// Where the input that runs is noted, for whoever finds the process dead.
    pub note: Option<PathBuf>,
    /// Signatures of findings that are known.
    pub known: BTreeSet<String>,
}

impl Plan {
    /// The committed inputs of a target and `inputs_max` changed ones.
    #[must_use]
    pub fn short(target: &Target, seed: u64, inputs_max: u64, time_max: Duration) -> Self {
        Self {
            seed,
            inputs_max,
            time_max,
            from: vec![corpus::committed(target)],
            kept: None,
            note: None,
            known: BTreeSet::new(),
        }
    }
}

/// What a campaign came to.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Outcome {
    /// Inputs that were run.
    pub inputs: u64,
    /// Time for them.
    pub milliseconds: u64,
    /// Inputs in hand at the end.
    pub corpus: usize,
    /// Edges reached; 0 in a build that does not count.
    pub edges: usize,
    /// What was found.
    pub findings: Vec<Found>,
}

/// A finding with its input.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Found {
    /// See [`Finding`].
    pub signature: String,
    /// See [`Finding`].
    pub text: String,
    /// The smallest input that shows it.
    pub input: Vec<u8>,
    /// Inputs before it.
    pub after: u64,
}

/// Runs a campaign.
///
/// # Errors
/// A folder cannot be read or written.
pub fn run(target: &Target, plan: &Plan) -> Result<Outcome> {
    Campaign::new(target, plan)?.run()
}

struct Campaign<'a> {
    target: &'a Target,
    plan: &'a Plan,
    random: Random,
    inputs: Vec<Vec<u8>>,
    reached: Reached,
    /// The last inputs, and those of them that are to be run again: see [`Reached`].
    recent: VecDeque<Vec<u8>>,
    again: VecDeque<Vec<u8>>,
    note: Option<File>,
    known: BTreeSet<String>,
    outcome: Outcome,
    began: Instant,
}

impl<'a> Campaign<'a> {
    fn new(target: &'a Target, plan: &'a Plan) -> Result<Self> {
        let note = plan.note.as_deref().map(File::create).transpose();
        Ok(Self {
            target,
            plan,
            random: Random::new(plan.seed),
            inputs: Vec::new(),
            reached: Reached::default(),
            recent: VecDeque::new(),
            again: VecDeque::new(),
            note: note.map_err(Error::io("note of the input"))?,
            known: plan.known.clone(),
            outcome: Outcome::default(),
            began: Instant::now(),
        })
    }

    fn run(mut self) -> Result<Outcome> {
        for folder in &self.plan.from {
            for (_, input) in corpus::read(folder)? {
                self.take(input, true)?;
            }
        }
        if self.inputs.is_empty() {
            self.inputs.push(Vec::new());
        }
        while self.outcome.inputs < self.plan.inputs_max
            && self.outcome.findings.len() < FINDINGS_MAX
            && self.began.elapsed() < self.plan.time_max
        {
            let input = self.next();
            self.take(input, false)?;
        }
        self.outcome.milliseconds = self.began.elapsed().as_millis() as u64;
        self.outcome.corpus = self.inputs.len();
        self.outcome.edges = self.reached.edges();
        Ok(self.outcome)
    }

    /// The next input; what was kept last is changed more often.
    fn next(&mut self) -> Vec<u8> {
        if let Some(input) = self.again.pop_front() {
            return input;
        }
        let count = self.inputs.len() as u64;
        let from = if self.random.chance(400) {
            count - 1 - self.random.below(count.min(32))
        } else {
            self.random.below(count)
        };
        let other = self.random.below(count);
        let input = |number| self.inputs.get(usize::try_from(number).unwrap_or(0));
        let (from, other) = (input(from), input(other));
        let (from, other) = (from.map_or(&[][..], |i| i), other.map_or(&[][..], |i| i));
        mutate::mutated(self.target, from, other, &mut self.random)
    }

    /// Runs an input and keeps what is worth it.
    fn take(&mut self, input: Vec<u8>, is_given: bool) -> Result<()> {
        if let Some(note) = &self.note {
            write_note(note, &input).map_err(Error::io("note of the input"))?;
        }
        if self.reached.begin() {
            self.again.append(&mut self.recent);
        }
        if !is_given && coverage::is_counted() {
            self.recent.push_back(input.clone());
            if self.recent.len() as u64 > coverage::LOOK_EVERYWHERE {
                self.recent.pop_front();
            }
        }
        let result = limits::observe(self.target, &input);
        let is_new = self.reached.end();
        self.outcome.inputs += 1;
        if let Err(finding) = result {
            self.found(input, finding);
            return Ok(());
        }
        if is_given || is_new {
            if let Some(folder) = self.plan.kept.as_deref().filter(|_| !is_given) {
                corpus::write(folder, "", &input)?;
            }
            self.inputs.push(input);
        }
        Ok(())
    }

    fn found(&mut self, input: Vec<u8>, finding: Finding) {
        if !self.known.insert(finding.signature.clone()) {
            return;
        }
        let is_same = |input: &[u8]| {
            if let Some(note) = &self.note {
                // Nobody can be told more than that this could not be noted.
                let _ = write_note(note, input);
            }
            limits::observe(self.target, input).is_err_and(|it| it.signature == finding.signature)
        };
        let small = minimise::smallest(&input, is_same, MINIMISE_STEPS, MINIMISE_TIME);
        self.outcome.findings.push(Found {
            signature: finding.signature,
            text: finding.text,
            input: small,
            after: self.outcome.inputs,
        });
    }
}

/// Notes an input: its length, 8 bytes, and itself.
fn write_note(file: &File, input: &[u8]) -> std::io::Result<()> {
    let mut note = (input.len() as u64).to_le_bytes().to_vec();
    note.extend_from_slice(input);
    file.write_all_at(&note, 0)
}

/// The input that was noted last.
///
/// # Errors
/// There is none.
pub fn read_note(path: &Path) -> Result<Vec<u8>> {
    let note = std::fs::read(path).map_err(Error::io("note of the input"))?;
    let (length, input) = note.split_at_checked(8).unwrap_or_default();
    let length = length.try_into().map_or(0, u64::from_le_bytes);
    let length = usize::try_from(length).unwrap_or(usize::MAX);
    Ok(input.get(..length).unwrap_or(input).to_vec())
}

/// Whether inputs are chosen by what they reach.
#[must_use]
pub fn is_guided() -> bool {
    coverage::is_counted()
}

/// Different findings after which a campaign ends.
const FINDINGS_MAX: usize = 8;
/// Runs and time for making a finding small.
const MINIMISE_STEPS: usize = 4000;
const MINIMISE_TIME: Duration = Duration::from_secs(10);
