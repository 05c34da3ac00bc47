//! Upkeep of the backend that a start sets going: `--bootstrap-defrag-threshold-megabytes`
//! and the metrics of the scrub.

use std::sync::atomic::Ordering;

use quoin_base::error_chain::error_chain;
use quoin_base::telemetry::metrics::{Metrics, SourceKind};
use quoin_store::backend::{self, Backend};

/// Defragments if at least `threshold_bytes` are allocated and not in use; 0 disables it.
///
/// Source: etcd 3.7, whose tools wait for the line about skipping it.
pub(super) async fn defragment_above(
    backend: &Backend,
    threshold_bytes: u64,
) -> Result<(), backend::Error> {
    if threshold_bytes == 0 {
        return Ok(());
    }
    let before = backend.sizes();
    let is_skipped = before.allocated_bytes - before.in_use_bytes < threshold_bytes;
    if is_skipped {
        tracing::info!(
            "current-db-size-bytes" = before.allocated_bytes,
            "current-db-size-in-use-bytes" = before.in_use_bytes,
            "bootstrap-defrag-threshold-bytes" = threshold_bytes,
            "Skipping defragmentation"
        );
        return Ok(());
    }
    if !defragment(backend).await? {
        return Ok(());
    }
    tracing::info!(
        "previous-db-size-bytes" = before.allocated_bytes,
        "current-db-size-bytes" = backend.sizes().allocated_bytes,
        "finished defragmenting directory"
    );
    Ok(())
}

/// Returns whether it was done. Damage or a lack of room must not keep the member from starting.
pub(super) async fn defragment(backend: &Backend) -> Result<bool, backend::Error> {
    let Err(error) = backend.defragment().await else {
        return Ok(true);
    };
    tracing::warn!(error = error_chain(&error), "cannot defragment");
    backend.failure().map_or(Ok(false), Err)
}

/// Exports the counters of the scrub.
#[expect(clippy::cast_precision_loss, reason = "Prometheus numbers are floats")]
pub(super) fn export_scrub(metrics: &Metrics, backend: &Backend) {
    let counters = backend.scrub_counters();
    metrics.add_source(
        SourceKind::Counter,
        "quoin_backend_scrub_bytes_total",
        "Bytes that the background scrub has read from disk and found intact.",
        &[],
        move || counters.bytes.load(Ordering::Relaxed) as f64,
    );
    let counters = backend.scrub_counters();
    metrics.add_source(
        SourceKind::Counter,
        "quoin_backend_scrub_passes_total",
        "Passes of the background scrub over all stored data that found no damage.",
        &[],
        move || counters.passes.load(Ordering::Relaxed) as f64,
    );
}
