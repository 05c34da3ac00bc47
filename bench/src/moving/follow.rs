//! While Quoin follows: its lag, its cost to etcd, and the latency of the calls that it forwards.

use std::time::{Duration, Instant};

use super::testbed::{Testbed, revision, wait_revision};
use crate::{
    Result,
    compare::{costs::VALUE_BYTES, deployment::Deployment, statistics::Spread},
    load::{Options, Outcome, run_checked},
    progress::Progress,
    report::figures::{Target, ranged, row},
    report::text::{median, number},
    workload::keys::{Keys, Prefix},
    workload::range::{Ranges, Rows},
    workload::{Workload, put::Puts},
};

const KEYS_COUNT: u64 = 100_000;
/// Clients and seconds of a load.
const SATURATING: (usize, f64) = (1000, 6.0);
const SINGLE: (usize, f64) = (1, 1.5);
const LAG_POLL_PAUSE: Duration = Duration::from_millis(100);

/// The outcome with Quoin, and that of the same load on the etcd without a follower.
type Pair = [Outcome; 2];

pub(super) async fn measure(testbed: &Testbed<'_>, rows: &mut Vec<String>) -> Result<()> {
    let (alone, followed) = (testbed.start_etcd().await?, testbed.start_etcd().await?);
    let quoin = testbed.start_follower(&followed).await?;
    let rounds_count = testbed.flags.rounds.get();
    let mut progress = Progress::new(3 * rounds_count);
    let puts = |keys| Workload::Put(Puts::new(keys, VALUE_BYTES, false));

    let keys = Keys::new(Prefix::Read, 1);
    let reads = Workload::Range(Ranges {
        keys,
        rows: Rows::One,
        serializable: false,
        streamed: false,
    });
    for (name, workload) in [("forwarded put", puts(keys)), ("linearizable read", reads)] {
        let run = |on| run_checked(options(testbed, on, SINGLE), workload.clone());
        let mut pairs = Vec::new();
        for _ in 0..rounds_count {
            pairs.push([run(&quoin).await?, run(&alone).await?]);
            progress.step(name);
        }
        for (label, quantile) in [("p50", 0.5), ("p99", 0.99)] {
            let title = format!("{label} of a {name} against etcd's own");
            rows.push(ratio(&title, "ms", &pairs, |it| millis(it, quantile)));
        }
    }

    let workload = puts(Keys::new(Prefix::Written, KEYS_COUNT));
    let run = |on| run_checked(options(testbed, on, SATURATING), workload.clone());
    let (mut pairs, mut lags, mut drains) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..rounds_count {
        let (with, lag) = with_largest_lag(run(&followed), &followed, &quoin).await?;
        let ended = Instant::now();
        wait_revision(&quoin, revision(&followed).await?).await?;
        drains.push(ended.elapsed().as_secs_f64());
        lags.push(lag as f64 / per_second(&with));
        pairs.push([with, run(&alone).await?]);
        progress.step(&format!("saturating puts; the lag reached {lag} revisions"));
    }
    rows.extend([
        worst("largest lag under saturating puts at etcd, s", &lags),
        worst("time to drain after them, s", &drains),
        ratio(
            "etcd's puts with and without a target cluster",
            "a second",
            &pairs,
            per_second,
        ),
        ratio("their p99", "ms", &pairs, |it| millis(it, 0.99)),
        ratio("etcd's own CPU per put", "us", &pairs, cpu_micros),
    ]);
    Ok(())
}

fn options(testbed: &Testbed<'_>, on: &Deployment, (clients, seconds): (usize, f64)) -> Options {
    // In a shorter load, a busy machine may complete no request.
    let duration = Duration::from_secs_f64(seconds * testbed.flags.scale.max(0.5));
    Options {
        warm_up: duration / 6,
        duration: Some(duration),
        pids: on.pids.clone(),
        ..Options::to_the_end(on.endpoints.clone(), clients, clients.div_ceil(10), 1)
    }
}

/// The outcome of `load`, and the most revisions by which `quoin` was behind during it.
async fn with_largest_lag(
    load: impl Future<Output = Result<Outcome>>,
    etcd: &Deployment,
    quoin: &Deployment,
) -> Result<(Outcome, i64)> {
    let (mut load, mut largest) = (std::pin::pin!(load), 0);
    loop {
        let sample = async {
            tokio::time::sleep(LAG_POLL_PAUSE).await;
            // In this order, a slow answer adds to the lag.
            let own = revision(quoin).await?;
            Result::Ok(revision(etcd).await? - own)
        };
        tokio::select! {
            outcome = &mut load => return Ok((outcome?, largest)),
            lag = sample => largest = largest.max(lag?),
        }
    }
}

fn worst(title: &str, seconds: &[f64]) -> String {
    let each: Vec<_> = seconds.iter().copied().map(number).collect();
    let worst = Spread::of(seconds).map_or(f64::NAN, |it| it.max);
    row(
        title,
        &format!("by round {}", each.join(", ")),
        worst,
        Target::AtMost(1.0),
    )
}

fn ratio(title: &str, unit: &str, pairs: &[Pair], figure: impl Fn(&Outcome) -> f64) -> String {
    let figures = pairs
        .iter()
        .map(|[with, without]| (figure(with), figure(without)));
    let (with, without): (Vec<_>, Vec<_>) = figures.unzip();
    let ratio = Spread::of_ratios(&with, &without);
    let [with, without] = [with, without].map(|it| median(Spread::of(&it)));
    let measured = format!("{with} against {without} {unit}");
    ranged(&format!("{title}, ratio"), &measured, ratio, Target::None)
}

fn per_second(outcome: &Outcome) -> f64 {
    outcome.recorder.operations_count as f64 / outcome.elapsed.as_secs_f64()
}

fn millis(outcome: &Outcome, quantile: f64) -> f64 {
    outcome.recorder.latencies.value_at_quantile(quantile) as f64 / 1e6
}

fn cpu_micros(outcome: &Outcome) -> f64 {
    let spent = outcome
        .servers
        .iter()
        .map(|(before, after)| after.cpu - before.cpu);
    1e6 * spent.sum::<Duration>().as_secs_f64() / outcome.recorder.operations_count as f64
}
