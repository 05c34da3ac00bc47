//! One system's loaded member, and steps that are bounded in time.

use std::{
    pin::pin,
    time::{Duration, Instant},
};

use quoin_tests::cluster::{Cluster, Options as ClusterOptions};
use tokio::time::{sleep, timeout};

use crate::{
    Result,
    compare::{loaded::address, system::System},
    connection::{Call, Frames},
    dataset::{TXN_OPS_MAX, TXNS_IN_FLIGHT, batch, send_all, txn},
    error::ensure,
    flags::LargeFlags,
    load::Options,
    progress::{TICK, note},
    report::table::{Figure, Table, Target},
    usage::{self, Usage},
    workload::pods::Pods,
};

pub(super) const MEBIBYTE: f64 = (1 << 20) as f64;
/// The size for which the targets in seconds and bytes are set.
const TARGET_KEYS_COUNT: u64 = 4_000_000;
/// Single puts after the load. They push the large transactions out of the part of its log that
/// etcd keeps in memory and replays: up to 10,000 entries after its snapshot and 5,000 before.
const UPDATES_COUNT: u64 = 20_000;
const UPDATES_IN_FLIGHT: u64 = 200;

/// A cluster whose first member has the keys.
pub(super) struct Testbed<'a> {
    pub(super) flags: &'a LargeFlags,
    pub(super) system: &'a System,
    pub(super) cluster: Cluster,
    pub(super) pods: Pods,
    pub(super) table: &'a mut Table,
}

impl<'a> Testbed<'a> {
    /// Starts the member and writes the keys.
    pub(super) async fn load(
        flags: &'a LargeFlags,
        system: &'a System,
        table: &'a mut Table,
    ) -> Result<Self> {
        let quota_bytes = (16 << 30) + flags.keys * (8 << 10);
        let options = ClusterOptions::new(1)
            .binary(Some(system.binary.clone()))
            .flags([format!("--quota-backend-bytes={quota_bytes}")]);
        let mut testbed = Self {
            flags,
            system,
            cluster: Cluster::start(options).await?,
            pods: Pods::new(flags.keys),
            table,
        };
        let took = timed("load", 3 * flags.limit, testbed.write()).await?;
        testbed.record("load, s", Target::None, took);
        ensure(matches!(took, Figure::Measured(_)), || {
            format!("{took}; raise --limit")
        })?;
        Ok(testbed)
    }

    pub(super) fn record(&mut self, title: &str, target: Target, figure: Figure) {
        self.table.record(self.system, title, target, figure);
    }

    /// Records a figure that has no target.
    pub(super) fn inform(&mut self, title: &str, value: f64) {
        self.record(title, Target::None, Figure::Measured(value));
    }

    /// Records the member's resident memory, a quarter of `--seconds` after `event`.
    pub(super) async fn record_memory(&mut self, event: &str) -> Result<()> {
        sleep(self.window() / 4).await;
        let pid = self.cluster.process(0)?.id();
        let resident = Figure::Measured(Usage::of(pid)?.resident_bytes as f64 / MEBIBYTE);
        let title = format!("memory after {event}");
        self.record(&format!("{title}, MiB"), self.at_full_size(500.0), resident);
        let anonymous = usage::anonymous_bytes(pid)? as f64 / MEBIBYTE;
        self.inform(&format!("{title}, without mapped files, MiB"), anonymous);
        Ok(())
    }

    /// A closed loop on the member, measured for `--seconds`.
    pub(super) fn load_options(&mut self, clients_count: usize, seed: u64) -> Result<Options> {
        let endpoints = vec![address(&self.cluster, 0)?];
        Ok(Options {
            duration: Some(self.window()),
            pids: vec![self.cluster.process(0)?.id()],
            ..Options::to_the_end(endpoints, clients_count, clients_count / 10, seed)
        })
    }

    pub(super) fn window(&self) -> Duration {
        Duration::from_secs(self.flags.seconds)
    }

    /// A bound that holds for 4 million keys only.
    pub(super) fn at_full_size(&self, bound: f64) -> Target {
        match self.flags.keys {
            TARGET_KEYS_COUNT => Target::AtMost(bound),
            _ => Target::None,
        }
    }

    async fn write(&self) -> Result<()> {
        let (address, keys_count) = (address(&self.cluster, 0)?, self.flags.keys);
        let (pods, txns_count) = (self.pods.clone(), keys_count.div_ceil(TXN_OPS_MAX));
        let create = move |index: u64| {
            let numbers = batch(index, TXN_OPS_MAX, keys_count);
            if index.is_multiple_of(txns_count.div_ceil(10)) {
                note(&format!("    {} of {keys_count} keys", numbers.start));
            }
            txn(numbers.map(|number| pods.put(number)))
        };
        send_all(address, Call::Txn, txns_count, TXNS_IN_FLIGHT, create).await?;
        let (pods, count) = (self.pods.clone(), UPDATES_COUNT.min(keys_count));
        let update = move |index| Frames::single(&pods.put(index * keys_count / count));
        send_all(address, Call::Put, count, UPDATES_IN_FLIGHT, update).await
    }
}

/// The seconds that `step` takes. It is dropped after `limit_seconds`.
pub(super) async fn timed(
    what: &str,
    limit_seconds: u64,
    step: impl Future<Output = Result<()>>,
) -> Result<Figure> {
    let (limit, started) = (Duration::from_secs(limit_seconds), Instant::now());
    let mut step = pin!(step);
    while let Some(left) = limit.checked_sub(started.elapsed()) {
        if let Ok(result) = timeout(left.min(TICK), &mut step).await {
            return result.map(|()| Figure::Measured(started.elapsed().as_secs_f64()));
        }
        let passed = started.elapsed().as_secs();
        note(&format!(
            "    {what}: {passed} of at most {limit_seconds} s"
        ));
    }
    Ok(Figure::Unfinished(limit.as_secs_f64()))
}
