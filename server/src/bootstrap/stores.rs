//! Opens what is on disk and rebuilds what stands on it in memory.

use std::{ops::Deref, path::PathBuf, sync::Arc};

use quoin_base::{
    config::{FeatureGate, ServerConfig},
    telemetry::metrics::DiskMetrics,
};
use quoin_offline::identity::FILE_NAME;
use quoin_offline::pairing;
use quoin_raft::storage::create_directory;
use quoin_state::{agreement::Quarantine, apply::State, auth::AuthStore, lease};
use quoin_store::{
    backend::{self, Backend, Durability},
    mvcc::Store,
};

use super::{identity::Identity, start_error::StartError};
use crate::peer::PeerNetwork;

/// Everything that is rebuilt from the backend.
#[derive(Debug, Clone)]
pub(super) struct Stores {
    pub(super) state: State,
    pub(super) quarantine: Quarantine,
}

impl Deref for Stores {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

/// A checkpoint may cover only entries that the local log holds durably.
struct LogDurability(quoin_raft::Durable);

impl Durability for LogDurability {
    fn wait_durable(&self, log_index: u64) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        self.0.wait_for(log_index).map_err(Into::into)
    }
}

/// Opens the backend and rebuilds the stores.
pub(super) fn open(
    config: &ServerConfig,
    identity: &Identity,
    log: &quoin_raft::LogStore,
    metrics: DiskMetrics,
    cipher: Option<Arc<dyn quoin_raft::Cipher>>,
) -> Result<Stores, StartError> {
    let mut settings = backend_config(config, identity)?;
    settings.metrics = Some(metrics);
    settings.cipher = cipher;
    settings.scrub_interval = config.backend.scrub_interval;
    settings.scrub_bytes_per_second = config.backend.scrub_bytes_per_second;
    settings.purged_index = log.purged_index();
    let directory = settings.directory.clone();
    let backend = Backend::open(settings, Arc::new(LogDurability(log.durable())))
        .map_err(|error| error.with_advice(&directory))?;
    backend.note_log_directory(&config.wal_directory);
    // Rebuilding the stores reads key rows, and the values of leased keys.
    let stores = stand_on(config, backend.clone(), identity.member_id);
    let stores = stores.map_err(|error| or_damage(config, &backend, error))?;
    stores.agreement.keep_in(&config.member_directory());
    Ok(stores)
}

/// Names the backend's damage, if it has met any, as the cause of a failed start.
pub(super) fn or_damage(config: &ServerConfig, backend: &Backend, error: StartError) -> StartError {
    match backend.damage() {
        Some(damage) => damage.with_advice(&backend_directory(config)).into(),
        None => error,
    }
}

/// How the backend of this member is opened.
pub(super) fn backend_config(
    config: &ServerConfig,
    identity: &Identity,
) -> Result<backend::Config, StartError> {
    let directory = backend_directory(config);
    let engine = match config.backend.engine {
        Some(engine) => engine.into(),
        None => backend::engine_in(&directory)?.unwrap_or_default(),
    };
    let owner = backend::Identity {
        cluster_id: identity.cluster_id,
        member_id: identity.member_id,
    };
    let mut settings = backend::Config::new(directory, engine, owner);
    settings.hot_bytes_max = size(config.backend.hot_bytes_max);
    settings.block_cache_bytes_max = size(config.backend.cache_bytes_max);
    Ok(settings)
}

pub(super) fn create_directories(config: &ServerConfig) -> Result<(), StartError> {
    let (member, snapshots) = (config.member_directory(), config.snapshot_directory());
    // Each before what is in it: the last one makes durable what the others hold too.
    for path in [config.data_directory.clone(), member, snapshots] {
        let created = create_directory(&path, 0o700);
        let failed = |source| StartError::Directory {
            path: path.display().to_string(),
            source,
        };
        created.map_err(failed)?;
    }
    Ok(())
}

pub(super) fn backend_directory(config: &ServerConfig) -> PathBuf {
    config.member_directory().join("backend")
}

/// Refuses a new log beside a state that has applied entries: the real log is elsewhere.
pub(super) fn check_log_exists(
    config: &ServerConfig,
    log: &quoin_raft::LogStore,
    backend: &Backend,
) -> Result<(), StartError> {
    let has_run = backend.recovered().applied.is_some()
        || pairing::has_log_elsewhere(&config.member_directory(), &config.wal_directory);
    if log.is_new() && has_run {
        let path = config.wal_directory.display().to_string();
        return Err(StartError::LogMissing { path });
    }
    Ok(())
}

/// Opens the identity, and refuses a missing log before a new identity or a first segment is made.
/// Either would spoil the real log once the operator has put it back.
pub(super) async fn open_identity(
    config: &ServerConfig,
    network: &PeerNetwork,
) -> Result<Identity, StartError> {
    let (member, log) = (config.member_directory(), &config.wal_directory);
    let path = log.display().to_string();
    pairing::check_mounted(&member, log).map_err(StartError::Pairing)?;
    if pairing::lacks_log(&member, log) {
        let is_damage = config.extended().repairs_itself && pairing::is_own_directory(&member, log);
        if member.join(FILE_NAME).exists() && !is_damage {
            // Running peers give a more exact reason.
            Identity::open(config, network).await?;
        }
        return Err(StartError::LogMissing { path });
    }
    let identity = Identity::open(config, network).await?;
    if !pairing::has_log(log) && backend_directory(config).is_dir() {
        check_no_orphan(config)?;
    }
    Ok(identity)
}

/// Refuses a log of another history, before either is changed.
pub(super) fn check_pairing(config: &ServerConfig) -> Result<(), StartError> {
    pairing::check(&config.member_directory(), &config.wal_directory).map_err(StartError::Pairing)
}

/// Ties state and log together. Comes just before Raft writes to them.
pub(super) fn pair(config: &ServerConfig) -> Result<(), StartError> {
    let (member, log) = (config.member_directory(), &config.wal_directory);
    pairing::record(&member, log, rand::random()).map_err(|error| {
        let text = format!(
            "cannot record this start in {} and {}: {error}",
            member.display(),
            log.display()
        );
        StartError::Pairing(std::io::Error::other(text))
    })
}

/// Refuses a new log beside a state that has lost its `CURRENT`, as in an incomplete copy. The
/// backend would delete that state, and expect the log to rebuild it.
pub(super) fn check_no_orphan(config: &ServerConfig) -> Result<(), StartError> {
    let directory = backend_directory(config);
    if backend::engine_in(&directory)?.is_none() && backend::disk_bytes(&directory) > 0 {
        let path = directory.display().to_string();
        return Err(StartError::Incomplete { path });
    }
    Ok(())
}

/// Rebuilds what stands on an open backend.
pub(super) fn stand_on(
    config: &ServerConfig,
    backend: Backend,
    member_id: u64,
) -> Result<Stores, StartError> {
    let store = Store::open(backend.clone())?;
    let leases = lease::Config {
        ttl_seconds_min: lease_ttl_min(config),
        has_checkpoints: config
            .feature_gates
            .is_enabled(FeatureGate::LeaseCheckpoint),
        ..lease::Config::new(config.election_timeout)
    };
    let auth = AuthStore::configured(config)?;
    let state = State::open(backend, store, leases, auth).map_err(StartError::SmallState)?;
    let quarantine = Quarantine::open(&config.member_directory())?;
    quarantine.presume(state.alarms.quarantined_since(member_id));
    Ok(Stores { state, quarantine })
}

fn size(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// Shortest time to live of a lease, seconds: one and a half election
/// timeouts, counted in heartbeats and rounded up. Source: etcd 3.7.
fn lease_ttl_min(config: &ServerConfig) -> i64 {
    let heartbeat = config.heartbeat_interval.as_millis().max(1);
    let ticks = 3 * (config.election_timeout.as_millis() / heartbeat) / 2;
    i64::try_from((ticks * heartbeat).div_ceil(1000)).unwrap_or(i64::MAX)
}
