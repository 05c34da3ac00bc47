//! Loss of power, at random moments of recorded runs of real members.

use std::{path::PathBuf, process::ExitCode, time::Duration};

use clap::{Args, ValueEnum};
use quoin_faults::{
    KEPT_FOLDER,
    power_loss::{self, NO_FSYNC, Outcome, Plant, Settings},
    record::{Catch, Figures, RecordTo, Verb},
};

use crate::simulate::Fallible;

/// How much, and of what.
#[derive(Debug, Args)]
pub(crate) struct PowerLoss {
    /// The engines, separated by commas.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "sled,redb")]
    engine: Vec<Engine>,
    /// Images of the disks, for each engine.
    #[arg(long, default_value_t = 200)]
    images: u64,
    /// Seed of the first run; each has the next one.
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Images made of one run.
    #[arg(long, default_value_t = 125)]
    per_run: u64,
    /// Members that lose power together; without it, three in every fourth run.
    #[arg(long)]
    members: Option<usize>,
    /// Runs members with a key file; a write of a key or value in plain text is a violation.
    #[arg(long)]
    encrypted: bool,
    /// Runs members with --unsafe-no-fsync. They lose what they acknowledged.
    #[arg(long)]
    unsafe_no_fsync: bool,
    /// Forgets the syncs of paths with this in them.
    #[arg(long, default_value = "")]
    forget: String,
    /// Breaks syncs in every way it knows, until each was seen.
    #[arg(long, conflicts_with_all = ["unsafe_no_fsync", "forget"])]
    planted: bool,
    /// Folder for images with violations.
    #[arg(long, default_value = KEPT_FOLDER)]
    output: PathBuf,
    #[command(flatten)]
    record: RecordTo,
}

/// A storage engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum Engine {
    /// The second engine.
    Sled,
    /// The default of members.
    Redb,
}

/// What the images of one engine came to.
#[derive(Clone, Debug, Default)]
struct Totals {
    /// Recorded runs.
    runs_count: u64,
    /// Images judged.
    images_count: u64,
    /// Of these, started for real.
    started_count: u64,
    /// Images with something wrong, and what.
    violations: Vec<String>,
    /// Calls that changed files or synced them.
    records_count: u64,
    /// Writes that were acknowledged.
    acknowledged_count: u64,
}

impl Engine {
    fn name(self) -> &'static str {
        match self {
            Self::Sled => "sled",
            Self::Redb => "redb",
        }
    }
}

impl Totals {
    fn add(&mut self, outcome: &Outcome) {
        self.runs_count += 1;
        self.images_count += outcome.images_count;
        self.started_count += outcome.started_count;
        let violations = outcome.violations.iter();
        self.violations.extend(violations.map(ToString::to_string));
        self.records_count += outcome.records_count;
        self.acknowledged_count += outcome.acknowledged_count;
    }
}

impl PowerLoss {
    /// Makes and judges images; violations are an exit status, or what is not seen of
    /// what is planted.
    #[expect(clippy::print_stdout, reason = "a command prints its results")]
    pub(crate) fn run(&self) -> Fallible<ExitCode> {
        if self.planted {
            return self.run_planted();
        }
        let entry = self.record.begin(Verb::PowerLoss, "quoin")?;
        let mut figures = Figures::default();
        for engine in &self.engine {
            let totals = self.of_engine(*engine)?;
            figures.violations += totals.violations.len() as u64;
            figures.images += totals.images_count;
            figures.operations += totals.acknowledged_count;
            let name = engine.name().to_owned();
            figures.by_name.insert(name, totals.images_count);
            println!(
                "{}: {} images of {} runs, {} of them started, {} acknowledged writes, {} with \
                 violations",
                engine.name(),
                totals.images_count,
                totals.runs_count,
                totals.started_count,
                totals.acknowledged_count,
                totals.violations.len()
            );
        }
        let is_violated = figures.violations > 0;
        entry.append(figures)?;
        Ok(ExitCode::from(u8::from(is_violated)))
    }

    /// All images of one engine.
    #[expect(clippy::print_stdout, reason = "a command prints its results")]
    fn of_engine(&self, engine: Engine) -> Fallible<Totals> {
        let runtime = tokio::runtime::Runtime::new()?;
        let mut totals = Totals::default();
        println!(
            "{:>6} {:>8} {:>7} {:>8} {:>8} {:>7} {:>7} {:>8} {:>8}  violations",
            "engine", "seed", "members", "records", "writes", "images", "started", "run", "judged"
        );
        while totals.images_count < self.images {
            let left = self.images - totals.images_count;
            let mut settings = self.settings(engine, self.from + totals.runs_count);
            settings.images_count = self.per_run.min(left);
            let outcome = runtime.block_on(power_loss::run(&settings))?;
            println!(
                "{:>6} {:>8} {:>7} {:>8} {:>8} {:>7} {:>7} {:>8.1?} {:>8.1?}  {}",
                engine.name(),
                settings.seed,
                settings.members_count,
                outcome.records_count,
                outcome.acknowledged_count,
                outcome.images_count,
                outcome.started_count,
                outcome.run_time,
                outcome.images_time,
                outcome.violations.len()
            );
            for violation in &outcome.violations {
                println!("       {violation}");
            }
            totals.add(&outcome);
        }
        Ok(totals)
    }

    fn settings(&self, engine: Engine, seed: u64) -> Settings {
        let members_count = match seed % 4 {
            0 => 3,
            _ => 1,
        };
        let mut settings = Settings::new(engine.name(), seed);
        settings.members_count = self.members.unwrap_or(members_count);
        settings.encrypted = self.encrypted;
        settings.forgotten.clone_from(&self.forget);
        settings.output.clone_from(&self.output);
        if self.unsafe_no_fsync {
            settings.flags.push(NO_FSYNC.to_owned());
        }
        settings
    }

    /// Every way to break syncs, until images show it.
    #[expect(clippy::print_stdout, reason = "a command prints its results")]
    fn run_planted(&self) -> Fallible<ExitCode> {
        let runtime = tokio::runtime::Runtime::new()?;
        let entry = self.record.begin(Verb::Planted, "quoin")?;
        let mut figures = Figures::default();
        for plant in Plant::ALL {
            let mut engines = self.engine.iter().copied();
            let Some(engine) = engines.find(|engine| engine.name() == plant.engine) else {
                continue;
            };
            let (mut seen, mut others) = (None, Vec::new());
            let mut images_count = 0;
            let mut took = Duration::ZERO;
            for seed in self.from..self.from + PLANTED_RUNS_MAX {
                let mut settings = self.settings(engine, seed);
                settings.members_count = 1;
                settings.images_count = self.per_run;
                plant.put_into(&mut settings);
                let outcome = runtime.block_on(power_loss::run(&settings))?;
                images_count += outcome.images_count;
                took += outcome.run_time + outcome.images_time;
                seen = plant.seen_in(&outcome).cloned();
                let violations = outcome.violations.into_iter();
                others.extend(violations.filter(|other| Some(other) != seen.as_ref()));
                if seen.is_some() {
                    break;
                }
            }
            let sees = seen.map(|violation| brief(&violation.to_string()));
            let name = match plant.what {
                NO_FSYNC => format!("{} without fsync", engine.name()),
                path => format!("{}: {path} is never synced", engine.name()),
            };
            let catch = Catch {
                tried: images_count,
                caught: u64::from(sees.is_some()),
                sees: sees.clone().unwrap_or_default(),
            };
            figures.planted.insert(name, catch);
            println!(
                "{:>6} {:<22} {images_count:>5} images {took:>8.1?}  {}",
                plant.engine,
                plant.what,
                sees.as_deref().unwrap_or("NOT SEEN")
            );
            // Of a kind that a missing sync does not cause: something else is wrong.
            for other in others.iter().take(OTHERS_SHOWN) {
                println!("       for another reason: {other}");
            }
        }
        let is_unseen = figures.planted.values().any(|catch| catch.caught == 0);
        entry.append(figures)?;
        Ok(ExitCode::from(u8::from(is_unseen)))
    }
}

/// A violation without the places of one machine.
fn brief(violation: &str) -> String {
    let line = violation.lines().next().unwrap_or_default();
    let words = line.split(' ').filter(|word| !word.contains('/'));
    words
        .collect::<Vec<_>>()
        .join(" ")
        .chars()
        .take(SHOWN_CHARACTERS)
        .collect()
}

/// Characters of a violation that are recorded.
const SHOWN_CHARACTERS: usize = 120;
/// Violations that are shown of those that nothing planted caused.
const OTHERS_SHOWN: usize = 5;
/// Runs after which something planted counts as unseen.
const PLANTED_RUNS_MAX: u64 = 8;
