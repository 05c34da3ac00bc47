//! Purges the log after each checkpoint.
//!
//! The log kept below a checkpoint is bounded by entries and by bytes. Entries after a snapshot
//! that is being sent are exempt from the first bound, and [`crate::snapshot::retention`] raises
//! the second for receivers that make progress. Far less is kept while no member is likely
//! to need it: see [`replicated`].

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::type_config::TypeConfigExt;

use crate::core::{Core, DataMetrics};
use crate::protocol::types::{LogId, TypeConfig};
use crate::snapshot::retention::Review;
use crate::state_machine::StateMachine;

/// Runs as long as the member.
pub(crate) async fn purge_loop<S: StateMachine>(core: Arc<Core<S>>) {
    let mut data = core.raft.data_metrics();
    let mut checkpoints = core.raft.watch_snapshot_progress();
    let mut last: Option<LogId> = None;
    loop {
        let changed = async {
            tokio::select! {
                biased;
                next = checkpoints.wait_until(|next| *next != last) => next.ok(),
                () = release_caught_up(&core, &mut data) => None,
            }
        };
        let Ok(changed) = TypeConfig::timeout(CHECKPOINT_INTERVAL, changed).await else {
            let grown_bytes = core.log_store.bytes_after(last.map_or(0, |id| id.index));
            if grown_bytes > short_bytes(&core) / 2 && core.raft.trigger().snapshot().await.is_err()
            {
                return;
            }
            continue;
        };
        let Some(checkpoint) = changed else {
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

/// Ends reservations until openraft has ended. Its metrics change several times per entry, so they
/// are followed only while there is a reservation.
async fn release_caught_up<S: StateMachine>(core: &Core<S>, data: &mut DataMetrics) {
    let retention = &core.transfers.retention;
    loop {
        let released = data.wait_until(|data| {
            if let Some(matched) = &data.replication {
                retention.release_caught_up(matched, data.last_applied);
            }
            retention.is_empty()
        });
        if released.await.is_err() {
            return;
        }
        retention.reserved.notified().await;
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
    let unneeded = by_count.max(replicated(core));
    let by_bytes = core.log_store.purge_below(core.config.kept_bytes_max);
    let sent = core.pins.oldest_index().unwrap_or(u64::MAX);
    let wanted = unneeded.map(|index| index.min(sent)).max(by_bytes)?;
    let matched = core
        .raft
        .data_metrics()
        .borrow_watched()
        .replication
        .clone();
    let limit = core.transfers.retention.purge_limit(&Review {
        log: &core.log_store,
        ordinary: unneeded.max(by_bytes)?.min(checkpoint),
        matched: matched.unwrap_or_default(),
        kept_bytes_max: core.config.kept_bytes_max,
        available_bytes,
        timeout: core.config.snapshot_kept,
    });
    Some(wanted.min(limit))
}

/// While every peer answers its probes, the last entry before the newest [`short_bytes`]. Only the
/// leader knows what its followers have, and keeps the rest too.
fn replicated<S: StateMachine>(core: &Core<S>) -> Option<u64> {
    if !core.shared.conditions.all_peers_answer() {
        return None;
    }
    let index = core.log_store.purge_below(short_bytes(core))?;
    let data = core.raft.data_metrics();
    let data = data.borrow_watched();
    let mut matched = data.replication.iter().flat_map(|all| all.values());
    matched.try_fold(index, |index, id| Some(index.min(id.as_ref()?.index)))
}

/// Bytes kept for a follower that is slightly behind when the leader changes.
fn short_bytes<S: StateMachine>(core: &Core<S>) -> u64 {
    (core.config.kept_bytes_max / 16).max(1 << 20)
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

/// A log that grows too slowly for the applier to ask for a checkpoint gets one after this time.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(10);
