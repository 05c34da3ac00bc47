//! What the services stand on.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use quoin_base::stalls::{Part, Stalls};
use quoin_base::telemetry::metrics::{Metrics, OutcomeDurations};
use quoin_proto::{
    etcdserverpb::{AlarmMember, AlarmRequest, AlarmType, alarm_request::AlarmAction},
    quoinpb::command::Request as CommandRequest,
};
use quoin_state::moving::MoveMark;
use quoin_state::{
    apply::Brief,
    cluster::Feature,
    proposal::{Outcome, ProposalError, Reply, RequestStages, Times},
    replica::{CallError, LEADER_RETRY_PAUSE, Replica},
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use crate::service::{
    Call, HeaderSource, LeaseIds, Meter, Observers, SlowLog, leader::calls::LeaderCall,
    notes::Effect, observers::sinks::Observed, status,
};

/// Limits on requests, from the flags.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequestLimits {
    /// `--max-request-bytes`.
    pub(crate) request_bytes_max: usize,
    /// `--max-txn-ops`.
    pub(crate) txn_operations_max: usize,
    /// `--quota-backend-bytes` with its default resolved; `None` for no quota.
    pub(crate) quota_bytes: Option<u64>,
    /// How long a request may wait for a quorum.
    pub(crate) timeout: Duration,
}

/// The parts of a running member that answer requests. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Context {
    pub(crate) replica: Arc<Replica>,
    /// One permit for each snapshot that may be sent to clients at once.
    pub(crate) snapshot_places: Arc<tokio::sync::Semaphore>,
    pub(crate) header: HeaderSource,
    pub(crate) limits: RequestLimits,
    pub(crate) meter: Meter,
    pub(crate) mover: quoin_follow::Mover,
    pub(crate) peers: std::sync::Weak<dyn quoin_raft::transport::Transport>,
    /// What stands still in this member.
    pub(crate) stalls: Stalls,
    pub(crate) lease_ids: Arc<LeaseIds>,
    pub(crate) metrics: Arc<Metrics>,
    /// Says which requests took too long.
    pub(crate) slow: Arc<SlowLog>,
    pub(crate) observers: Arc<Observers>,
    /// Cancelled when the member stops: streams without an end of their own
    /// end then.
    pub(crate) closing: CancellationToken,
    /// False until a member with client ports has caught up after its start.
    pub(crate) serves_clients: Arc<std::sync::atomic::AtomicBool>,
    /// See `bootstrap/managed/rivals`.
    pub(crate) is_outnumbered: Arc<std::sync::atomic::AtomicBool>,
    /// By member id; see `bootstrap/redials`.
    pub(crate) redial_failures: Arc<parking_lot::Mutex<std::collections::BTreeMap<u64, String>>>,
    /// `--root-password-file` is set.
    pub(crate) requires_auth: bool,
}

impl std::ops::Deref for Context {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.replica
    }
}

impl Context {
    /// This member as its observers need it.
    pub(crate) fn observed(&self) -> Observed<'_> {
        Observed {
            observers: &self.observers,
            auth: &self.auth,
            member_id: self.header.member_id,
        }
    }

    /// Waits until a local read is linearizable.
    ///
    /// # Errors
    /// No quorum in time, or leadership moved.
    pub(crate) async fn linearize(&self) -> Result<(), Status> {
        match tokio::time::timeout(self.limits.timeout, self.gate.pass()).await {
            Ok(result) => result.map_err(status::read)?,
            Err(_elapsed) => return Err(status::timed_out()),
        }
        self.check_sound()
    }

    /// Refuses whatever would come from a state that is known to be wrong.
    ///
    /// # Errors
    /// This member is in quarantine.
    pub(crate) fn check_sound(&self) -> Result<(), Status> {
        if self.quarantine.is_active() {
            return Err(status::quarantined(self.quarantine.divergence()));
        }
        Ok(())
    }

    /// Sends a command of this member's own through the log and waits for its outcome here.
    ///
    /// # Errors
    /// See [`quoin_state::proposal::ProposalError`].
    pub(crate) async fn propose(&self, request: CommandRequest) -> Result<Outcome, Status> {
        let result = self.proposer.propose(request).await;
        result.map_err(|error| status::proposal(&error))
    }

    /// Like [`Self::propose`], for a client's command, whose permissions apply checks.
    ///
    /// # Errors
    /// As [`Self::propose`].
    pub(crate) async fn propose_as(
        &self,
        call: &Call,
        request: CommandRequest,
    ) -> Result<Outcome, Status> {
        let answer = (self.proposer).propose_as(call.client(), call.identity(), request);
        let answer = answer.await;
        let result = answer.and_then(|(reply, _times)| Ok(reply?));
        result.map_err(|error| status::proposal(&error))
    }

    /// Sends a client's command through the log and notes how long its client waited,
    /// and at what if that was long. A refusal at apply counts as success.
    /// Source: etcd 3.7.
    ///
    /// # Errors
    /// As [`Self::propose`].
    pub(crate) async fn propose_timed(
        &self,
        call: &Call,
        request: CommandRequest,
        durations: &OutcomeDurations,
    ) -> Result<Outcome, Status> {
        let (started, brief) = (std::time::Instant::now(), Brief::of(&request));
        let timer = durations.timer(started);
        let (result, times) = match self.moving.may_refuse_writes() {
            _ if self.alarms.corrupt() && Box::pin(self.is_still_corrupt()).await => {
                (Err(status::corrupt()), Times::default())
            }
            true => Box::pin(self.write_during_move(call, request)).await,
            false => {
                let (result, times) = flatten(
                    (self.proposer)
                        .propose_as(call.client(), call.identity(), request)
                        .await,
                );
                (result.map_err(|error| status::proposal(&error)), times)
            }
        };
        let unanswered =
            |status: &Status| matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded);
        timer.finish(!result.as_ref().is_err_and(unanswered));
        (self.slow).command(call, &brief, started, result.as_ref(), &times);
        call.note(|notes| {
            notes.effect = result.as_ref().map(Effect::of).unwrap_or_default();
            let stages = RequestStages::of(&times, started, std::time::Instant::now());
            notes.stages = Some((started, stages.list()));
        });
        result
    }

    /// Apply would refuse the write too. But clients' retries would then push the log past a member
    /// that is down, whose state the operator needs to end a tie.
    async fn is_still_corrupt(&self) -> bool {
        // Another member may have acknowledged the disarming.
        self.linearize().await.is_ok() && self.alarms.corrupt()
    }

    /// Refuses what would go over the quota, and raises the alarm.
    ///
    /// # Errors
    /// The database is full.
    pub(crate) async fn check_quota(&self, cost: usize) -> Result<(), Status> {
        let Some(quota) = self.limits.quota_bytes else {
            return Ok(());
        };
        if cost == 0 || self.backend.charged_bytes() + (cost as u64) < quota {
            return Ok(());
        }
        if !self.moving.takes_writes() {
            // The source's quota applies, and an alarm here would stop its changes.
            return Ok(());
        }
        tracing::warn!(
            quota_bytes = quota,
            used_bytes = self.backend.charged_bytes(),
            data_bytes = self.backend.sizes().in_use_bytes,
            "message exceeded backend quota; raising alarm"
        );
        let raise = AlarmRequest {
            action: AlarmAction::Activate as i32,
            member_id: self.header.member_id,
            alarm: AlarmType::Nospace as i32,
        };
        // The client is refused whether or not the alarm could be raised.
        let _ = self.propose(CommandRequest::Alarm(raise)).await;
        Err(status::no_space())
    }

    /// Calls the leader, and looks for it again while it moves.
    ///
    /// # Errors
    /// No leader answered in time.
    pub(crate) async fn ask_leader(&self, call: &LeaderCall) -> Result<Bytes, Status> {
        let deadline = Instant::now() + self.limits.timeout;
        let mut payload = call.encode();
        loop {
            if !self.moving.takes_writes()
                && let Some(reply) = Box::pin(self.ask_source(call)).await?
            {
                return Ok(reply);
            }
            let attempt = self.node.request_leader(payload.clone());
            match tokio::time::timeout_at(deadline, attempt).await {
                Ok(Ok(reply)) => return Ok(reply),
                Ok(Err(error)) => {
                    tracing::debug!(%error, "call to the leader failed; trying again");
                }
                Err(_elapsed) => return Err(unanswered(call, self.has_leader())),
            }
            if Instant::now() + LEADER_RETRY_PAUSE >= deadline {
                return Err(unanswered(call, self.has_leader()));
            }
            tokio::time::sleep(LEADER_RETRY_PAUSE).await;
            payload = call.repeated().encode();
        }
    }

    /// The status of a failed call to the leader that changes nothing.
    pub(crate) fn failed_call(&self, error: CallError) -> Status {
        match error {
            CallError::Unanswered => unanswered(&LeaderCall::Digests, self.has_leader()),
            CallError::Malformed(reason) => status::malformed_answer(reason.to_owned()),
        }
    }

    /// Waits until this member has removed what compaction at `revision`
    /// left behind, for as long as the client does.
    ///
    /// # Errors
    /// The member stops.
    pub(crate) async fn compacted_physically(&self, revision: i64) -> Result<(), Status> {
        // The removal waits for the end of a rollback window, which no client would outlast.
        let is_held = |mark: &MoveMark| mark.has_way_back() && mark.mirrored_revision < revision;
        tokio::select! {
            () = self.compaction.finished(revision) => Ok(()),
            () = self.moving.wait_for(is_held) => Ok(()),
            () = self.closing.cancelled() => Err(status::stopped()),
        }
    }

    /// This member knows a leader.
    pub(crate) fn has_leader(&self) -> bool {
        // A watcher that requires a leader would otherwise wait for ever.
        self.leader.borrow().leader.is_some() && !self.stalls.is_hung(Part::Apply)
    }

    /// A header with the current revision.
    pub(crate) fn current_header(&self) -> quoin_proto::etcdserverpb::ResponseHeader {
        self.header.with_revision(self.store.revision())
    }

    /// Succeeds if every member can apply commands that use `feature`.
    ///
    /// # Errors
    /// The read barrier fails, or the status names the members to upgrade.
    pub(crate) async fn require_feature(&self, feature: Feature) -> Result<(), Status> {
        self.linearize().await?;
        self.require(feature)
            .map_err(|members| status::members_outdated(feature, &members))
    }

    /// Active alarms in words.
    pub(crate) fn alarm_texts(&self) -> Vec<String> {
        let alarms: Vec<AlarmMember> = self.alarms.list(AlarmType::None as i32);
        alarms.iter().map(quoin_state::alarm::describe).collect()
    }

    /// An id for a lease whose client left the choice to us.
    pub(crate) fn new_lease_id(&self) -> i64 {
        self.lease_ids.next_id()
    }
}

/// What to say of a call that no leader has answered in time. Clients take "no leader" for
/// "certainly not done" and ask for it again, so a change of the members is never answered
/// with that: there was a leader when it was sent, and that one may have made it.
fn unanswered(call: &LeaderCall, has_leader: bool) -> Status {
    if has_leader || matches!(call, LeaderCall::Reconfigure(_)) {
        status::timed_out()
    } else {
        status::no_leader()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::leader::reconfigure_call::ReconfigureCall;
    use quoin_state::cluster::Reconfiguration;

    #[test]
    fn a_change_that_a_lost_leader_may_have_made_is_not_called_undone() {
        let change = LeaderCall::Reconfigure(ReconfigureCall {
            change: Reconfiguration::Remove(7),
            is_repeated: false,
        });
        for (call, has_leader, said) in [
            (&change, false, status::timed_out()),
            (&change, true, status::timed_out()),
            (&LeaderCall::Digests, false, status::no_leader()),
            (&LeaderCall::Digests, true, status::timed_out()),
        ] {
            assert_eq!(unanswered(call, has_leader).message(), said.message());
        }
    }
}

/// A proposal's outcome, whether apply or the proposer refused it.
pub(super) fn flatten(
    answer: Result<(Reply, Times), ProposalError>,
) -> (Result<Outcome, ProposalError>, Times) {
    match answer {
        Ok((reply, times)) => (reply.map_err(ProposalError::Apply), times),
        Err(error) => (Err(error), None),
    }
}
