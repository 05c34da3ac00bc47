//! The messages between an empty managed member and its peers (docs/formats/peer_wire.md).

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use quoin_raft::transport::{Transport, enrolment};
use quoin_store::mvcc::change_set::Position;
use serde::{Deserialize, Serialize};

/// Covers DNS, TCP, TLS and the exchange on a long link.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(3);
/// Longest time that a member spends on one admission.
pub(crate) const ADMISSION_TIMEOUT: Duration = Duration::from_secs(10);

/// A request to the process at a peer URL.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Request {
    /// Asks whether it has a cluster. Changes no membership.
    Survey {
        member_id: u64,
        /// The sender founds a cluster if every listed member replies [`Reply::Empty`].
        is_founder: bool,
    },
    /// Asks its leader to add the sender, in place of any member with the sender's URLs.
    Join {
        cluster_id: u64,
        member_id: u64,
        name: String,
        peer_urls: Vec<String>,
        token: String,
    },
}

/// The reply to either request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Reply {
    /// It has no cluster, and will enter one only as `member_id`.
    Empty {
        member_id: u64,
        /// A fingerprint of the flags that founders must share.
        settings: u64,
        /// Its reason to forbid a new cluster.
        veto: Option<String>,
        /// It allows a new cluster only from `--archive`; absent before 0.12.0.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_guarded: bool,
        /// What it would restore; `None` without an archive, or from a release before 0.8.3.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        view: Option<ArchiveView>,
        /// The same between this release and 0.8.2.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        archived: Option<Archived>,
    },
    /// It runs as a member.
    Member {
        cluster_id: u64,
        origin: u64,
        /// The sender's id belongs to the cluster and has never been used.
        has_sender: bool,
        /// The leader that it is in contact with; `None` also from a release before 0.8.0.
        #[serde(default)]
        leader: Option<u64>,
        /// The peers that it refuses, because they have another history or were removed.
        #[serde(default)]
        refused: Vec<u64>,
        /// A fingerprint of the flags with which it would restore; `None` before 0.8.3.
        #[serde(default)]
        restore_flags: Option<u64>,
    },
    /// A reason to ask again later.
    Refused(String),
}

/// An empty member's view of its archive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ArchiveView {
    /// The read has failed, or has not ended yet.
    Unread,
    /// It would start empty.
    Nothing,
    /// It would wait for the operator's choice.
    Disputed,
    /// It runs 0.8.2, and finds timelines in `--archive`.
    Something,
    /// It would restore this.
    History {
        /// It is in `--archive`, not in `--restore-from`.
        is_own: bool,
        timeline: String,
        end: Position,
    },
}

/// The view that 0.8.2 sends and reads. It only keeps a founder from starting empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Archived {
    Unread,
    Ends(BTreeMap<String, i64>),
}

impl Archived {
    pub(crate) fn of(view: &ArchiveView) -> Self {
        match view {
            ArchiveView::Nothing | ArchiveView::History { is_own: false, .. } => {
                Self::Ends(BTreeMap::new())
            }
            _ => Self::Unread,
        }
    }

    pub(crate) fn into_view(self) -> ArchiveView {
        match self {
            Self::Unread => ArchiveView::Unread,
            Self::Ends(ends) if ends.is_empty() => ArchiveView::Nothing,
            Self::Ends(_) => ArchiveView::Something,
        }
    }
}

impl Request {
    pub(crate) fn decode(payload: &[u8]) -> Result<Self, String> {
        serde_json::from_slice(payload).map_err(|error| format!("unknown request: {error}"))
    }

    /// Returns the peer's reply, or a failure to get one as [`Reply::Refused`].
    pub(crate) async fn send(&self, transport: &dyn Transport, url: &str) -> Reply {
        let timeout = match self {
            Self::Survey { .. } => SURVEY_TIMEOUT,
            Self::Join { .. } => SURVEY_TIMEOUT + ADMISSION_TIMEOUT,
        };
        match enrolment::ask(transport, url, encode(self), timeout).await {
            Ok(reply) => serde_json::from_slice(&reply)
                .unwrap_or_else(|error| Reply::Refused(format!("unknown reply: {error}"))),
            Err(error) => Reply::Refused(error.to_string()),
        }
    }
}

pub(crate) fn encode(message: &impl Serialize) -> Bytes {
    let encoded = serde_json::to_vec(message);
    encoded.expect("numbers and strings always encode").into()
}
