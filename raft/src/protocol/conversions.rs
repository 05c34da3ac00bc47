//! Converts openraft's entries and memberships to the types that the server sees.

use std::sync::Arc;

use openraft::entry::RaftEntry;

use super::entry_codec;
use super::types::{Entry, Membership, StoredMembership, Tag, shown};
use crate::member::Member;
use crate::state_machine::{Committed, Payload};

/// `before` is the membership in force so far; an entry that sets another one
/// replaces it.
pub(crate) fn committed(entry: &Entry, before: &mut Arc<Membership>) -> Committed {
    let payload = match entry.body.tag {
        Tag::Blank => Payload::Blank,
        Tag::Normal => Payload::Normal(entry.body.bytes.clone()),
        Tag::Membership => {
            let membership = entry.get_membership().unwrap_or_default();
            let members = members_of(&membership);
            let removed = removed_between(before, &membership);
            *before = Arc::new(membership.clone());
            let stored = StoredMembership::new(Some(entry.log_id), membership);
            Payload::Membership {
                encoded: entry_codec::encode_stored_membership(&stored),
                members,
                removed,
            }
        }
    };
    Committed {
        log_id: shown(&entry.log_id),
        payload,
        stages: entry.body.trace.stages(),
    }
}

/// The members of a membership as the server sees them.
pub(crate) fn members_of(membership: &Membership) -> Vec<Member> {
    let member = |(id, node): (&u64, &super::types::PeerNode)| Member {
        id: *id,
        name: node.name.as_ref().to_owned(),
        peer_urls: node.peer_urls.to_vec(),
        is_learner: is_learner(membership, *id),
    };
    membership.nodes().map(member).collect()
}

/// Members of `before` that `after` does not have.
pub(crate) fn removed_between(before: &Membership, after: &Membership) -> Vec<u64> {
    let ids = before.nodes().map(|(id, _)| *id);
    ids.filter(|id| after.get_node(id).is_none()).collect()
}

/// The member is to stay without a vote.
pub(crate) fn is_learner(membership: &Membership, member: u64) -> bool {
    let mut learners = membership.non_write_voter_ids();
    let is_asked_to = membership
        .get_node(&member)
        .is_some_and(|node| node.is_learner);
    is_asked_to && learners.any(|id| id == member)
}
