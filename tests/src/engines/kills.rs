//! Members that are killed again and again, behind any call on their files.

use std::{
    os::unix::process::ExitStatusExt,
    time::{Duration, Instant},
};

use quoin_proto::etcdserverpb::{
    CompactionRequest, DefragmentRequest, maintenance_client::MaintenanceClient,
};

use super::{lost, member};
use crate::{Result, cluster::Cluster, simulation::random::Random, wait, workload::Load};

/// What kills came to.
#[derive(Clone, Debug, Default)]
pub struct Kills {
    /// How often it was killed.
    pub rounds_count: u64,
    /// Writes that were acknowledged before.
    pub acknowledged_count: u64,
    /// From a start until the member served, at most.
    pub served_after_max: Duration,
    /// What was not as it must be.
    pub violations: Vec<String>,
}

/// Kills a member under load, `rounds_count` times.
///
/// # Errors
/// The harness failed.
pub async fn kills(engine: &str, rounds_count: u64, seed: u64) -> Result<Kills> {
    let mut random = Random::new(seed);
    let mut kills = Kills::default();
    let mut cluster = member(engine, &FLAGS).await?;
    let load = Load::start(&cluster.urls())?;
    for round in 0..rounds_count {
        load.wait_acknowledged(20).await?;
        if random.chance(500) {
            move_state(&cluster).await?;
        }
        cluster.control(0)?.kill_after(random.between(1, 300))?;
        let process = cluster.process(0)?;
        let status = process.wait_ended(wait::DEADLINE).await?;
        if status.signal() != Some(KILL) || process.has_panicked() {
            let end = process.output_end(3);
            let ended = format!("round {round}: not killed, but {status}: {end}");
            kills.violations.push(ended);
        }
        cluster.kill(0)?;
        cluster.control(0)?.heal()?;
        let started = Instant::now();
        cluster.start_all()?;
        if let Err(error) = cluster.wait_ready().await {
            kills.violations.push(format!("round {round}: {error}"));
            return Ok(kills);
        }
        kills.served_after_max = kills.served_after_max.max(started.elapsed());
        kills.rounds_count += 1;
    }
    let history = load.stop().await;
    kills.acknowledged_count = history.acknowledged_count() as u64;
    kills.violations.extend(lost(&cluster, &history).await?);
    Ok(kills)
}

/// Compacts, and lets the files be written anew.
async fn move_state(cluster: &Cluster) -> Result<()> {
    let status = cluster.status(0).await?;
    let revision = status.header.map_or(0, |header| header.revision);
    let request = CompactionRequest {
        revision,
        physical: false,
    };
    // Of no matter here whether it was compacted before.
    let _compacted = cluster.kv(0)?.compact(request).await;
    let mut maintenance = MaintenanceClient::new(cluster.channel(0)?);
    tokio::spawn(async move { maintenance.defragment(DefragmentRequest {}).await });
    Ok(())
}

/// SIGKILL.
const KILL: i32 = 9;
/// Checkpoints and segments of the log that come soon.
const FLAGS: [&str; 3] = [
    "--backend-hot-bytes=50000",
    "--wal-segment-bytes=131072",
    "--snapshot-count=100",
];
