//! Installs a received snapshot while the member goes on voting.
//!
//! openraft runs no command, and so saves no vote, between the start and the end of its own
//! install. The state machine therefore installs the snapshot first, without openraft, and
//! openraft is told afterwards, which takes no time.
//!
//! In between, openraft compares candidates with the last entry of the old log. That is safe:
//! the member has acknowledged nothing beyond that entry, so it votes like one that has not
//! received the snapshot yet. It does not campaign. Append streams wait, because a new leader that
//! saw the old log would send a second snapshot. After a crash in between, the start moves the log
//! up to the state (`LogStore::agree_with`).
//!
//! A snapshot is acknowledged only when openraft accepts an empty append behind its last
//! entry. openraft answers that once the sender's vote and the log are durable, also where
//! nothing had to be installed.

use futures_util::{StreamExt, stream};
use openraft::Snapshot;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::AppendError;

use super::applier::Applier;
use crate::core::Core;
use crate::error::StopReason;
use crate::protocol::rpc::AppendRequest;
use crate::protocol::types::{SnapshotMeta, Vote, log_id};
use crate::snapshot::SnapshotData;
use crate::state_machine::{SnapshotSink, StateMachine};

/// The vote to answer `sender` with if its snapshot is not needed: the log has the snapshot's
/// last entry durably, or `sender` no longer leads.
///
/// # Errors
/// The snapshot contradicts a committed entry, or the member stops.
pub(crate) async fn answer_if_unneeded<S: StateMachine>(
    core: &Core<S>,
    sender: Vote,
    meta: &SnapshotMeta,
) -> Result<Option<Vote>, String> {
    check_history(core, meta).await?;
    Ok(match probe(core, sender, meta).await? {
        Probe::Present => Some(sender),
        Probe::Absent => None,
        Probe::HigherVote(vote) => Some(vote),
    })
}

/// Installs a complete snapshot of `sender`; returns the vote to answer with. The caller holds
/// the attempt of [`crate::snapshot::Stages`] and does not cancel this.
///
/// # Errors
/// As [`answer_if_unneeded`]. A failed install stops the member.
pub(crate) async fn install<S: StateMachine>(
    core: &Core<S>,
    sender: Vote,
    meta: SnapshotMeta,
    sink: Box<dyn SnapshotSink>,
) -> Result<Vote, String> {
    let _paused = core.stages.pause_appends();
    // This also makes the sender's vote durable before a state of its term is.
    if let Some(vote) = answer_if_unneeded(core, sender, &meta).await? {
        return Ok(vote);
    }
    let (target, log) = (meta.clone(), core.log_store.clone());
    let installed = core.raft.with_state_machine(|applier: &mut Applier<S>| {
        Box::pin(async move {
            applier.install_ahead(&target, sink).await?;
            log.note_covered(target.last_log_id);
            std::io::Result::Ok(())
        })
    });
    let fatal = |reason: String| {
        core.stop(StopReason::Fatal(reason.clone()));
        reason
    };
    let installed = installed.await.map_err(|error| error.to_string())?;
    installed.map_err(|error| fatal(format!("cannot install a snapshot: {error}")))?;
    let leader = move_log(core, sender, &meta).await?;
    leader.ok_or_else(|| fatal("the log does not fit the installed snapshot".into()))
}

/// Moves openraft's log up to the installed snapshot; returns the vote under which that
/// happened, or `None` if openraft refused the snapshot.
///
/// If another leader was elected during the install, the snapshot is reported in its name: a
/// snapshot holds committed entries only, and every later leader has those.
async fn move_log<S: StateMachine>(
    core: &Core<S>,
    mut leader: Vote,
    meta: &SnapshotMeta,
) -> Result<Option<Vote>, String> {
    let mut server = core.raft.server_metrics();
    loop {
        if let Probe::Absent = probe(core, leader, meta).await? {
            drop_later_terms(core, leader, meta).await?;
            let snapshot = Snapshot {
                meta: meta.clone(),
                snapshot: SnapshotData::Checkpoint,
            };
            let reported = core.raft.install_full_snapshot(leader, snapshot).await;
            reported.map_err(|error| error.to_string())?;
        }
        match probe(core, leader, meta).await? {
            Probe::Present => return Ok(Some(leader)),
            Probe::Absent => return Ok(None),
            Probe::HigherVote(_) => {}
        }
        let term = leader.leader_id.term;
        let elected = server.wait_until(|server| {
            let next = server.vote.leader_id;
            server.vote.committed && next.term > term && next.voted_for != server.id
        });
        leader = elected.await.map_err(|_| "the member stops")?.vote;
    }
}

/// Truncates the entries of a later term than the snapshot's last, which a deposed leader may have
/// below that index. They were never committed, and openraft asserts that it purges none.
async fn drop_later_terms<S: StateMachine>(
    core: &Core<S>,
    leader: Vote,
    meta: &SnapshotMeta,
) -> Result<(), String> {
    let mut conflict = meta.clone();
    while let Some((last, end)) = core.log_store.last_id().zip(conflict.last_log_id)
        && last > end
        && last.index < end.index
    {
        conflict.last_log_id = Some(log_id(end.leader_id.term, last.index));
        probe(core, leader, &conflict).await?;
    }
    Ok(())
}

/// Whether the log has the last entry of a snapshot.
enum Probe {
    /// It does, durably, and the entry now counts as committed.
    Present,
    /// It does not. The leader's vote is saved, and a conflicting tail is truncated.
    Absent,
    /// The member has seen a later vote than the leader's.
    HigherVote(Vote),
}

/// Sends openraft the empty append that `leader` would send behind the snapshot.
///
/// The append commits the snapshot's last entry. If that entry arrives by another append later,
/// openraft therefore skips the snapshot instead of installing it inside the log, which would
/// move its I/O progress backwards.
async fn probe<S: StateMachine>(
    core: &Core<S>,
    leader: Vote,
    meta: &SnapshotMeta,
) -> Result<Probe, String> {
    let request = AppendRequest {
        vote: leader,
        prev_log_id: meta.last_log_id,
        entries: Vec::new(),
        leader_commit: meta.last_log_id,
    };
    let mut answers = Box::pin(core.raft.stream_append(stream::iter([request])));
    let answer = answers.next().await.ok_or("the member stops")?;
    Ok(match answer.map_err(|error| error.to_string())? {
        Ok(_) => Probe::Present,
        Err(AppendError::Conflict { .. }) => Probe::Absent,
        Err(AppendError::HigherVote(vote)) => Probe::HigherVote(vote),
    })
}

/// Refuses a snapshot that is later than the committed entry by term but not by index, or the
/// other way round; openraft would panic.
async fn check_history<S: StateMachine>(core: &Core<S>, meta: &SnapshotMeta) -> Result<(), String> {
    let committed = core
        .raft
        .with_raft_state(|state| state.local_committed().copied());
    let committed = committed.await.map_err(|error| error.to_string())?;
    match (meta.last_log_id, committed) {
        (Some(last), Some(committed)) if (last > committed) != (last.index > committed.index) => {
            let index = committed.index;
            Err(format!("the snapshot contradicts entry {index} here"))
        }
        _ => Ok(()),
    }
}
