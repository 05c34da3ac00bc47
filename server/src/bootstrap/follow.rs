//! Connects a live move to a member: its source, its files and its metrics.

use std::sync::Arc;

use parking_lot::Mutex;
use quoin_base::telemetry::metrics::{Metrics, SourceKind};
use quoin_base::{atomic_file, config::ServerConfig, markers::FOLLOWS};
use quoin_follow::{Mover, Source};
use quoin_proto::quoinapipb::MoveStatusResponse;

use super::{start_error::StartError, tls::Tls};
use crate::peer::SourceDialer;

/// The folder for downloads, in the member's directory.
const SCRATCH: &str = "follow";
/// The spool's share of `--memory-limit`, and its cap.
const SPOOL_DIVISOR: u64 = 8;
const SPOOL_BYTES_MAX: u64 = 1 << 30;
/// The log's length by default while a member is down.
const RESERVE_BYTES_MAX: u64 = 256 << 20;
/// As much as an entry of clients' writes holds.
const BATCH_BYTES: usize = 512 << 10;
/// etcd's cost of a watch that starts in the past grows with the square of the distance.
const BACKLOG_REVISIONS_MAX: i64 = 20_000;

/// A gauge's name, help and value.
type Family = (&'static str, &'static str, fn(&MoveStatusResponse) -> f64);

const FAMILIES: [Family; 6] = [
    (
        "quoin_move_phase",
        "0 none, 1 seeding, 2 following, 3 cutting, 4 open, 5 returning, 6 fenced, 7 deposed.",
        |status| status.phase.into(),
    ),
    (
        "quoin_move_lag_revisions",
        "Revisions that this cluster lacks of its source, or etcd of it in a rollback window.",
        |status| status.lag_revisions as f64,
    ),
    (
        "quoin_move_lag_seconds",
        "Time since the receiving side was last seen current; 0 if that is unknown.",
        |status| status.lag_millis.map_or(0, |it| it.max(1)) as f64 / 1000.0,
    ),
    (
        "quoin_move_has_problem",
        "1 while `quoinctl move status` names a problem, else 0.",
        |status| (!status.problem.is_empty()).into(),
    ),
    (
        "quoin_move_way_back_open",
        "1 while `quoinctl move back` can return to etcd, else 0.",
        |status| (status.way_back_until != 0).into(),
    ),
    (
        "quoin_move_stray_revisions",
        "Revisions that etcd made after the cutover, and that this cluster does not have.",
        |status| status.stray_revisions as f64,
    ),
];

/// `None` without `--follow`. Sends no request, but blocks.
pub(super) fn source(config: &ServerConfig, tls: &Tls) -> Option<Source> {
    let follow = config.extended().follow.as_ref()?;
    Some(Source {
        endpoints: follow
            .endpoints
            .iter()
            .map(|url| url.as_str().to_owned())
            .collect(),
        dial: Arc::new(SourceDialer::new(follow, tls.follow.as_ref()?)),
        login: follow.login.clone(),
        scratch: config.member_directory().join(SCRATCH),
        key_file: config.encryption_key_file.clone(),
        reserve_bytes: super::volume_limits::reserve_bytes(config).min(RESERVE_BYTES_MAX),
        spool_bytes: SPOOL_BYTES_MAX.min(config.memory.limit_bytes / SPOOL_DIVISOR) as u32,
        batch_bytes: BATCH_BYTES,
        backlog_revisions_max: BACKLOG_REVISIONS_MAX,
        request_bytes_max: config.max_request_bytes,
        requires_auth: config.extended().root_password_file.is_some(),
        admits_more: follow.identity.is_some() && admits_anybody(config),
    })
}

/// Whether a client on another host is served without a certificate.
fn admits_anybody(config: &ServerConfig) -> bool {
    let verifies = config.tls.client.settings.verifies_clients();
    let mut urls = (config.listen_client_urls.iter()).chain(&config.listen_client_http_urls);
    urls.any(|url| {
        let is_local = url.socket_path().is_some()
            || url.socket_address().is_ok_and(|it| it.ip().is_loopback());
        !(is_local || url.is_tls() && verifies)
    })
}

/// Removes a download that a crash has left, and records whether the member has a source. Until
/// its seed begins, nothing else tells the offline tools that it is no empty cluster. The caller
/// has locked the data directory.
pub(super) fn prepare_directory(config: &ServerConfig) -> Result<(), StartError> {
    let _ = quoin_raft::storage::remove_tree(&config.member_directory().join(SCRATCH));
    let path = config.member_directory().join(FOLLOWS);
    if config.extended().follow.is_none() {
        // A marker that stays only makes the tools refuse an empty state.
        let _ = atomic_file::remove(&path);
    } else if !path.exists() {
        atomic_file::write(&path, b"").map_err(|source| StartError::Directory {
            path: path.display().to_string(),
            source,
        })?;
    }
    Ok(())
}

pub(super) fn export_metrics(metrics: &Metrics, mover: &Mover) {
    let (status, read_status) = (Arc::new(Mutex::default()), mover.weak_status());
    for (name, help, read) in FAMILIES {
        let status = Arc::clone(&status);
        metrics.add_source(SourceKind::Gauge, name, help, &[], move || {
            read(&status.lock())
        });
    }
    metrics.on_scrape(move |_| *status.lock() = read_status());
}
