//! The p99 of puts at a fixed rate: without an archive, with one, and during bases.
//!
//! Three clusters hold the same data and take the load in turn, while the others rest.

use std::{fs, thread, time::Duration};

use quoin_tests::cluster::Options as ClusterOptions;

use super::testbed::{Testbed, wait_archived, wait_at_rest};
use crate::report::figures::{Target, ranged, row};
use crate::{
    Error, Result,
    compare::deployment::{Deployment, complete},
    compare::statistics::Spread,
    error::ensure,
    load::{self, Options},
    progress::Progress,
    workload::{
        Workload,
        keys::{Keys, Prefix},
        put::Puts,
    },
};

const KEYS_COUNT: u64 = 200_000;
const VALUE_BYTES: usize = 1024;
const CLIENTS_COUNT: usize = 200;
const CONNECTIONS_COUNT: usize = 20;

/// Long enough for the first base to begin.
const WARM_UP: Duration = Duration::from_secs(1);

/// The default `--archive-interval`, so that every window has an upload.
const WINDOW: Duration = Duration::from_secs(10);

const LOG_POLL_PAUSE: Duration = Duration::from_millis(100);

/// A base is due only after a segment, so both intervals must be shorter than a base takes.
const BASE_AFTER_BASE: [&str; 2] = ["--archive-interval=500ms", "--archive-base-interval=100ms"];

/// Positions of the clusters.
const PLAIN: usize = 0;
const ARCHIVED: usize = 1;
const BASES: usize = 2;

pub(super) async fn measure(testbed: &Testbed<'_>) -> Result<Vec<String>> {
    let (usual, busy) = (testbed.archive()?, testbed.archive()?);
    let three = || ClusterOptions::new(3);
    let clusters = [
        testbed.start(three(), None).await?,
        testbed.start(three(), Some(&usual)).await?,
        testbed
            .start(three().flags(BASE_AFTER_BASE), Some(&busy))
            .await?,
    ];
    let keys = Keys::new(Prefix::Written, testbed.scaled(KEYS_COUNT));
    for cluster in &clusters {
        let filled = load::run(&options(cluster, 0), &Workload::fill(keys, VALUE_BYTES))?;
        complete(&filled, keys.keys_count)?;
    }
    settle(&clusters).await?;

    let (flags, puts) = (
        testbed.flags,
        Workload::Put(Puts::new(keys, VALUE_BYTES, false)),
    );
    let mut progress = Progress::new(flags.rounds.get());
    let (mut p99s, mut shares) = ([const { Vec::new() }; 3], Vec::new());
    for number in 0..flags.rounds.get() {
        for position in (0..clusters.len()).map(|step| (number + step) % clusters.len()) {
            let options = Options {
                rate: Some(flags.rate.get().into()),
                warm_up: WARM_UP,
                duration: Some(WINDOW.mul_f64(flags.scale.max(0.1))),
                ..options(&clusters[position], number)
            };
            let (p99, share) = window(&clusters[position], &options, &puts).await?;
            p99s[position].push(p99);
            shares.extend((position == BASES).then_some(share));
            settle(&clusters).await?;
        }
        progress.step(&format!("p99 in ms, by cluster and round: {p99s:.2?}"));
    }

    let ratio = |title: &str, position: usize| {
        let (with, without) = (&p99s[position], &p99s[PLAIN]);
        let ratio = Spread::of_ratios(with, without);
        let measured = format!("by round {with:.2?} ms against {without:.2?} ms");
        ranged(title, &measured, ratio, Target::AtMost(1.2))
    };
    let mebibytes = (keys.keys_count * VALUE_BYTES as u64) >> 20;
    Ok(vec![
        ratio("p99 of puts, ratio", ARCHIVED),
        ratio(
            &format!("the same during bases of {mebibytes} MiB or more"),
            BASES,
        ),
        row(
            "control: time in which a base was being uploaded, %",
            &format!("by round {shares:.0?} %"),
            Spread::of(&shares).map_or(f64::NAN, |spread| spread.min),
            Target::AtLeast(50.0),
        ),
    ])
}

/// Returns the p99 in milliseconds, and the percentage of the time in which the leader's log
/// showed the upload of a base. The log does not show a base's first pass, which only reads.
async fn window(cluster: &Deployment, options: &Options, puts: &Workload) -> Result<(f64, f64)> {
    let log = &cluster
        .cluster
        .member(cluster.cluster.wait_leader().await?)?
        .log;
    let (mut polls_count, mut uploading_count) = (0, 0);
    let outcome = thread::scope(|scope| {
        let load = scope.spawn(|| load::run(options, puts));
        thread::sleep(options.warm_up);
        while !load.is_finished() {
            let text = fs::read_to_string(log).map_err(Error::io("the leader's log"))?;
            uploading_count +=
                u32::from(text.rfind("uploading a base") > text.rfind("uploaded a base"));
            polls_count += 1;
            thread::sleep(LOG_POLL_PAUSE);
        }
        load.join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })?;
    let (failed, first) = (outcome.recorder.errors_count, &outcome.recorder.first_error);
    ensure(failed == 0, || {
        format!("{failed} puts failed, the first: {first:?}")
    })?;
    let p99 = outcome.recorder.latencies.value_at_quantile(0.99) as f64 / 1e6;
    Ok((
        p99,
        100.0 * f64::from(uploading_count) / f64::from(polls_count),
    ))
}

async fn settle(clusters: &[Deployment]) -> Result<()> {
    tokio::try_join!(
        wait_archived(&clusters[ARCHIVED]),
        wait_archived(&clusters[BASES])
    )?;
    wait_at_rest(clusters).await
}

fn options(cluster: &Deployment, seed: usize) -> Options {
    let endpoints = cluster.endpoints.clone();
    Options::to_the_end(endpoints, CLIENTS_COUNT, CONNECTIONS_COUNT, seed as u64)
}
