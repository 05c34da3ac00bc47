//! The `costs` command: the CPU that encryption, tracing, the audit log and `top` add to a call.
//!
//! These costs are smaller than the drift of a shared machine's speed. So one cluster per setup
//! runs all the time, and the clusters take short slices of puts in turn. Every slice has the
//! same number of puts, which keeps the clusters' states and checkpoints in step. A cluster is
//! charged its CPU over the whole round, because checkpoints encrypt rows after a slice has
//! ended; what an idle cluster uses between its slices is subtracted.

use std::{
    fs,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use quoin_server::top::measure_recording;
use quoin_tests::{
    cluster::{Cluster, Member, Options as ClusterOptions},
    ports::Reservation,
};

use crate::{
    Error, Result,
    compare::{
        deployment::{Deployment, complete},
        metric::Metric,
        plan::{KEYS_READ_COUNT, KEYS_WRITTEN_COUNT},
        sample::Sample,
        security::Security,
        system::System,
    },
    error::ensure,
    flags::CostsFlags,
    load::{self, Options},
    machine::Machine,
    progress::Progress,
    report::costs::{Cost, Round, render},
    report::output,
    workload::{
        Workload,
        keys::{Keys, Prefix},
        put::Puts,
        range::{Ranges, Rows},
    },
};

/// Members, clients, connections and values, as in the comparison's `put-3-1000`.
const MEMBERS_COUNT: usize = 3;
const CLIENTS_COUNT: usize = 1000;
const CONNECTIONS_COUNT: usize = 100;
pub(crate) const VALUE_BYTES: usize = 256;

/// Puts of one slice: about half a second on two processors.
pub(crate) const SLICE_PUTS_COUNT: u64 = 10_000;

/// Slices of each cluster in one round.
const SLICES_COUNT: usize = 10;

/// Calls that one measurement of `top` records: tens of its one-second windows.
const RECORDED_CALLS_COUNT: u64 = 300_000;

/// Time for background work to end before CPU is read.
const REST: Duration = Duration::from_secs(1);

/// How long idle clusters are measured.
const IDLE: Duration = Duration::from_secs(4);

/// How long gets are measured in each round.
const GETS: Duration = Duration::from_secs(2);

/// What one of the clusters has switched on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Setup {
    Baseline,
    /// The same as the baseline: the difference between the two is the method's error.
    Control,
    Encryption,
    Tracing,
    Audit,
}

/// What one cluster did in the slices of a round.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    puts_count: u64,
    pub(crate) errors_count: u64,
    busy: Duration,
}

/// Runs all rounds, prints the report and writes it to a file.
///
/// # Errors
/// A cluster does not start or ignores its flags, a load gave nothing, or the report cannot be
/// written.
pub async fn run(flags: &CostsFlags) -> Result<()> {
    let system = System::quoin(flags.quoin.clone())?;
    let machine = Machine::survey()?;
    let path = &flags.output;
    let unwritable = || Error::io(path.display().to_string());
    let folder = path.parent().map_or(Ok(()), fs::create_dir_all);
    folder.map_err(unwritable())?;
    // At sampling rate 0 the members send nothing to the collector, so the port has no listener.
    let collector = Reservation::new()?;
    let mut clusters = Vec::new();
    for setup in Setup::ALL {
        clusters.push(setup.start(&system, collector.port()).await?);
    }
    let idle_share = idle_share(&clusters)?;
    // The keys of the gets go to every cluster, as its warm-up.
    let read = Keys::new(Prefix::Read, KEYS_READ_COUNT);
    for cluster in &clusters {
        let filled = load::run(&options(cluster, 0), &Workload::fill(read, VALUE_BYTES))?;
        complete(&filled, read.keys_count)?;
    }
    thread::sleep(REST);
    for (setup, cluster) in Setup::ALL.into_iter().zip(&clusters) {
        setup.check(&cluster.cluster)?;
    }
    let mut progress = Progress::new(flags.rounds.get());
    let mut rounds = Vec::new();
    for number in 0..flags.rounds.get() {
        let round = round(&clusters, idle_share, number)?;
        let percents = round.costs.map(Cost::percent);
        progress.step(&format!("added CPU in %, by row: {percents:.1?}"));
        rounds.push(round);
    }
    output::publish(path, &render(&machine, &system, idle_share, &rounds))
}

impl Setup {
    /// In the order of their discriminants.
    const ALL: [Self; 5] = [
        Self::Baseline,
        Self::Control,
        Self::Encryption,
        Self::Tracing,
        Self::Audit,
    ];

    async fn start(self, system: &System, collector_port: u16) -> Result<Deployment> {
        let options = ClusterOptions::new(MEMBERS_COUNT).binary(Some(system.binary.clone()));
        let mut cluster = Cluster::prepare(match self {
            Self::Encryption => options.encrypted(),
            Self::Tracing => options.flags([
                "--enable-distributed-tracing=true".to_owned(),
                format!("--distributed-tracing-address=127.0.0.1:{collector_port}"),
                "--distributed-tracing-sampling-rate=0".to_owned(),
            ]),
            _ => options,
        })?;
        if self == Self::Audit {
            for position in 0..MEMBERS_COUNT {
                let path = audit_log(cluster.member(position)?);
                let flag = format!("--audit-log={}", path.display());
                cluster.set_flags(position, &[flag.as_str()])?;
            }
        }
        cluster.start_all()?;
        cluster.wait_ready().await?;
        Deployment::of(cluster, Security::Plain).await
    }

    /// Checks that the feature has written its file: one that is off would cost nothing.
    fn check(self, cluster: &Cluster) -> Result<()> {
        let member = cluster.member(0)?;
        let path = match self {
            Self::Encryption => member.data.join("member/keyring"),
            Self::Audit => audit_log(member),
            _ => return Ok(()),
        };
        let is_written = fs::metadata(&path).is_ok_and(|metadata| metadata.len() > 0);
        ensure(is_written, || {
            format!("{} is missing or empty", path.display())
        })
    }
}

impl Tally {
    /// CPU per put of a cluster that used `cpu_seconds` in a round, less its idle use.
    pub(crate) fn put_micros(self, cpu_seconds: f64, round: Duration, idle_share: f64) -> f64 {
        let idle = round.saturating_sub(self.busy).as_secs_f64() * idle_share;
        (cpu_seconds - idle) * 1e6 / self.puts_count as f64
    }
}

fn audit_log(member: &Member) -> PathBuf {
    member.log.with_extension("audit")
}

/// The share of one processor that an idle cluster uses, as the mean of all clusters.
pub(crate) fn idle_share(clusters: &[Deployment]) -> Result<f64> {
    thread::sleep(REST);
    let before: f64 = cpu_seconds(clusters)?.iter().sum();
    thread::sleep(IDLE);
    let after: f64 = cpu_seconds(clusters)?.iter().sum();
    Ok((after - before) / IDLE.as_secs_f64() / clusters.len() as f64)
}

fn round(clusters: &[Deployment], idle_share: f64, number: usize) -> Result<Round> {
    let (started, before) = (Instant::now(), cpu_seconds(clusters)?);
    let tallies = put_slices(clusters, number, SLICE_PUTS_COUNT)?;
    thread::sleep(REST);
    let (elapsed, after) = (started.elapsed(), cpu_seconds(clusters)?);
    let put_micros = |setup: Setup| {
        let position = setup as usize;
        tallies[position].put_micros(after[position] - before[position], elapsed, idle_share)
    };
    let call_micros = put_micros(Setup::Baseline);
    let added_by = |setup: Setup| Cost {
        call_micros,
        added_micros: put_micros(setup) - call_micros,
    };
    let puts = tallies[Setup::Baseline as usize];
    let puts_per_second = puts.puts_count as f64 / puts.busy.as_secs_f64();
    let gets = gets(&clusters[Setup::Baseline as usize])?;
    let of_gets = |metric| gets.value(metric).unwrap_or(f64::NAN);
    let failed_puts_count: u64 = tallies.iter().map(|tally| tally.errors_count).sum();
    Ok(Round {
        costs: [
            added_by(Setup::Encryption),
            added_by(Setup::Tracing),
            added_by(Setup::Audit),
            added_by(Setup::Control),
            recording(of_gets(Metric::CpuAll), of_gets(Metric::Throughput)),
            recording(call_micros, puts_per_second),
        ],
        errors_count: failed_puts_count + gets.errors().0,
    })
}

/// Gives every cluster the slices of round `number`.
pub(crate) fn put_slices(
    clusters: &[Deployment],
    number: usize,
    slice_puts_count: u64,
) -> Result<Vec<Tally>> {
    let keys = Keys::new(Prefix::Written, KEYS_WRITTEN_COUNT);
    let count = clusters.len();
    let mut tallies = vec![Tally::default(); count];
    for turn in number * SLICES_COUNT..(number + 1) * SLICES_COUNT {
        // The stride changes which cluster's background work overlaps a slice. The number of
        // clusters is prime, so every stride visits all of them.
        let stride = 1 + turn % (count - 1);
        for step in 0..count {
            let position = (turn + step * stride) % count;
            let puts = Puts::new(keys, VALUE_BYTES, false).limited(slice_puts_count);
            let outcome = load::run(&options(&clusters[position], turn), &Workload::Put(puts))?;
            let tally = &mut tallies[position];
            tally.puts_count += outcome.recorder.operations_count;
            tally.errors_count += outcome.recorder.errors_count;
            tally.busy += outcome.elapsed;
        }
    }
    Ok(tallies)
}

/// Measures serializable gets of one key.
fn gets(cluster: &Deployment) -> Result<Sample> {
    let timed = Options {
        warm_up: GETS / 8,
        duration: Some(GETS),
        pids: cluster.pids.clone(),
        ..options(cluster, 0)
    };
    let ranges = Ranges {
        keys: Keys::new(Prefix::Read, KEYS_READ_COUNT),
        rows: Rows::One,
        serializable: true,
        streamed: false,
    };
    load::run(&timed, &Workload::Range(ranges)).map(Sample::new)
}

/// What `top` costs a call, when the members share `calls_per_second` evenly.
fn recording(call_micros: f64, calls_per_second: f64) -> Cost {
    let member_rate = (calls_per_second as u64 / MEMBERS_COUNT as u64).max(1);
    let took = measure_recording(RECORDED_CALLS_COUNT, member_rate);
    Cost {
        call_micros,
        added_micros: took.as_secs_f64() * 1e6 / RECORDED_CALLS_COUNT as f64,
    }
}

pub(crate) fn options(cluster: &Deployment, seed: usize) -> Options {
    let endpoints = cluster.endpoints.clone();
    Options::to_the_end(endpoints, CLIENTS_COUNT, CONNECTIONS_COUNT, seed as u64)
}

/// The CPU time of each cluster's members together, since their start.
pub(crate) fn cpu_seconds(clusters: &[Deployment]) -> Result<Vec<f64>> {
    let of = |cluster: &Deployment| -> Result<f64> {
        let usages = cluster.usages()?;
        Ok(usages.iter().map(|usage| usage.cpu.as_secs_f64()).sum())
    };
    clusters.iter().map(of).collect()
}
