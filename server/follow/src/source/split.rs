//! Notices that the endpoints in `--follow` are two clusters with one cluster id.
//!
//! That happens when one member is started with `--force-new-cluster` and the others return. Both
//! halves then make the same revision numbers, and a fence stops only one of them.

use quoin_proto::etcdserverpb::StatusResponse;

use super::{calls::path, connection::Connection};
use crate::error::Result;

/// Names two `members` that are proven to be apart. Makes no call if all have named one leader.
pub(super) async fn find(members: &[Connection]) -> Option<String> {
    let mut led = Vec::from_iter(members.iter().filter(|it| it.leader_id != 0));
    led.sort_by_key(|it| it.position);
    for (at, one) in led.iter().enumerate() {
        for other in &led[at + 1..] {
            if one.source.cluster_id == other.source.cluster_id
                && one.leader_id != other.leader_id
                && matches!(Box::pin(are_apart(one, other)).await, Ok(true))
            {
                return Some(format!("{} and {}", one.endpoint, other.endpoint));
            }
        }
    }
    None
}

impl Connection {
    /// The argument for another connection's [`Self::is_among`].
    pub(crate) async fn kin(&self) -> Result<Vec<u64>> {
        let mut ids = Vec::from_iter(self.members().await?.iter().map(|it| it.id));
        match ids.iter().position(|id| *id == self.member_id) {
            Some(own) => ids.swap(0, own),
            // A proxy may list itself instead of the members.
            None => ids.clear(),
        }
        Ok(ids)
    }

    /// Whether this member and the first of `members`, which lists the rest, list each other. That
    /// tells the halves apart for a caller that reaches only one. True without `members`.
    pub(crate) async fn is_among(&self, members: &[u64]) -> Result<bool> {
        let known = *self.kinship.lock();
        let Some(&first) = members.first().filter(|it| known != (**it, true)) else {
            return Ok(true);
        };
        // Asked in any case, so that a connection to a member that has gone is given up.
        let is_listed = self.members().await?.iter().any(|it| it.id == first);
        let is_among = is_listed && members.contains(&self.member_id);
        if known.1 && !is_among {
            tracing::warn!(
                endpoint = self.endpoint,
                "this member of etcd and the one that the leader follows do not list each other, \
                 so it gets no calls; if that lasts, etcd is split in two"
            );
        }
        *self.kinship.lock() = (first, is_among);
        Ok(is_among)
    }
}

/// In one cluster, no other leader has a quorum between two moments at which the same one has it.
async fn are_apart(one: &Connection, other: &Connection) -> Result<bool> {
    let before = confirmed_leader(one).await?;
    let (between, _) = confirmed_leader(other).await?;
    let differs = before.0 != 0 && between != 0 && between != before.0;
    Ok(differs && confirmed_leader(one).await? == before)
}

/// The leader and the term that `member` knows after a read barrier.
async fn confirmed_leader(member: &Connection) -> Result<(u64, u64)> {
    // A Quoin that takes no writes refuses linearizable reads, but answers this after the barrier.
    if member.is_etcd() || member.call::<()>(path::ANCESTRY, &()).await.is_err() {
        member.read_at(0).await?;
    }
    let status: StatusResponse = member.call(path::STATUS, &()).await?;
    Ok((status.leader, status.raft_term))
}
