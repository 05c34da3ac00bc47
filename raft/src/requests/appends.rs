//! A follower's side of replication: append streams with their notices, and heartbeats.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::{FutureExt, StreamExt, stream};
use tokio::sync::{mpsc, watch};
use tokio::task::unconstrained;
use tokio::time::timeout;

use crate::core::Core;
use crate::protocol::rpc::{self, AppendRequest, AppendResult};
use crate::protocol::types::Vote;
use crate::replication::notices::Notice;
use crate::state_machine::StateMachine;
use crate::transport::frame::Kind;
use crate::transport::{Outbox, send};

/// The frames of one leader that share an id.
pub(super) struct AppendStream {
    pub(super) id: u64,
    pub(super) vote: Vote,
    pub(super) requests: mpsc::Receiver<AppendRequest>,
    pub(super) notices: watch::Receiver<Notice>,
    pub(super) outbox: Outbox,
}

impl AppendStream {
    pub(super) async fn run<S: StateMachine>(mut self, core: Arc<Core<S>>) {
        let feed = (Arc::clone(&core), self.requests);
        let input = stream::unfold(feed, |(core, mut requests)| async move {
            let request = requests.recv().await?;
            core.stages.appends_allowed().await;
            // A snapshot of another history may have been installed since the request was checked.
            let leader = request.vote.leader_id.voted_for;
            core.history.check_append(leader, &request).ok()?;
            Some((without_commit_if_paused(&core, request), (core, requests)))
        });
        let mut results = Box::pin(core.raft.stream_append(input));
        let (mut acknowledged, mut committed) = (None, None);
        let log = &core.log_store;
        let reason = loop {
            tokio::select! {
                biased;
                result = results.next() => match result {
                    Some(Ok(result)) => {
                        let head = rpc::encode_append_result(&result);
                        send(&self.outbox, Kind::AppendReply, self.id, head).await;
                        acknowledged = result.unwrap_or(acknowledged);
                        // The leader commits on this answer, and this member on the next notice.
                        debug_assert!(
                            acknowledged.is_none_or(|it| it.index < log.durable().index())
                                || log.latest_term() > self.vote.leader_id.term,
                            "an entry was acknowledged before it was synced"
                        );
                    }
                    Some(Err(fatal)) => break fatal.to_string(),
                    None => break "stream ended".to_owned(),
                },
                Ok(()) = self.notices.changed() => {}
            }
            let notice = *self.notices.borrow_and_update();
            let commit = notice.commit(self.vote.leader_id.term, acknowledged);
            if commit > committed && commit > log.committed() {
                committed = commit;
                tell(&core, rpc::empty_append(self.vote, commit));
            }
        };
        let reason = rpc::encode_text(&reason);
        send(&self.outbox, Kind::StreamEnd, self.id, reason).await;
    }
}

/// Answers a heartbeat. One that names no entry asks only whether this member has seen a later
/// term, so its answer waits for no disk.
pub(super) async fn heartbeat<S: StateMachine>(
    core: &Arc<Core<S>>,
    request: AppendRequest,
) -> Result<AppendResult, String> {
    let names_no_entry = request.prev_log_id.is_none() && request.entries.is_empty();
    if names_no_entry && request.vote.leader_id.term >= core.log_store.latest_term() {
        let has_news =
            request.leader_commit.is_some() || core.log_store.latest_vote() != Some(request.vote);
        if has_news && let Ok(slot) = Arc::clone(&core.heartbeat_slot).try_acquire_owned() {
            let (raft, request) = (core.raft.clone(), without_commit_if_paused(core, request));
            tokio::spawn(async move { drop((raft.append_entries(request).await, slot)) });
        }
        return Ok(Ok(None));
    }
    let log_end = || core.log_store.last().map_or(0, |last| last.index);
    let (request, end) = (without_commit_if_paused(core, request), log_end());
    let answer = async {
        let answer = core.raft.append_entries(request).await;
        // The leader takes the answer for proof that this disk works, when it hands over or changes
        // the membership. openraft waits only for the entry that the heartbeat names.
        let is_synced = || core.log_store.durable().index() >= end.min(log_end());
        if matches!(answer, Ok(Ok(_))) {
            let _ = core
                .raft
                .watch_log_progress()
                .wait_until(|_| is_synced())
                .await;
        }
        answer.map_err(|error| error.to_string())
    };
    // Behind a disk that hangs, heartbeats that the leader has given up on would pile up.
    let patience = core.config.election_timeout * DISK_PATIENCE_TIMEOUTS;
    let answer = timeout(patience, answer).await;
    answer.map_err(|_| "the disk did not answer")?
}

/// Gives openraft a commit index, without waiting for its answer. If its queue is full, the next
/// append or heartbeat brings the commit.
fn tell<S: StateMachine>(core: &Core<S>, request: AppendRequest) {
    let request = without_commit_if_paused(core, request);
    let _ = unconstrained(core.raft.append_entries(request)).now_or_never();
}

/// openraft queues a command for apply each time that more is committed. While apply waits for
/// the disk, that queue would grow and at last stop the core; a later request brings the commit.
fn without_commit_if_paused<S: StateMachine>(
    core: &Core<S>,
    mut request: AppendRequest,
) -> AppendRequest {
    if core.shared.is_apply_paused.load(Ordering::Relaxed) {
        request.leader_commit = None;
    }
    request
}

/// Election timeouts for which a heartbeat waits for the disk.
const DISK_PATIENCE_TIMEOUTS: u32 = 2;
