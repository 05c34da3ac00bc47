//! `--force-new-cluster`: the member goes on alone, with its ids and its data.
//!
//! The other members are refused from this start on, and for good once the
//! membership is applied. Unlike etcd, nothing at the end of the log is thrown
//! away: this member cannot tell what a quorum had acknowledged from what it had
//! not.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use quoin_base::{blocking, config::ServerConfig, error_chain::error_chain};
use quoin_raft::{LogStore, Member, Roster, ask_roster, transport::Transport};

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

/// As [`leave_alone`], unless that would end a running quorum. A copy whose original answers at the
/// listed peer URLs takes those of its flags. Any other member keeps its URLs, as in etcd: a script
/// may force it on temporary ports.
pub(super) async fn force(
    config: &ServerConfig,
    identity: &Identity,
    log_store: &LogStore,
    stores: &Stores,
    network: &PeerNetwork,
) -> Result<Vec<u64>, StartError> {
    let failed = |error: quoin_raft::Error| StartError::NotForced {
        reason: error.to_string(),
    };
    let (applied, id) = (
        quoin_state::apply::applied(&stores.backend),
        identity.member_id,
    );
    let mut others = log_store.members(&applied).map_err(failed)?;
    let listed = Vec::from_iter(
        others
            .extract_if(.., |it| it.id == id)
            .flat_map(|it| it.peer_urls),
    );
    let (own, transport) = (texts(&config.advertise_peer_urls), network.transport());
    let survey = Survey {
        transport: &transport,
        timeout: config.election_timeout,
        cluster_id: identity.cluster_id,
    };
    if own.iter().any(|url| listed.contains(url)) {
        survey.check_quorum_is_lost(&others).await?;
        return leave_alone(identity, log_store, stores);
    }
    let removed = leave_alone(identity, log_store, stores)?;
    // This process accepts no connection yet, so an answer is another one's.
    if survey.ask(&listed).await.is_some() {
        tracing::warn!(
            from = listed.join(","),
            to = own.join(","),
            "another process answers at this member's peer URL; taking the URLs of the flags"
        );
        log_store
            .force_peer_urls(&applied, id, &own)
            .map_err(failed)?;
    } else {
        tracing::warn!(
            "listed-peer-urls" = listed.join(","),
            "this member keeps its listed peer URLs; if they do not lead here, run `quoinctl \
             member update {id:x} --peer-urls=URL` against this member before you add others"
        );
    }
    Ok(removed)
}

/// Asks which members of the cluster still run.
struct Survey<'a> {
    transport: &'a dyn Transport,
    timeout: Duration,
    cluster_id: u64,
}

impl Survey<'_> {
    async fn ask(&self, urls: &[String]) -> Option<Roster> {
        let asked = urls
            .iter()
            .map(|url| ask_roster(self.transport, url, self.timeout));
        let mut rosters = join_all(asked).await.into_iter().flatten();
        rosters.find(|it| it.cluster_id == self.cluster_id)
    }

    /// The others dial this member's URL and leave as removed, with all their later writes.
    async fn check_quorum_is_lost(&self, others: &[Member]) -> Result<(), StartError> {
        let asked = join_all(others.iter().map(|it| self.ask(&it.peer_urls))).await;
        let running = Vec::from_iter(asked.into_iter().flatten());
        // Their membership counts, because this member's may be old. A lone member dials nobody.
        let has_quorum = |roster: &Roster| {
            let voters = roster.members.iter().filter(|it| !it.is_learner);
            let is_running = |voter: &&Member| running.iter().any(|it| it.member_id == voter.id);
            roster.members.len() > 1
                && 2 * voters.clone().filter(is_running).count() > voters.count()
        };
        if !running.iter().any(has_quorum) {
            return Ok(());
        }
        let ids = Vec::from_iter(running.iter().map(|it| format!("{:x}", it.member_id)));
        Err(StartError::NotForced {
            reason: format!(
                "members {} run as a quorum, and may have later writes; start this one without \
                 the flag, or stop them first",
                ids.join(", ")
            ),
        })
    }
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
