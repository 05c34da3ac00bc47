//! Tracks which members run a release that has authentication.
//!
//! Older releases must store the same bytes as newer ones while a cluster is upgraded, or the
//! members' digests would differ. So a member announces its support through a command that all
//! releases apply alike: it publishes attributes under the complement of its id. No member has
//! that id, so no member list shows them. The row outlives its member, because an older release
//! would not delete it.

use quoin_proto::{etcdserverpb::Member, quoinpb::MemberAttributes};

use super::Cluster;

/// The name in the announcement of a release that has authentication.
const AUTHENTICATION: &str = "features:auth";

/// The attributes by which a member announces that it runs this release or a later one.
pub(crate) fn announcement(member_id: u64) -> MemberAttributes {
    MemberAttributes {
        member_id: !member_id,
        name: AUTHENTICATION.to_owned(),
        client_urls: Vec::new(),
    }
}

impl Cluster {
    /// Whether `member` has joined the cluster on a release without authentication, and has not
    /// been upgraded since. A member that has never started is not outdated.
    pub(crate) fn is_outdated(&self, member: &Member) -> bool {
        self.published_name(member.id).is_some() && self.published_name(!member.id).is_none()
    }
}
