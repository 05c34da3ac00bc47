//! Stores the leader's notes about the archive in the replicated state.
//!
//! They travel like time marks, as attributes under ids that no member has. Every release stores
//! those alike, so they need no finalized upgrade. A note about another timeline counts as absent.

use quoin_proto::quoinpb::MemberAttributes;

use super::Cluster;

const FIRST_ID: u64 = u64::from_be_bytes(*b"archiv\0\0");

/// The slot of the cluster's relation to the archive's owner.
pub const STANDING_SLOT: u64 = 0;
/// The slot of the cluster's timeline before the present one.
pub const PARENT_SLOT: u64 = 4;

/// The JSON in `slot`, if it is about `timeline`.
pub fn read(cluster: &Cluster, slot: u64, timeline: &str) -> Option<String> {
    let stored = cluster.published_name(FIRST_ID + slot)?;
    stored.strip_prefix(timeline).map(str::to_owned)
}

/// Whether the cluster has left an earlier timeline for `timeline`.
pub fn has_parent(cluster: &Cluster, timeline: &str) -> bool {
    read(cluster, PARENT_SLOT, timeline).is_some_and(|it| it.trim() != "null")
}

/// Whether the leader has found that `timeline` does not own the archive.
pub fn is_guest(cluster: &Cluster, timeline: &str) -> bool {
    read(cluster, STANDING_SLOT, timeline).is_some_and(|it| it.trim() == r#""guest""#)
}

/// The command that puts `json` into `slot`.
pub fn attributes(slot: u64, timeline: &str, json: &str) -> MemberAttributes {
    MemberAttributes {
        member_id: FIRST_ID + slot,
        name: format!("{timeline} {json}"),
        client_urls: Vec::new(),
    }
}
