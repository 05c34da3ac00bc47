//! What members ask of the leader outside the log: lease renewal, the remaining
//! time of a lease, changes of the membership, and its recent digests.
//!
//! Only the leader runs expiry timers, and only it can change the membership. A
//! call is one kind byte and what the kind needs; of leases, call and reply are
//! protobuf messages.

use std::{
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::{Buf, Bytes, BytesMut};
use prost::Message;
use quoin_base::telemetry::metrics::Metrics;
use quoin_proto::{
    etcdserverpb::{
        LeaseCheckpoint, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseTimeToLiveRequest,
        LeaseTimeToLiveResponse, Member,
    },
    quoinpb::{LeaseCheckpoints, command::Request},
};
use quoin_raft::Leadership;
use quoin_state::moving::Moving;
use quoin_state::{
    agreement::{Agreement, Quarantine},
    cluster::Reconfiguration,
    lease::{Lessor, RenewError},
    proposal::{Proposer, ReadError, ReadGate},
    replica::{Replica, Tag},
};
use tokio::{
    sync::watch,
    time::{error::Elapsed, timeout},
};

use super::reconfigure_call::{ReconfigureCall, Reconfigured, encode_answer};
use crate::service::{
    Reconfigurer,
    offload::beside::{self, Lane},
    status,
};

/// How long a renewal waits until entries are applied: little beside the shortest lease.
const APPLY_PATIENCE: Duration = Duration::from_millis(200);

/// Answered with this error, a caller should look for the leader again.
pub(crate) const NOT_PRIMARY: &str = "not a primary lessor";

/// One call to the leader.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum LeaderCall {
    /// Renew a lease.
    KeepAlive(LeaseKeepAliveRequest),
    /// Ask for the remaining time of a lease.
    TimeToLive(LeaseTimeToLiveRequest),
    /// Change the membership.
    Reconfigure(ReconfigureCall),
    /// Add an empty managed member, in place of its former self.
    Admit(Member),
    /// Tell the recent digests of the state.
    Digests,
    /// Tell the hash of everything stored as of this entry: 16 bytes, or none.
    Hash(u64),
}

impl LeaderCall {
    /// The bytes sent to the leader.
    pub(crate) fn encode(&self) -> Bytes {
        match self {
            Self::KeepAlive(request) => Tag::KeepAlive.call(&request.encode_to_vec()),
            Self::TimeToLive(request) => Tag::TimeToLive.call(&request.encode_to_vec()),
            Self::Reconfigure(call) => {
                let mut body = BytesMut::new();
                call.encode(&mut body);
                Tag::Reconfigure.call(&body)
            }
            Self::Admit(applicant) => Tag::Admit.call(&applicant.encode_to_vec()),
            Self::Digests => Tag::Digests.call(&[]),
            Self::Hash(index) => Tag::Hash.call(&index.to_le_bytes()),
        }
    }

    /// The same call, made again after its answer was lost.
    pub(crate) fn repeated(&self) -> Self {
        let mut call = self.clone();
        if let Self::Reconfigure(call) = &mut call {
            call.is_repeated = true;
        }
        call
    }

    pub(crate) fn decode(mut payload: Bytes) -> Result<Self, String> {
        if payload.is_empty() {
            return Err("empty call to the leader".to_owned());
        }
        let kind = payload.split_to(1);
        let malformed =
            |error: prost::DecodeError| format!("malformed call to the leader: {error}");
        match Tag::of(&kind) {
            Some(Tag::KeepAlive) => LeaseKeepAliveRequest::decode(payload)
                .map(Self::KeepAlive)
                .map_err(malformed),
            Some(Tag::TimeToLive) => LeaseTimeToLiveRequest::decode(payload)
                .map(Self::TimeToLive)
                .map_err(malformed),
            Some(Tag::Admit) => Member::decode(payload).map(Self::Admit).map_err(malformed),
            Some(Tag::Digests) if payload.is_empty() => Ok(Self::Digests),
            Some(Tag::Hash) => match payload.try_get_u64_le() {
                Ok(index) => Ok(Self::Hash(index)),
                Err(_short) => Err("malformed call to the leader: no index".to_owned()),
            },
            Some(Tag::Reconfigure) => ReconfigureCall::decode(payload).map(Self::Reconfigure),
            other => Err(format!("call to the leader is of unknown kind {other:?}")),
        }
    }
}

/// Answers calls on the leader.
#[derive(Debug, Clone)]
pub(crate) struct LeaderCalls {
    lessor: Lessor,
    /// `None` in tests without Raft.
    reconfigurer: Option<Reconfigurer>,
    agreement: Agreement,
    quarantine: Quarantine,
    metrics: Arc<Metrics>,
    gate: ReadGate,
    /// Proves the leadership alone.
    leadership_gate: ReadGate,
    leadership: watch::Receiver<Leadership>,
    proposer: Proposer,
    moving: Moving,
}

impl LeaderCalls {
    pub(crate) fn new(
        replica: &Replica,
        reconfigurer: Reconfigurer,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self {
            lessor: replica.lessor.clone(),
            reconfigurer: Some(reconfigurer),
            agreement: replica.agreement.clone(),
            quarantine: replica.quarantine.clone(),
            metrics,
            gate: replica.gate.clone(),
            leadership_gate: replica.gate.of_leadership(),
            leadership: replica.node.watch_leader(),
            proposer: replica.proposer.clone(),
            moving: replica.moving.clone(),
        }
    }

    /// The term in which this member leads.
    fn term(&self) -> Result<u64, String> {
        let now = *self.leadership.borrow();
        now.is_leader
            .then_some(now.term)
            .ok_or_else(|| NOT_PRIMARY.to_owned())
    }

    /// Lets the log know that the lease has all its time again.
    async fn clear_checkpoint(&self, id: i64, term: u64) -> Result<(), String> {
        let checkpoints = vec![LeaseCheckpoint {
            id,
            remaining_ttl: 0,
        }];
        let request = Request::LeaseCheckpoint(LeaseCheckpoints { checkpoints, term });
        let cleared = self.proposer.propose(request).await;
        cleared.map_err(|error| error.to_string())?;
        // In an entry of another term it had no effect.
        match self.term()? == term {
            true => Ok(()),
            false => Err(NOT_PRIMARY.to_owned()),
        }
    }

    /// Returns once a quorum has confirmed the leader, and this member has applied what was
    /// committed before. That can take seconds, in which a lease would run out whose client
    /// renews it in time: if it is known here, the leader is enough. Source: etcd 3.7.
    async fn pass(&self, call: &LeaderCall, term: u64) -> Result<Result<(), ReadError>, Elapsed> {
        // As long as a client may wait: a change of the membership must not come back to
        // life with a quorum that was away.
        let limit = self.proposer.timeout();
        let mut passed = pin!(self.gate.pass());
        let LeaderCall::KeepAlive(request) = call else {
            return timeout(limit, passed).await;
        };
        // Renewals are many, and nearly all end here: with one timer, and without a look
        // at the leases. Those of one stream come one after another: if each of them
        // waited, the last ones would be too late.
        if !self.gate.is_late(APPLY_PATIENCE) {
            let soon = timeout(APPLY_PATIENCE, passed.as_mut()).await;
            if soon.is_ok() {
                return soon;
            }
        }
        if self.lessor.leads_in(term) && self.lessor.contains(request.id) {
            // On a long link the first round is only late, and ends before a new one would.
            let confirmed = pin!(self.leadership_gate.pass());
            let first = futures_util::future::select(passed, confirmed);
            Ok(timeout(limit, first).await?.factor_first().0)
        } else {
            timeout(limit, passed).await
        }
    }

    pub(crate) async fn answer(&self, payload: Bytes) -> Result<Bytes, String> {
        let call = LeaderCall::decode(payload)?;
        if self.quarantine.is_active() {
            // On its way out: it must not promise anything from its state.
            return Err(NOT_PRIMARY.to_owned());
        }
        let turn = match (&call, &self.reconfigurer) {
            (LeaderCall::Reconfigure(_) | LeaderCall::Admit(_), Some(reconfigurer)) => {
                Some(reconfigurer.turn().await?)
            }
            _ => None,
        };
        let term = self.term()?;
        // A quorum confirms that this member still leads: a deposed leader
        // must not promise time that its successor does not know of. The gate
        // asks whoever leads, so it must have been this member all along.
        let passed = self.pass(&call, term).await;
        let passed = passed.map_err(|_elapsed| NOT_PRIMARY.to_owned())?;
        passed.map_err(|error| error.to_string())?;
        if self.term()? != term {
            return Err(NOT_PRIMARY.to_owned());
        }
        Ok(match call {
            LeaderCall::KeepAlive(request) => {
                if !self.lessor.leads_in(term) || !self.moving.takes_writes() {
                    // What other leaders revoked meanwhile may not be applied yet.
                    return Err(NOT_PRIMARY.to_owned());
                }
                let (response, clears_checkpoint) = self.keep_alive(&request)?;
                if clears_checkpoint {
                    let clear = self.clear_checkpoint(request.id, term);
                    if !self
                        .lessor
                        .clear_checkpoint(request.id, term, clear)
                        .await?
                    {
                        // The caller asks again, and learns what became of the lease.
                        return Err(NOT_PRIMARY.to_owned());
                    }
                }
                response.encode_to_vec().into()
            }
            LeaderCall::TimeToLive(request) if request.keys => {
                let calls = self.clone();
                let list = move || calls.time_to_live(&request).map(|it| it.encode_to_vec());
                let listed = beside::run(Lane::Walk, list).await;
                listed
                    .map_err(|status| status.message().to_owned())??
                    .into()
            }
            LeaderCall::TimeToLive(request) => self.time_to_live(&request)?.encode_to_vec().into(),
            LeaderCall::Digests => self.agreement.ring().encode(),
            LeaderCall::Hash(index) => {
                let hash = self.agreement.hash_of(index);
                let hash = hash.map(|hash| hash.to_le_bytes().to_vec());
                hash.unwrap_or_default().into()
            }
            LeaderCall::Admit(applicant) => {
                turn.ok_or(NOT_PRIMARY)?.admit(&applicant).await?;
                Bytes::new()
            }
            LeaderCall::Reconfigure(call) => {
                let is_promotion = matches!(call.change, Reconfiguration::Promote(_));
                let answer = turn.ok_or(NOT_PRIMARY)?.reconfigure(call).await?;
                if is_promotion {
                    self.count_promotion(&answer);
                }
                encode_answer(answer)
            }
        })
    }

    /// The leader counts promotions, a refused one by the text of its error. Source: etcd 3.7.
    fn count_promotion(&self, answer: &Reconfigured) {
        let server = &self.metrics.server;
        match answer {
            Ok(_) => server.learner_promote_successes.inc(),
            Err(refusal) => {
                let status = status::reconfiguration(*refusal);
                let failures = &server.learner_promote_failures;
                failures.with_label_values(&[status.message()]).inc();
            }
        }
    }

    /// TTL 0 tells that the lease does not exist. One that ran out and is not
    /// revoked yet is asked for again by the caller, until the outcome is clear.
    /// Beside the response: whether a replicated remaining time is to be cleared.
    fn keep_alive(
        &self,
        request: &LeaseKeepAliveRequest,
    ) -> Result<(LeaseKeepAliveResponse, bool), String> {
        let (ttl, clears_checkpoint) = match self.lessor.renew(request.id, Instant::now()) {
            Ok(renewal) => {
                self.metrics.lease.renewed_total.inc();
                (renewal.ttl, renewal.clears_checkpoint)
            }
            Err(RenewError::NotFound) => (0, false),
            Err(error) => return Err(error.to_string()),
        };
        let response = LeaseKeepAliveResponse {
            header: None,
            id: request.id,
            ttl,
        };
        Ok((response, clears_checkpoint))
    }

    /// TTL -1 tells that the lease does not exist.
    fn time_to_live(
        &self,
        request: &LeaseTimeToLiveRequest,
    ) -> Result<LeaseTimeToLiveResponse, String> {
        let id = request.id;
        match self.lessor.remaining(id, Instant::now()) {
            Ok(left) => {
                // Asked for by members of earlier builds only.
                let keys = if request.keys {
                    self.lessor.keys(id)
                } else {
                    Vec::new()
                };
                let (ttl, granted_ttl) = (left.seconds, left.ttl);
                Ok(LeaseTimeToLiveResponse {
                    header: None,
                    id,
                    ttl,
                    granted_ttl,
                    keys,
                })
            }
            Err(RenewError::NotFound) => Ok(LeaseTimeToLiveResponse {
                id,
                ttl: -1,
                ..Default::default()
            }),
            Err(error) => Err(error.to_string()),
        }
    }
}

#[cfg(test)]
#[path = "calls_tests.rs"]
mod tests;
