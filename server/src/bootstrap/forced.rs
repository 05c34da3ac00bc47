//! `--force-new-cluster`: the member goes on alone, with its ids and its data.
//!
//! The other members are refused from this start on, and for good once the
//! membership is applied. Unlike etcd, nothing at the end of the log is thrown
//! away: this member cannot tell what a quorum had acknowledged from what it had
//! not.

use std::sync::Arc;

use quoin_base::{blocking, config::ServerConfig, error_chain::error_chain};
use quoin_raft::{LogStore, ask_roster};

use super::{identity::Identity, start_error::StartError, stores::Stores, witness::texts};
use crate::peer::PeerNetwork;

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

/// Gives a copy the peer URLs of its flags, if the original answers at the listed ones. Any other
/// member keeps its URLs, as in etcd: a script may force it on temporary ports.
pub(super) async fn leave_original(
    config: &ServerConfig,
    identity: &Identity,
    log_store: &LogStore,
    stores: &Stores,
    network: &PeerNetwork,
) -> Result<(), StartError> {
    let failed = |error: quoin_raft::Error| StartError::NotForced {
        reason: error.to_string(),
    };
    let (applied, id) = (
        quoin_state::apply::applied(&stores.backend),
        identity.member_id,
    );
    let listed = log_store.peer_urls(&applied, id).map_err(failed)?;
    let own = texts(&config.advertise_peer_urls);
    if own.iter().any(|url| listed.contains(url)) {
        return Ok(());
    }
    let transport = network.transport();
    for url in &listed {
        // This process accepts no connection yet, so an answer is another one's.
        if ask_roster(&transport, url, config.election_timeout)
            .await
            .is_ok()
        {
            tracing::warn!(
                from = listed.join(","),
                to = own.join(","),
                "another process answers at this member's peer URL; taking the URLs of the flags"
            );
            return log_store
                .force_peer_urls(&applied, id, &own)
                .map_err(failed);
        }
    }
    tracing::warn!(
        "listed-peer-urls" = listed.join(","),
        "this member keeps its listed peer URLs; if they do not lead here, run `quoinctl member \
         update {id:x} --peer-urls=URL` against this member before you add others"
    );
    Ok(())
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
