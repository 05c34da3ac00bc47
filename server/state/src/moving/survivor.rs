//! The note that a cluster's members may have missed the moment at which it began to take writes.
//!
//! A forced start and a recovery leave it if they cannot skip those writes' revisions at once: a
//! follower must keep its source's, a fenced primary may be about to follow, and a deposed one has
//! the history of the lost writes. So the next promotion skips them, and the other verbs warn.

use quoin_proto::{quoinapipb::MovePhase, quoinpb::MemberAttributes};
use quoin_store::backend::MOVE_NOTE_ID;

use super::{MoveMark, PROMOTION_BUMP_MAX};
use crate::cluster::Cluster;

/// Follows the notes that a leader writes (docs/formats/move.md).
const ID: u64 = MOVE_NOTE_ID + 14;

/// Each forced start adds this, to pass a missed promotion that paid for the one before. The sum
/// stays below the three billion with which a primary passes its standby's promotions.
const BUMP_STEP: u32 = 100_000_000;
const BUMP_MAX: u32 = PROMOTION_BUMP_MAX + 9 * BUMP_STEP;

impl MoveMark {
    /// Whether the other cluster compares its revisions with this one's.
    pub fn shares_revisions(&self) -> bool {
        self.follows() || matches!(self.phase(), MovePhase::Fenced | MovePhase::Deposed)
    }

    /// The revisions that the next promotion owes to a forced start or a recovery.
    pub fn deferred_bump(&self, cluster: &Cluster) -> Option<u32> {
        let note = cluster.published_name(ID)?;
        let (cuts_count, bump) = note.split_once(' ')?;
        let is_current = self.shares_revisions() && cuts_count.parse() == Ok(self.cuts_count);
        bump.parse().ok().filter(|_| is_current)
    }

    /// The note that raises [`Self::deferred_bump`]; `None` if the cluster can be bumped at once.
    pub fn defer_bump(&self, cluster: &Cluster) -> Option<MemberAttributes> {
        let missed = self.deferred_bump(cluster).unwrap_or(PROMOTION_BUMP_MAX);
        let bump = missed.saturating_add(BUMP_STEP).min(BUMP_MAX);
        self.shares_revisions().then(|| MemberAttributes {
            member_id: ID,
            name: format!("{} {bump}", self.cuts_count),
            client_urls: Vec::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deferred_bump_grows_with_each_forced_start_and_ends_with_the_promotion() {
        let (cluster, mut mark) = (Cluster::default(), MoveMark::default());
        assert_eq!(mark.defer_bump(&cluster), None);
        mark.enter(MovePhase::Following);
        assert_eq!(mark.deferred_bump(&cluster), None);
        for owed in (21..=29).chain([29]) {
            cluster.publish(mark.defer_bump(&cluster).unwrap());
            assert_eq!(mark.deferred_bump(&cluster), Some(owed * 100_000_000));
        }
        mark.open(7, true);
        mark.enter(MovePhase::Following);
        assert_eq!(mark.deferred_bump(&cluster), None);
    }
}
