//! The `overload` command: every chosen load on every system, then the report.

use std::{fs, time::Instant};

use crate::{
    Error, Result,
    compare::system::System,
    error::ensure,
    flags::OverloadFlags,
    machine::Machine,
    overload::{
        report::{self, Row},
        scenario::{Load, Scenario},
        trial,
    },
    progress::{Progress, note},
    report::output,
};

/// Runs the loads, prints the report and writes it to a file.
///
/// # Errors
/// A cluster cannot be started, the report cannot be written, or Quoin missed a bound.
pub async fn run(flags: &OverloadFlags) -> Result<()> {
    let loads = Load::chosen(&flags.only)?;
    let mut systems = vec![System::quoin(flags.quoin.clone())?];
    if !flags.no_etcd {
        systems.push(System::etcd(flags.etcd.clone())?);
    }
    let path = &flags.output;
    let unwritable = || Error::io(path.display().to_string());
    path.parent()
        .map_or(Ok(()), fs::create_dir_all)
        .map_err(unwritable())?;
    let machine = Machine::survey()?;
    let mut progress = Progress::new(loads.len() * systems.len());
    let mut rows = Vec::new();
    for load in loads {
        let scenario = Scenario::new(load, flags.scale);
        for system in &systems {
            note(&format!(
                "{}, {}: {}",
                load.name(),
                system.name,
                scenario.describe()
            ));
            let started = Instant::now();
            let row = Row {
                scenario,
                system,
                outcome: trial::run(system, scenario, flags).await?,
            };
            progress.step(&format!("{} s {}", started.elapsed().as_secs(), row.line()));
            rows.push(row);
        }
    }
    output::publish(path, &report::render(&machine, &systems, &rows))?;
    let missed = rows.iter().filter(|row| !row.misses().is_empty());
    let missed: Vec<_> = missed.map(|row| row.scenario.load.name()).collect();
    ensure(missed.is_empty(), || {
        format!("Quoin missed a bound in {}", missed.join(", "))
    })
}
