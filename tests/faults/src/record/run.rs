//! One run: its head, and its figures.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use crate::soak::by_fault::Served;

/// What was run: a verb of `faults`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verb {
    /// Clusters in one thread, by seed.
    Simulate,
    /// Clusters of real processes.
    Soak,
    /// Bugs that are there on purpose.
    Planted,
    /// Bytes from outside, made up.
    Fuzz,
    /// Images of disks that lost power.
    PowerLoss,
    /// Named places in the code at which a member is killed, failed or delayed.
    Failpoints,
    /// A live move with a fault at each step.
    Move,
}

impl Verb {
    /// Its name on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Simulate => "simulate",
            Self::Soak => "soak",
            Self::Planted => "planted",
            Self::Fuzz => "fuzz",
            Self::PowerLoss => "power-loss",
            Self::Failpoints => "failpoints",
            Self::Move => "move",
        }
    }
}

impl fmt::Display for Verb {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

/// One run of one verb, one line of the record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Run {
    /// What was run.
    pub verb: Verb,
    /// What it was run on: `quoin`, or `etcd` for the comparison, which the page
    /// leaves out.
    pub target: String,
    /// Short id of the commit, with `+` behind it if the tree had changes.
    pub commit: String,
    /// Short id of all that a member is built from: runs with the same one were of the same
    /// server, whatever else the commits between them changed. Empty if that had changes
    /// that are in no commit.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub product: String,
    /// When it began, as `2026-11-27T09:30`, UTC; the day alone in old lines.
    pub date: String,
    /// The command that repeats it.
    pub command: String,
    /// Cargo's profile: `debug`, `release`, `faults` or `fuzz`.
    pub build: String,
    /// What came out.
    pub figures: Figures,
    /// Written by hand: what its violations turned out to be, and what its command does
    /// not tell.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub remark: String,
}

/// What a run came to. What a verb does not count stays 0 and is not written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Figures {
    /// Broken promises: seeds, rounds, images or inputs that had one.
    #[serde(skip_serializing_if = "is_none")]
    pub violations: u64,
    /// Seeds of a simulation.
    #[serde(skip_serializing_if = "is_none")]
    pub seeds: u64,
    /// Time that passed in simulations, in seconds.
    #[serde(skip_serializing_if = "is_none")]
    pub simulated_seconds: u64,
    /// Time that passed in truth, in seconds.
    #[serde(skip_serializing_if = "is_none")]
    pub real_seconds: u64,
    /// Time of all rounds added up, in seconds: more than has passed if clusters ran side by
    /// side.
    #[serde(skip_serializing_if = "is_none")]
    pub cluster_seconds: u64,
    /// Processor time, in seconds.
    #[serde(skip_serializing_if = "is_none")]
    pub cpu_seconds: u64,
    /// Rounds on real processes.
    #[serde(skip_serializing_if = "is_none")]
    pub rounds: u64,
    /// Histories that a checker judged.
    #[serde(skip_serializing_if = "is_none")]
    pub histories: u64,
    /// Operations in them that were answered.
    #[serde(skip_serializing_if = "is_none")]
    pub operations: u64,
    /// Operations whose outcome stayed open.
    #[serde(skip_serializing_if = "is_none")]
    pub open: u64,
    /// Images of disks that were opened.
    #[serde(skip_serializing_if = "is_none")]
    pub images: u64,
    /// Inputs of fuzzing.
    #[serde(skip_serializing_if = "is_none")]
    pub inputs: u64,
    /// Faults by kind.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub faults: BTreeMap<String, u64>,
    /// What else is counted by a name: rounds by workload, images by engine, inputs by
    /// target.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub by_name: BTreeMap<String, u64>,
    /// How often each failpoint was met.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub failpoints: BTreeMap<String, u64>,
    /// Planted bugs, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub planted: BTreeMap<String, Catch>,
    /// How soon members served again, by the kind of fault.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub served_ms: BTreeMap<String, Served>,
}

/// How surely a planted bug is seen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Catch {
    /// Runs with the bug in.
    pub tried: u64,
    /// Runs that saw it.
    pub caught: u64,
    /// What the first of them said.
    pub sees: String,
}

fn is_none(count: &u64) -> bool {
    *count == 0
}
