//! What rounds on real processes are made of; one of them run, and told.

use std::{
    num::NonZero,
    ops::ControlFlow,
    path::PathBuf,
    time::{Duration, Instant},
};

use clap::{Args, ValueEnum};
use quoin_faults::{
    KEPT_FOLDER,
    soak::{
        client::PAUSE_MAX,
        delays::Delays,
        fault::Fault,
        live::Live,
        outside, report,
        round::{self, Outcome, Settings},
        workloads::Workload,
    },
};
use quoin_tests::Error;

use crate::{
    jobs,
    shown::{self, Progress},
    simulate::Fallible,
    target::Target,
    totals::Totals,
};

/// What rounds are made of.
#[derive(Clone, Debug, Args)]
pub(crate) struct Matrix {
    /// Seed of the first round; each round has the next one.
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    /// Kinds of faults, separated by commas; all if none is named.
    #[arg(long, value_delimiter = ',')]
    pub(crate) faults: Vec<Fault>,
    /// What clients do, separated by commas: each round's seed draws one of these; all
    /// if none is named.
    #[arg(long, value_delimiter = ',')]
    pub(crate) workloads: Vec<Workload>,
    /// Seconds during which faults begin, in each round.
    #[arg(long, default_value_t = 20)]
    pub(crate) seconds: u64,
    /// Members of a cluster: 1, 3 or 5.
    #[arg(long, default_value_t = NODES, value_parser = nodes)]
    pub(crate) nodes: usize,
    /// Clusters at once, each with a round of its own.
    #[arg(long, default_value = "1")]
    jobs: NonZero<usize>,
    /// Longest pause of a client between two calls, in milliseconds. Longer pauses leave
    /// room for more clusters.
    #[arg(long, default_value_t = PAUSE_MS)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=1000))]
    pause_ms: u64,
    /// Folder for the rounds that are worth keeping: those with violations, or after whose
    /// faults a member was late to serve.
    #[arg(long, default_value = KEPT_FOLDER)]
    pub(crate) output: PathBuf,
    /// Keeps every round.
    #[arg(long)]
    pub(crate) keep_all: bool,
}

/// Whom rounds are run on.
#[derive(Debug)]
pub(crate) struct Side {
    /// As it was named.
    pub(crate) target: Target,
    /// As rounds know it.
    pub(crate) of_round: round::Target,
    /// A cluster that is not ours may be disturbed.
    pub(crate) may_disturb: bool,
}

/// Longest pause of a client.
const PAUSE_MS: u64 = PAUSE_MAX.as_millis() as u64;

/// Members of a cluster.
const NODES: usize = 3;

/// Where keys go in a running cluster.
pub(crate) const PREFIX: &str = "quoin-faults/";

/// A number of members.
fn nodes(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(nodes @ (1 | 3 | 5)) => Ok(nodes),
        _ => Err("1, 3 or 5".to_owned()),
    }
}

/// The heads of the columns that [`Matrix::tell`] prints.
#[expect(clippy::print_stdout, reason = "a command prints its results")]
fn print_head() {
    println!(
        "{:>8} {:<7} {:<10} {:>6} {:>8} {:>6} {:>7} {:>9}  result",
        "seed", "target", "workload", "faults", "answered", "open", "events", "recovery"
    );
}

impl Matrix {
    /// With the faults that may be made on `target`.
    pub(crate) fn allowed(&self, target: &Target, may_disturb: bool) -> Result<Self, String> {
        let mut matrix = self.clone();
        if let Target::Urls(_) = target {
            if self.jobs.get() > 1 {
                return Err("a running cluster takes one round at a time: leave --jobs out".into());
            }
            let possible = outside::FAULTS.map(Fault::name).join(", ");
            if let Some(fault) = self.faults.iter().find(|it| !outside::FAULTS.contains(it)) {
                return Err(format!(
                    "{fault} cannot be made on a cluster that is not ours: only {possible}"
                ));
            }
            if !self.faults.is_empty() && !may_disturb {
                return Err(format!(
                    "faults on a cluster that is not ours need --disturb, which allows {possible}"
                ));
            }
            if matrix.faults.is_empty() && may_disturb {
                matrix.faults = outside::FAULTS.to_vec();
            }
        } else if matrix.faults.is_empty() {
            matrix.faults = Fault::ALL.to_vec();
        }
        let compacts = matrix.workloads.contains(&Workload::Kubernetes);
        if matches!(target, Target::Urls(_)) && !may_disturb && compacts {
            return Err(format!(
                "{} compacts the whole store: on a cluster that is not ours it needs --disturb",
                Workload::Kubernetes
            ));
        }
        if matrix.workloads.is_empty() {
            matrix.workloads = Workload::ALL.to_vec();
            if matches!(target, Target::Urls(_)) && !may_disturb {
                matrix.workloads.retain(|one| *one != Workload::Kubernetes);
            }
        }
        Ok(matrix)
    }

    /// Says which kinds are left out, and why.
    #[expect(clippy::print_stdout, reason = "a command prints its results")]
    pub(crate) fn print_left_out(&self, side: &Side) {
        let round::Target::Own(means) = &side.of_round else {
            return;
        };
        for fault in &self.faults {
            if let Some(reason) = means.why_not(*fault) {
                println!("left out on {}: {fault}, {reason}", side.target.name());
            }
        }
    }

    /// Runs rounds 0, 1, ... while it `goes_on` with them, each on all `sides` in turn, and
    /// prints a line for each. One that cannot even be run is a reason to end if it is the
    /// first; later it counts as a violation, and hours are not lost.
    #[expect(clippy::print_stdout, reason = "a command prints its results")]
    pub(crate) fn run<const N: usize>(
        &self,
        sides: &[Side; N],
        goes_on: impl Fn(u64) -> bool + Send,
    ) -> Fallible<[Totals; N]> {
        let mut all = sides.each_ref().map(|_| Totals::default());
        let rounds = (0..).take_while(move |round| goes_on(*round));
        let seeds = rounds.map(|round| self.seed.saturating_add(round));
        let work = |seed| (seed, sides.each_ref().map(|side| self.round(seed, side)));
        print_head();
        jobs::each(seeds, self.jobs, work, |(seed, rounds)| {
            shown::clear();
            for ((side, totals), round) in sides.iter().zip(&mut all).zip(rounds) {
                match round {
                    Ok((outcome, took)) => {
                        totals.add(&outcome, took);
                        self.tell(seed, side, &outcome)?;
                    }
                    Err(error) if totals.rounds_count == 0 => return Err(error.into()),
                    Err(error) => {
                        totals.rounds_count += 1;
                        totals.violated_count += 1;
                        let name = side.target.name();
                        println!("{seed:>8} {name:<7} could not be run: {error}");
                        // Not in a tight loop where nothing can be run any more.
                        std::thread::sleep(Duration::from_secs(1));
                    }
                }
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(all)
    }

    /// A round, and how long it took. It has a runtime of its own, with which its wires and
    /// whatever else it has spawned come to an end.
    fn round(&self, seed: u64, side: &Side) -> quoin_tests::Result<(Outcome, Duration)> {
        let settings = Settings {
            seed,
            faults: self.faults.clone(),
            workloads: self.workloads.clone(),
            length: Duration::from_secs(self.seconds),
            pause_max: Duration::from_millis(self.pause_ms),
            target: side.of_round.clone(),
            live: Live::default(),
        };
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(jobs::processors().get().div_ceil(self.jobs.get()))
            .enable_all()
            .build();
        runtime.map_err(Error::io("a runtime"))?.block_on(async {
            let what = format!("seed {seed}, {}:", side.target.name());
            let _progress = Progress::show(what, settings.live.clone());
            let began = Instant::now();
            Ok((round::run(&settings).await?, began.elapsed()))
        })
    }

    /// Prints the line of a round, and keeps the round if it is worth it.
    #[expect(clippy::print_stdout, reason = "a command prints its results")]
    fn tell(&self, seed: u64, side: &Side, outcome: &Outcome) -> Fallible<()> {
        let target = &side.target;
        let late: Vec<_> = outcome
            .recoveries
            .iter()
            .filter(|it| it.is_late())
            .collect();
        let verdict = &outcome.verdict;
        let is_good = verdict.violations.is_empty();
        let mut result = shown::verdict(is_good).to_owned();
        if !is_good || !late.is_empty() || self.keep_all {
            let workload = outcome.workload;
            let head = report::Head {
                name: &format!("{}-{seed}", target.name()),
                target: target.name(),
                seed,
                command: &self.command(seed, side, workload),
            };
            let folder = report::write(&self.output, &head, outcome)?;
            result.push_str(&format!(", see {}/report.html", folder.display()));
        }
        println!(
            "{seed:>8} {:<7} {:<10} {:>6} {:>8} {:>6} {:>7} {:>9.2?}  {result}",
            target.name(),
            outcome.workload.name(),
            outcome.spans.len(),
            verdict.answered_count,
            verdict.open_count,
            verdict.events_count,
            outcome.recovery,
        );
        for violation in &verdict.violations {
            println!("         {violation}");
        }
        for recovery in late {
            println!("         late: {recovery}");
        }
        Ok(())
    }

    /// The command that repeats a round.
    fn command(&self, seed: u64, side: &Side, workload: Workload) -> String {
        let mut command = format!(
            "cargo run --bin faults -- soak --rounds 1 --seed {seed} --seconds {} \
             --target {} --workloads {workload}",
            self.seconds, side.target
        );
        if self.pause_ms != PAUSE_MS {
            command.push_str(&format!(" --pause-ms {}", self.pause_ms));
        }
        match &side.of_round {
            round::Target::Own(means) => {
                command.push_str(&format!(" --nodes {}", self.nodes));
                let delays = Delays::draw(seed, &means.delays).to_possible_value();
                command.extend(delays.map(|it| format!(" --delays {}", it.get_name())));
                command.push_str(if means.tls { " --tls" } else { "" });
                command.push_str(if means.encrypted { " --encrypted" } else { "" });
                command.push_str(if means.archive { " --archive" } else { "" });
                command.push_str(if means.standby { " --standby" } else { "" });
            }
            round::Target::Outside(outside) => {
                if side.may_disturb {
                    command.push_str(" --disturb");
                }
                if outside.prefix != PREFIX {
                    command.push_str(&format!(" --prefix {}", outside.prefix));
                }
            }
        }
        if self.faults != Fault::ALL && !self.faults.is_empty() {
            let names: Vec<_> = self.faults.iter().map(|fault| fault.name()).collect();
            command.push_str(&format!(" --faults {}", names.join(",")));
        }
        command
    }
}

#[cfg(test)]
mod tests {
    use quoin_faults::soak::means::Means;

    use super::*;

    #[derive(Debug, clap::Parser)]
    struct Arguments {
        #[command(flatten)]
        matrix: Matrix,
    }

    fn matrix(arguments: &[&str]) -> Matrix {
        let all = ["soak"].iter().chain(arguments);
        <Arguments as clap::Parser>::parse_from(all).matrix
    }

    #[test]
    fn the_command_of_a_round_names_the_delays_that_its_seed_drew() {
        let side = Side {
            target: Target::Quoin,
            of_round: round::Target::Own(Means {
                delays: vec![Delays::None, Delays::SlowDisks],
                ..Means::default()
            }),
            may_disturb: false,
        };
        let command = |seed| matrix(&[]).command(seed, &side, Workload::Bank);
        assert!(command(1).ends_with(" --delays none"));
        assert!(command(2).ends_with(" --delays slow-disks"));
    }

    #[test]
    fn the_command_of_a_round_names_the_prefix_of_its_keys() {
        let target = Target::Urls(vec!["http://a:1".to_owned()]);
        let command = |prefix: &str, may_disturb| {
            let of_round = target.of_round(Means::default(), prefix).unwrap();
            let side = Side {
                target: target.clone(),
                of_round,
                may_disturb,
            };
            matrix(&[]).command(7, &side, Workload::Bank)
        };
        assert!(!command(PREFIX, false).contains("--prefix"));
        assert!(command("ours/", true).ends_with(" --disturb --prefix ours/"));
    }

    #[test]
    fn rounds_do_not_share_a_running_cluster() {
        let outside = Target::Urls(vec!["http://a:1".to_owned()]);
        let several = matrix(&["--jobs", "2"]);
        assert!(
            several
                .allowed(&outside, true)
                .unwrap_err()
                .contains("--jobs")
        );
        assert!(several.allowed(&Target::Etcd, true).is_ok());
    }

    #[test]
    fn nothing_compacts_a_running_cluster_unless_it_may_be_disturbed() {
        let outside = Target::Urls(vec!["http://a:1".to_owned()]);
        let drawn = |may_disturb| {
            matrix(&[])
                .allowed(&outside, may_disturb)
                .unwrap()
                .workloads
        };
        assert!(!drawn(false).contains(&Workload::Kubernetes));
        assert_eq!(drawn(false).len(), Workload::ALL.len() - 1);
        assert_eq!(drawn(true), Workload::ALL);
        let named = matrix(&["--workloads", "bank,kubernetes"]);
        let problem = named.allowed(&outside, false).unwrap_err();
        assert!(problem.contains("--disturb"), "{problem}");
        assert!(named.allowed(&outside, true).is_ok());
        assert!(named.allowed(&Target::Quoin, false).is_ok());
    }
}
