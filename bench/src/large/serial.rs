//! The CPU per put of Quoin's threads that exist once, and so do not gain from more cores.

use std::time::Duration;

use super::{starts, testbed::Testbed};
use crate::{
    Result,
    compare::deployment::Deployment,
    load::{self, Options},
    usage::{self, Usage},
    workload::Workload,
};

/// Moves the clients' connections off the Raft thread, as on more than two processors.
pub(super) const THREADS_FLAG: &str = "--rpc-threads=2";
/// Titles, and the start of each thread's name.
const THREADS: [(&str, &str); 3] = [
    ("Raft thread", "raft-"),
    ("log thread", "wal-writer"),
    ("checkpoint thread", "checkpoint"),
];
const CLIENTS_COUNT: usize = 1000;

/// Measures the loaded member and stops it. Then measures the leader of a new cluster of three,
/// whose Raft thread also replicates.
pub(super) async fn measure(testbed: &mut Testbed<'_>) -> Result<()> {
    testbed.cluster.kill(0)?;
    testbed.cluster.set_flags(0, &[THREADS_FLAG])?;
    starts::ensure_serving(testbed).await?;
    let mut options = testbed.load_options(CLIENTS_COUNT, 3)?;
    options.duration = Some(testbed.window() / 2);
    let pid = testbed.cluster.process(0)?.id();
    saturate(testbed, "one member", pid, options.clone()).await?;
    testbed.cluster.kill(0)?;

    let flags = [THREADS_FLAG, "--quota-backend-bytes=64000000000"].map(str::to_owned);
    let three = Deployment::start(testbed.system, 3, &flags).await?;
    options.endpoints = vec![three.endpoints[0]];
    options.pids.clear();
    saturate(testbed, "leader of three", three.pids[0], options).await
}

async fn saturate(testbed: &mut Testbed<'_>, role: &str, pid: u32, options: Options) -> Result<()> {
    let before = cpu_times(pid)?;
    let outcome = load::run_checked(options, Workload::Pods(testbed.pods.clone())).await?;
    let puts_count = outcome.recorder.operations_count as f64;
    let rate = puts_count / outcome.elapsed.as_secs_f64();
    testbed.inform(&format!("{role}: puts a second"), rate);
    for ((title, before), (_, after)) in before.into_iter().zip(cpu_times(pid)?) {
        let micros = after.saturating_sub(before).as_secs_f64() * 1e6 / puts_count;
        testbed.inform(&format!("{role}: CPU per put, {title}, us"), micros);
    }
    Ok(())
}

fn cpu_times(pid: u32) -> Result<Vec<(&'static str, Duration)>> {
    let mut times = vec![("all threads", Usage::of(pid)?.cpu)];
    for (title, name) in THREADS {
        times.push((title, usage::thread_cpu(pid, name)?));
    }
    Ok(times)
}
