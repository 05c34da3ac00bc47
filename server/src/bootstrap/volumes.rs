//! Exports what would stop the member's next write: a volume that is full, or one that hangs.

use std::path::{Path, PathBuf};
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
    let step_time = backend.step_timer();
    metrics.add_source(
        SourceKind::Gauge,
        "quoin_backend_step_seconds",
        "How long the backend's present checkpoint or other step on disk has taken; 0 if idle.",
        &[],
        move || step_time().as_secs_f64(),
    );
    export_available(
        [config.data_directory.clone(), config.wal_directory.clone()],
        metrics,
        tasks,
    );
}

/// A task measures, so that no scrape waits for the disk.
fn export_available(paths: [PathBuf; 2], metrics: &Metrics, tasks: &TaskSet) {
    let measure = move || {
        let measured = paths.iter().map(|it| usable_bytes(it));
        measured.min().unwrap_or(0)
    };
    let bytes = Arc::new(AtomicU64::new(measure()));
    let exported = Arc::clone(&bytes);
    metrics.add_source(
        SourceKind::Gauge,
        "quoin_volume_available_bytes",
        "Free bytes on the volume of the data or of the log, whichever has fewer; 0 without inodes.",
        &[],
        move || exported.load(Ordering::Relaxed) as f64,
    );
    tasks.spawn_until_stopped("free space", async move {
        while let Ok(measured) = blocking::spawn(measure.clone()).await {
            bytes.store(measured, Ordering::Relaxed);
            tokio::time::sleep(MEASURE_INTERVAL).await;
        }
    });
}

/// The log needs a new file for each segment. File systems without a limit count no inodes.
fn usable_bytes(path: &Path) -> u64 {
    match rustix::fs::statvfs(path) {
        Ok(volume) if volume.f_files > 0 && volume.f_favail < INODES_MIN => 0,
        _ => volume_available_bytes(path).unwrap_or(0),
    }
}
