//! A live move with a fault at each of its steps.

use std::{num::NonZeroUsize, path::PathBuf, process::ExitCode, sync::mpsc, thread, time::Instant};

use clap::Args;
use parking_lot::Mutex;
use quoin_faults::{
    moving::{self, Case},
    record::{Figures, RecordTo, Verb},
};
use quoin_tests::{Error, Result, binaries};

use crate::simulate::Fallible;

#[derive(Debug, Args)]
pub(crate) struct Move {
    /// The etcd to move from; without it, a Quoin passes for one.
    #[arg(long, value_name = "BINARY")]
    etcd: Option<PathBuf>,
    /// Only the cases whose names contain one of these, separated by commas; see `faults list`.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Cases at once, each with six processes.
    #[arg(long, default_value = "4")]
    jobs: NonZeroUsize,
    #[command(flatten)]
    record: RecordTo,
}

/// Prints the steps, each with its faults.
pub(crate) fn list() {
    println!("\ncases, named STEP:FAULT (faults move)");
    for cases in moving::all_cases().chunk_by(|one, next| one.point == next.point) {
        let faults: Vec<_> = cases.iter().map(|case| case.fault.name()).collect();
        let point = cases.first().map_or("", |case| case.point);
        println!("{point:<36} {}", faults.join(","));
    }
}

impl Move {
    /// Plays the cases; one that fails is an exit status.
    pub(crate) fn run(&self) -> Fallible<ExitCode> {
        let cases = self.cases()?;
        if !binaries::has_failpoints(&binaries::quoin()?) {
            return Err("the server has no failpoints: build it with --profile faults".into());
        }
        let entry = self.record.begin(Verb::Move, "quoin")?;
        let (began, count, mut figures) = (Instant::now(), cases.len(), Figures::default());
        let (queue, (outcome_tx, outcomes)) =
            (&Mutex::new(cases.iter()), mpsc::sync_channel(count));
        let mut failed = Vec::new();
        println!("playing {count} cases, {} at once", self.jobs);
        thread::scope(|scope| {
            for outcome_tx in std::iter::repeat_n(outcome_tx, self.jobs.get().min(count)) {
                scope.spawn(move || {
                    for &case in std::iter::from_fn(|| queue.lock().next()) {
                        let began = Instant::now();
                        let _ = outcome_tx.send((case, self.play(case), began.elapsed()));
                    }
                });
            }
            for (done, (case, played, took)) in (1..).zip(outcomes) {
                *figures.faults.entry(case.fault.name().into()).or_default() += 1;
                match played {
                    Ok(_) => *figures.failpoints.entry(case.point.into()).or_default() += 1,
                    Err(_) => failed.push(case.to_string()),
                }
                let text = played.unwrap_or_else(|error| format!("FAILED: {error}"));
                println!("{done:>3}/{count} {case:<41} {took:>5.0?}  {text}");
            }
        });
        println!(
            "{count} cases, {} failed, in {:.0?}",
            failed.len(),
            began.elapsed()
        );
        figures.violations = failed.len() as u64;
        entry.append(figures)?;
        if !failed.is_empty() {
            println!("again: the same command with --only {}", failed.join(","));
        }
        Ok(ExitCode::from(u8::from(!failed.is_empty())))
    }

    fn cases(&self) -> Fallible<Vec<Case>> {
        let mut cases = moving::all_cases();
        let is_named = |case: &Case, part: &String| case.to_string().contains(part);
        for part in &self.only {
            if !cases.iter().any(|case| is_named(case, part)) {
                return Err(format!("no case's name contains {part:?}; see `faults list`").into());
            }
        }
        cases.retain(|case| self.only.is_empty() || self.only.iter().any(|it| is_named(case, it)));
        Ok(cases)
    }

    /// Each case has its own runtime, whose end closes the case's wires.
    fn play(&self, case: Case) -> Result<String> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build();
        runtime
            .map_err(Error::io("runtime"))?
            .block_on(moving::play(case, self.etcd.as_deref()))
    }
}
