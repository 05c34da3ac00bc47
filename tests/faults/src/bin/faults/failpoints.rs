//! Every failpoint on clusters of real processes.

use std::{process::ExitCode, time::Instant};

use clap::Args;
use quoin_faults::{
    failpoints::{self, Case, Deed, Outcome, Scene, scene_of},
    record::{Figures, RecordTo, Verb},
};
use quoin_tests::Result;

#[derive(Debug, Args)]
pub(crate) struct Failpoints {
    /// Points, or beginnings of their names, separated by commas; all if none is named.
    #[arg(long, value_delimiter = ',')]
    points: Vec<String>,
    /// What is done at them.
    #[arg(long, value_delimiter = ',', default_value = "kill,error,delay")]
    deeds: Vec<Deed>,
    /// Only so many of them, chosen by the seed.
    #[arg(long)]
    sample: Option<usize>,
    /// Chooses the sample.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The engine of the members.
    #[arg(long, default_value = "redb")]
    engine: String,
    #[command(flatten)]
    record: RecordTo,
}

/// Prints the points and the planted bugs.
#[expect(clippy::print_stdout, reason = "a command prints its results")]
pub(crate) fn list() {
    println!("\nfailpoints (faults failpoints)");
    for point in quoin_failpoint::POINTS {
        let deeds: Vec<_> = Deed::of(point).iter().map(Deed::to_string).collect();
        let deeds = match scene_of(point.name) {
            Scene::Move => "(faults move)".to_owned(),
            _ => deeds.join(","),
        };
        println!("{:<36} {deeds:<17} {}", point.name, point.says);
    }
    println!("\nplanted bugs (faults planted)");
    for plant in quoin_failpoint::PLANTS {
        println!("{:<36} {}", plant.name, plant.says);
    }
}

impl Failpoints {
    /// Plays the cases; one that fails is an exit status.
    #[expect(clippy::print_stdout, reason = "a command prints its results")]
    pub(crate) async fn run(&self) -> Result<ExitCode> {
        let is_wanted = |case: &Case| {
            let mut names = self.points.iter();
            let is_named = names.any(|name| case.point.name.starts_with(name.as_str()));
            (self.points.is_empty() || is_named) && self.deeds.contains(&case.deed)
        };
        let mut cases = failpoints::all_cases();
        cases.retain(is_wanted);
        if let Some(count) = self.sample {
            cases = failpoints::sample(cases, self.seed, count);
        }
        if cases.is_empty() {
            println!("no point is called so; see `faults list`");
            return Ok(ExitCode::from(2));
        }
        let entry = self.record.begin(Verb::Failpoints, "quoin")?;
        let (began, mut done) = (Instant::now(), 0);
        println!(
            "{:<9} {:<36} {:<6} {:>9} {:>9}",
            "", "point", "deed", "reached", "served"
        );
        let outcomes = failpoints::run(&cases, &self.engine, |outcome| {
            done += 1;
            println!(
                "{:<9} {}",
                format!("{done}/{}", cases.len()),
                shown(outcome)
            );
        });
        let outcomes = outcomes.await;
        let failed: Vec<_> = outcomes.iter().filter(|one| one.played.is_err()).collect();
        let recoveries = outcomes.iter().filter_map(|one| one.played.as_ref().ok());
        let longest = recoveries
            .map(|played| played.recovery)
            .max()
            .unwrap_or_default();
        println!(
            "{} cases, {} failed, longest until all served {longest:.1?}, in {:.0?}",
            outcomes.len(),
            failed.len(),
            began.elapsed()
        );
        entry.append(figures(&outcomes))?;
        for outcome in &failed {
            println!(
                "again: faults failpoints --points {} --deeds {}",
                outcome.case.point.name, outcome.case.deed
            );
        }
        Ok(ExitCode::from(u8::from(!failed.is_empty())))
    }
}

/// For the record.
fn figures(outcomes: &[Outcome]) -> Figures {
    let mut figures = Figures::default();
    for outcome in outcomes {
        match outcome.played {
            Ok(_) => {
                let name = outcome.case.point.name.to_owned();
                *figures.failpoints.entry(name).or_default() += 1;
            }
            Err(_) => figures.violations += 1,
        }
    }
    figures
}

fn shown(outcome: &Outcome) -> String {
    let case = &outcome.case;
    let head = format!("{:<36} {:<6}", case.point.name, case.deed.name());
    match &outcome.played {
        Ok(played) => format!(
            "{head} {:>9} {:>9}",
            format!("{:.1?}", played.struck_after),
            format!("{:.1?}", played.recovery)
        ),
        Err(text) => {
            let scene = scene_of(case.point.name);
            format!("{head} FAILED ({scene:?}): {text}")
        }
    }
}
