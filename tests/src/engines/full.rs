//! A disk that is full at some moment of a load.

use std::time::{Duration, Instant};

use super::{lost, member};
use crate::{Result, simulation::random::Random, wait, workload::Load};

/// What full disks came to.
#[derive(Clone, Debug, Default)]
pub struct Full {
    /// Times that the disk was full.
    pub rounds_count: u64,
    /// From the first write without room until the member had ended.
    pub ended_after_max: Duration,
    /// From the start with room until the member served.
    pub served_after_max: Duration,
    /// What was not as it must be.
    pub violations: Vec<String>,
}

/// Fills the disk of members, with another moment each, and makes room again. A member
/// has to end by itself, say why and what to do, and lose nothing.
///
/// # Errors
/// The harness failed.
pub async fn full(engine: &str, rounds_count: u64, seed: u64) -> Result<Full> {
    let mut random = Random::new(seed);
    let mut full = Full::default();
    let mut cluster = member(engine, &FLAGS).await?;
    let load = Load::start(&cluster.urls())?;
    for round in 0..rounds_count {
        load.wait_acknowledged(100).await?;
        let before = cluster.control(0)?.felt()?.writes_refused_count;
        let bytes = random.below(ROOM_BYTES_MAX);
        cluster.control(0)?.limit_space(Some(bytes))?;
        wait::until("a write without room", wait::DEADLINE, async || {
            let felt = cluster.control(0).and_then(|control| control.felt());
            match felt {
                Ok(felt) if felt.writes_refused_count > before => Ok(()),
                Ok(_) => Err("there is room yet".to_owned()),
                Err(error) => Err(error.to_string()),
            }
        })
        .await?;
        let refused = Instant::now();
        let process = cluster.process(0)?;
        match process.wait_ended(wait::DEADLINE).await {
            Ok(status) => {
                full.ended_after_max = full.ended_after_max.max(refused.elapsed());
                let output = process.output();
                if status.code().is_none() || status.success() || process.has_panicked() {
                    let end = process.output_end(3);
                    full.violations
                        .push(format!("round {round}: {status}: {end}"));
                }
                if !output.contains(ADVICE) {
                    let end = process.output_end(3);
                    full.violations
                        .push(format!("round {round}: no advice: {end}"));
                }
            }
            Err(error) => full.violations.push(format!("round {round}: {error}")),
        }
        cluster.kill(0)?;
        cluster.control(0)?.heal()?;
        let started = Instant::now();
        cluster.start_all()?;
        if let Err(error) = cluster.wait_ready().await {
            full.violations
                .push(format!("round {round}, with room: {error}"));
            return Ok(full);
        }
        full.served_after_max = full.served_after_max.max(started.elapsed());
        full.rounds_count += 1;
    }
    let history = load.stop().await;
    full.violations.extend(lost(&cluster, &history).await?);
    Ok(full)
}

/// Checkpoints and segments of the log that need room soon.
const FLAGS: [&str; 3] = [
    "--backend-hot-bytes=100000",
    "--wal-segment-bytes=262144",
    "--snapshot-count=200",
];
/// Most room that is left.
const ROOM_BYTES_MAX: u64 = 400_000;
/// Of the last lines of a member whose disk is full.
const ADVICE: &str = "make room on this volume";
