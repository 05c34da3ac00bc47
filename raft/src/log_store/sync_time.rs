//! Estimates the sync time of the log's disk.
//!
//! Each query samples the mean of the new syncs in the WAL's histogram, so an append does no extra
//! work. `save_vote` adds its own duration, so an election has a fresh figure.

use std::time::Duration;

use tokio::time::Instant;

use super::LogStore;
use crate::conditions::Samples;

#[derive(Debug, Default)]
pub(super) struct SyncTimes {
    samples: Samples,
    sampled: Option<Instant>,
    /// Count and sum of the histogram at the last sample.
    seen: (u64, Duration),
}

impl SyncTimes {
    pub(super) fn push(&mut self, sample: Duration) {
        self.samples.push(sample);
        self.sampled = Some(Instant::now());
    }
}

impl LogStore {
    /// The latest sync time, or the age of a write or read under way if that is more.
    pub(crate) fn sync_time(&self) -> Duration {
        let times = self.sync_times();
        let is_fresh = times.sampled.is_some_and(|at| at.elapsed() < FRESH_FOR);
        let latest = times.samples.latest().filter(|_| is_fresh);
        let known = latest.or(times.samples.min()).unwrap_or_default();
        known.max(self.writing_for()).max(self.reading_for())
    }

    /// The shortest of the recent sync times.
    pub(crate) fn sync_time_min(&self) -> Duration {
        self.sync_times().samples.min().unwrap_or_default()
    }

    /// With a new sample if the log has synced since the last one.
    pub(super) fn sync_times(&self) -> parking_lot::MutexGuard<'_, SyncTimes> {
        let mut times = self.shared.sync_times.lock();
        let syncs = &self.wal_metrics().fsync;
        let (count, sum) = (syncs.count(), syncs.sum());
        let new_count = u32::try_from(count - times.seen.0).unwrap_or(u32::MAX);
        if let Some(mean) = sum.saturating_sub(times.seen.1).checked_div(new_count) {
            times.seen = (count, sum);
            // A simulated disk takes its time outside of the sync.
            if !mean.is_zero() {
                times.push(mean);
            }
        }
        times
    }
}

/// After this long without a write, one slow sync no longer stands for the disk.
const FRESH_FOR: Duration = Duration::from_secs(10);
