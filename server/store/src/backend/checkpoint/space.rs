//! Space taken and space needed, in counters that anyone may read.
//!
//! A member asks with every put whether its quota is used up, so the answer
//! must not wait for anything: each figure is an atomic, written by whoever
//! changes what it counts. The figures are not of one moment; a quota needs
//! no better.
//!
//! The engines' own structures take up to a megabyte whatever they hold, more
//! than a small quota. A fixed amount is reported in their place, so that the
//! figures follow the data and a defragmentation always brings them down.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::collect::Collector;

/// Space taken by the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Sizes {
    /// Bytes on disk plus bytes waiting in memory to be written. A copy that is
    /// being made to shrink the files is not counted, nor what readers still hold.
    pub allocated_bytes: u64,
    /// Bytes that live data needs.
    pub in_use_bytes: u64,
}

/// The counters of one backend.
#[derive(Debug, Default)]
pub(crate) struct Space {
    /// Size of the engine's files after the last checkpoint.
    disk_bytes: AtomicU64,
    /// Bytes of the pages of small tables.
    pages_bytes: AtomicU64,
    /// Bytes of live records in blocks; what the collector counts.
    live_bytes: AtomicU64,
    /// Bytes of all blocks, dead records included.
    block_bytes: AtomicU64,
    /// Engine overhead that a defragmentation added by writing out what was in memory. Not
    /// counted, until the files are replaced or reopened.
    excused_bytes: AtomicU64,
    /// `disk_bytes`, less what the files grew by because readers kept obsolete blocks from being
    /// reused: a slow backup or Raft snapshot must not use up the quota. The difference outlasts
    /// the readers, as the files' length does, until the files shrink or are reopened.
    counted_disk_bytes: AtomicU64,
    /// The part of `live_bytes` that repeats the keys, which etcd stores once.
    repeated_bytes: AtomicU64,
    /// What deleting one key and all keys add to the files at most, and how many keys there are.
    tombstone_bytes: AtomicU64,
    tombstones_bytes: AtomicU64,
    pub(crate) keys_count: AtomicU64,
    /// What the volume can hold of the files; 0 if that is not known.
    pub(crate) capacity_bytes: AtomicU64,
    /// The part of the bytes in memory that a compaction has discarded.
    dead_hot_bytes: AtomicU64,
    /// Whether the volume has too little room to give space back, and for the log.
    is_cramped: AtomicBool,
    /// Whether the log is known to take no space from this volume.
    pub(crate) is_log_apart: AtomicBool,
    /// 0 without a quota.
    pub(crate) quota_bytes: AtomicU64,
}

impl Space {
    pub(super) fn note_disk(&self, bytes: u64) {
        self.note_disk_beside_readers(bytes, 0);
    }

    /// The files have `bytes`, of which readers kept `held_bytes` in obsolete blocks.
    pub(super) fn note_disk_beside_readers(&self, bytes: u64, held_bytes: u64) {
        let before = self.disk_bytes.swap(bytes, Ordering::Relaxed);
        let counted_bytes = self.counted_disk_bytes.load(Ordering::Relaxed);
        // With an engine's overhead, as in `note_rewritten`.
        let uncounted_max = (before - counted_bytes).max(held_bytes + held_bytes / 8);
        let counted_bytes = counted_bytes.clamp(bytes.saturating_sub(uncounted_max), bytes);
        self.counted_disk_bytes
            .store(counted_bytes, Ordering::Relaxed);
    }

    pub(super) fn disk_bytes(&self) -> u64 {
        self.disk_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn note_pages(&self, bytes: u64) {
        self.pages_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(super) fn pages_bytes(&self) -> u64 {
        self.pages_bytes.load(Ordering::Relaxed)
    }

    /// Called by whoever has changed the collector, before it is unlocked.
    pub(crate) fn note_collector(&self, collector: &Collector) {
        self.live_bytes
            .store(collector.live_bytes(), Ordering::Relaxed);
        self.dead_hot_bytes
            .store(collector.pending_bytes, Ordering::Relaxed);
        self.repeated_bytes
            .store(collector.repeated_bytes(), Ordering::Relaxed);
        let (one_bytes, all_bytes) = collector.tombstone_bytes_max();
        self.tombstone_bytes.store(one_bytes, Ordering::Relaxed);
        self.tombstones_bytes.store(all_bytes, Ordering::Relaxed);
        self.block_bytes
            .store(collector.total_bytes(), Ordering::Relaxed);
    }

    /// The files were just rewritten or shrunk: reports them as `bytes_max` at most.
    pub(super) fn note_rewritten(&self, hot_bytes: u64, bytes_max: u64) {
        let excused_bytes = self.taken_bytes(hot_bytes).saturating_sub(bytes_max);
        // More than an engine's overhead is what clients wrote meanwhile, and counts.
        let excused_bytes = excused_bytes.min(ENGINE_OVERHEAD_BYTES + self.live_bytes() / 8);
        self.excused_bytes.store(excused_bytes, Ordering::Relaxed);
    }

    /// The sizes, with `hot_bytes` in memory that no checkpoint has written.
    pub(crate) fn sizes(&self, hot_bytes: u64) -> Sizes {
        let pages_bytes = self.pages_bytes.load(Ordering::Relaxed);
        let in_use_bytes = BASE_BYTES + self.live_bytes() + pages_bytes + packed(hot_bytes);
        let excused_bytes = self.excused_bytes.load(Ordering::Relaxed);
        let taken_bytes = self.taken_bytes(hot_bytes).saturating_sub(excused_bytes);
        Sizes {
            allocated_bytes: taken_bytes.max(in_use_bytes),
            in_use_bytes,
        }
    }

    /// The volume has `bytes` free, and giving space back would take `rewrite_bytes`.
    pub(super) fn note_available(&self, bytes: u64, rewrite_bytes: u64) {
        let needed_bytes = match self.is_log_apart.load(Ordering::Relaxed) {
            true => rewrite_bytes,
            false => rewrite_bytes + self.disk_bytes().min(LOG_BYTES_MAX),
        };
        self.is_cramped
            .store(bytes < needed_bytes, Ordering::Relaxed);
    }

    /// What counts against the quota: the data, and the slack only if the volume is short.
    pub(crate) fn charged_bytes(&self, hot_bytes: u64) -> u64 {
        let sizes = self.live_sizes(hot_bytes);
        let charged_bytes = match self.is_cramped() {
            true => sizes.allocated_bytes,
            false => (sizes.in_use_bytes + BASE_FREE_BYTES)
                .saturating_sub(self.repeated_bytes.load(Ordering::Relaxed)),
        };
        // The cure for NOSPACE is to delete, which takes room before a compaction frees any. So
        // the quota is used up at the latest when the data and its tombstones fill the volume.
        let spare_bytes = match self.capacity_bytes.load(Ordering::Relaxed) {
            0 => return charged_bytes,
            bytes => bytes.saturating_sub(self.quota_bytes.load(Ordering::Relaxed)),
        };
        charged_bytes.max(self.with_tombstones(sizes).saturating_sub(spare_bytes))
    }

    /// Whether the store's own files take all that the volume can hold of them, and `excess_bytes`.
    pub(crate) fn fills_volume(&self, hot_bytes: u64, excess_bytes: u64) -> bool {
        let sizes = self.live_sizes(hot_bytes);
        let bytes = sizes.allocated_bytes.max(self.with_tombstones(sizes));
        (1..=bytes.saturating_sub(excess_bytes))
            .contains(&self.capacity_bytes.load(Ordering::Relaxed))
    }

    /// Without the bytes in memory that a compaction has discarded.
    fn live_sizes(&self, hot_bytes: u64) -> Sizes {
        self.sizes(hot_bytes.saturating_sub(self.dead_hot_bytes.load(Ordering::Relaxed)))
    }

    /// What the files take after all keys were deleted, and before a compaction. A checkpoint does
    /// not count on their slack, which is a quarter of short keys.
    fn with_tombstones(&self, sizes: Sizes) -> u64 {
        let files_bytes = match self.is_log_apart.load(Ordering::Relaxed) {
            true => sizes.allocated_bytes,
            // A deletion leaves further slack, which must not keep up the alarm that it was to end.
            // The log seldom takes all the room that it has, and that covers it.
            false => sizes.allocated_bytes.min(sizes.in_use_bytes / 3 * 4),
        };
        files_bytes + self.deletion_bytes()
    }

    /// What deleting all keys adds to the files at most.
    pub(crate) fn deletion_bytes(&self) -> u64 {
        let keys_count = self.keys_count.load(Ordering::Relaxed);
        let bytes = keys_count.saturating_mul(self.tombstone_bytes.load(Ordering::Relaxed));
        with_slack(bytes.min(self.tombstones_bytes.load(Ordering::Relaxed)))
    }

    /// Whether slack should go sooner, because etcd's alerts compare the files with the quota.
    pub(super) fn is_near_quota(&self) -> bool {
        self.exceeds_quota_percent(80)
    }

    /// Whether there is a quota, and the files take more than this part of it.
    pub(super) fn exceeds_quota_percent(&self, percent: u64) -> bool {
        let quota_bytes = self.quota_bytes.load(Ordering::Relaxed);
        quota_bytes > 0 && self.taken_bytes(0) > quota_bytes / 100 * percent
    }

    /// Whether slack counts against the quota.
    pub(super) fn is_cramped(&self) -> bool {
        self.is_cramped.load(Ordering::Relaxed)
    }

    fn taken_bytes(&self, hot_bytes: u64) -> u64 {
        let pages_bytes = self.pages_bytes.load(Ordering::Relaxed);
        let held_bytes = self.block_bytes.load(Ordering::Relaxed) + pages_bytes;
        let disk_bytes = self.counted_disk_bytes.load(Ordering::Relaxed);
        let files_bytes = disk_bytes.saturating_sub(ENGINE_OVERHEAD_BYTES);
        // Compression may make the files smaller than what they hold.
        BASE_BYTES + BASE_FREE_BYTES + files_bytes.max(held_bytes) + packed(hot_bytes)
    }

    pub(crate) fn live_bytes(&self) -> u64 {
        self.live_bytes.load(Ordering::Relaxed)
    }
}

/// The room for `bytes` of tombstones in a block file and its key rows.
pub(super) fn with_slack(bytes: u64) -> u64 {
    bytes + bytes / 8
}

/// What records in memory take at most as blocks: the headers come on top.
fn packed(hot_bytes: u64) -> u64 {
    hot_bytes + hot_bytes / 256
}

/// What the log grows to with the default flags, while a member is down.
const LOG_BYTES_MAX: u64 = 512 << 20;
/// In use in an empty store. Source: etcd 3.7, whose fresh file has four such pages.
const BASE_BYTES: u64 = 16 << 10;
/// Allocated beyond that. Source: etcd 3.7, whose fresh file has one free page.
const BASE_FREE_BYTES: u64 = 4 << 10;
/// Not counted of the files: allocator state, tree roots and their previous versions.
const ENGINE_OVERHEAD_BYTES: u64 = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slack_of_a_deletion_counts_only_without_the_room_of_the_log() {
        const MB: u64 = 1 << 20;
        let is_used_up = |files_mb: u64, live_mb: u64, tombstones_mb: u64, is_log_apart: bool| {
            let space = Space {
                live_bytes: (live_mb * MB).into(),
                tombstone_bytes: MB.into(),
                tombstones_bytes: u64::MAX.into(),
                keys_count: tombstones_mb.into(),
                capacity_bytes: (70 * MB).into(),
                quota_bytes: (70 * MB).into(),
                is_log_apart: is_log_apart.into(),
                ..Space::default()
            };
            space.note_disk(files_mb * MB);
            space.charged_bytes(0) > 70 * MB
        };
        assert!(is_used_up(46, 36, 24, false));
        assert!(!is_used_up(36, 36, 24, true));
        // Two fifths of the keys are deleted and compacted.
        assert!(!is_used_up(60, 22, 14, false));
        assert!(is_used_up(60, 22, 14, true));
    }
}
