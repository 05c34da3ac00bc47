//! The members and the release of the cluster that an etcd database belongs to.

use quoin_proto::etcdserverpb::Member;
use serde::Deserialize;

use super::file::Walk;
use super::layout::{CLUSTER, CLUSTER_VERSION, MEMBERS};
use super::{EtcdFile, ImportError};

/// The members as of the file's last entry.
pub(crate) fn members_of(file: &EtcdFile) -> Result<Vec<Member>, ImportError> {
    let mut members = Vec::new();
    if let Some(bucket) = file.bucket(MEMBERS) {
        file.for_each(bucket, &mut |key, value| {
            let bad = || Walk::Row(key.to_vec(), "not a member".to_owned());
            members.push(member_from_json(value).ok_or_else(bad)?);
            Ok(())
        })?;
    }
    Ok(members)
}

/// Reads a member as etcd encodes it in its database and in its log.
pub(crate) fn member_from_json(json: &[u8]) -> Option<Member> {
    let stored: StoredMember = serde_json::from_slice(json).ok()?;
    Some(Member {
        id: stored.id,
        name: stored.name,
        peer_urls: stored.peer_urls.unwrap_or_default(),
        is_learner: stored.is_learner,
        ..Member::default()
    })
}

/// Major and minor number of the cluster's version, once the cluster has decided it.
pub(crate) fn release_of(file: &EtcdFile) -> Result<Option<(u32, u32)>, ImportError> {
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

#[derive(Deserialize)]
struct StoredMember {
    id: u64,
    #[serde(default)]
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Option<Vec<String>>,
    #[serde(default, rename = "isLearner")]
    is_learner: bool,
}
