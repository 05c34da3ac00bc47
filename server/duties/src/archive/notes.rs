//! The leader's findings about the archive, replicated so that every member reports them and the
//! next leader continues from them.

use quoin_archive::Parent;
use quoin_proto::quoinpb::command::Request;
use quoin_state::cluster::archive_note;
pub(super) use quoin_state::cluster::archive_note::Standing;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{archivist::Archivist, error::Error};

/// A value with a slot of its own, which one task of the leader writes.
pub(super) trait Note: Default + PartialEq + Serialize + DeserializeOwned {
    const SLOT: u64;
}

/// The outcome of the checks that the archive restores.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checked {
    /// The time of the last success, in milliseconds since 1970; 0 before the first.
    pub(super) succeeded_at: i64,
    /// Describes the base, the keys and the URL of the last check.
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

/// The size of the newest base. In whole MiB, so that a small archive commits none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BaseSize(pub(super) u64);

impl Note for BaseSize {
    const SLOT: u64 = 5;
}

impl Note for Standing {
    const SLOT: u64 = archive_note::STANDING_SLOT;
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
    const SLOT: u64 = archive_note::PARENT_SLOT;
}

impl Archivist {
    /// The note as this member has applied it.
    pub(super) fn note<N: Note>(&self, timeline: &str) -> N {
        let json = archive_note::read(&self.cluster, N::SLOT, timeline);
        json.and_then(|it| serde_json::from_str(&it).ok())
            .unwrap_or_default()
    }

    /// Commits `note`, unless it is there already.
    pub(super) async fn publish<N: Note>(&self, timeline: &str, note: &N) -> Result<(), Error> {
        if self.note::<N>(timeline) != *note {
            let json = serde_json::json!(note).to_string();
            let attributes = archive_note::attributes(N::SLOT, timeline, &json);
            self.proposer
                .propose(Request::MemberAttributes(attributes))
                .await?;
        }
        Ok(())
    }
}
