//! Many seeds, some at a time, and what they came to.

use std::collections::BTreeMap;
use std::io::{IsTerminal as _, Write as _, stderr};
use std::num::NonZero;
use std::ops::{ControlFlow, Range};
use std::path::Path;
use std::time::{Duration, Instant};

use quoin_faults::record::Figures;
use quoin_faults::simulation::{Outcome, Settings, run_apart};

use crate::simulate::Fallible;
use crate::{jobs, shown};

/// How seeds are run.
#[derive(Debug)]
pub(crate) struct Many<'a> {
    /// This binary; every seed is a process of its own.
    pub(crate) binary: &'a Path,
    /// The same for all.
    pub(crate) settings: &'a Settings,
    /// A violation does not end it.
    pub(crate) goes_on: bool,
    /// Processes at once; as many as there are processors if not given.
    pub(crate) jobs: Option<NonZero<usize>>,
}

/// What many seeds came to.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    /// Seeds.
    pub(crate) seeds_count: u64,
    /// Seeds with violations.
    pub(crate) violated_count: u64,
    /// Acknowledged writes.
    pub(crate) writes_count: u64,
    /// Answered reads.
    pub(crate) reads_count: u64,
    /// Simulated time.
    pub(crate) simulated_ms: u64,
    /// Processor time.
    pub(crate) cpu_ms: u64,
    /// Events by kind, faults among them.
    pub(crate) by_kind: BTreeMap<String, u64>,
}

impl Totals {
    /// Simulated hours.
    pub(crate) fn simulated_hours(&self) -> f64 {
        self.simulated_ms as f64 / 3_600_000.0
    }

    /// Simulated hours per hour of processor time.
    pub(crate) fn speed(&self) -> f64 {
        self.simulated_ms as f64 / self.cpu_ms.max(1) as f64
    }

    /// For the record.
    pub(crate) fn figures(&self) -> Figures {
        Figures {
            violations: self.violated_count,
            seeds: self.seeds_count,
            simulated_seconds: self.simulated_ms / 1000,
            cpu_seconds: self.cpu_ms / 1000,
            histories: self.seeds_count,
            operations: self.writes_count + self.reads_count,
            faults: self.faults(),
            ..Figures::default()
        }
    }

    fn faults(&self) -> BTreeMap<String, u64> {
        let kinds = self.by_kind.iter();
        let faults =
            kinds.filter(|(kind, _)| !ORDINARY.contains(&kind.as_str()) && !kind.starts_with(MOVE));
        faults.map(|(kind, count)| (kind.clone(), *count)).collect()
    }

    fn add(&mut self, outcome: &Outcome) {
        self.seeds_count += 1;
        self.violated_count += u64::from(outcome.violation.is_some());
        self.writes_count += outcome.writes;
        self.reads_count += outcome.reads;
        self.simulated_ms += outcome.simulated_ms;
        self.cpu_ms += outcome.cpu_ms;
        for (kind, count) in &outcome.by_kind {
            *self.by_kind.entry(kind.clone()).or_default() += count;
        }
    }
}

/// Begins the kinds that count the steps of a pair of clusters.
const MOVE: &str = "move-";

/// Kinds of events that are no faults.
const ORDINARY: [&str; 39] = [
    "apply",
    "archive",
    "archive-expiry",
    "archive-gap",
    "archive-object",
    "archive-restore",
    "archive-restore-keys",
    "arrive",
    "calm",
    "compact",
    "connect",
    "delete",
    "disk",
    "encrypted",
    "grant",
    "heal",
    "install",
    "keep_alive",
    "late-put",
    "late-put-in-history",
    "lead",
    "link-call",
    "lost",
    "put",
    "read",
    "read_old",
    "refused",
    "removed",
    "resume",
    "revoke",
    "start",
    "stopped",
    "stranger",
    "told",
    "txn",
    "unstarted",
    "verb",
    "watch",
    "write",
];

impl Many<'_> {
    /// Runs `seeds` in their order, several at a time. Without `goes_on` those that
    /// run when a violation is seen are the last ones.
    #[expect(clippy::print_stdout, reason = "its output is what it is for")]
    pub(crate) fn run(&self, seeds: Range<u64>) -> Fallible<Totals> {
        let asked = seeds.end.saturating_sub(seeds.start);
        let (mut totals, mut progress) = (Totals::default(), Progress::new(asked));
        let jobs = self.jobs.unwrap_or_else(jobs::processors);
        let work = |seed| run_apart(self.binary, seed, self.settings);
        jobs::each(seeds, jobs, work, |outcome| {
            let outcome = outcome?;
            totals.add(&outcome);
            if let Some(violation) = &outcome.violation {
                shown::clear();
                let (seed, flags) = (outcome.seed, self.settings.flags().join("' '"));
                println!("seed {seed}: {violation}\n  again: faults replay {seed} '{flags}'");
                if !self.goes_on {
                    return Ok(ControlFlow::Break(()));
                }
            }
            progress.show(&totals);
            Ok(ControlFlow::Continue(()))
        })?;
        shown::clear();
        println!(
            "{} seeds, {} with violations; {} writes, {} reads; {:.2} simulated hours, {:.0} per \
             hour of CPU",
            totals.seeds_count,
            totals.violated_count,
            totals.writes_count,
            totals.reads_count,
            totals.simulated_hours(),
            totals.speed(),
        );
        let kinds = totals.by_kind.iter();
        let moves: Vec<_> = kinds
            .filter_map(|(kind, count)| Some(format!("{} {count}", kind.strip_prefix(MOVE)?)))
            .collect();
        if !moves.is_empty() {
            println!("pairs of clusters: {}", moves.join(", "));
        }
        Ok(totals)
    }
}

/// A line about how far it is: rewritten in a terminal, rarely written elsewhere.
#[derive(Debug)]
struct Progress {
    asked: u64,
    started: Instant,
    shown: Instant,
    every: Duration,
    is_terminal: bool,
}

impl Progress {
    fn new(asked: u64) -> Self {
        let is_terminal = stderr().is_terminal();
        Self {
            asked,
            started: Instant::now(),
            shown: Instant::now(),
            every: Duration::from_secs(if is_terminal { 1 } else { 60 }),
            is_terminal,
        }
    }

    fn show(&mut self, totals: &Totals) {
        if self.shown.elapsed() < self.every {
            return;
        }
        self.shown = Instant::now();
        let (done, passed) = (totals.seeds_count, self.started.elapsed());
        let rest = passed.mul_f64(self.asked.saturating_sub(done) as f64 / done.max(1) as f64);
        let line = format!(
            "{done} of {} seeds, {} with violations, {:.1} simulated hours, {:.0?} left",
            self.asked,
            totals.violated_count,
            totals.simulated_hours(),
            Duration::from_secs(rest.as_secs()),
        );
        let (before, after) = if self.is_terminal {
            ("\r", "\x1b[K")
        } else {
            ("", "\n")
        };
        let _ = write!(stderr(), "{before}{line}{after}");
    }
}
