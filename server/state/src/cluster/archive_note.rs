//! Stores the leader's notes about the archive in the replicated state.
//!
//! They travel like time marks, as attributes under ids that no member has. Every release stores
//! those alike, so they need no finalized upgrade. A note about another timeline counts as absent.

use quoin_proto::quoinpb::MemberAttributes;
use serde::{Deserialize, Serialize};

use super::Cluster;

const FIRST_ID: u64 = u64::from_be_bytes(*b"archiv\0\0");

/// The slot of the cluster's relation to the archive's owner.
pub const STANDING_SLOT: u64 = 0;
/// The slot of the cluster's timeline before the present one.
pub const PARENT_SLOT: u64 = 4;

/// The cluster's relation to the archive's owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Standing {
    /// No leader has looked since the timeline got its first base.
    #[default]
    Unknown,
    /// An unattended restore takes this cluster's timeline.
    Owner,
    /// It is the owner, but another cluster uploads or has taken its writes over. So a restore
    /// would need an operator.
    Shared,
    /// The archive has another owner, or none.
    Guest,
}

impl Standing {
    /// The note about `timeline`.
    pub fn read(cluster: &Cluster, timeline: &str) -> Self {
        let json = read(cluster, STANDING_SLOT, timeline).unwrap_or_default();
        serde_json::from_str(&json).unwrap_or_default()
    }

    /// Whether the archive names this cluster's timeline as its owner.
    pub fn is_owner(self) -> bool {
        matches!(self, Self::Owner | Self::Shared)
    }
}

/// The JSON in `slot`, if it is about `timeline`.
pub fn read(cluster: &Cluster, slot: u64, timeline: &str) -> Option<String> {
    let stored = cluster.published_name(FIRST_ID + slot)?;
    stored.strip_prefix(timeline).map(str::to_owned)
}

/// Whether the cluster has left an earlier timeline for `timeline`.
pub fn has_parent(cluster: &Cluster, timeline: &str) -> bool {
    read(cluster, PARENT_SLOT, timeline).is_some_and(|it| it.trim() != "null")
}

/// The command that puts `json` into `slot`.
pub fn attributes(slot: u64, timeline: &str, json: &str) -> MemberAttributes {
    MemberAttributes {
        member_id: FIRST_ID + slot,
        name: format!("{timeline} {json}"),
        client_urls: Vec::new(),
    }
}
