//! Simulated clusters by seed: many, one again, one with a planted fault. Each seed
//! runs in a process of its own, which is this binary again.

use std::env::current_exe;
use std::num::NonZero;
use std::path::Path;
use std::process::ExitCode;

use clap::Args;
use quoin_faults::record::{RecordTo, Verb};
use quoin_faults::simulation::{Outcome, Plant, Settings, Situation, process, run, run_apart};

use crate::seeds::Many;
use crate::watchdog;

/// Which seeds.
#[derive(Debug, Args)]
pub(crate) struct Seeds {
    /// How many.
    #[arg(long, default_value_t = 1000)]
    seeds: u64,
    /// The first.
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Go on after a violation.
    #[arg(long)]
    all: bool,
    /// Processes at once; as many as there are processors if not given.
    #[arg(long)]
    jobs: Option<NonZero<usize>>,
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    record: RecordTo,
}

/// One seed.
#[derive(Debug, Args)]
pub(crate) struct One {
    /// The seed.
    seed: u64,
    #[command(flatten)]
    options: Options,
}

#[derive(Clone, Debug, Args)]
struct Options {
    /// A fault of the simulation itself
    #[arg(long)]
    plant: Option<Plant>,
    /// Failpoints and planted bugs of the product, `NAME=ACTIONS;...`; `NAME=on` for a bug
    #[arg(long, default_value = "")]
    armed: String,
    /// A rare situation to force
    #[arg(long)]
    situation: Option<Situation>,
    /// Three members, no faults
    #[arg(long)]
    calm: bool,
    /// Simulated seconds with faults, at most
    #[arg(long, default_value_t = Settings::default().trouble_seconds)]
    trouble_seconds: u64,
    /// Keep every event
    #[arg(long, hide = true)]
    told: bool,
}

impl From<Options> for Settings {
    fn from(options: Options) -> Self {
        Self {
            plant: options.plant,
            armed: options.armed,
            situation: options.situation,
            is_calm: options.calm,
            trouble_seconds: options.trouble_seconds,
            is_told: options.told,
        }
    }
}

pub(crate) type Fallible<T> = Result<T, Box<dyn std::error::Error>>;

impl One {
    /// Runs the seed in this process and prints what it was as JSON.
    #[expect(clippy::print_stdout, reason = "its output is what it is for")]
    pub(crate) fn run(self) -> Fallible<ExitCode> {
        watchdog::start();
        process::begin(self.seed);
        let outcome = run(self.seed, &self.options.into())?;
        println!("{}", serde_json::to_string(&outcome)?);
        Ok(ExitCode::SUCCESS)
    }

    /// Runs the seed twice, compares, and prints its events.
    pub(crate) fn replay(self) -> Fallible<ExitCode> {
        replay(&current_exe()?, self.seed, &self.options.into())
    }
}

impl Seeds {
    /// Runs the seeds; a violation is an exit status.
    pub(crate) fn run(self) -> Fallible<ExitCode> {
        let entry = self.record.begin(Verb::Simulate, "quoin")?;
        let seeds = self.from..self.from.saturating_add(self.seeds);
        let many = Many {
            binary: &current_exe()?,
            settings: &self.options.into(),
            goes_on: self.all,
            jobs: self.jobs,
        };
        let totals = many.run(seeds)?;
        entry.append(totals.figures())?;
        Ok(ExitCode::from(u8::from(totals.violated_count > 0)))
    }
}

#[expect(clippy::print_stdout, reason = "its output is what it is for")]
fn replay(binary: &Path, seed: u64, settings: &Settings) -> Fallible<ExitCode> {
    let told = Settings {
        is_told: true,
        ..settings.clone()
    };
    let first = run_apart(binary, seed, &told)?;
    let again = run_apart(binary, seed, settings)?;
    for line in &first.lines {
        println!("{line}");
    }
    summary(&first);
    if first.hash != again.hash {
        println!("NOT THE SAME: {} and {}", first.hash, again.hash);
        return Ok(ExitCode::from(2));
    }
    Ok(ExitCode::from(u8::from(first.violation.is_some())))
}

#[expect(clippy::print_stdout, reason = "its output is what it is for")]
fn summary(outcome: &Outcome) {
    println!(
        "seed {}: {} events, hash {}, {:.1} simulated s, {} ms CPU, {} writes, {} reads",
        outcome.seed,
        outcome.events,
        outcome.hash,
        outcome.simulated_ms as f64 / 1000.0,
        outcome.cpu_ms,
        outcome.writes,
        outcome.reads
    );
    println!("{:?}", outcome.by_kind);
    match &outcome.violation {
        Some(violation) => println!("VIOLATION {violation}"),
        None => println!("no violation"),
    }
}
