//! Runs an applicant on the member's real ports and disk, and retires a removed member.

use std::sync::{Arc, atomic::Ordering};
use std::time::Duration;

use quoin_base::{backoff::Backoff, blocking, config::ServerConfig, hosts::Hosts};
use quoin_offline::{identity::Ids, identity_error::IdentityError};
use quoin_raft::transport::Transport;
use quoin_state::cluster::origin;

use super::managed::cleanup::{self, Examined};
use super::managed::{Applicant, Directory, Waiting, rejoin_delay, restore, watch_archive};
use super::{encryption::Encryption, log_mark::check_finished, start_error::StartError, tls::Tls};
use crate::listener::{self, Serving};
use crate::peer::PeerNetwork;

/// The pause after a failed restore doubles within these bounds; each attempt may download a base.
const RETRIES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));
/// A waiting member looks this often for a volume that has arrived.
const VOLUME_INTERVAL: Duration = Duration::from_millis(250);
/// Time for probes in flight before the metrics ports are bound again.
const PROBES_PATIENCE: Duration = Duration::from_secs(1);

/// Returns once the data directory has an identity, however long the peers take. The result
/// describes the data of an earlier removal, if that is still there.
pub(super) async fn enrol(config: &Arc<ServerConfig>) -> Result<Option<Examined>, StartError> {
    // A second process on this directory fails here, before it changes a file.
    let ports = listener::bind_all(config)?;
    // A refused connection sends clients to another member at once.
    drop(ports.client);
    let (directory, failed) = (Directory::of(config), StartError::managed(config));
    directory.discard_restore().map_err(failed)?;
    let removed = directory.removed().map_err(failed)?;
    if Ids::read(&config.member_directory())?.is_some() {
        let Some(removed) = removed else {
            return Ok(None);
        };
        let served = Waiting::serve(config, Tls::load(config)?.client(), ports.metrics);
        let (waiting, serving) = served.map_err(failed)?;
        let examined = cleanup::examine(config, removed, &waiting).await;
        serving.shutdown(PROBES_PATIENCE).await;
        return Ok(Some(examined));
    }
    check_finished(config)?;
    super::self_repair::damage::check_never_ran(config)?;
    config
        .await_first_boot(&mut Hosts::system())
        .map_err(IdentityError::FirstBoot)?;
    let tls = Tls::load(config)?;
    // A member that cannot start must not replace another, or count as a founder.
    Encryption::load(config)?;
    super::archive::target(config, None)?;
    if removed.is_some() {
        directory.set_aside_log().map_err(failed)?;
    }
    let id = directory.applicant_id().map_err(failed)?;
    let transport = PeerNetwork::new(ports.peer, tls.peer(&[])).transport();
    let (waiting, serving) = Waiting::serve(config, tls.client(), ports.metrics).map_err(failed)?;
    let applicant = Applicant::new(config, id, removed.is_some());
    let work = async {
        let mut examined = None;
        if let Some(removed) = removed {
            let path = removed.data_directory.clone();
            let left = rejoin_delay::left(&path).map_err(failed)?;
            if !left.is_zero() {
                waiting.report(format!(
                    "this member was just removed, and joins again in {left:.0?}"
                ));
            }
            let delay = tokio::time::sleep(left);
            examined = Some(cleanup::examine(config, removed, &waiting).await);
            delay.await;
            rejoin_delay::end(&path).map_err(failed)?;
        }
        make_identity(config, &applicant, id, &transport, &waiting).await?;
        Ok(examined)
    };
    let made = applicant.answer_during(&transport, work).await;
    serving.shutdown(PROBES_PATIENCE).await;
    made
}

async fn make_identity(
    config: &Arc<ServerConfig>,
    applicant: &Arc<Applicant>,
    member_id: u64,
    transport: &dyn Transport,
    waiting: &Arc<Waiting>,
) -> Result<(), StartError> {
    let (failed, mut backoff) = (StartError::managed(config), RETRIES);
    let directory = Directory::of(config);
    let (enrolment, ids) = loop {
        let report = |reason| waiting.report(reason);
        // Otherwise the applicant would have the cluster replace the member on that volume.
        let enrolment = tokio::select! {
            biased;
            error = volume_arrives(&directory) => return Err(failed(error)),
            never = watch_archive(config, applicant) => match never {},
            enrolment = applicant.decide(transport, &report) => enrolment,
        };
        directory.check_still_empty().map_err(failed)?;
        // `joined` keeps the founder, too, from deriving a membership from its flags.
        let ids = Ids {
            cluster_id: enrolment.cluster_id,
            member_id,
            joined: true,
        };
        if enrolment.founders.is_empty() {
            break (enrolment, ids);
        }
        let (config, reporter) = (Arc::clone(config), Arc::clone(waiting));
        let (founders, applicant) = (enrolment.founders.clone(), Arc::clone(applicant));
        let restored =
            blocking::spawn(move || restore(&config, ids, founders, &applicant, &reporter)).await;
        match restored.map_err(|error| failed(error.into()))? {
            Ok(true) => return Ok(()),
            Ok(false) => break (enrolment, ids),
            Err(reason) => {
                // The reason may advise emptying the directory.
                directory.check_still_empty().map_err(failed)?;
                waiting.report(reason);
            }
        }
        tokio::time::sleep(backoff.next_pause()).await;
    };
    directory.check_still_empty().map_err(failed)?;
    directory.discard_restore().map_err(failed)?;
    directory
        .store(member_id, &enrolment.founders)
        .map_err(failed)?;
    ids.write(
        &config.member_directory(),
        &origin::inherited(enrolment.origin),
    )?;
    tracing::info!(
        "cluster-id" = format!("{:x}", ids.cluster_id),
        "local-member-id" = format!("{member_id:x}"),
        "is-founder" = !enrolment.founders.is_empty(),
        "enrolled as a member"
    );
    Ok(())
}

async fn volume_arrives(directory: &Directory) -> std::io::Error {
    loop {
        if let Err(error) = directory.check_still_empty() {
            return error;
        }
        tokio::time::sleep(VOLUME_INTERVAL).await;
    }
}

/// Sets a removed member's files aside, so that its next start joins as a new member, and answers
/// its probes. If the process exited, Kubernetes would restart it and so undo the removal.
///
/// # Errors
/// The files cannot be renamed, or a metrics port cannot be served.
pub fn retire(config: &ServerConfig) -> Result<Serving, StartError> {
    let directory = Directory::of(config);
    directory.set_aside().map_err(StartError::managed(config))?;
    for source in directory.all_set_aside() {
        cleanup::warn_of(config, &source);
    }
    let (ports, tls) = (listener::bind_metrics(config)?, Tls::load(config)?);
    let served = Waiting::serve(config, tls.client(), ports);
    let (waiting, serving) = served.map_err(StartError::managed(config))?;
    waiting.report(
        "the cluster has removed this member, and its data is now in member.removed; stop it for \
         good, or restart it to join as a new member"
            .into(),
    );
    waiting.is_retired.store(true, Ordering::Relaxed);
    Ok(serving)
}
