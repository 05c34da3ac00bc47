//! Fuzzing: all targets for a time, one file again, the committed inputs.

use std::collections::BTreeMap;
use std::env::current_exe;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use clap::Args;
use quoin_faults::fuzz::engine::{self, Found, Outcome, Plan};
use quoin_faults::fuzz::{self, Target, apart, corpus, coverage, limits};
use quoin_faults::record::{Figures, RecordTo, Verb};

use crate::simulate::Fallible;

/// How long, and what.
#[derive(Debug, Args)]
pub(crate) struct Fuzz {
    /// Time for all targets together
    #[arg(long, default_value_t = 10.0)]
    minutes: f64,
    /// Targets, separated by commas; all but planted ones if there are none
    #[arg(long, value_delimiter = ',')]
    target: Vec<String>,
    /// The seed to begin with
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Inputs per target and round at most; a seed and a number repeat a run exactly
    #[arg(long, default_value_t = u64::MAX)]
    inputs: u64,
    /// Where findings and inputs that reached something new are kept
    #[arg(long, default_value = "target/fuzz-record")]
    folder: PathBuf,
    /// Use this binary as it is instead of making one that counts what is reached
    #[arg(long)]
    as_built: bool,
    /// Run one file again, of the target that its folder is named after
    #[arg(long)]
    replay: Option<PathBuf>,
    /// Make the committed inputs of the targets anew from what our own code writes
    #[arg(long)]
    make_corpus: bool,
    /// List the targets
    #[arg(long)]
    list: bool,
    #[command(flatten)]
    record: RecordTo,
}

/// A campaign in this process, for one that watches it.
#[derive(Debug, Args)]
pub(crate) struct Worker {
    #[arg(long)]
    target: String,
    #[arg(long, default_value_t = 1)]
    from: u64,
    #[arg(long, default_value_t = 0)]
    inputs: u64,
    #[arg(long, default_value_t = 0)]
    milliseconds: u64,
    #[arg(long)]
    kept: Option<PathBuf>,
    #[arg(long)]
    note: Option<PathBuf>,
    #[arg(long)]
    known: Vec<String>,
    /// This input alone
    #[arg(long)]
    only: Option<PathBuf>,
}

impl Fuzz {
    pub(crate) fn run(self) -> Fallible<ExitCode> {
        let targets = self.targets()?;
        if self.list {
            return Ok(list(&targets));
        }
        if self.make_corpus {
            return make_corpus(&targets);
        }
        if let Some(file) = &self.replay {
            return replay(&targets, file);
        }
        if !self.as_built && !engine::is_guided() {
            return guided();
        }
        self.campaigns(&targets)
    }

    fn targets(&self) -> Fallible<Vec<Target>> {
        if self.target.is_empty() {
            return Ok(fuzz::all());
        }
        let named = |name: &String| {
            fuzz::named(name).ok_or_else(|| format!("no target {name}: see faults fuzz --list"))
        };
        Ok(self.target.iter().map(named).collect::<Result<_, _>>()?)
    }

    /// Rounds over all targets until the time is over.
    #[expect(clippy::print_stdout, reason = "its output is what it is for")]
    fn campaigns(&self, targets: &[Target]) -> Fallible<ExitCode> {
        let entry = self.record.begin(Verb::Fuzz, "quoin")?;
        let place = apart::Place {
            binary: current_exe()?,
            kept: self.folder.join("inputs"),
            work: self.folder.join("work"),
        };
        std::fs::create_dir_all(&place.work)?;
        println!(
            "{} targets, {:.1} minutes, seed {}, {}",
            targets.len(),
            self.minutes,
            self.from,
            if engine::is_guided() {
                "guided by what is reached"
            } else {
                "blind"
            }
        );
        let until = Instant::now() + Duration::from_secs_f64(self.minutes * 60.0);
        let mut totals: BTreeMap<&str, Outcome> = BTreeMap::new();
        let mut seed = self.from;
        loop {
            for (number, target) in targets.iter().enumerate() {
                let left = until.saturating_duration_since(Instant::now());
                let share = left / u32::try_from(targets.len() - number).unwrap_or(1);
                let plan = Plan {
                    inputs_max: self.inputs,
                    time_max: share.min(SLICE_MAX),
                    kept: Some(place.kept.join(target.name)),
                    known: totals
                        .get(target.name)
                        .map(|total| apart::signatures(&total.findings))
                        .unwrap_or_default(),
                    from: Vec::new(),
                    note: None,
                    seed,
                };
                let outcome = apart::run(target, &place, &plan)?;
                self.tell(target, seed, &outcome)?;
                add(totals.entry(target.name).or_default(), outcome);
            }
            seed = seed.wrapping_add(1);
            if Instant::now() + Duration::from_secs(1) > until || self.inputs < u64::MAX {
                break;
            }
        }
        entry.append(figures(&totals))?;
        Ok(summary(&totals))
    }

    /// One line, and a file per finding.
    #[expect(clippy::print_stdout, reason = "its output is what it is for")]
    fn tell(&self, target: &Target, seed: u64, outcome: &Outcome) -> Fallible<()> {
        println!("{:18} seed {seed}: {}", target.name, line(outcome));
        for found in &outcome.findings {
            let folder = self.folder.join("findings").join(target.name);
            let path = corpus::write(&folder, "", &found.input)?;
            println!("  FOUND {}", found.text);
            println!("  again: faults fuzz --replay {}", path.display());
        }
        Ok(())
    }
}

fn line(outcome: &Outcome) -> String {
    let speed = outcome.inputs as f64 * 1000.0 / outcome.milliseconds.max(1) as f64;
    format!(
        "{} inputs, {speed:.0} per second, {} kept, {} edges, {} findings",
        outcome.inputs,
        outcome.corpus,
        outcome.edges,
        outcome.findings.len()
    )
}

/// For the record.
fn figures(totals: &BTreeMap<&str, Outcome>) -> Figures {
    let mut figures = Figures::default();
    for (name, outcome) in totals {
        figures.inputs += outcome.inputs;
        figures.violations += outcome.findings.len() as u64;
        figures.by_name.insert((*name).to_owned(), outcome.inputs);
    }
    figures
}

fn add(total: &mut Outcome, outcome: Outcome) {
    total.inputs += outcome.inputs;
    total.milliseconds += outcome.milliseconds;
    total.corpus = outcome.corpus;
    total.edges = total.edges.max(outcome.edges);
    total.findings.extend(outcome.findings);
}

#[expect(clippy::print_stdout, reason = "its output is what it is for")]
fn summary(totals: &BTreeMap<&str, Outcome>) -> ExitCode {
    println!("\nall rounds");
    let mut all = Outcome::default();
    for (name, outcome) in totals {
        println!("{name:18} {}", line(outcome));
        add(&mut all, outcome.clone());
    }
    let findings = all.findings.len();
    println!(
        "{} inputs in {} s, {findings} findings",
        all.inputs,
        all.milliseconds / 1000
    );
    ExitCode::from(u8::from(findings > 0))
}

#[expect(clippy::print_stdout, reason = "its output is what it is for")]
fn list(targets: &[Target]) -> ExitCode {
    for target in targets {
        println!("{:18} {}", target.name, target.about);
    }
    ExitCode::SUCCESS
}

/// Builds this binary so that it counts what is reached, and runs it in place of this
/// one.
#[expect(clippy::print_stdout, reason = "its output is what it is for")]
fn guided() -> Fallible<ExitCode> {
    println!("building faults once more, so that it counts what inputs reach (--as-built: not)");
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..");
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let host = Command::new(rustc)
        .args(["--print", "host-tuple"])
        .output()?;
    let host = String::from_utf8(host.stdout)?.trim().to_owned();
    // With a target of its own the flags are not those of build scripts.
    let mut build = Command::new(cargo);
    build.current_dir(&root).env("RUSTFLAGS", coverage::FLAGS);
    build.args([
        "build",
        "--profile",
        "fuzz",
        "--package",
        "quoin-faults",
        "--bin",
        "faults",
    ]);
    build.args(["--target", &host, "--target-dir", "target/fuzz"]);
    if !build.status()?.success() {
        return Err("the build failed: faults fuzz --as-built works without it".into());
    }
    let binary = root.join("target/fuzz").join(host).join("fuzz/faults");
    let status = Command::new(binary)
        .args(std::env::args_os().skip(1))
        .status()?;
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    Ok(ExitCode::from(code.unwrap_or(u8::MAX)))
}

#[expect(clippy::print_stdout, reason = "its output is what it is for")]
fn make_corpus(targets: &[Target]) -> Fallible<ExitCode> {
    for target in targets {
        let folder = corpus::committed(target);
        let mut bytes = 0;
        let seeds = (target.seeds)();
        for seed in &seeds {
            corpus::write(&folder, SEED_PREFIX, seed)?;
            bytes += seed.len();
        }
        println!("{:18} {} inputs, {bytes} bytes", target.name, seeds.len());
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs one file in a process of its own, twice, and says what it did.
#[expect(clippy::print_stdout, reason = "its output is what it is for")]
fn replay(targets: &[Target], file: &std::path::Path) -> Fallible<ExitCode> {
    let folder = file.parent().and_then(std::path::Path::file_name);
    let folder = folder.unwrap_or_default().to_string_lossy().into_owned();
    let target = match targets {
        [target] => *target,
        _ => fuzz::named(&folder)
            .ok_or_else(|| format!("no target {folder}: name one with --target"))?,
    };
    let binary = current_exe()?;
    let first = apart::replay(&binary, target.name, file);
    let again = apart::replay(&binary, target.name, file);
    if first != again {
        println!("NOT THE SAME: {first:?} and {again:?}");
    }
    match first.and(again) {
        Ok(()) => {
            println!("{}: no finding", target.name);
            Ok(ExitCode::SUCCESS)
        }
        Err(finding) => {
            println!("{}: {}", target.name, finding.text);
            Ok(ExitCode::FAILURE)
        }
    }
}

impl Worker {
    /// Prints the outcome as JSON.
    #[expect(
        clippy::print_stdout,
        clippy::print_stderr,
        reason = "that is its interface"
    )]
    pub(crate) fn run(self) -> Fallible<ExitCode> {
        let target = fuzz::named(&self.target).ok_or("no such target")?;
        limits::watch_over();
        quoin_faults::simulation::process::begin_entropy(self.from);
        if let Some(file) = &self.only {
            let input = std::fs::read(file)?;
            return Ok(match limits::observe(&target, &input) {
                Ok(()) => ExitCode::SUCCESS,
                Err(finding) => {
                    eprintln!("{}", finding.text.replace('\n', " "));
                    ExitCode::FAILURE
                }
            });
        }
        let mut from = vec![corpus::committed(&target)];
        from.extend(self.kept.clone());
        let plan = Plan {
            seed: self.from,
            inputs_max: self.inputs,
            time_max: Duration::from_millis(self.milliseconds),
            from,
            kept: self.kept,
            note: self.note,
            known: self.known.into_iter().collect(),
        };
        let mut outcome = engine::run(&target, &plan)?;
        outcome.findings.iter_mut().for_each(shorten);
        println!("{}", serde_json::to_string(&outcome)?);
        Ok(ExitCode::SUCCESS)
    }
}

fn shorten(found: &mut Found) {
    found.text = found.text.chars().take(2000).collect();
}

/// Longest time for one target in a row.
const SLICE_MAX: Duration = Duration::from_secs(60);
/// Names of committed inputs that [`Target::seeds`] made; others were found.
const SEED_PREFIX: &str = "seed-";
