//! Purges the log after each checkpoint.
//!
//! The log kept below a checkpoint is bounded by entries and by bytes. Entries after a snapshot
//! that is being sent are exempt from the first bound, and [`crate::snapshot::retention`] raises
//! the second for receivers that make progress.

use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;

use crate::core::{Core, DataMetrics};
use crate::snapshot::retention::Review;
use crate::state_machine::StateMachine;

/// Runs as long as the member.
pub(crate) async fn purge_loop<S: StateMachine>(core: Arc<Core<S>>) {
    let mut data = core.raft.data_metrics();
    let mut last = None;
    loop {
        let changed = data.wait_until(|data| {
            if let Some(matched) = &data.replication {
                let retention = &core.transfers.retention;
                retention.release_caught_up(matched, data.last_applied);
            }
            data.snapshot != last
        });
        let changed = changed.await;
        let Ok(checkpoint) = changed.map(|data| data.snapshot) else {
            return;
        };
        last = checkpoint;
        let Some(checkpoint) = checkpoint else {
            continue;
        };
        let available_bytes = available_bytes(&core).await;
        let Some(upto) = purgeable(&core, checkpoint.index, available_bytes) else {
            continue;
        };
        core.pins.leave_behind(upto);
        if core.raft.trigger().purge_log(upto).await.is_err() {
            return;
        }
        purged(&core, &mut data, upto).await;
    }
}

/// Free space on the log's volume; unlimited where it is unknown or nothing depends on it.
async fn available_bytes<S: StateMachine>(core: &Core<S>) -> u64 {
    if core.transfers.retention.is_empty() {
        return u64::MAX;
    }
    let (log, directory) = (core.log_store.clone(), core.config.wal.directory.clone());
    let measure = move || log.available_bytes(&directory);
    let measured = core.config.blocking.run(measure).await;
    measured.ok().flatten().unwrap_or(u64::MAX)
}

/// The last entry to purge after a checkpoint at index `checkpoint`.
fn purgeable<S: StateMachine>(
    core: &Core<S>,
    checkpoint: u64,
    available_bytes: u64,
) -> Option<u64> {
    let by_count = checkpoint.checked_sub(core.config.kept_entries_count);
    let by_bytes = core.log_store.purge_below(core.config.kept_bytes_max);
    let sent = core.pins.oldest_index().unwrap_or(u64::MAX);
    let wanted = by_count.map(|index| index.min(sent)).max(by_bytes)?;
    let matched = core
        .raft
        .data_metrics()
        .borrow_watched()
        .replication
        .clone();
    let limit = core.transfers.retention.purge_limit(&Review {
        log: &core.log_store,
        ordinary: by_count.max(by_bytes)?.min(checkpoint),
        matched: matched.unwrap_or_default(),
        kept_bytes_max: core.config.kept_bytes_max,
        available_bytes,
        timeout: core.config.snapshot_kept,
    });
    Some(wanted.min(limit))
}

/// Waits until the log is purged up to `index`, or openraft has ended. It purges all that it
/// was asked for at once, when none of it is on its way to a follower. Asked for more after
/// each checkpoint, it would never do so beside one that keeps pace but stays behind.
async fn purged<S: StateMachine>(core: &Core<S>, data: &mut DataMetrics, index: u64) {
    let bytes_max = core.config.kept_bytes_max.saturating_mul(2);
    while core.log_store.first_index() <= index {
        // A slow follower may catch up while its entries are on their way, but not for ever.
        if let Some(floor) = core.log_store.purge_below(bytes_max) {
            core.followers.leave_behind(floor.min(index) + 1);
        }
        if data.changed().await.is_err() {
            return;
        }
    }
    // Ends an append stream that openraft has given up on and that still reads below.
    core.followers.leave_behind(core.log_store.first_index());
}
