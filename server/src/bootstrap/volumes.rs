//! Exports what would stop the member's next write: a volume that is full, or one that hangs.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quoin_base::config::ServerConfig;
use quoin_base::telemetry::metrics::{Metrics, SourceKind};
use quoin_base::{blocking, task_set::TaskSet};
use quoin_raft::storage::volume_available_bytes;
use quoin_store::backend::Backend;

const INODES_MIN: u64 = 16;
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn export(config: &ServerConfig, backend: &Backend, metrics: &Metrics, tasks: &TaskSet) {
    warn_if_below_quota(config);
    let step_time = backend.step_timer();
    metrics.add_source(
        SourceKind::Gauge,
        "quoin_backend_step_seconds",
        "How long the backend's present checkpoint or other step on disk has taken; 0 if idle.",
        &[],
        move || step_time().as_secs_f64(),
    );
    let paths = [config.data_directory.clone(), config.wal_directory.clone()];
    // `min` ignores NaN, so one full volume shows even if the other does not tell.
    let measure = move || usable_bytes(&paths[0]).min(usable_bytes(&paths[1]));
    metrics.add_source(
        SourceKind::Gauge,
        "quoin_volume_available_bytes",
        "Free bytes on the volume of the data or of the log, whichever has fewer; 0 without inodes.",
        &[],
        sampled(tasks, "free space", MEASURE_INTERVAL, measure(), measure),
    );
}

/// On such a volume the member exits before the alarm NOSPACE can stop the writes.
fn warn_if_below_quota(config: &ServerConfig) {
    let volume = rustix::fs::statvfs(&config.data_directory);
    let volume_bytes = volume.map_or(0, |it| it.f_blocks.saturating_mul(it.f_frsize));
    // A volume that reports no size has 0, and so has a quota that is off.
    let quota_bytes = config.quota.shown_bytes();
    if (1..=quota_bytes).contains(&volume_bytes) {
        tracing::warn!(
            volume_bytes,
            quota_bytes,
            "the data volume is smaller than the quota, and the member exits when it is full; \
             enlarge it, or set --quota-backend-bytes to under a third of its size"
        );
    }
}

/// Returns the last result of `measure`, which a task repeats so that no scrape waits for the disk.
pub(super) fn sampled<F: Fn() -> f64 + Clone + Send + 'static>(
    tasks: &TaskSet,
    name: &'static str,
    interval: Duration,
    first: f64,
    measure: F,
) -> impl Fn() -> f64 + use<F> {
    let bits = Arc::new(AtomicU64::new(first.to_bits()));
    let exported = Arc::clone(&bits);
    tasks.spawn_until_stopped(name, async move {
        while let Ok(measured) = blocking::spawn(measure.clone()).await {
            bits.store(measured.to_bits(), Ordering::Relaxed);
            tokio::time::sleep(interval).await;
        }
    });
    move || f64::from_bits(exported.load(Ordering::Relaxed))
}

/// The log needs a new file for each segment. File systems without a limit count no inodes.
fn usable_bytes(path: &Path) -> f64 {
    match rustix::fs::statvfs(path) {
        Ok(volume) if volume.f_files > 0 && volume.f_favail < INODES_MIN => 0.0,
        _ => volume_available_bytes(path).map_or(f64::NAN, |bytes| bytes as f64),
    }
}
