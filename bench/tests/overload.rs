//! The overload scenarios against real clusters, at a thousandth of their size.
//!
//! Each must run to its end and pass its checks of the data. Waits and elections are not judged,
//! since they depend on the machine. The slow follower is left out because it needs root.
#![expect(clippy::unwrap_used, reason = "a failing test is its error path")]

use clap::Parser;
use quoin_bench::{
    commands::local,
    compare::system::System,
    flags::OverloadFlags,
    overload::{
        scenario::{Load, Scenario},
        trial,
    },
};

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    flags: OverloadFlags,
}

/// The error is an outcome in which a client has completed no call.
fn run(system: &System, load: Load) -> Result<(), String> {
    let flags = Line::parse_from(["overload"]).flags;
    let trial = trial::run(system, Scenario::new(load, 0.001), &flags);
    let outcome = local(trial).unwrap().unwrap();
    assert_eq!(outcome.problem, None, "{load:?}");
    assert_eq!(outcome.killed_count, 0, "{load:?}");
    assert!(outcome.peak_bytes > 0, "{load:?}: {outcome:?}");
    match outcome.heavy.completed_count > 0 && outcome.light.calls.completed_count > 0 {
        true => Ok(()),
        false => Err(format!("{load:?}: {outcome:?}")),
    }
}

#[test]
fn every_load_completes_and_reads_what_it_wrote() {
    let system = &System::quoin(None).unwrap();
    let starved = std::thread::scope(|scope| {
        let loads = Load::ALL.into_iter().filter(|it| *it != Load::SlowFollower);
        let start = |load| scope.spawn(move || run(system, load).is_err().then_some(load));
        let threads = Vec::from_iter(loads.map(start));
        Vec::from_iter(threads.into_iter().filter_map(|it| it.join().unwrap()))
    });
    // A load lasts a fixed time, of which the other clusters may leave it too little.
    for load in starved {
        run(system, load).unwrap();
    }
}
