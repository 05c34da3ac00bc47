//! Grants and revokes the leases that the replay needs in etcd. None of this makes a revision.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::join_all;
use prost::Message;
use quoin_proto::etcdserverpb as pb;
use quoin_state::apply::PLACEHOLDER_TTL;
use tokio::time::Instant;
use tonic::Code;

use super::{backlog::Revision, mirror::Mirror, writes::Writes};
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
        let mut missing = Vec::from_iter(wanted.keys().copied());
        missing.retain(|id| self.renewals.ttl(*id).is_none());
        let mut writes = Writes::new(&self.guarding.session, etcd, path::GRANT);
        for (ids, later_count) in chunks(etcd, &missing) {
            self.unfence(etcd).await?;
            let (calls, sent) = (writes.confirm(ids.len()).await?, Instant::now());
            let request = |&id| pb::LeaseGrantRequest {
                id,
                ttl: wanted[&id],
            };
            let messages = ids.iter().map(|id| request(id).encode_to_vec().into());
            let replies = writes.send(calls, messages.collect(), later_count).await;
            let noted = (ids.iter().zip(replies))
                .map(|(id, reply)| self.note_grant(request(id), sent, reply));
            self.end_chunk(noted.collect())?;
        }
        Ok(())
    }

    fn note_grant(
        &self,
        pb::LeaseGrantRequest { id, ttl }: pb::LeaseGrantRequest,
        sent: Instant,
        reply: Result<Bytes>,
    ) -> Result<()> {
        match reply {
            Err(error) if error.says("lease already exists") => self.renewals.insert(id, ttl, None),
            reply => {
                let granted = pb::LeaseGrantResponse::decode(reply?)?.ttl;
                if granted > ttl {
                    *self.renewals.least_ttl.lock() = granted;
                }
                self.renewals.insert(id, granted, Some(sent));
            }
        }
        Ok(())
    }

    /// Revokes those of `ids` that have no key in etcd.
    async fn revoke_unused(&mut self, etcd: &Connection, ids: Vec<i64>) -> Result<()> {
        let renewals = self.renewals;
        let mut writes = Writes::new(&self.guarding.session, etcd, path::REVOKE);
        for (ids, later_count) in chunks(etcd, &ids) {
            self.unfence(etcd).await?;
            let look_up = async |&id| -> Result<pb::LeaseTimeToLiveResponse> {
                let request = pb::LeaseTimeToLiveRequest { id, keys: true };
                etcd.call(path::TIME_TO_LIVE, &request).await
            };
            let found = join_all(ids.iter().map(look_up)).await;
            let mut unused = Vec::new();
            for (&id, lease) in ids.iter().zip(found) {
                let lease = lease?;
                unused.extend(lease.keys.is_empty().then_some((id, lease.granted_ttl)));
            }
            if unused.is_empty() {
                continue;
            }
            let (calls, mut messages) = (writes.confirm(unused.len()).await?, Vec::new());
            for &(id, _) in &unused {
                renewals.remove(id);
                messages.push(pb::LeaseRevokeRequest { id }.encode_to_vec().into());
            }
            let replies = writes.send(calls, messages, later_count).await;
            let noted = unused
                .into_iter()
                .zip(replies)
                .map(|((id, ttl), reply)| match reply {
                    Err(error) if error.code() != Some(Code::NotFound) => {
                        renewals.insert(id, ttl, None);
                        Err(error)
                    }
                    _ => Ok(()),
                });
            self.end_chunk(noted.collect())?;
        }
        Ok(())
    }

    /// Takes all `outcomes` at once, so that a failure hides no later call's from `renewals`.
    fn end_chunk(&self, outcomes: Vec<Result<()>>) -> Result<()> {
        outcomes.into_iter().collect::<Result<()>>()?;
        *self.guarding.leases_written_at.lock() = Some(Instant::now());
        Ok(())
    }
}

/// The leases that are written at a time, and how many of the next ones to prepare meanwhile.
fn chunks<'a>(
    etcd: &Connection,
    ids: &'a [i64],
) -> impl Iterator<Item = (&'a [i64], usize)> + use<'a> {
    let count = concurrency(etcd);
    // The replay may hold a prepared batch too.
    let ahead_max = count.min(etcd.ahead_max(2 * count));
    let later = move |at: usize| ids.len().saturating_sub((at + 1) * count).min(ahead_max);
    (ids.chunks(count).enumerate()).map(move |(at, some)| (some, later(at)))
}
