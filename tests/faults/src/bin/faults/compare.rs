//! The same rounds on Quoin and on etcd, side by side: the same seeds, workloads and
//! plans of faults. What one of them leaves out is left out for both, and said.

use std::path::PathBuf;

use clap::Args;
use quoin_faults::{
    record::{RecordTo, Verb},
    soak::{
        by_fault::{Figure, percentile},
        fault::Fault,
        means::Means,
        round,
        workloads::Workload,
    },
};

use crate::{
    matrix::{Matrix, Side},
    simulate::Fallible,
    target::Target,
    totals::Totals,
};

/// Rounds on both.
#[derive(Debug, Args)]
pub(crate) struct Compare {
    /// Rounds on each.
    #[arg(long, default_value_t = 10)]
    rounds: u64,
    /// Quoin's binary, if it is not built here.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// etcd's binary, if it is not in the path.
    #[arg(long)]
    etcd: Option<PathBuf>,
    #[command(flatten)]
    matrix: Matrix,
    #[command(flatten)]
    record: RecordTo,
}

impl Compare {
    /// Runs the rounds, in turns so that the machine is the same for both, and prints
    /// the table.
    pub(crate) fn run(&self) -> Fallible<[Totals; 2]> {
        let mut matrix = self.matrix.allowed(&Target::Quoin, true)?;
        let sides = [
            self.side(Target::Quoin, self.binary.clone())?,
            self.side(Target::Etcd, self.etcd.clone())?,
        ];
        let mut entries = Vec::new();
        for side in &sides {
            entries.push(self.record.begin(Verb::Soak, side.target.name())?);
            matrix.print_left_out(side);
            // The same plans for both: what one of them leaves out is left out for both.
            matrix.faults = round::possible(&side.of_round, &matrix.faults);
        }
        let all = matrix.run(&sides, |round| round < self.rounds)?;
        for (entry, totals) in entries.into_iter().zip(&all) {
            entry.append(totals.figures())?;
        }
        print(&sides[0], &all);
        Ok(all)
    }

    fn side(&self, target: Target, binary: Option<PathBuf>) -> Fallible<Side> {
        let means = Means {
            binary,
            members_count: self.matrix.nodes,
            ..Means::default()
        };
        Ok(Side {
            of_round: target.of_round(means, "")?,
            target,
            may_disturb: true,
        })
    }
}

/// One table; the first column is Quoin's.
#[expect(clippy::print_stdout, reason = "a command prints its results")]
fn print(quoin: &Side, sides: &[Totals]) {
    let row = |name: &str, cell: &dyn Fn(&Totals) -> String| {
        let cells = sides.iter().map(|totals| format!("{:>18}", cell(totals)));
        println!("{name:<28}{}", cells.collect::<String>());
    };
    if matches!(&quoin.of_round, round::Target::Own(means) if means.has_failpoints) {
        println!("\nthis quoin has debug assertions: a release build is faster");
    }
    println!("\n{:<28}{:>18}{:>18}", "", "quoin", "etcd");
    row("rounds", &|it| it.rounds_count.to_string());
    row("with violations", &|it| it.violated_count.to_string());
    row("answered", &|it| it.answered_count.to_string());
    row("outcome open", &|it| it.open_count.to_string());
    row("events of a watch", &|it| it.events_count.to_string());
    row("time", &|it| format!("{:.0?}", it.took));
    for one in Workload::ALL {
        let count = |it: &Totals| it.workloads.get(&one).copied().unwrap_or(0);
        if sides.iter().any(|it| count(it) > 0) {
            row(&format!("rounds of {one}"), &|it| count(it).to_string());
        }
    }
    println!(
        "{:<28}{:>18}{:>18}",
        "fault", "done / effect", "done / effect"
    );
    let shown = |fault, cell: &dyn Fn(&Figure) -> Option<String>| {
        let figure = |it: &Totals| it.by_fault.0.get(&fault).and_then(cell);
        if sides.iter().any(|it| figure(it).is_some()) {
            let cell = |it: &Totals| figure(it).unwrap_or_else(|| "-".to_owned());
            row(&format!("  {fault}"), &cell);
        }
    };
    for fault in Fault::ALL {
        shown(fault, &|it| {
            Some(format!("{} / {}", it.count, it.bitten_count))
        });
    }
    let heading = "median / longest";
    println!(
        "{:<28}{heading:>18}{heading:>18}",
        "a majority serves after"
    );
    for fault in Fault::ALL {
        shown(fault, &|it| {
            let times = &it.served.majority;
            let (median, longest) = (percentile(times, 50)?, percentile(times, 100)?);
            Some(format!("{median} / {longest} ms"))
        });
    }
}
