//! Runs every row for each client, and writes the page.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::wait;

use super::{failover::Situation, worker::Worker};
use crate::compare::{statistics::Spread, system::System};
use crate::flags::ClientsFlags;
use crate::report::{
    facts::preamble,
    figures::{Page, Target, ranged, row},
};
use crate::{Error, Result, error::ensure, machine::Machine, progress::note, usage::Usage};

/// Ours comes first.
const CLIENTS: [&str; 3] = ["quoin-client", "clientv3", "etcd-client"];

/// Measures and writes the page. A missed target is no error.
///
/// # Errors
/// A client does not build, a row has failed, or the page cannot be written.
pub async fn run(flags: &ClientsFlags) -> Result<()> {
    let programs = build()?;
    let quoin = System::quoin(flags.quoin.clone())?;
    let options = |count| Options::new(count).binary(Some(quoin.binary.clone()));
    let (machine, order) = (Machine::survey()?, CLIENTS.join(" / "));
    let facts = [("measured", order.as_str())];
    let mut page = Page::new(preamble("Clients", "clients", &machine, [&quoin], &facts));
    for (situation, title) in Situation::ALL.into_iter().filter(|_| !flags.speed_only) {
        note(title);
        let mut losses = [0.0; 3];
        for (loss, program) in losses.iter_mut().zip(&programs) {
            *loss = (situation.measure(options(3), program).await? * 10.0).round() / 10.0;
        }
        let target = Target::AtMost(losses[1].min(losses[2]));
        let measured = losses.map(|it| it.to_string()).join(" / ");
        page.add(
            situation,
            Ok(vec![row(title, &measured, losses[0], target)]),
        );
    }
    let member = Cluster::start(options(1).flags(["--unsafe-no-fsync"])).await?;
    for load in [("put", 1), ("put", 64), ("get", 1), ("get", 64)] {
        page.add(
            load,
            speed(&programs, &member.urls(), load, flags.rounds.get()).await,
        );
    }
    page.write(&flags.output)
}

fn build() -> Result<[PathBuf; 3]> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/clients/build");
    let built = Command::new(script)
        .stderr(Stdio::inherit())
        .output()
        .map_err(Error::io(script))?;
    ensure(built.status.success(), || format!("{script} has failed"))?;
    let folder = String::from_utf8_lossy(&built.stdout);
    Ok(CLIENTS.map(|name| Path::new(folder.trim_end()).join(name)))
}

/// The rows of calls a second and of CPU per call, as ratios to the better of the others.
async fn speed(
    programs: &[PathBuf; 3],
    urls: &[String],
    (mode, tasks_count): (&str, usize),
    rounds: usize,
) -> Result<Vec<String>> {
    let title = format!("{mode}, {tasks_count} at a time");
    note(&title);
    let (mut rates, mut costs) = ([const { Vec::new() }; 3], [const { Vec::new() }; 3]);
    for client in (0..rounds).flat_map(|round| (0..3).map(move |it| (it + round) % 3)) {
        let mut worker = Worker::start(&programs[client], mode, urls, tasks_count)?;
        worker.process.wait_output("calls ", wait::DEADLINE).await?;
        let output = worker.process.output();
        let calls = output
            .lines()
            .find_map(|it| it.strip_prefix("calls ")?.parse::<f64>().ok());
        let calls = calls.ok_or(Error::Check(output))?;
        rates[client].push(calls);
        costs[client].push(Usage::of(worker.process.id())?.cpu.as_secs_f64() * 1e6 / calls);
    }
    let median = |all: &[f64]| Spread::of(all).map_or(f64::NAN, |it| it.median);
    // Within each round, because the machine's speed drifts by more than the clients differ.
    let ratios = |all: &[Vec<f64>; 3]| [1, 2].map(|it| Spread::of_ratios(&all[0], &all[it]));
    let by_median = |a: &Spread, b: &Spread| a.median.total_cmp(&b.median);
    let rate = ratios(&rates).into_iter().flatten().min_by(by_median);
    let cost = ratios(&costs).into_iter().flatten().max_by(by_median);
    let [rates, costs] = [rates, costs].map(|all| all.map(|it| median(&it)));
    Ok(vec![
        ranged(
            &format!("{title}: calls a second"),
            &rates.map(|it| format!("{it:.0}")).join(" / "),
            rate,
            Target::AtLeast(1.0),
        ),
        ranged(
            &format!("{title}: the client's CPU per call, us"),
            &costs.map(|it| format!("{it:.1}")).join(" / "),
            cost,
            Target::AtMost(1.0),
        ),
    ])
}
