//! Forwards calls on leases, and commits what a client learns of a lease before it does.
//!
//! etcd's watch shows no leases, and a promotion may come before the leader's next poll.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::future::join_all;
use prost::Message;
use quoin_proto::quoinpb::{LeaseRecord, command::Request};
use quoin_proto::{etcdserverpb as pb, quoinapipb::MovePhase};
use quoin_state::moving::MoveStep;
use quoin_state::proposal::{ApplyError, ProposalError};
use tokio::time::{sleep, timeout_at};

use super::{ATTEMPT_TIMEOUT, Access, Forwarder, RETRY_PAUSE, Result};
use crate::source::{Connection, path};
use crate::{error::Refusal, question::Question};

impl Forwarder {
    /// Renews a lease in etcd, and returns the encoded reply. `None`: this cluster keeps the time.
    ///
    /// # Errors
    /// As [`Self::linearize`].
    pub async fn keep_alive(&self, request: &pb::LeaseKeepAliveRequest) -> Result<Option<Bytes>> {
        let ttl = |reply: pb::LeaseKeepAliveResponse| reply.ttl;
        self.ask_lease(path::KEEP_ALIVE, request, request.id, ttl)
            .await
    }

    /// Like [`Self::keep_alive`], for LeaseTimeToLive.
    ///
    /// # Errors
    /// As [`Self::linearize`].
    pub async fn time_to_live(
        &self,
        request: &pb::LeaseTimeToLiveRequest,
    ) -> Result<Option<Bytes>> {
        let ttl = |reply: pb::LeaseTimeToLiveResponse| reply.granted_ttl;
        self.ask_lease(path::TIME_TO_LIVE, request, request.id, ttl)
            .await
    }

    /// etcd's leases. `None`: this member's list applies.
    ///
    /// # Errors
    /// As [`Self::linearize`].
    pub async fn lease_ids(&self) -> Result<Option<Vec<i64>>> {
        let mark = self.local.mark();
        if !(mark.follows() && mark.is_of_etcd()) {
            return Ok(None);
        }
        let list = self
            .ask(path::LEASES, Bytes::new())
            .await?
            .map(pb::LeaseLeasesResponse::decode);
        let list = list.transpose().map_err(|_| Refusal::Unreachable)?;
        Ok(list.map(|list| list.leases.iter().map(|lease| lease.id).collect()))
    }

    /// Commits the TTL in etcd's reply before a client learns it, so that a promotion honours it. A
    /// client of etcd may have granted the lease `id` since the leader's last poll.
    async fn ask_lease<R: Message + Default>(
        &self,
        path: &'static str,
        request: &impl Message,
        id: i64,
        ttl_of: impl FnOnce(R) -> i64,
    ) -> Result<Option<Bytes>> {
        let deadline = self.deadline();
        let Some(reply) = self.ask(path, request.encode_to_vec().into()).await? else {
            return Ok(None);
        };
        let ttl = ttl_of(R::decode(reply.clone()).map_err(|_| Refusal::Unreachable)?);
        let is_known = || ttl <= 0 || self.local.lessor.ttl(id) == Some(ttl);
        let noted = tokio::select! {
            biased;
            // One copy serves all calls that wait for this lease.
            () = self.local.applied.wait_until(is_known) => return Ok(Some(reply)),
            noted = timeout_at(deadline, self.note_grant(id, ttl)) => noted,
        };
        match noted {
            Ok(Ok(())) => Ok(Some(reply)),
            // This cluster has opened without the lease, and answers for it now.
            Ok(Err(ProposalError::Apply(ApplyError::LeaseNotFound)))
                if self.local.mark().takes_writes() =>
            {
                Ok(None)
            }
            _ => Err(Refusal::Unreachable),
        }
    }

    async fn ask(&self, path: &'static str, message: Bytes) -> Result<Option<Bytes>> {
        let deadline = self.deadline();
        while let Some((mark, etcd)) = self.connect(Access::Lease, deadline).await? {
            tokio::select! {
                biased;
                () = self.local.moving.wait_for(|now| now.cuts_count != mark.cuts_count) => {}
                reply = etcd.call_encoded(path, message.clone(), ATTEMPT_TIMEOUT) => match reply {
                    Ok(reply) => return Ok(Some(reply)),
                    Err(_) => self.pause(&mark, deadline).await?,
                },
            }
        }
        Ok(None)
    }

    /// Keeps a promotion from expiring the keys of `request` early: etcd's watch shows no TTLs. The
    /// keys are here already, so no poll removes their leases. `None` if a TTL stays unknown.
    pub(super) async fn copy_ttls(&self, etcd: &Connection, request: &Request) -> Option<()> {
        let mut leases = BTreeSet::new();
        for key in leased_keys(request) {
            let info = self.local.store.read().key_info(key, 0).ok()?;
            leases.extend(info.map(|it| it.lease).filter(|id| *id != 0));
        }
        // The limit on a transaction's operations bounds these calls.
        let copies = leases.into_iter().map(|id| async move {
            let request = pb::LeaseTimeToLiveRequest { id, keys: false };
            match self.time_to_live(&request).await {
                Ok(Some(_)) => Some(()),
                Ok(None) if !self.local.mark().is_promoted => self.copy_fenced_ttl(etcd, id).await,
                _ => None,
            }
        });
        join_all(copies).await.into_iter().collect()
    }

    /// A cut asks only for new leases, and a client of etcd may have just used the `id` again.
    async fn copy_fenced_ttl(&self, etcd: &Connection, id: i64) -> Option<()> {
        let theirs = etcd.time_to_live(id).await.ok()?.map(|it| it.granted_ttl);
        match theirs.zip(self.local.lessor.ttl(id)) {
            Some((theirs, own)) if theirs > own => self.note_grant(id, theirs).await.ok(),
            _ => Some(()),
        }
    }

    /// Waits until the log has a lease that etcd has granted, or what has become of it since.
    pub(super) async fn note_grant(
        &self,
        id: i64,
        ttl: i64,
    ) -> std::result::Result<(), ProposalError> {
        if self.have_copied(id, true).await {
            return Ok(());
        }
        // After a cut this only raises a TTL. During one, `Open` may still bring the lease.
        self.local
            .moving
            .wait_for(|mark| mark.phase() != MovePhase::Cutting)
            .await;
        let lease = LeaseRecord {
            id,
            ttl,
            remaining_ttl: 0,
        };
        self.local.commit(MoveStep::Granted(lease)).await
    }

    /// The same for a revocation. `None` if a promotion may have kept the lease.
    pub(super) async fn note_revoke(&self, id: i64) -> Option<()> {
        (self.have_copied(id, false).await || !self.local.mark().is_promoted).then_some(())
    }

    /// Has the leader copy a lease. False if the cluster has opened, or the leader is too old.
    async fn have_copied(&self, lease_id: i64, expects_lease: bool) -> bool {
        let question = Question {
            lease_id,
            expects_lease,
            ..Question::default()
        };
        while self.local.mark().follows() {
            match question.ask(&self.local).await {
                Ok(answer) => return answer.has_copied_lease,
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
        false
    }
}

/// The keys that `request` may put with a lease, in either branch of a transaction.
fn leased_keys(request: &Request) -> Vec<&Bytes> {
    fn of_put(put: &pb::PutRequest) -> Vec<&Bytes> {
        Vec::from_iter((put.lease != 0 || put.ignore_lease).then_some(&put.key))
    }
    fn of_txn(txn: &pb::TxnRequest) -> Vec<&Bytes> {
        let operations = txn.success.iter().chain(&txn.failure);
        Vec::from_iter(operations.flat_map(|it| match &it.request {
            Some(pb::request_op::Request::RequestPut(put)) => of_put(put),
            Some(pb::request_op::Request::RequestTxn(nested)) => of_txn(nested),
            _ => Vec::new(),
        }))
    }
    match request {
        Request::Put(put) => of_put(put),
        Request::Txn(txn) => of_txn(txn),
        _ => Vec::new(),
    }
}
