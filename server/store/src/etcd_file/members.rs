//! Reads the members, release and Raft position that an etcd database records.
//!
//! Its list of members can be out of date; `membership` derives Raft's.

use quoin_proto::etcdserverpb::Member;
use serde::Deserialize;

use super::file::Walk;
use super::layout::{CLUSTER, CLUSTER_VERSION, CONF_STATE, MEMBERS};
use super::log::EtcdLog;
use super::raft_snapshot::ConfState;
use super::{EtcdFile, ImportError};
use crate::backend::Applied;

/// The rows of a database that describe its cluster.
#[derive(Debug)]
pub struct Description {
    /// The last entry that the database holds; its term is 0 before etcd 3.5.
    pub position: Applied,
    /// The bucket `members`.
    pub members: Vec<Member>,
    pub(super) release: Option<(u32, u32)>,
    /// Raft's membership after the last change that etcd 3.5 or later applied to this file.
    pub(super) conf_state: Option<ConfState>,
}

impl Description {
    /// Reads the description from a database.
    pub fn of(file: &EtcdFile) -> Result<Self, ImportError> {
        let (release, mut conf_state) = (release_of(file)?, None);
        file.for_each(file.needed("meta")?, &mut |key, value| {
            // After a downgrade to 3.4 the row stays, and nothing updates it.
            if key == CONF_STATE && release.is_none_or(|release| release >= (3, 5)) {
                conf_state = serde_json::from_slice(value).ok();
            }
            Ok(())
        })?;
        let mut position = file.position()?;
        if release.is_some_and(|release| release < (3, 5)) {
            // The same holds for the row `term`.
            position.term = 0;
        }
        Ok(Self {
            position,
            members: members_of(file)?,
            release,
            conf_state,
        })
    }

    /// A database of an unknown release that ends at `index` and lists one member.
    pub fn made_up(index: u64, member_id: u64) -> Self {
        Self {
            position: Applied { index, term: 0 },
            members: vec![Member {
                id: member_id,
                ..Member::default()
            }],
            release: None,
            conf_state: None,
        }
    }

    /// Whether the members may be unknown to `log`, even if that is the database's own: etcd has
    /// applied nothing yet, or the restore of etcdctl 3.4 has left the old cluster's.
    pub(super) fn may_list_others_than(&self, log: &EtcdLog) -> bool {
        // Only later tools record the voters in the mark of their snapshot.
        let mut old_marks = log.marks_from(1).filter(|it| it.conf_state.is_none());
        let index = self.position.index;
        index == 0 || index == log.founders_count() && old_marks.any(|it| it.index == index)
    }

    pub(super) fn member(&self, id: u64) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }
}

/// The members as of the file's last entry.
fn members_of(file: &EtcdFile) -> Result<Vec<Member>, ImportError> {
    let mut members = Vec::new();
    if let Some(bucket) = file.bucket(MEMBERS) {
        file.for_each(bucket, &mut |key, value| {
            let bad = || Walk::Row(key.to_vec(), "not a member".to_owned());
            let stored = serde_json::from_slice::<StoredMember>(value);
            members.push(stored.map_err(|_| bad())?.into());
            Ok(())
        })?;
    }
    Ok(members)
}

/// Major and minor number of the cluster's version, once the cluster has decided it.
pub fn release_of(file: &EtcdFile) -> Result<Option<(u32, u32)>, ImportError> {
    let mut release = None;
    if let Some(bucket) = file.bucket(CLUSTER) {
        file.for_each(bucket, &mut |key, value| {
            if key == CLUSTER_VERSION {
                let text = String::from_utf8_lossy(value);
                let mut numbers = text.split('.').map(|number| number.parse().ok());
                release = numbers.next().flatten().zip(numbers.next().flatten());
            }
            Ok(())
        })?;
    }
    Ok(release)
}

/// A name or key from etcd's files for a message: in quotes, escaped, and cut if it is long.
pub(super) fn quoted(text: &str) -> String {
    let shown: String = text.chars().take(QUOTED_CHARACTERS_MAX).collect();
    let rest = if shown.len() < text.len() { "..." } else { "" };
    format!("{shown:?}{rest}")
}

/// A member as etcd encodes it in its database and its log, and in parts in its v2 store.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct StoredMember {
    id: u64,
    pub(super) name: String,
    #[serde(rename = "peerURLs")]
    pub(super) peer_urls: Option<Vec<String>>,
    #[serde(rename = "isLearner")]
    is_learner: bool,
    /// In the log: the change gives a learner its vote.
    #[serde(rename = "isPromote")]
    pub(super) is_promotion: bool,
}

impl From<StoredMember> for Member {
    fn from(stored: StoredMember) -> Self {
        Self {
            id: stored.id,
            name: stored.name,
            peer_urls: stored.peer_urls.unwrap_or_default(),
            is_learner: stored.is_learner,
            ..Self::default()
        }
    }
}

const QUOTED_CHARACTERS_MAX: usize = 100;
