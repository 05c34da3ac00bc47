//! What a backend is opened with, and the durability it waits for.
//!
//! Every limit is named here with its default and reason; nothing else in the
//! backend decides how much memory or time it may take.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use prometheus::Histogram;
use quoin_base::telemetry::metrics::DiskMetrics;
use quoin_raft::Cipher;

use super::engine::EngineKind;
use super::format::meta::Identity;

/// Resolved settings of one backend.
#[derive(Debug, Clone)]
pub struct Config {
    /// Where the state lives; created when absent. Owned by this backend alone.
    pub directory: PathBuf,
    /// Which engine keeps the blocks. Must be the one the directory was made with.
    pub engine: EngineKind,
    /// Whose data this is.
    pub identity: Identity,
    /// Records in memory past which the proposal path is slowed.
    pub hot_bytes_max: usize,
    /// Cold blocks kept in memory.
    pub block_cache_bytes_max: usize,
    /// Cache inside the engine, below the block cache.
    pub engine_cache_bytes_max: usize,
    /// Records in memory that start a checkpoint of the largest state.
    pub checkpoint_bytes: usize,
    /// The same for a small state, whose checkpoints have little fixed cost.
    pub checkpoint_bytes_min: usize,
    /// Longest time a change stays out of the engine.
    pub checkpoint_interval: Duration,
    /// How often garbage is looked for while there is some.
    pub collect_interval: Duration,
    /// Bytes copied per second to make the files shrink; 0: only when asked to.
    pub space_bytes_per_second: u64,
    /// Pause between two passes of the scrub; zero: there is no scrub.
    pub scrub_interval: Duration,
    /// Bytes that the scrub reads per second at most; 0: there is no scrub.
    pub scrub_bytes_per_second: u64,
    /// Whether the engine verifies its whole files when it is opened, which takes long but
    /// turns damage into an error where the engine might panic.
    pub verifies_files: bool,
    /// Last entry that the log has purged, or 0. A state that ends before it is refused.
    pub purged_index: u64,
    /// Where commits, defragmentations and received snapshots are timed, if anywhere.
    pub metrics: Option<DiskMetrics>,
    /// Seals the rows of every engine that is created, and opens sealed ones.
    pub cipher: Option<Arc<dyn Cipher>>,
}

impl Config {
    /// Default limits for `directory`.
    pub fn new(directory: impl Into<PathBuf>, engine: EngineKind, identity: Identity) -> Self {
        Self {
            directory: directory.into(),
            engine,
            identity,
            hot_bytes_max: HOT_BYTES_MAX,
            block_cache_bytes_max: BLOCK_CACHE_BYTES_MAX,
            engine_cache_bytes_max: match engine {
                EngineKind::Sled => SLED_CACHE_BYTES_MAX,
                EngineKind::Redb | EngineKind::Memory => ENGINE_CACHE_BYTES_MAX,
            },
            checkpoint_bytes: CHECKPOINT_BYTES,
            checkpoint_bytes_min: CHECKPOINT_BYTES_MIN,
            checkpoint_interval: CHECKPOINT_INTERVAL,
            collect_interval: COLLECT_INTERVAL,
            space_bytes_per_second: SPACE_BYTES_PER_SECOND,
            scrub_interval: Duration::ZERO,
            scrub_bytes_per_second: 0,
            verifies_files: false,
            purged_index: 0,
            metrics: None,
            cipher: None,
        }
    }

    /// Records the time since `started` in one of the histograms, if there are metrics.
    pub(super) fn observe(&self, histogram: fn(&DiskMetrics) -> &Histogram, started: Instant) {
        if let Some(metrics) = &self.metrics {
            histogram(metrics).observe(started.elapsed().as_secs_f64());
        }
    }
}

/// What the write-ahead log has made durable.
///
/// The checkpoint thread asks before it commits, so that the applied index in
/// the engine is never ahead of the local log.
pub trait Durability: Send + Sync {
    /// Blocks until the log entry `log_index` is durable here.
    ///
    /// # Errors
    ///
    /// The log failed or stopped; the checkpoint is abandoned for good.
    fn wait_durable(&self, log_index: u64) -> Result<(), Box<dyn std::error::Error + Send + Sync>>;
}

/// There is no log that a checkpoint could be ahead of: offline, and in tests.
#[derive(Debug)]
pub struct Unlogged;

impl Durability for Unlogged {
    fn wait_durable(&self, _: u64) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        Ok(())
    }
}

/// Four checkpoints' worth: a slow flush does not stop writers at once.
const HOT_BYTES_MAX: usize = 128 << 20;
/// About two thousand blocks.
const BLOCK_CACHE_BYTES_MAX: usize = 64 << 20;
/// The block cache above does the keeping. Half of this is redb's write buffer, which holds
/// a small checkpoint: what overflows is read back for its checksum and written again.
const ENGINE_CACHE_BYTES_MAX: usize = 2 * CHECKPOINT_BYTES_MIN;
/// sled caches whole leaves of several blocks.
const SLED_CACHE_BYTES_MAX: usize = 16 << 20;
/// Large enough to fill blocks, small enough to keep a flush short.
const CHECKPOINT_BYTES: usize = 32 << 20;
/// A commit's own pages and syncs are a few percent of this.
const CHECKPOINT_BYTES_MIN: usize = 4 << 20;
/// A checkpoint that only collects is small; more often, its flushes would be felt.
const COLLECT_INTERVAL: Duration = Duration::from_secs(1);
/// A gigabyte in about a minute, a small part of what a disk does.
const SPACE_BYTES_PER_SECOND: u64 = 16 << 20;
/// Bounds the replay after a crash and the age of unflushed data.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);
