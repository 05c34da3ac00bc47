//! Forwards calls on leases, and commits what a client learns of a lease before it does.
//!
//! etcd's watch shows no leases, and a promotion may come before the leader's next poll.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::future::join_all;
use prost::Message;
use quoin_proto::quoinpb::{LeaseRecord, command::Request};
use quoin_proto::{etcdserverpb as pb, quoinapipb::MovePhase};
use quoin_state::moving::{MoveStep, Rows};
use quoin_state::proposal::{ApplyError, ProposalError};
use quoin_state::{apply::PLACEHOLDER_TTL, lease::LeaseRow};
use tokio::time::{timeout, timeout_at};

use super::{ATTEMPT_TIMEOUT, Access, Forwarder, Result};
use crate::{error::Refusal, member::TICK, source::path};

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
        let (deadline, before) = (self.deadline(), self.local.lessor.ttl(id));
        let Some(reply) = self.ask(path, request.encode_to_vec().into()).await? else {
            return Ok(None);
        };
        let ttl = ttl_of(R::decode(reply.clone()).map_err(|_| Refusal::Unreachable)?);
        let is_known =
            |own: Option<i64>| own == Some(ttl) || own > Some(ttl) && own != Some(PLACEHOLDER_TTL);
        // A lease that was known before may have been revoked since etcd answered.
        if ttl <= 0 || is_known(before) || is_known(self.local.lessor.ttl(id)) {
            return Ok(Some(reply));
        }
        match timeout_at(deadline, self.note_grant(id, ttl)).await {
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
    pub(super) async fn copy_ttls(&self, request: &Request) -> Option<()> {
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
                // A cut has copied every TTL, but a promotion could not.
                Ok(None) => (!self.local.mark().is_promoted).then_some(()),
                Err(_) => None,
            }
        });
        join_all(copies).await.into_iter().collect()
    }

    pub(super) async fn note_grant(
        &self,
        id: i64,
        ttl: i64,
    ) -> std::result::Result<(), ProposalError> {
        let local = &self.local;
        let lease = LeaseRecord {
            id,
            ttl,
            remaining_ttl: 0,
        };
        match local.commit(MoveStep::Granted(lease)).await {
            // A cut was under way. Its `Open` has the lease, or `Following` takes it again.
            Err(ProposalError::Apply(ApplyError::LeaseNotFound)) => {
                local
                    .moving
                    .wait_for(|mark| mark.phase() != MovePhase::Cutting)
                    .await;
                local.commit(MoveStep::Granted(lease)).await
            }
            noted => noted,
        }
    }

    /// Removes a lease whose keys are gone here. `None` if a promotion may keep it.
    pub(super) async fn note_revoke(&self, id: i64) -> Option<()> {
        let local = &self.local;
        let removal = MoveStep::Rows(Rows {
            rows: vec![LeaseRow::removal(id).into()],
            compact_revision: None,
        });
        // A cut takes etcd's list, in which another client may have this id again.
        let removed = match local.phase() {
            MovePhase::Following => local.commit(removal).await,
            _ => Err(ApplyError::Superseded.into()),
        };
        match removed {
            Err(ProposalError::Apply(ApplyError::Superseded)) => {
                (!local.mark().is_promoted).then_some(())
            }
            Err(_) => None,
            Ok(()) => {
                // This restores a lease that another client has been granted under the id
                // meanwhile. The revocation stands without etcd's answer.
                let request = pb::LeaseTimeToLiveRequest { id, keys: false };
                let _ = timeout(TICK, self.time_to_live(&request)).await;
                Some(())
            }
        }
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
