//! Has the cluster replace a managed member whose files are too damaged to run on.
//!
//! The files stay in place until a quorum has admitted the new id. Otherwise members that one power
//! loss has damaged would all look empty, and found an empty cluster. The former id never votes
//! again, and the quorum that removed it has every acknowledged write (decision 10). That fails if
//! the other volumes were rolled back, which damaged files cannot disprove. So they are only
//! renamed, and no release deletes them.

use std::os::unix::fs::MetadataExt;
use std::{fs, io, sync::Arc, time::Duration};

use quoin_base::contained::ON_ENGINE_PANIC;
use quoin_base::{atomic_file, config::ServerConfig, error_chain::error_chain};
use quoin_offline::identity::Ids;
use quoin_raft::storage::{create_directory, volume_available_bytes};
use quoin_raft::{LogExamination, WalError};
use quoin_state::cluster::origin;
use quoin_store::backend::{Backend, disk_bytes};
use tokio::time::{sleep, timeout};

use super::damage::Cause;
use super::record::{self, Phase, Record};
use crate::bootstrap::managed::{Applicant, Directory, Waiting};
use crate::bootstrap::{halt::Halt, start_error::StartError, stores::backend_directory, tls::Tls};
use crate::{listener, peer::PeerNetwork};

/// After this, a member whose files may still open starts on them, because the quorum needs it.
const FOUND_PATIENCE: Duration = Duration::from_secs(15);
const ROOM_INTERVAL: Duration = Duration::from_secs(1);
/// The segment in use, and the one that is prepared.
const SEGMENTS_COUNT: u64 = 2;

/// Goes on with what an earlier process has recorded. Comes before any file of the member is read.
pub(crate) async fn resume(config: &Arc<ServerConfig>) -> Result<(), StartError> {
    let own = Arc::clone(config);
    ON_ENGINE_PANIC.get_or_init(|| Box::new(move || note_damage(&own)));
    let record = match Record::read(config) {
        // Without the record, an interrupted replacement would look like an empty disk.
        Err(_) if config.member_directory().exists() => None,
        read => read.map_err(StartError::managed(config))?,
    };
    match record {
        Some(record) if record.phase == Phase::Admitted => {
            // A second process on this directory fails here.
            let _ports = listener::bind_all(config)?;
            finish(config, record)
        }
        Some(found) if found.phase == Phase::Found && config.extended().repairs_itself => {
            match prepare(config, found.cause) {
                Ok(record) if record.member_id == found.member_id => {
                    apply(config, record, FOUND_PATIENCE).await
                }
                _ => Ok(()),
            }
        }
        _ => Ok(()),
    }
}

/// Returns once the directory is that of a new member, however long the peers take. Fails with
/// `error` itself if that is no case for a repair.
pub(crate) async fn cure(config: &ServerConfig, error: StartError) -> Result<(), StartError> {
    let Some(cause) = Cause::of(config, &error).filter(|_| config.extended().repairs_itself) else {
        if let StartError::Raft(quoin_raft::Error::Wal(WalError::Corruption { .. })) = error {
            tracing::error!(
                "do not edit the log. If the other members have a quorum, replace this one; \
                 otherwise run `quoinctl recover --plan` on all data directories"
            );
        }
        return Err(error);
    };
    match prepare(config, cause) {
        Ok(record) => {
            tracing::warn!(
                error = error_chain(&error),
                "this member's files are damaged; asking the cluster to replace it"
            );
            apply(config, record, Duration::MAX).await
        }
        Err(reason) => {
            tracing::error!(%reason, "this member cannot repair itself");
            Err(error)
        }
    }
}

/// Drops an application once the old files have opened after all.
pub(crate) fn withdraw(config: &ServerConfig) {
    if let Ok(Some(_)) = Record::unfinished(config) {
        // A record that stays is dropped at the next start.
        let _ = atomic_file::remove(&record::path(config));
    }
}

/// Records damage that has stopped a running member. Apply would meet it again after each start.
pub(crate) fn note_failure(config: &ServerConfig, backend: &Backend) {
    let mut errors = backend.damage().into_iter().chain(backend.failure());
    if errors.any(|it| it.is_proven_damage()) {
        note_damage(config);
    }
}

fn note_damage(config: &ServerConfig) {
    if config.extended().repairs_itself {
        let noted = prepare(config, Cause::State).and_then(|mut it| it.enter(config, Phase::Found));
        if let Err(reason) = noted {
            tracing::error!(%reason, "this member cannot repair itself");
        }
    }
}

/// The record to apply with, or the reason to leave the member to its operator.
fn prepare(config: &ServerConfig, cause: Cause) -> io::Result<Record> {
    let (member, refused) = (config.member_directory(), |text| {
        Err(io::Error::other(text))
    });
    if !config.extended().manages_membership {
        return refused("it can be replaced only with --manage-membership");
    }
    if config.initial_cluster.len() < 3 {
        return refused("the others are no quorum without it; run `quoinctl recover --plan`");
    }
    if Halt::of(config).is_marked() {
        return refused("it is halted, and may hold the last copy of acknowledged writes");
    }
    let volume = fs::metadata(&config.data_directory)?.dev();
    let is_apart =
        |path| fs::symlink_metadata(path).is_ok_and(|it| it.is_symlink() || it.dev() != volume);
    if [member.clone(), member.join("wal"), member.join("backend")]
        .into_iter()
        .any(is_apart)
    {
        return refused("`member` is or has a link or a mount point, so it cannot be set aside");
    }
    let of_file = Ids::read(&member)
        .ok()
        .flatten()
        .map(|it| (it.cluster_id, it.member_id));
    let of_log = || LogExamination::open(&config.wal_directory).ok()?.identity();
    let Some((cluster_id, former_id)) = of_file.or_else(of_log) else {
        return refused("neither member/identity.json nor the log names its cluster");
    };
    let begun = Record::unfinished(config)?.filter(|it| it.former_id == former_id);
    Ok(begun.unwrap_or_else(|| Record::new(cluster_id, former_id, cause)))
}

/// Leaves the files as they are if the cluster has not admitted the member within `patience`.
async fn apply(
    config: &ServerConfig,
    mut record: Record,
    patience: Duration,
) -> Result<(), StartError> {
    let (ports, failed) = (listener::bind_all(config)?, StartError::managed(config));
    // A refused connection sends clients to another member at once.
    drop(ports.client);
    let tls = Tls::load(config)?;
    record.enter(config, Phase::Applying).map_err(failed)?;
    if quoin_failpoint::planted!("repair-renames-first") {
        return Directory::of(config)
            .set_aside_damaged()
            .map(drop)
            .map_err(failed);
    }
    let transport = PeerNetwork::new(ports.peer, tls.peer(&[])).transport();
    let (waiting, serving) = Waiting::serve(config, tls.client(), ports.metrics).map_err(failed)?;
    let report = |reason| waiting.report(format!("this member's files are damaged: {reason}"));
    let applicant = Applicant::damaged(config, record.member_id, record.cluster_id);
    let admission = applicant.answer_during(&transport, async {
        while let Some(reason) = lack_of_room(config) {
            report(reason);
            sleep(ROOM_INTERVAL).await;
        }
        applicant.decide(&transport, &report).await
    });
    let admitted = timeout(patience, admission).await;
    serving.shutdown(ROOM_INTERVAL).await;
    let Ok(enrolment) = admitted else {
        return Ok(());
    };
    assert!(enrolment.founders.is_empty() && enrolment.cluster_id == record.cluster_id);
    record.origin = enrolment.origin;
    record.enter(config, Phase::Admitted).map_err(failed)?;
    finish(config, record)
}

fn lack_of_room(config: &ServerConfig) -> Option<String> {
    let log_bytes = SEGMENTS_COUNT * config.wal_segment_bytes;
    let all_bytes = disk_bytes(&backend_directory(config)) + log_bytes;
    let needs = [
        (&config.data_directory, all_bytes),
        (&config.wal_directory, log_bytes),
    ];
    needs.into_iter().find_map(|(path, bytes)| {
        let text = format!(
            "a second copy needs {bytes} bytes free in {}; make room",
            path.display()
        );
        (volume_available_bytes(path).ok()? < bytes).then_some(text)
    })
}

/// Can be repeated after a crash at any step.
fn finish(config: &ServerConfig, mut record: Record) -> Result<(), StartError> {
    let (member, failed) = (config.member_directory(), StartError::managed(config));
    // With another id, this step was made, or an operator has replaced the member since.
    if Ids::read(&member)
        .ok()
        .flatten()
        .is_none_or(|it| it.member_id == record.former_id)
    {
        let kept = Directory::of(config).set_aside_damaged().map_err(failed)?;
        create_directory(&member, 0o700).map_err(failed)?;
        let ids = Ids {
            cluster_id: record.cluster_id,
            member_id: record.member_id,
            joined: true,
        };
        ids.write(&member, &origin::inherited(record.origin))?;
        tracing::info!(
            "former-id" = format!("{:x}", record.former_id),
            id = format!("{:x}", record.member_id),
            kept = kept.map(|it| it.display().to_string()),
            "replaced this member"
        );
    }
    record.enter(config, Phase::Done).map_err(failed)
}
