//! Grants and revokes the leases that the replay needs in etcd. None of this makes a revision.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use quoin_proto::etcdserverpb as pb;
use quoin_state::apply::PLACEHOLDER_TTL;
use tokio::time::Instant;
use tonic::Code;

use super::{backlog::Revision, mirror::Mirror, writes};
use crate::error::Result;
use crate::source::{Connection, path};

/// Calls in flight.
const CONCURRENCY: usize = 32;
/// The leases that a long replay may add, beyond twice those that its last sweep left.
const SWEEP_SLACK_COUNT: usize = 1000;

/// The leases that are granted or revoked at a time.
pub(super) fn concurrency(etcd: &Connection) -> usize {
    CONCURRENCY.min(etcd.prepared_max())
}

impl Mirror<'_> {
    /// Whether a client has granted the id again, with another TTL than etcd's lease has.
    pub(super) fn has_other_ttl(&self, id: i64) -> bool {
        let both = self
            .renewals
            .ttl(id)
            .zip(self.guarding.session.lessor.ttl(id));
        let least = *self.renewals.least_ttl.lock();
        both.is_some_and(|(theirs, own)| theirs < own || theirs > own.max(least))
    }

    /// Grants the leases of `batch`. The TTL of one that has ended since is unknown.
    pub(super) async fn grant_for(&mut self, etcd: &Connection, batch: &[Revision]) -> Result<()> {
        let lessor = &self.guarding.session.lessor;
        let with_ttl = |id| (id, lessor.ttl(id).unwrap_or(PLACEHOLDER_TTL));
        let ids = batch.iter().flat_map(Revision::leases);
        let wanted = ids.map(with_ttl).collect();
        self.grant_all(etcd, &wanted).await
    }

    /// Gives etcd exactly the `wanted` leases, by id and TTL. They must be those at
    /// `self.revision`.
    pub(super) async fn set_leases(
        &mut self,
        etcd: &Connection,
        wanted: &BTreeMap<i64, i64>,
    ) -> Result<()> {
        let mut ended = self.renewals.ids();
        ended.retain(|id| !wanted.contains_key(id));
        self.revoke_unused(etcd, ended).await?;
        self.grant_all(etcd, wanted).await
    }

    /// Revokes the leases that have ended here, before there are too many to renew.
    pub(super) async fn sweep_leases(&mut self, etcd: &Connection) -> Result<()> {
        let mut ids = self.renewals.ids();
        if ids.len() > 2 * self.swept_leases_count + SWEEP_SLACK_COUNT {
            ids.retain(|id| self.guarding.session.lessor.ttl(*id).is_none());
            self.revoke_unused(etcd, ids).await?;
            self.swept_leases_count = self.renewals.ids().len();
        }
        Ok(())
    }

    async fn grant_all(&mut self, etcd: &Connection, wanted: &BTreeMap<i64, i64>) -> Result<()> {
        let stale = wanted.keys().copied().filter(|id| self.has_other_ttl(*id));
        self.revoke_unused(etcd, stale.collect()).await?;
        let (session, renewals) = (&self.guarding.session, self.renewals);
        let mut missing = BTreeSet::from_iter(wanted.keys().copied());
        missing.retain(|id| renewals.ttl(*id).is_none());
        let grant = |id| async move {
            let (ttl, sent) = (wanted[&id], Instant::now());
            let request = pb::LeaseGrantRequest { id, ttl };
            let reply: Result<pb::LeaseGrantResponse> =
                writes::call(session, etcd, path::GRANT, &request).await;
            match reply {
                Err(error) if error.says("lease already exists") => renewals.insert(id, ttl, None),
                reply => {
                    let granted = reply?.ttl;
                    if granted > ttl {
                        *renewals.least_ttl.lock() = granted;
                    }
                    renewals.insert(id, granted, Some(sent));
                }
            }
            Ok(())
        };
        self.for_each(etcd, Vec::from_iter(missing), grant).await
    }

    /// Revokes those of `ids` that have no key in etcd.
    async fn revoke_unused(&mut self, etcd: &Connection, ids: Vec<i64>) -> Result<()> {
        let (session, renewals) = (&self.guarding.session, self.renewals);
        let revoke = |id| async move {
            let request = pb::LeaseTimeToLiveRequest { id, keys: true };
            let lease: pb::LeaseTimeToLiveResponse =
                etcd.call(path::TIME_TO_LIVE, &request).await?;
            if !lease.keys.is_empty() {
                return Ok(());
            }
            renewals.remove(id);
            match writes::call(session, etcd, path::REVOKE, &pb::LeaseRevokeRequest { id }).await {
                Err(error) if error.code() == Some(Code::NotFound) => Ok(()),
                revoked => revoked.inspect_err(|_| renewals.insert(id, lease.granted_ttl, None)),
            }
        };
        self.for_each(etcd, ids, revoke).await
    }

    /// Lets every call that has begun end, so that `renewals` learns of its outcome.
    async fn for_each<F: Future<Output = Result<()>>>(
        &mut self,
        etcd: &Connection,
        ids: Vec<i64>,
        write: impl Fn(i64) -> F,
    ) -> Result<()> {
        for some in ids.chunks(concurrency(etcd)) {
            self.unfence(etcd).await?;
            let results = join_all(some.iter().copied().map(&write)).await;
            results.into_iter().collect::<Result<()>>()?;
            *self.guarding.leases_written_at.lock() = Some(Instant::now());
        }
        Ok(())
    }
}
