//! `--force-new-cluster`: the member goes on alone, with its ids and its data.
//!
//! The other members are refused from this start on, and for good once the
//! membership is applied. Unlike etcd, nothing at the end of the log is thrown
//! away: this member cannot tell what a quorum had acknowledged from what it had
//! not.

use std::sync::Arc;

use quoin_base::{blocking, config::ServerConfig, error_chain::error_chain};
use quoin_raft::LogStore;

use super::{identity::Identity, start_error::StartError, stores::Stores};

/// Makes this member the only one; returns the others.
pub(super) fn leave_alone(
    identity: &Identity,
    log_store: &LogStore,
    stores: &Stores,
) -> Result<Vec<u64>, StartError> {
    if stores.quarantine.is_active() {
        let reason = "this member is in quarantine: its state differed from that of the others";
        let reason = reason.to_owned();
        return Err(StartError::NotForced { reason });
    }
    let applied = quoin_state::apply::applied(&stores.backend);
    let forced = log_store.force_alone(&applied, identity.member_id);
    let others = forced.map_err(|error| StartError::NotForced {
        reason: error.to_string(),
    })?;
    let removed = others.iter().map(|id| format!("{id:x}"));
    tracing::info!(
        cluster_id = format!("{:x}", identity.cluster_id),
        local_member_id = format!("{:x}", identity.member_id),
        removed_members = removed.collect::<Vec<_>>().join(","),
        "forcing restart member"
    );
    tracing::warn!(
        "--force-new-cluster removes all other members at every start; start without it from \
         now on"
    );
    Ok(others)
}

/// Whether the revision is to be bumped. Warns if it stays although clients may know later ones.
pub(super) fn should_bump(config: &ServerConfig, stores: &Stores) -> bool {
    let is_asked = config.extended().forced_revision_bump > 0;
    if !is_asked && stores.moving.takes_writes() {
        tracing::warn!(
            "if this member lacks acknowledged writes, their revisions are used again and watchers \
             skip new writes; before you add members, restart it once with --force-new-cluster \
             --force-new-cluster-bump-amount=1000000000"
        );
    }
    is_asked
}

/// Closes the data of a member that is now alone, and bumps its revision.
pub(super) async fn bump(
    config: &Arc<ServerConfig>,
    log: LogStore,
    stores: Stores,
) -> Result<(), StartError> {
    stores.backend.close()?;
    drop((stores, log));
    let config = Arc::clone(config);
    let bumped = blocking::spawn(move || quoin_offline::bump_in_place(&config)).await;
    let failed = |reason| StartError::NotForced { reason };
    let bumped = bumped.map_err(|error| failed(error.to_string()))?;
    bumped.map_err(|error| failed(error_chain(&error)))
}
