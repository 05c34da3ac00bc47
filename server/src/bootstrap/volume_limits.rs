//! Lowers the limits that a small volume cannot hold, so that NOSPACE comes before a full disk.
//!
//! A member on a full volume exits and cannot start, so nobody could compact. Only the volume's
//! size counts here. If its free space did, other files on one member's volume would stop the
//! writes of the whole cluster.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

use quoin_base::config::{Engine, Quota, ServerConfig};

/// What a checkpoint leaves free for others.
const RESERVE_BYTES: u64 = 16 << 20;
/// Smaller segments and checkpoints would cost more syncs than the room is worth.
const SEGMENT_BYTES_MIN: u64 = 1 << 20;
const HOT_BYTES_MIN: u64 = 8 << 20;

#[derive(Clone, Copy, Debug)]
struct Volume {
    device: u64,
    /// Without the blocks that are reserved for root.
    bytes: u64,
}

impl Volume {
    /// The volume that has or will have `path`; `None` if it reports no size.
    fn of(path: &Path) -> Option<Self> {
        let path = std::path::absolute(path).ok()?;
        let path = path.ancestors().find(|it| it.exists())?;
        let stat = rustix::fs::statvfs(path).ok()?;
        let reserved_blocks = stat.f_bfree.saturating_sub(stat.f_bavail);
        let blocks = stat.f_blocks.saturating_sub(reserved_blocks);
        let (device, bytes) = (
            path.metadata().ok()?.dev(),
            blocks.saturating_mul(stat.f_frsize),
        );
        (bytes > 0).then_some(Self { device, bytes })
    }

    fn is_shared_with(self, other: Option<Self>) -> bool {
        other.is_some_and(|it| it.device == self.device)
    }
}

/// The settings that bound a member's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Limits {
    quota_bytes: u64,
    hot_bytes: u64,
    kept_bytes: u64,
    segment_bytes: u64,
}

impl Limits {
    fn of(config: &ServerConfig) -> Self {
        Self {
            quota_bytes: config.quota.bytes_max(),
            hot_bytes: config.backend.hot_bytes_max,
            kept_bytes: config.wal_kept_bytes_max,
            segment_bytes: config.wal_segment_bytes,
        }
    }

    /// The log at its longest, with a segment that is partly purged and a spare one.
    fn log_bytes(self) -> u64 {
        (self.kept_bytes.saturating_add(self.segment_bytes)).saturating_mul(2)
    }

    /// What the data volume needs beside the quota: room for a checkpoint, and perhaps the log.
    fn overhead_bytes(self, has_log: bool) -> u64 {
        let log_bytes = if has_log { self.log_bytes() } else { 0 };
        (self.hot_bytes.saturating_mul(2))
            .saturating_add(RESERVE_BYTES)
            .saturating_add(log_bytes)
    }

    /// Shortens the log to about `bytes`, if it could be longer.
    fn with_log_within(mut self, bytes: u64) -> Self {
        if self.log_bytes() > bytes {
            self.segment_bytes = self.segment_bytes.min(SEGMENT_BYTES_MIN.max(bytes / 10));
            let kept_bytes = (bytes / 2).saturating_sub(self.segment_bytes);
            self.kept_bytes = self.kept_bytes.min(kept_bytes.max(SEGMENT_BYTES_MIN));
        }
        self
    }

    fn within(mut self, data: Option<Volume>, log: Option<Volume>) -> Self {
        if let Some(log) = log {
            self = self.with_log_within(log.bytes / 4 * 3);
        }
        let Some(data) = data else { return self };
        let has_log = data.is_shared_with(log);
        // The store needs room for its copies before the log needs its full length.
        if self.quota_bytes <= data.bytes.saturating_sub(self.overhead_bytes(has_log)) / 3 {
            return self;
        }
        if has_log {
            // A long log stays as long as it leaves the store room for a snapshot.
            let store_bytes = (self.quota_bytes / 2).saturating_mul(5);
            let store_bytes = store_bytes.saturating_add(self.overhead_bytes(false));
            self = self.with_log_within(data.bytes.saturating_sub(store_bytes).max(data.bytes / 3));
        }
        self.hot_bytes = self.hot_bytes.min(HOT_BYTES_MIN.max(data.bytes / 16));
        let room_bytes = data.bytes.saturating_sub(self.overhead_bytes(has_log));
        // A quota of nothing would refuse the first write.
        self.quota_bytes = self.quota_bytes.min(room_bytes.max(data.bytes / 16));
        self
    }
}

/// Those of the data and of the log. Blocks.
fn volumes(config: &ServerConfig) -> (Option<Volume>, Option<Volume>) {
    let is_on_disk = config.backend.engine != Some(Engine::Memory);
    let data = Volume::of(&config.member_directory()).filter(|_| is_on_disk);
    (data, Volume::of(&config.wal_directory))
}

/// What the data volume can hold.
#[derive(Clone, Copy, Debug)]
pub(super) struct Capacity {
    /// Of the backend's files, beside the log and a checkpoint.
    pub(super) store_bytes: u64,
    /// Before the member has any files, beside a checkpoint.
    empty_bytes: u64,
}

impl Capacity {
    /// What the volume lacks to receive a snapshot of `data_bytes`, or to restore that much from a
    /// base of `base_bytes`. A base is larger than the data if it precedes a compaction.
    pub(super) fn shortfall_bytes(self, data_bytes: u64, base_bytes: Option<u64>) -> u64 {
        // A restore makes a snapshot file from the base, and then the store from that file, which
        // has the pages' slack.
        let file_bytes = data_bytes + data_bytes / 4;
        let restore_bytes =
            base_bytes.map_or(0, |it| it.max(data_bytes).saturating_add(file_bytes));
        let for_snapshot = (2 * data_bytes).saturating_sub(self.store_bytes);
        for_snapshot.max(restore_bytes.saturating_sub(self.empty_bytes))
    }
}

/// `None` without a data volume, or if it reports no size. Blocks.
pub(super) fn capacity(config: &ServerConfig) -> Option<Capacity> {
    let (data, log) = volumes(config);
    let (data, limits) = (data?, Limits::of(config).within(data, log));
    let overhead_bytes = limits.overhead_bytes(data.is_shared_with(log));
    Some(Capacity {
        store_bytes: data.bytes.saturating_sub(overhead_bytes),
        empty_bytes: data.bytes.saturating_sub(limits.overhead_bytes(false)),
    })
}

/// What a download must leave free on the data volume: room for the log if that is there too, and
/// otherwise for the smallest checkpoint. `config` has been [fitted](fit). Blocks.
pub(super) fn reserve_bytes(config: &ServerConfig) -> u64 {
    match volumes(config) {
        (Some(data), log @ Some(_)) if !data.is_shared_with(log) => RESERVE_BYTES,
        _ => (config.wal_kept_bytes_max).saturating_add(2 * config.wal_segment_bytes),
    }
}

/// Returns `config`, with lower limits if its volumes need them. Blocks.
pub(super) fn fit(config: Arc<ServerConfig>) -> Arc<ServerConfig> {
    if config.quota == Quota::Disabled {
        return config;
    }
    let (asked, (data, log)) = (Limits::of(&config), volumes(&config));
    let limits = asked.within(data, log);
    if limits == asked {
        return config;
    }
    tracing::info!(
        data_volume_bytes = data.map(|it| it.bytes),
        log_volume_bytes = log.map(|it| it.bytes),
        "backend-hot-bytes" = limits.hot_bytes,
        "wal-kept-bytes" = limits.kept_bytes,
        "wal-segment-bytes" = limits.segment_bytes,
        "fitted the limits to the volumes"
    );
    if limits.quota_bytes < asked.quota_bytes {
        tracing::warn!(
            "quota-backend-bytes" = limits.quota_bytes,
            "the data volume is too small for the quota, so a lower one applies; enlarge the \
             volume, and restart the member"
        );
    }
    let mut config = Arc::unwrap_or_clone(config);
    config.quota = Quota::Bytes(limits.quota_bytes);
    config.backend.hot_bytes_max = limits.hot_bytes;
    config.wal_kept_bytes_max = limits.kept_bytes;
    config.wal_segment_bytes = limits.segment_bytes;
    Arc::new(config)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULTS: Limits = Limits {
        quota_bytes: 2 << 30,
        hot_bytes: 128 << 20,
        kept_bytes: 256 << 20,
        segment_bytes: 64 << 20,
    };

    fn volume(device: u64, mebibytes: u64) -> Option<Volume> {
        let bytes = mebibytes << 20;
        Some(Volume { device, bytes })
    }

    #[test]
    fn the_files_fit_a_shared_volume_of_any_size() {
        for mebibytes in (64..4096).step_by(7) {
            let shared = volume(1, mebibytes);
            let limits = DEFAULTS.within(shared, shared);
            let most_bytes = limits.quota_bytes + limits.overhead_bytes(true);
            assert!(most_bytes <= mebibytes << 20, "{mebibytes}: {limits:?}");
            assert_eq!(limits == DEFAULTS, mebibytes >= 2960, "{mebibytes}");
            let is_generous = limits.quota_bytes >= (mebibytes << 20) / 2;
            assert!(is_generous || mebibytes < 400, "{mebibytes}: {limits:?}");
        }
    }

    #[test]
    fn each_of_two_volumes_limits_only_its_own_files() {
        let small_log = DEFAULTS.within(volume(1, 2400), volume(2, 400));
        assert_eq!(small_log.quota_bytes, DEFAULTS.quota_bytes);
        assert_eq!(small_log.log_bytes(), 300 << 20);
        let small_data = DEFAULTS.within(volume(1, 1024), volume(2, 1024));
        assert_eq!(small_data.log_bytes(), DEFAULTS.log_bytes());
        assert_eq!(small_data.quota_bytes, 880 << 20);
        assert_eq!(DEFAULTS.within(None, None), DEFAULTS);
    }

    #[test]
    fn the_volume_that_the_manual_recommends_holds_the_quota_twice() {
        for mebibytes in 1..4096 {
            let quota_bytes = mebibytes << 20;
            let shared = volume(1, 3 * mebibytes + 512);
            let asked = Limits {
                quota_bytes,
                ..DEFAULTS
            };
            let limits = asked.within(shared, shared);
            assert_eq!(limits.quota_bytes, quota_bytes);
            let needed_bytes = 2 * quota_bytes + limits.overhead_bytes(true);
            assert!(needed_bytes <= shared.unwrap().bytes, "{mebibytes}");
        }
    }

    #[test]
    fn a_long_log_stays_on_a_volume_that_was_enlarged_for_it() {
        let asked = Limits {
            kept_bytes: 2 << 30,
            ..DEFAULTS
        };
        assert_eq!(asked.within(volume(1, 10240), volume(1, 10240)), asked);
        assert!(asked.within(volume(1, 6656), volume(1, 6656)).kept_bytes < asked.kept_bytes);
    }

    #[test]
    fn the_largest_settings_do_not_overflow() {
        let largest = Limits {
            quota_bytes: u64::MAX,
            hot_bytes: u64::MAX,
            kept_bytes: u64::MAX,
            segment_bytes: 1 << 30,
        };
        let limits = largest.within(volume(1, 9600), volume(1, 9600));
        assert_eq!(limits.quota_bytes + limits.overhead_bytes(true), 9600 << 20);
    }

    #[test]
    fn a_restore_needs_room_for_its_snapshot_file_beside_the_base_and_then_the_data() {
        let capacity = Capacity {
            store_bytes: 200,
            empty_bytes: 200,
        };
        assert_eq!(capacity.shortfall_bytes(100, None), 0);
        assert_eq!(capacity.shortfall_bytes(100, Some(0)), 25);
        assert_eq!(capacity.shortfall_bytes(40, Some(160)), 10);
    }
}
