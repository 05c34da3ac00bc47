//! Bugs on purpose: shows that the harnesses see them.

use std::{env::current_exe, num::NonZero, ops::ControlFlow, process::ExitCode};

use clap::Args;
use quoin_faults::{
    planted::{self, Hunt},
    record::{Catch, Figures, RecordTo, Verb},
};
use quoin_tests::{Error, Result};

use crate::{jobs, simulate::Fallible};

/// Which bugs, and how often.
#[derive(Debug, Args)]
pub(crate) struct Planted {
    /// Bugs, or beginnings of their names, separated by commas; all if none is named.
    #[arg(long, value_delimiter = ',')]
    bugs: Vec<String>,
    /// Runs with each bug.
    #[arg(long, default_value_t = 20)]
    seeds: u64,
    /// Simulations with a bug that none of these has seen, until one does.
    #[arg(long, default_value_t = 1000)]
    seeds_max: u64,
    /// Rounds on real processes instead of simulations: slower, for all that the
    /// simulation leaves out.
    #[arg(long)]
    real: bool,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Ends with the first run that sees the bug.
    #[arg(long)]
    first: bool,
    #[command(flatten)]
    record: RecordTo,
}

impl Planted {
    /// Runs them; one that is never seen is an exit status.
    #[expect(clippy::print_stdout, reason = "a command prints its results")]
    pub(crate) fn run(&self) -> Fallible<ExitCode> {
        if !quoin_failpoint::is_built_in() {
            let text = "this build has no planted bugs: build it without --release, or with \
                        --profile faults";
            return Err(text.into());
        }
        let entry = self.record.begin(Verb::Planted, "quoin")?;
        let mut hunts = planted::hunts();
        hunts.retain(|hunt| {
            let mut names = self.bugs.iter();
            let is_named = names.any(|name| hunt.name.starts_with(name.as_str()));
            (self.bugs.is_empty() || is_named) && (!self.real || hunt.is_of_product())
        });
        if hunts.is_empty() {
            println!("no planted bug is called so; see `faults list`");
            return Ok(ExitCode::from(2));
        }
        let figures = self.hunt(&hunts)?;
        let unseen = figures
            .planted
            .iter()
            .filter(|(_, catch)| catch.caught == 0);
        let unseen: Vec<_> = unseen.map(|(name, _)| name.clone()).collect();
        println!(
            "{} of {} bugs are seen",
            hunts.len() - unseen.len(),
            hunts.len()
        );
        entry.append(figures)?;
        for name in &unseen {
            println!("NOT SEEN: {name}; more runs: faults planted --bugs {name} --seeds 5000");
        }
        Ok(ExitCode::from(u8::from(!unseen.is_empty())))
    }

    /// Simulations of several bugs run at once; a round on real processes has the machine
    /// for itself.
    #[expect(clippy::print_stdout, reason = "a command prints its results")]
    fn hunt(&self, hunts: &[Hunt]) -> Fallible<Figures> {
        println!("{:<32} {:>9} {:>6}  what it sees", "bug", "seen", "first");
        let runtime = tokio::runtime::Runtime::new()?;
        let mut figures = Figures::default();
        let (jobs, runs_count) = match self.real {
            true => (NonZero::<usize>::MIN, &mut figures.rounds),
            false => (jobs::processors(), &mut figures.seeds),
        };
        let work = |hunt| (hunt, runtime.block_on(self.tries(hunt)));
        jobs::each(hunts.iter(), jobs, work, |(hunt, catch)| {
            let catch = catch?;
            *runs_count += catch.tried;
            figures.planted.insert(hunt.name.clone(), catch);
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(figures)
    }

    #[expect(clippy::print_stdout, reason = "a command prints its results")]
    async fn tries(&self, hunt: &Hunt) -> Result<Catch> {
        let binary = current_exe().map_err(Error::io("own executable"))?;
        let (mut catch, mut first) = (Catch::default(), None);
        for seed in self.from..u64::MAX {
            let is_sought = !self.real && first.is_none() && catch.tried < self.seeds_max;
            if catch.tried >= self.seeds && !is_sought {
                break;
            }
            catch.tried += 1;
            let seen = if self.real {
                hunt.soak(seed).await
            } else {
                hunt.simulate(&binary, seed)?
            };
            if let Some(seen) = seen {
                catch.caught += 1;
                if first.is_none() {
                    first = Some(seed);
                    catch.sees = seen
                        .lines()
                        .next()
                        .unwrap_or_default()
                        .chars()
                        .take(SHOWN)
                        .collect();
                }
                if self.first {
                    break;
                }
            }
        }
        let seen = format!("{} of {}", catch.caught, catch.tried);
        let first = first.map_or_else(|| "-".to_owned(), |seed| seed.to_string());
        println!("{:<32} {seen:>9} {first:>6}  {}", hunt.name, catch.sees);
        Ok(catch)
    }
}

/// Characters of what is seen.
const SHOWN: usize = 160;
