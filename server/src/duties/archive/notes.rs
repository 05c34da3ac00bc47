//! The leader's findings about the archive, replicated so that every member reports them and the
//! next leader continues from them.
//!
//! They travel like time marks, as attributes under ids that no member has. Every release stores
//! those alike, so they need no finalized upgrade. A note about another timeline counts as absent.

use quoin_archive::Parent;
use quoin_proto::quoinpb::{MemberAttributes, command::Request};
use quoin_state::cluster::Cluster;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{error::Error, member::Member};

const FIRST_ID: u64 = u64::from_be_bytes(*b"archiv\0\0");

/// A value with a slot of its own, which one task of the leader writes.
pub(super) trait Note: Default + PartialEq + Serialize + DeserializeOwned {
    const SLOT: u64;
}

/// The cluster's relation to the archive's owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Standing {
    /// No leader has looked since the timeline got its first base.
    #[default]
    Unknown,
    /// An unattended restore takes this cluster's timeline.
    Owner,
    /// It is the owner, but another cluster is uploading, so a restore would need an operator.
    Shared,
    /// The archive has another owner, or none.
    Guest,
}

/// The outcome of the checks that the archive restores.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checked {
    /// The time of the last success, in milliseconds since 1970; 0 before the first.
    pub(super) succeeded_at: i64,
    /// Describes the base and the keys of the last check.
    pub(super) subject: String,
    /// The id of the key with which that leader seals.
    pub(super) key: Option<String>,
    /// The last check failed.
    pub(super) is_failing: bool,
}

/// The retention under which the timeline is written, in milliseconds; `u64::MAX` for ever, and 0
/// until a leader has recorded it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Retention(pub(super) u64);

impl Note for Standing {
    const SLOT: u64 = 0;
}

impl Note for Checked {
    const SLOT: u64 = 1;
}

impl Note for super::ages::Ages {
    const SLOT: u64 = 2;
}

impl Note for Retention {
    const SLOT: u64 = 3;
}

/// The cluster's timeline before this one.
impl Note for Option<Parent> {
    const SLOT: u64 = 4;
}

impl Standing {
    pub(super) fn is_owner(self) -> bool {
        matches!(self, Self::Owner | Self::Shared)
    }
}

/// The id of the cluster's timeline before `timeline`, if it has had one.
pub(crate) fn earlier_timeline(cluster: &Cluster, timeline: &str) -> Option<String> {
    read::<Option<Parent>>(cluster, timeline).map(|it| it.timeline)
}

fn read<N: Note>(cluster: &Cluster, timeline: &str) -> N {
    let stored = cluster.published_name(FIRST_ID + N::SLOT);
    let parse = |text: String| serde_json::from_str(text.strip_prefix(timeline)?).ok();
    stored.and_then(parse).unwrap_or_default()
}

impl Member {
    /// The note as this member has applied it.
    pub(super) fn note<N: Note>(&self, timeline: &str) -> N {
        read(&self.cluster, timeline)
    }

    /// Commits `note`, unless it is there already.
    pub(super) async fn publish<N: Note>(&self, timeline: &str, note: &N) -> Result<(), Error> {
        if self.note::<N>(timeline) != *note {
            let attributes = MemberAttributes {
                member_id: FIRST_ID + N::SLOT,
                name: format!("{timeline} {}", serde_json::json!(note)),
                client_urls: Vec::new(),
            };
            self.proposer
                .propose(Request::MemberAttributes(attributes))
                .await?;
        }
        Ok(())
    }
}
