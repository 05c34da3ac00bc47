//! Opens a member's log and state by its settings.

use quoin_base::{config::ServerConfig, telemetry::metrics::Metrics};
use quoin_raft::{LogStore, Placement};

use super::{encryption::Encryption, identity::Identity, log_mark::adopt_log};
use super::{start_error::StartError, stores};

/// Opens the log, then the state. Both are encrypted first where that was just turned on.
pub(super) async fn open_data(
    config: &ServerConfig,
    identity: &Identity,
    encryption: Option<&Encryption>,
    metrics: &Metrics,
) -> Result<(LogStore, stores::Stores), StartError> {
    let mut raft = raft_config(config, identity);
    raft.wal.cipher = encryption.map(Encryption::cipher);
    let mut log = LogStore::open(&raft)?;
    adopt_log(&config.wal_directory)?;
    if log.is_new() {
        stores::check_no_orphan(config)?;
    }
    if let Some(encryption) = encryption {
        log = encryption.convert(config, identity, &raft, log).await?;
    }
    let stores = stores::open(
        config,
        identity,
        &log,
        metrics.disk.clone(),
        raft.wal.cipher,
    )?;
    if let Some(encryption) = encryption {
        encryption.confirm(&stores.backend)?;
    }
    Ok((log, stores))
}

pub(super) fn raft_config(config: &ServerConfig, identity: &Identity) -> quoin_raft::Config {
    let mut wal = quoin_raft::WalConfig::new(config.wal_directory.clone());
    wal.unsafe_no_fsync = !config.fsync;
    wal.segment_bytes = config.wal_segment_bytes;
    // What goes into the log must be the same on all founders, and each has names for
    // the others from its own flags, which need not agree. Names are published later.
    let unnamed = |member: quoin_raft::Member| quoin_raft::Member {
        name: String::new(),
        ..member
    };
    let members = identity.members.iter().cloned().map(unnamed).collect();
    let mut raft = quoin_raft::Config::new(identity.member_id, identity.cluster_id, members, wal);
    raft.contacts = identity.contacts.clone();
    raft.heartbeat_interval = config.heartbeat_interval;
    raft.election_timeout = config.election_timeout;
    raft.leader_priority = config.extended().leader_priority;
    raft.snapshot_count = config.snapshot_count;
    raft.kept_entries_count = config.snapshot_catchup_entries_count;
    raft.kept_bytes_max = config.wal_kept_bytes_max;
    raft.placement = match config.rpc_threads_count {
        0 => Placement::CallersRuntime,
        _ => Placement::OwnThread,
    };
    raft
}
