//! A member of the cluster, and a change of the membership.

use std::collections::BTreeSet;

/// One member of the cluster as Raft knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// Member id; never reused after a removal.
    pub id: u64,
    /// Human readable name.
    pub name: String,
    /// Addresses peers dial, `http://host:port`; the first that answers wins.
    pub peer_urls: Vec<String>,
    /// True while the member receives the log but has no vote.
    pub is_learner: bool,
}

/// Whether `ids` has a majority of the voters among `members`.
pub fn is_quorum(members: &[Member], ids: &BTreeSet<u64>) -> bool {
    let voters = members.iter().filter(|it| !it.is_learner);
    2 * voters.clone().filter(|it| ids.contains(&it.id)).count() > voters.count()
}

/// A change of the membership; see [`crate::Node::change_membership`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipChange {
    /// Adds a member; as a learner when `is_learner`, else as a learner that
    /// is promoted in the background as soon as it has caught up.
    Add(Member),
    /// Gives a learner a vote; refused while it is far behind.
    Promote(u64),
    /// Removes a member.
    Remove(u64),
    /// Replaces name and addresses of a member.
    Update(Member),
}
