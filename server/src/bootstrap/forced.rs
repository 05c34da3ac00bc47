//! `--force-new-cluster`: the member goes on alone, with its ids and its data.
//!
//! The other members are refused from this start on, and for good once the
//! membership is applied. Unlike etcd, nothing at the end of the log is thrown
//! away: this member cannot tell what a quorum had acknowledged from what it had
//! not.

use std::{sync::Arc, time::Duration};

use quoin_base::{blocking, config::ServerConfig, error_chain::error_chain};
use quoin_duties::Publisher;
use quoin_offline::identity::Ids;
use quoin_raft::{LogStore, Origin};
use quoin_state::replica::{Replica, SurvivorNote};
use tokio_util::sync::CancellationToken;

use super::managed::{Directory, cleanup};
use super::running_quorum::{RunningQuorum, Survey, Survivor};
use super::{
    halt::Halt, identity::Identity, start_error::StartError, stores::Stores, witness::texts,
};
use crate::{peer::PeerNetwork, service::Context};

/// How long a busy original may take to answer its copy, if that has `--follow`.
const ORIGINAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Refuses a directory without a member, if it has data that is set aside. The start would
/// bootstrap an empty member.
pub(super) fn check_has_member(config: &ServerConfig) -> Result<(), StartError> {
    match Ids::read(&config.member_directory())? {
        Some(_) => Ok(()),
        None => check_nothing_is_set_aside(config),
    }
}

/// For a member without a log, on which the flag does nothing.
pub(super) fn check_nothing_is_set_aside(config: &ServerConfig) -> Result<(), StartError> {
    let all = Directory::of(config).all_set_aside();
    all.first().map_or(Ok(()), |source| {
        Err(StartError::NotForced {
            reason: format!(
                "this directory has only the data of a removed member; read that with `{}`, and \
                 make a new cluster of it with --apply (docs/recovery.md)",
                cleanup::plan_command(config, source)
            ),
        })
    })
}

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
    origin: &Origin,
) -> Result<Vec<u64>, StartError> {
    let failed = |error: quoin_raft::Error| StartError::NotForced {
        reason: error.to_string(),
    };
    let (applied, id) = (
        quoin_state::apply::applied(&stores.backend),
        identity.member_id,
    );
    let members = log_store.members(&applied).map_err(failed)?;
    let mut removed = log_store.removed_since(&applied).map_err(failed)?;
    removed.extend(stores.cluster.removed());
    let own_entry = members.iter().find(|it| it.id == id);
    let listed = own_entry.map(|it| it.peer_urls.clone()).unwrap_or_default();
    let (own, transport) = (texts(&config.advertise_peer_urls), network.transport());
    let survey = Survey {
        transport: &transport,
        timeout: config.election_timeout,
        cluster_id: identity.cluster_id,
    };
    let is_listed = own.iter().any(|url| listed.contains(url));
    // This process accepts no connection yet, so an answer is another one's.
    let is_copy = !is_listed && survey.is_answered(&listed).await;
    if !is_listed && config.extended().follow.is_some() {
        check_has_no_original(&survey, &listed, is_copy).await?;
    }
    let survivor = Survivor {
        id,
        members: &members,
        removed: &removed,
        contacts: &identity.contacts,
        // A script that forces the member on temporary ports then starts it at its listed URLs.
        urls: &[&own[..], if is_copy { &[] } else { &listed }].concat(),
        is_copy,
        is_in_place: is_listed,
    };
    if let Some(quorum) = survey.find_quorum(&survivor).await {
        let can_rejoin = !is_copy
            && !Halt::of(config).is_marked()
            && !quorum.origins.iter().any(|it| origin.conflicts_with(*it))
            && !quorum.has_removed_survivor
            && members.iter().any(|it| quorum.ids.contains(&it.id))
            && !quorum.ids.iter().any(|id| removed.contains(id));
        return Err(refusal(&quorum, can_rejoin, !is_listed && !is_copy));
    }
    let removed = leave_alone(identity, log_store, stores)?;
    if is_copy {
        tracing::warn!(
            from = listed.join(","),
            to = own.join(","),
            "another process answers at this member's peer URL; taking the URLs of the flags"
        );
        log_store
            .force_peer_urls(&applied, id, &own)
            .map_err(failed)?;
    } else if !is_listed {
        tracing::warn!(
            "listed-peer-urls" = listed.join(","),
            "this member keeps its listed peer URLs; if they do not lead here, run `quoinctl \
             member update {id:x} --peer-urls=URL` against this member before you add others"
        );
    }
    Ok(removed)
}

/// The source cannot tell a copy from its original, and would take its writes and its cutover.
/// The phase does not matter, because the log may change it.
async fn check_has_no_original(
    survey: &Survey<'_>,
    listed: &[String],
    has_answered: bool,
) -> Result<(), StartError> {
    tracing::info!(limit = ?ORIGINAL_TIMEOUT, "asking whether this member runs elsewhere too");
    let patient = Survey {
        timeout: ORIGINAL_TIMEOUT,
        ..*survey
    };
    if has_answered || patient.is_answered(listed).await {
        let reason = "this is a copy of a member that still runs, and would act in its name on the \
                      cluster in --follow; start the copy without that flag. If the copy is to \
                      replace the original, stop that for good";
        let reason = reason.to_owned();
        return Err(StartError::NotForced { reason });
    }
    Ok(())
}

/// A member that `is_elsewhere` has other peer URLs in its flags than the quorum dials for it.
fn refusal(quorum: &RunningQuorum, can_rejoin: bool, is_elsewhere: bool) -> StartError {
    let ids = Vec::from_iter(quorum.ids.iter().map(|id| format!("{id:x}")));
    let members = match ids.is_empty() {
        true => "other members".to_owned(),
        false => format!("members {}", ids.join(", ")),
    };
    let tls = quorum.tls_error.as_ref();
    let tls = tls.map(|error| {
        format!(
            " TLS with them fails, so correct the certificates, or the names and URLs ({error})."
        )
    });
    let advice = match can_rejoin {
        true => "start the member with its usual flags, and without this one",
        false => {
            "do not start this directory at a URL that they dial, with or without the flag; move \
             it aside, and replace the member"
        }
    };
    let copy = match is_elsewhere {
        true => "start its original first, or use",
        false => "use",
    };
    StartError::NotForced {
        reason: format!(
            "{members} run as a quorum, and may have later writes.{} To keep their data, \
             {advice}. To go on from this data instead, stop them first. For a copy of it, {copy} \
             `quoinctl recover`",
            tls.unwrap_or_default()
        ),
    }
}

/// Whether the revision is to be bumped. Warns if it stays although clients may know later ones.
pub(super) fn should_bump(config: &ServerConfig, stores: &Stores) -> bool {
    let is_asked = config.extended().forced_revision_bump > 0;
    if !is_asked && !stores.moving.mark().shares_revisions() {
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

/// Starts the member's part in a move. A forced follower first leaves its bump to the next
/// promotion, because without that note it would lift the fence of a cutover that it has missed.
///
/// The member must not serve before the result is cancelled: the operator then removes the flags.
pub(super) fn spawn_mover(config: &ServerConfig, context: &Context) -> CancellationToken {
    let (mover, noted) = (context.mover.clone(), CancellationToken::new());
    let publisher = (config.force_new_cluster).then(|| Publisher(Replica::clone(context)));
    let pending = noted.clone().drop_guard();
    context.tasks.spawn_until_stopped("move", async move {
        if let Some(publisher) = publisher {
            Box::pin(defer_bump(&publisher)).await;
        }
        drop(pending);
        mover.run().await;
    });
    noted
}

async fn defer_bump(publisher: &Publisher) {
    // The log may change the phase.
    publisher.catch_up().await;
    let member = &publisher.0;
    if let Some(note) = SurvivorNote::next(&member.moving.mark(), &member.cluster) {
        publisher.publish(&note).await;
    }
}
