//! Connects the continuous backup to a member: its storage, its key, its task and its metrics.

use std::sync::Arc;

use quoin_archive::{SEGMENT_BYTES, storage};
use quoin_base::cluster_clock::ClusterClock;
use quoin_base::config::ServerConfig;
use quoin_base::telemetry::metrics::{Metrics, SourceKind};
use quoin_base::volume::resolved;
use quoin_duties::archive::{Archive, ArchiveTarget, Figures};
use quoin_state::cluster::unix_milliseconds;
use quoin_store::mvcc::Store;

use super::{StartError, encryption::Encryption, witness::texts};

/// The journal's share of `--memory-limit`, and its cap: some 250,000 changes of leases.
const JOURNAL_DIVISOR: u64 = 64;
const JOURNAL_BYTES_MAX: u64 = 32 << 20;

/// A metric's kind, name, help and value.
type Family = (SourceKind, &'static str, &'static str, fn(&Figures) -> f64);

const FAMILIES: [Family; 13] = [
    (
        SourceKind::Gauge,
        "quoin_archive_interval_seconds",
        "The value of --archive-interval.",
        |figures| figures.interval.as_secs_f64(),
    ),
    (
        SourceKind::Gauge,
        "quoin_archive_owner",
        "1 if this cluster's timeline owns the archive, else 0.",
        |figures| figures.is_owner.into(),
    ),
    (
        SourceKind::Gauge,
        "quoin_archive_check_failing",
        "1 while an unattended restore is known not to bring this cluster back, else 0.",
        |figures| figures.is_check_failing.into(),
    ),
    (
        SourceKind::Gauge,
        "quoin_archive_check_last_success_timestamp_seconds",
        "When the leader last read back what an unattended restore would choose; 0 if never.",
        |figures| (figures.checked_at / 1000) as f64,
    ),
    (
        SourceKind::Gauge,
        "quoin_archive_check_interval_seconds",
        "The value of --archive-check-interval; 0 if the check is off.",
        |figures| figures.check_interval.as_secs_f64(),
    ),
    (
        SourceKind::Gauge,
        "quoin_archive_lag_seconds",
        "Age of the oldest change that is not archived; 0 if there is none.",
        |figures| figures.lag.as_secs_f64(),
    ),
    (
        SourceKind::Gauge,
        "quoin_archive_revision",
        "Newest revision that the cluster has archived.",
        |figures| figures.revision as f64,
    ),
    (
        SourceKind::Gauge,
        "quoin_archive_gap_open",
        "1 until a new base has closed the last gap, else 0.",
        |figures| figures.is_in_gap.into(),
    ),
    (
        SourceKind::Counter,
        "quoin_archive_gaps_total",
        "Times that this cluster could not continue its archive without a new base.",
        |figures| figures.gaps_count as f64,
    ),
    (
        SourceKind::Counter,
        "quoin_archive_failures_total",
        "Failed attempts of this member to upload, list, check or expire.",
        |figures| figures.failures_count as f64,
    ),
    (
        SourceKind::Counter,
        "quoin_archive_bases_total",
        "Bases that this member has uploaded.",
        |figures| figures.bases_count as f64,
    ),
    (
        SourceKind::Counter,
        "quoin_archive_segments_total",
        "Segments that this member has uploaded.",
        |figures| figures.segments_count as f64,
    ),
    (
        SourceKind::Counter,
        "quoin_archive_uploaded_bytes_total",
        "Bytes of the bases and segments that this member has uploaded.",
        |figures| figures.uploaded_bytes as f64,
    ),
];

/// The real storage, key and clock; `None` without `--archive`. Sends no request.
pub(super) fn target(
    config: &ServerConfig,
    encryption: Option<&Encryption>,
) -> Result<Option<ArchiveTarget>, StartError> {
    let Some(archive) = &config.extended().archive else {
        return Ok(None);
    };
    Ok(Some(ArchiveTarget {
        storage: storage::open(&archive.url).map_err(StartError::Archive)?,
        keys: encryption
            .map(|it| Arc::clone(&it.archive_keys))
            .unwrap_or_default(),
        clock: Arc::new(unix_milliseconds),
        segment_bytes: SEGMENT_BYTES,
        journal_bytes: JOURNAL_BYTES_MAX.min(config.memory.limit_bytes / JOURNAL_DIVISOR) as usize,
    }))
}

/// Starts the journal, before Raft applies anything.
pub(super) fn prepare(
    config: &ServerConfig,
    store: &Store,
    target: Option<ArchiveTarget>,
    clock: ClusterClock,
) -> Option<Arc<Archive>> {
    let (settings, target) = config.extended().archive.clone().zip(target)?;
    store.start_journal(target.journal_bytes);
    let urls = texts(&config.advertise_peer_urls);
    let mut archive = Archive::new(settings, target, clock, config.force_new_cluster, urls);
    let is_managed = config.extended().manages_membership;
    archive.is_managed = is_managed;
    archive.token.clone_from(&config.initial_cluster_token);
    archive.is_compared = !config.state_digest_interval.is_zero();
    archive.cannot_restore = is_managed && !can_restore_log(config);
    if archive.cannot_restore {
        tracing::warn!(
            "this member could not restore itself from the archive; give it a --wal-dir that \
             neither holds the data directory nor is inside its `member`"
        );
    }
    Some(Arc::new(archive))
}

/// A restore makes `member` in one piece, and a separate log only in an empty directory.
fn can_restore_log(config: &ServerConfig) -> bool {
    let (log, member) = (
        resolved(&config.wal_directory),
        resolved(&config.member_directory()),
    );
    // The restore knows the default only by its spelling.
    let whole = |path| std::path::absolute(path).ok();
    let is_default =
        whole(config.wal_directory.clone()) == whole(config.member_directory().join("wal"));
    is_default || !log.starts_with(&member) && !member.starts_with(&log)
}

pub(super) fn export_metrics(metrics: &Metrics, archive: &Arc<Archive>) {
    for (kind, name, help, read) in FAMILIES {
        let archive = Arc::clone(archive);
        metrics.add_source(kind, name, help, &[], move || read(&archive.figures.lock()));
    }
}
