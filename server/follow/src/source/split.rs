//! Notices that the endpoints in `--follow` are two clusters with one cluster id.
//!
//! That happens when one member is started with `--force-new-cluster` and the others return. Both
//! halves then make the same revision numbers, and a fence stops only one of them.

use std::time::Duration;

use quoin_proto::etcdserverpb::StatusResponse;
use tokio::time::Instant;

use super::{calls::path, connection::Connection};
use crate::error::{Error, Result};

/// A proof outlasts a redial that meets an election in one half.
const MEMORY: Duration = Duration::from_secs(8);

/// Two endpoints that were last proven to be two clusters, and when.
#[derive(Debug, Default)]
pub(super) struct Proof(parking_lot::Mutex<Option<(String, Instant)>>);

impl Proof {
    /// Whether there was a proof, however old, that no check has withdrawn.
    pub(super) fn is_held(&self) -> bool {
        self.0.lock().is_some()
    }

    pub(super) async fn update(&self, members: Vec<&Connection>) {
        if let Some(endpoints) = find(members).await {
            *self.0.lock() = Some((endpoints, Instant::now()));
        }
        self.0.lock().take_if(|it| it.1.elapsed() >= MEMORY);
    }

    pub(super) fn refuse_if_recent(&self) -> Result<()> {
        match &*self.0.lock() {
            Some((endpoints, at)) if at.elapsed() < MEMORY => {
                Err(Error::SplitSource(endpoints.clone()))
            }
            _ => Ok(()),
        }
    }
}

/// Names two `members` that are proven to be apart. Makes no call for distinct members that have
/// named one leader.
async fn find(members: Vec<&Connection>) -> Option<String> {
    let mut led = Vec::from_iter(members.into_iter().filter(|it| it.leader_id != 0));
    led.sort_by_key(|it| it.position);
    for (at, one) in led.iter().enumerate() {
        for other in &led[at + 1..] {
            if one.source.cluster_id == other.source.cluster_id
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

async fn are_apart(one: &Connection, other: &Connection) -> Result<bool> {
    if one.leader_id != other.leader_id {
        return have_two_leaders(one, other).await;
    }
    // `likeness` tells which of etcd's endpoints is the clone, so that the other stays in use.
    let is_judged = one.is_etcd() && other.is_etcd();
    Ok(one.member_id == other.member_id && !is_judged && are_clones(one, other).await?)
}

/// The term, the applied index and the revision of one process only grow.
async fn are_clones(one: &Connection, other: &Connection) -> Result<bool> {
    let mut seen = Vec::new();
    for member in [one, other, one] {
        let status: StatusResponse = member.call(path::STATUS, &()).await?;
        let header = status.header.unwrap_or_default();
        // A proxy may pass each call to another member.
        if header.member_id != one.member_id {
            return Ok(false);
        }
        seen.push([
            status.raft_term,
            status.raft_applied_index,
            header.revision.unsigned_abs(),
        ]);
    }
    Ok((0..3).any(|figure| !seen.is_sorted_by_key(|it| it[figure])))
}

/// In one cluster, no other leader has a quorum between two moments at which the same one has it.
async fn have_two_leaders(one: &Connection, other: &Connection) -> Result<bool> {
    let before = one.confirmed_status().await?;
    let between = other.confirmed_status().await?.leader;
    if before.leader == 0 || [0, before.leader].contains(&between) {
        return Ok(false);
    }
    let after = one.confirmed_status().await?;
    Ok((after.leader, after.raft_term) == (before.leader, before.raft_term))
}
