//! The whole run: sites, rounds with the systems in alternating order, and the page.

use std::time::Duration;

use super::{
    plan::{self, Site},
    report::{Page, Round},
    testbed::{Floor, Testbed},
};
use crate::{
    Error, Result,
    compare::{metric::Metric, sample::Sample, system::System},
    error::ensure,
    flags::FieldFlags,
    machine::Machine,
    progress::{Progress, note},
};

/// Measures the chosen rows and writes the page. A missed target is no error.
///
/// # Errors
/// A binary is missing, syncs cannot be delayed, or the page cannot be written. After the page
/// is written, a cluster or call that failed is an error too.
pub async fn run(flags: &FieldFlags) -> Result<()> {
    let sites = plan::chosen(&flags.only)?;
    let duration = Duration::try_from_secs_f64(flags.seconds);
    let duration = duration.map_err(|error| Error::Flags(format!("--seconds: {error}")))?;
    let other = match &flags.baseline {
        Some(path) => Some(System::baseline(path.clone())?),
        None if flags.no_etcd => None,
        None => Some(System::etcd(flags.etcd.clone())?),
    };
    let quoin = System::quoin(flags.quoin.clone())?;
    let systems: Vec<System> = [quoin].into_iter().chain(other).collect();
    let rows_count: usize = sites.iter().map(|site| site.rows.len()).sum();
    let mut session = Session {
        duration,
        progress: Progress::new(rows_count * systems.len() * flags.rounds.get()),
        failures: Vec::new(),
    };
    let mut page = Page::new(&Machine::survey()?, &systems);
    for site in &sites {
        let mut rounds = Vec::new();
        for number in 0..flags.rounds.get() {
            rounds.push(session.round(site, &systems, number).await?);
        }
        page.add(site, &rounds);
    }
    page.write(&flags.output, &session.failures)?;
    ensure(session.failures.is_empty(), || session.failures.join("\n"))
}

struct Session {
    /// Measured time of each row.
    duration: Duration,
    progress: Progress,
    failures: Vec<String>,
}

impl Session {
    async fn round(&mut self, site: &Site, systems: &[System], number: usize) -> Result<Round> {
        let floor = Floor::measure(site)?;
        let mut samples = [Vec::new(), Vec::new()];
        let mut turns: Vec<_> = systems.iter().zip(&mut samples).collect();
        turns.rotate_left(number % systems.len());
        for (system, samples) in turns {
            if let Err(error) = self.rows(site, system, number as u64, samples).await {
                let failure = format!("{}, {}: {error}", system.name, site.name);
                note(&failure);
                self.failures.push(failure);
            }
        }
        Ok(Round { floor, samples })
    }

    /// Adds one sample for each row on a fresh cluster, up to the first row without a result.
    async fn rows(
        &mut self,
        site: &Site,
        system: &System,
        seed: u64,
        samples: &mut Vec<Sample>,
    ) -> Result<()> {
        let testbed = Testbed::start(system, site).await?;
        for row in &site.rows {
            let sample = testbed.run(row, self.duration, seed).await?;
            let name = format!("{}, {}", system.name, site.name_of(row));
            if let (count, Some(first)) = sample.errors() {
                let failure = format!("{name}: {count} calls failed, the first: {first}");
                self.failures.push(failure);
            }
            let [rate, median, p99, cpu] =
                [Metric::Throughput, Metric::P50, Metric::P99, Metric::CpuAll]
                    .map(|metric| sample.value(metric).unwrap_or_default());
            self.progress.step(&format!(
                "{name}: {rate:.0}/s, median {median:.1} ms, p99 {p99:.1} ms, CPU {cpu:.0} us"
            ));
            samples.push(sample);
        }
        Ok(())
    }
}
