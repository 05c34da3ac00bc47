//! The `threads` command: how the leader of three members uses more RPC threads on this machine.
//!
//! With fewer processors than threads the rate says little. The CPU of the threads that exist once
//! still does: the busiest of them bounds the rate on any number of processors.

use std::{path::PathBuf, time::Duration};

use clap::{Args, value_parser};

use crate::compare::{deployment::Deployment, statistics::Spread, system::System};
use crate::load::{self, Options};
use crate::usage::{self, Usage};
use crate::workload::{
    Workload,
    keys::{Keys, Prefix},
    put::Puts,
    range::{Ranges, Rows},
};
use crate::{
    Error, Result,
    progress::{note, print},
    report::text::number,
    scrape,
};

const CLIENTS_COUNT: usize = 500;
const CONNECTIONS_COUNT: usize = 50;
const VALUE_BYTES: usize = 256;
/// How the names of the Raft, log and checkpoint threads begin.
const SERIAL_THREADS: [&str; 3] = ["raft-", "wal-writer", "checkpoint"];
const HEADER: &str = "| call | threads | calls a second | calls per batch | CPU per call, us | \
                      Raft thread | log thread | checkpoint thread | bound on calls a second |\n\
                      | --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: |\n";

/// Flags of `threads`.
#[derive(Args, Clone, Debug)]
pub struct Flags {
    /// The Quoin binary; without it, built first if necessary.
    #[arg(long)]
    quoin: Option<PathBuf>,
    /// The values of --rpc-threads.
    #[arg(long, value_delimiter = ',', default_value = "0,2,4,8,16")]
    threads: Vec<usize>,
    /// Seconds of each load.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Runs of each row; the table has the medians.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u64).range(1..=99))]
    rounds: u64,
}

/// Measures, and prints the table.
///
/// # Errors
/// A cluster does not start, or a load has failed.
pub async fn run(flags: &Flags) -> Result<()> {
    let (system, keys) = (
        System::quoin(flags.quoin.clone())?,
        Keys::new(Prefix::Read, 10_000),
    );
    let gets = Ranges {
        keys,
        rows: Rows::One,
        serializable: false,
        streamed: false,
    };
    let loads = [
        (
            "get",
            Workload::Range(gets),
            "quoin_raft_read_index_rounds_total",
        ),
        (
            "put",
            Workload::Put(Puts::new(keys, VALUE_BYTES, false)),
            "etcd_server_proposals_applied_total",
        ),
    ];
    let mut rows = std::collections::BTreeMap::<_, Vec<_>>::new();
    for count in (0..flags.rounds).flat_map(|_| &flags.threads) {
        let own = [
            format!("--rpc-threads={count}"),
            "--quota-backend-bytes=-1".to_owned(),
        ];
        note(&own[0]);
        let cluster = Deployment::start(&system, 3, &own).await?;
        let mut options = Options::to_the_end(
            vec![cluster.endpoints[0]],
            CLIENTS_COUNT,
            CONNECTIONS_COUNT,
            1,
        );
        load::run_checked(options.clone(), Workload::fill(keys, VALUE_BYTES)).await?;
        options.duration = Some(Duration::from_secs(flags.seconds));
        options.threads_count =
            std::thread::available_parallelism().map_or(1, |it| it.get().div_ceil(4));
        for (call, workload, batches) in &loads {
            let before = counters(&cluster, *count, batches).await?;
            let outcome = load::run_checked(options.clone(), workload.clone()).await?;
            let (after, calls) = (
                counters(&cluster, *count, batches).await?,
                outcome.recorder.operations_count as f64,
            );
            let mut row = vec![
                calls / outcome.elapsed.as_secs_f64(),
                calls / (after[0] - before[0]),
            ];
            row.extend((1..after.len()).map(|at| (after[at] - before[at]) * 1e6 / calls));
            row.push(1e6 / row[3..].iter().copied().fold(0.0, f64::max));
            rows.entry((call, count)).or_default().push(row);
        }
    }
    let mut table = HEADER.to_owned();
    for ((call, count), runs) in rows {
        let median = |at: usize| Spread::of(&Vec::from_iter(runs.iter().map(|run| run[at])));
        let cells = Vec::from_iter(
            (0..runs[0].len())
                .filter_map(median)
                .map(|it| number(it.median)),
        );
        table += &format!("| {call} | {count} | {} |\n", cells.join(" | "));
    }
    print(&table);
    Ok(())
}

/// The leader's metric `batches`, and then its seconds of CPU: in all, and by serial thread.
async fn counters(cluster: &Deployment, threads_count: usize, batches: &str) -> Result<Vec<f64>> {
    let (page, pid) = (
        scrape::get(cluster.endpoints[0], "/metrics").await?,
        cluster.pids[0],
    );
    let count = page
        .lines()
        .find_map(|line| line.strip_prefix(batches)?.trim().parse().ok());
    let count = count.ok_or_else(|| Error::Check(format!("the member has no metric {batches}")))?;
    let mut counters = vec![count, Usage::of(pid)?.cpu.as_secs_f64()];
    for name in SERIAL_THREADS {
        // Without RPC threads, Raft runs on the first thread.
        let name = if name == SERIAL_THREADS[0] && threads_count == 0 {
            ""
        } else {
            name
        };
        counters.push(usage::thread_cpu(pid, name)?.as_secs_f64());
    }
    Ok(counters)
}
