//! The CPU of steady updates with frequent compactions, against the same updates without.
//!
//! The compactions remove one record for each put. If their cost follows what they remove, and
//! not the size of the store, they take no more CPU than the puts.

use std::{convert::Infallible, time::Duration};

use quoin_proto::etcdserverpb::CompactionRequest;
use quoin_tests::cluster::{Cluster, refused};
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::testbed::{Testbed, timed};
use crate::{
    Result,
    compare::loaded::address,
    load::{self, Options, Outcome},
    ready,
    report::table::{Figure, Target},
    workload::Workload,
};

const PUTS_PER_SECOND: f64 = 2000.0;
const CLIENTS_COUNT: usize = 200;
const INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn measure(testbed: &mut Testbed<'_>) -> Result<()> {
    // Only Quoin's first compaction differs from the later ones.
    let is_quoin = !testbed.system.is_etcd();
    if is_quoin {
        let took = timed("compaction", testbed.flags.limit, compact(&testbed.cluster)).await?;
        testbed.record("first compaction after a start, s", Target::None, took);
    }
    let alone = updates(testbed, 1)?.await?;
    let alone = record(testbed, "2,000 puts a second", &alone);
    if is_quoin {
        compact(&testbed.cluster).await?;
    }
    let (updates, mut count) = (updates(testbed, 2)?, 0);
    let beside = tokio::select! {
        outcome = updates => outcome?,
        Err(error) = keep_compacting(&testbed.cluster, &mut count) => return Err(error),
    };
    let beside = record(testbed, "with a compaction every 5 s", &beside);
    let title = format!("compactions finished in {} s", testbed.flags.seconds);
    testbed.inform(&title, count.into());
    // Compactions that fall behind would look cheap.
    let target = match INTERVAL * (count + 1) > testbed.window().max(INTERVAL) {
        true => Target::AtMost(2.0),
        false => Target::None,
    };
    let ratio = Figure::Measured(beside / alone);
    testbed.record("CPU with compactions over without", target, ratio);
    testbed.record_memory("the compactions").await
}

fn updates(
    testbed: &mut Testbed<'_>,
    seed: u64,
) -> Result<impl Future<Output = Result<Outcome>> + use<>> {
    let options = Options {
        rate: Some(PUTS_PER_SECOND),
        warm_up: testbed.window().min(INTERVAL) / 2,
        ..testbed.load_options(CLIENTS_COUNT, seed)?
    };
    Ok(load::run_checked(
        options,
        Workload::Pods(testbed.pods.clone()),
    ))
}

/// Returns the cores that the member used.
fn record(testbed: &mut Testbed<'_>, title: &str, outcome: &Outcome) -> f64 {
    let spent = outcome.servers.iter().map(|(from, to)| to.cpu - from.cpu);
    let cores = spent.sum::<Duration>().div_duration_f64(outcome.elapsed);
    testbed.inform(&format!("{title}: cores"), cores);
    let nanos = outcome.recorder.latencies.value_at_quantile(0.99);
    testbed.inform(&format!("{title}: p99, ms"), nanos as f64 / 1e6);
    cores
}

/// Counts the compactions that finish. One that overruns the interval delays the next.
async fn keep_compacting(cluster: &Cluster, count: &mut u32) -> Result<Infallible> {
    let mut ticks = interval_at(Instant::now() + INTERVAL, INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        compact(cluster).await?;
        *count += 1;
    }
}

/// Compacts at the newest revision, and waits until the records are removed.
async fn compact(cluster: &Cluster) -> Result<()> {
    let request = CompactionRequest {
        revision: ready::revision(address(cluster, 0)?).await?,
        physical: true,
    };
    let reply = cluster.kv(0)?.compact(request).await;
    Ok(reply.map(drop).map_err(refused("compaction"))?)
}
