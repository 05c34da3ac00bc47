//! The note that a follower was forced or recovered from a minority of its members.
//!
//! Those members may have missed a promotion. A follower cannot skip that promotion's revisions at
//! once, because it must keep its source's. So its next promotion skips them.

use quoin_proto::quoinpb::MemberAttributes;
use quoin_store::backend::MOVE_NOTE_ID;

use super::{MoveMark, PROMOTION_BUMP_MAX};
use crate::cluster::Cluster;

/// Follows the notes that a leader writes (docs/formats/move.md).
const ID: u64 = MOVE_NOTE_ID + 14;

impl MoveMark {
    /// The revisions that the next promotion owes to a forced start or a recovery.
    pub fn deferred_bump(&self, cluster: &Cluster) -> Option<u64> {
        let note = cluster.published_name(ID).filter(|_| self.follows())?;
        let (cuts_count, bump) = note.split_once(' ')?;
        bump.parse()
            .ok()
            .filter(|_| cuts_count.parse() == Ok(self.cuts_count))
    }

    /// The note that raises [`Self::deferred_bump`] to at least `asked`; `None` unless the cluster
    /// follows.
    pub fn defer_bump(&self, cluster: &Cluster, asked: u64) -> Option<MemberAttributes> {
        let least = self.deferred_bump(cluster);
        let bump = asked.max(least.unwrap_or(PROMOTION_BUMP_MAX.into()));
        self.follows().then(|| MemberAttributes {
            member_id: ID,
            name: format!("{} {bump}", self.cuts_count),
            client_urls: Vec::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use quoin_proto::quoinapipb::MovePhase;

    use super::*;

    #[test]
    fn a_deferred_bump_only_grows_and_ends_with_the_promotion() {
        let (cluster, mut mark) = (Cluster::default(), MoveMark::default());
        assert_eq!(mark.defer_bump(&cluster, 1), None);
        mark.enter(MovePhase::Following);
        assert_eq!(mark.deferred_bump(&cluster), None);
        for (asked, owed) in [(0, 2), (3, 3), (1, 3)] {
            let note = mark.defer_bump(&cluster, asked * 1_000_000_000).unwrap();
            assert_eq!(note.name, format!("0 {owed}000000000"));
            cluster.publish(note);
            assert_eq!(mark.deferred_bump(&cluster), Some(owed * 1_000_000_000));
        }
        mark.open(7, true);
        mark.enter(MovePhase::Following);
        assert_eq!(mark.deferred_bump(&cluster), None);
    }
}
