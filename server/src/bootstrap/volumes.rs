//! Exports what would stop the member's next write: a volume that is full, or one that hangs.
//! The backend also learns from here that its volume has grown.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quoin_base::config::{Quota, ServerConfig};
use quoin_base::telemetry::metrics::{Metrics, SourceKind};
use quoin_base::{blocking, task_set::TaskSet};
use quoin_duties::archive::Archive;
use quoin_raft::storage::volume_available_bytes;
use quoin_store::backend::Backend;

const INODES_MIN: u64 = 16;
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn export(
    config: &Arc<ServerConfig>,
    backend: &Backend,
    archive: Option<&Arc<Archive>>,
    metrics: &Metrics,
    tasks: &TaskSet,
) {
    let step_time = backend.step_timer();
    metrics.add_source(
        SourceKind::Gauge,
        "quoin_backend_step_seconds",
        "How long the backend's present checkpoint, read or other step has taken; 0 if idle.",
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
    let (config, backend) = (Arc::clone(config), backend.clone());
    // An operator who restores by hand can download the base to another volume.
    let archive = archive.filter(|it| it.is_managed).cloned();
    let measure = move || {
        let Some(capacity) = super::volume_limits::capacity(&config) else {
            return f64::NAN;
        };
        if config.quota != Quota::Disabled {
            backend.note_capacity(capacity.store_bytes);
        }
        let base_bytes = archive.as_ref().map(|it| it.figures.lock().base_bytes);
        // A quota that ensured room for a second copy would stop clusters that work.
        capacity.shortfall_bytes(backend.sizes().in_use_bytes, base_bytes) as f64
    };
    metrics.add_source(
        SourceKind::Gauge,
        "quoin_volume_shortfall_bytes",
        "Bytes that the data volume lacks to hold the data twice, or beside the archive's base.",
        &[],
        sampled(tasks, "volume size", MEASURE_INTERVAL, measure(), measure),
    );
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
