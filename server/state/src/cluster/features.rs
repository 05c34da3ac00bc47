//! Tracks which features the release of each member can apply.
//!
//! Older releases must store the same bytes as newer ones while a cluster is upgraded, or the
//! members' digests would differ. So a member announces its support through a command that all
//! releases apply alike: it publishes attributes under the complement of its id. No member has
//! that id, so no member list shows them. The row outlives its member, because an older release
//! would not delete it.

use quoin_proto::{etcdserverpb::Member, quoinpb::MemberAttributes};

use super::Cluster;

/// A kind of command that stops a member of an older release.
#[derive(Clone, Copy, Debug)]
pub enum Feature {
    /// Changes of users and roles.
    Auth,
    /// Transactions nested more than 48 deep.
    DeepTxn,
    /// The revert command.
    Revert,
    /// The commands of the archive, with the history hold, and those with foreign changes.
    Archive,
    /// The steps of a live move and of a standby.
    Move,
    /// The command that finalizes an upgrade, up to level 1.
    Epochs,
    /// A step of a move that comes in parts.
    MoveParts,
}

impl Feature {
    /// The feature's word in an announcement.
    fn name(self) -> &'static str {
        match self {
            Self::Auth => "auth",
            Self::DeepTxn => "deep-txn",
            Self::Revert => "revert",
            Self::Archive => "archive",
            Self::Move => "move",
            Self::Epochs => "epochs",
            Self::MoveParts => "move-parts",
        }
    }

    /// What a client is told that it cannot use yet.
    pub fn description(self) -> &'static str {
        match self {
            Self::Auth => "users, roles and authentication",
            Self::DeepTxn => "transactions nested more than 48 deep",
            Self::Revert => "reverts",
            Self::Archive => "the archive",
            Self::Move => "moves and standbys",
            Self::Epochs => "epochs",
            Self::MoveParts => "following very large revisions",
        }
    }
}

/// The attributes by which a member announces the features of this release.
pub fn announcement(member_id: u64) -> MemberAttributes {
    let names = [
        Feature::Auth,
        Feature::DeepTxn,
        Feature::Revert,
        Feature::Archive,
        Feature::Move,
        Feature::Epochs,
        Feature::MoveParts,
    ]
    .map(Feature::name);
    MemberAttributes {
        member_id: !member_id,
        name: format!("{PREFIX}{},{LEVEL}", names.join(",")),
        client_urls: Vec::new(),
    }
}

/// The attributes which record that an older release has run in the cluster. An upgraded member
/// publishes them first, because its new announcement replaces the evidence.
pub fn upgrade_mark() -> MemberAttributes {
    MemberAttributes {
        member_id: u64::from_be_bytes(*b"upgraded"),
        ..MemberAttributes::default()
    }
}

impl Cluster {
    /// Whether the last announcement of the member `id` lists `feature`.
    pub fn has_announced(&self, id: u64, feature: Feature) -> bool {
        lists(
            &self.published_name(!id).unwrap_or_default(),
            feature.name(),
        )
    }

    /// Whether it lists the level of this release's formats.
    pub fn has_announced_level(&self, id: u64) -> bool {
        lists(&self.published_name(!id).unwrap_or_default(), LEVEL)
    }

    /// Whether one of `members`, or a removed one, has ever published itself on an older release.
    pub fn has_had_older_member(&self, members: &[quoin_raft::Member]) -> bool {
        let has_run = |id: u64| {
            [id, !id]
                .iter()
                .any(|id| self.published_name(*id).is_some())
        };
        let mut ids = members.iter().map(|it| it.id).chain(self.removed());
        ids.any(|id| has_run(id) && !self.has_announced_level(id)) || self.has(&upgrade_mark())
    }

    /// Whether `member` has joined the cluster on a release without `feature`, and has not been
    /// upgraded since. A member that has never started lacks nothing.
    pub fn lacks(&self, member: &Member, feature: Feature) -> bool {
        self.published_name(member.id).is_some() && !self.has_announced(member.id, feature)
    }
}

fn lists(announced: &str, feature: &str) -> bool {
    let names = announced.strip_prefix(PREFIX).unwrap_or_default();
    names.split(',').any(|name| name == feature)
}

const PREFIX: &str = "features:";
/// The word for `RELEASE_LEVEL`. A later level adds its own, and goes on announcing this one.
const LEVEL: &str = "block-file";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_member_is_remembered_after_its_removal_and_by_the_mark() {
        let members = |id| {
            [quoin_raft::Member {
                id,
                ..Default::default()
            }]
        };
        let cluster = Cluster::default();
        cluster.publish(announcement(1));
        cluster.remove(9);
        assert!(!cluster.has_had_older_member(&[members(1), members(2)].concat()));
        // The member goes back to 0.9.0, and is then replaced.
        cluster.publish(MemberAttributes {
            name: "features:auth,deep-txn,revert,archive,move,epochs".into(),
            ..announcement(1)
        });
        assert!(cluster.has_had_older_member(&members(1)));
        cluster.remove(1);
        assert!(cluster.has_had_older_member(&members(2)));

        let marked = Cluster::default();
        marked.publish(upgrade_mark());
        assert!(marked.has_had_older_member(&members(1)));
    }

    #[test]
    fn a_release_has_the_features_that_it_announces() {
        let of =
            |announced| [Feature::Auth, Feature::DeepTxn].map(|it| lists(announced, it.name()));
        let current = announcement(1).name;
        assert_eq!(of(""), [false, false]);
        assert_eq!(of("features:auth"), [true, false]);
        assert_eq!(of(&current), [true, true]);
        assert_eq!(of("features:auth,deep-txn,later"), [true, true]);
    }
}
