//! Breaks clusters in every way it knows and judges what their clients saw.
//!
//! `faults soak` on real processes, `faults simulate` in one thread by seed, `faults
//! replay SEED` one of these again, `faults power-loss` on what
//! real members write to their disks, `faults planted` to show that the judges see, `faults
//! fuzz` for everything that reads bytes from outside.

mod compare;
mod failpoints;
mod fuzz;
mod jobs;
mod matrix;
mod moving;
mod planted;
mod power_loss;
mod record;
mod seeds;
mod shown;
mod simulate;
mod soak;
mod system;
mod target;
mod totals;
mod watchdog;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Breaks clusters in every way it knows and judges what their clients saw.
#[derive(Debug, Parser)]
#[command(name = "faults", version)]
struct Arguments {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Lists faults and workloads of `soak`, failpoints, planted bugs, and the cases of `move`.
    List,
    /// Brings members to every failpoint and checks that they survive it.
    Failpoints(failpoints::Failpoints),
    /// Moves from etcd and back, with a fault at each step.
    Move(moving::Move),
    /// Runs rounds of faults on clusters of real processes.
    Soak(soak::Soak),
    /// Runs the same rounds on Quoin and on etcd and prints one table.
    Compare(compare::Compare),
    /// Runs simulated clusters, one per seed.
    Simulate(simulate::Seeds),
    /// Runs a seed of `simulate` twice, compares, and prints its events.
    Replay(simulate::One),
    /// Switches bugs on, one at a time, and shows in how many runs each is seen.
    Planted(planted::Planted),
    /// Takes the power away from real members, and looks at what their disks hold.
    PowerLoss(power_loss::PowerLoss),
    /// Removed; says so whatever its arguments are.
    #[command(hide = true, disable_help_flag = true)]
    Engines {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        _arguments: Vec<String>,
    },
    /// Gives made-up bytes to everything that reads bytes from outside.
    Fuzz(fuzz::Fuzz),
    /// Makes docs/faults.md from the lines that runs with --record left.
    Record(record::Record),
    /// Runs a seed in this process and prints what it was as JSON.
    #[command(hide = true)]
    One(simulate::One),
    /// Fuzzes one target in this process and prints what it came to as JSON.
    #[command(hide = true)]
    FuzzWorker(fuzz::Worker),
}

#[global_allocator]
static ALLOCATOR: quoin_faults::fuzz::limits::Counted = quoin_faults::fuzz::limits::Counted;

#[expect(clippy::print_stderr, reason = "a command says why it could not do it")]
fn main() -> ExitCode {
    run(Arguments::parse().verb).unwrap_or_else(|error| {
        eprintln!("faults: {error}");
        ExitCode::FAILURE
    })
}

fn run(verb: Verb) -> simulate::Fallible<ExitCode> {
    match verb {
        Verb::List => {
            soak::list();
            failpoints::list();
            moving::list();
            Ok(ExitCode::SUCCESS)
        }
        Verb::Move(moving) => moving.run(),
        Verb::Soak(soak) => Ok(soak.run()?.status()),
        Verb::Failpoints(failpoints) => {
            let runtime = tokio::runtime::Runtime::new()?;
            Ok(runtime.block_on(failpoints.run())?)
        }
        Verb::Compare(compare) => {
            let sides = compare.run()?;
            let is_violated = sides.iter().any(|side| side.violated_count > 0);
            Ok(ExitCode::from(u8::from(is_violated)))
        }
        Verb::Simulate(seeds) => seeds.run(),
        Verb::Replay(seed) => seed.replay(),
        Verb::Planted(planted) => planted.run(),
        Verb::PowerLoss(power_loss) => power_loss.run(),
        Verb::Engines { .. } => {
            Err("`engines` is gone; its results are in docs/decisions/0001-sled-rules.md".into())
        }
        Verb::Fuzz(fuzz) => fuzz.run(),
        Verb::Record(record) => record.run(),
        Verb::One(seed) => seed.run(),
        Verb::FuzzWorker(worker) => worker.run(),
    }
}
