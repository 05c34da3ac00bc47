//! The note that a cluster's members may have missed the moment at which it began to take writes.
//!
//! A forced start and a recovery leave it if they cannot skip those writes' revisions at once: a
//! follower must keep its source's, a fenced primary may be about to follow, and a deposed one has
//! the history of the lost writes. So the next promotion skips them, and the other verbs warn.

use quoin_proto::quoinpb::MemberAttributes;
use quoin_store::backend::MOVE_NOTE_ID;

use crate::cluster::Cluster;
use crate::moving::{MoveMark, PROMOTION_BUMP_MAX};

/// Follows the notes that a leader writes (docs/formats/move.md).
const ID: u64 = MOVE_NOTE_ID + 14;

/// Each forced start adds this, to pass a missed promotion that paid for the one before. The sum
/// stays below the three billion with which a primary passes its standby's promotions.
const BUMP_STEP: u32 = 100_000_000;
const BUMP_MAX: u32 = PROMOTION_BUMP_MAX + 9 * BUMP_STEP;

/// The last word of a note whose members have since found etcd without a fence.
const UNFENCED: &str = "unfenced";

/// The note, while it counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SurvivorNote {
    /// The revisions that the next promotion skips by default.
    pub bump: u32,
    /// Whether a fence at etcd may be that of a cutover which the lost members have completed.
    pub may_have_missed_cut: bool,
}

impl SurvivorNote {
    /// `None` unless there is a note from after the last cutover or promotion.
    pub fn read(mark: &MoveMark, cluster: &Cluster) -> Option<Self> {
        let note = cluster.published_name(ID)?;
        let mut words = note.split(' ');
        let (cuts_count, bump) = (words.next()?.parse(), words.next()?.parse().ok()?);
        (mark.shares_revisions() && cuts_count == Ok(mark.cuts_count)).then_some(Self {
            bump,
            may_have_missed_cut: words.next() != Some(UNFENCED),
        })
    }

    /// The note that raises the bump; `None` if the cluster can be bumped at once.
    pub fn next(mark: &MoveMark, cluster: &Cluster) -> Option<MemberAttributes> {
        let missed = Self::read(mark, cluster).map_or(PROMOTION_BUMP_MAX, |it| it.bump);
        let bump = missed.saturating_add(BUMP_STEP).min(BUMP_MAX);
        let text = format!("{} {bump}", mark.cuts_count);
        mark.shares_revisions().then(|| attributes(text))
    }

    /// The note for members that begin a cutover of their own at an etcd without a fence, so that
    /// they lift their fence if it falls back. `None` if they would anyway.
    pub fn before_cut(mark: &MoveMark, cluster: &Cluster) -> Option<MemberAttributes> {
        let Self { bump, .. } = Self::read(mark, cluster).filter(|it| it.may_have_missed_cut)?;
        Some(attributes(format!("{} {bump} {UNFENCED}", mark.cuts_count)))
    }
}

fn attributes(name: String) -> MemberAttributes {
    MemberAttributes {
        member_id: ID,
        name,
        client_urls: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use quoin_proto::quoinapipb::MovePhase;

    use super::*;

    #[test]
    fn the_bump_grows_with_each_forced_start_and_ends_with_the_promotion() {
        let (cluster, mut mark) = (Cluster::default(), MoveMark::default());
        assert_eq!(SurvivorNote::next(&mark, &cluster), None);
        mark.enter(MovePhase::Following);
        assert_eq!(SurvivorNote::read(&mark, &cluster), None);
        for owed in (21..=29).chain([29]) {
            cluster.publish(SurvivorNote::next(&mark, &cluster).unwrap());
            let survivor = SurvivorNote::read(&mark, &cluster).unwrap();
            assert_eq!(survivor.bump, owed * 100_000_000);
        }
        mark.open(7, true);
        mark.enter(MovePhase::Following);
        assert_eq!(SurvivorNote::read(&mark, &cluster), None);
    }

    #[test]
    fn fences_are_the_members_own_from_their_cutover_until_the_next_forced_start() {
        let (cluster, mut mark) = (Cluster::default(), MoveMark::default());
        mark.enter(MovePhase::Following);
        assert_eq!(SurvivorNote::before_cut(&mark, &cluster), None);
        for _ in 0..2 {
            cluster.publish(SurvivorNote::next(&mark, &cluster).unwrap());
            let forced = SurvivorNote::read(&mark, &cluster).unwrap();
            cluster.publish(SurvivorNote::before_cut(&mark, &cluster).unwrap());
            let cutting = SurvivorNote::read(&mark, &cluster).unwrap();
            assert!(forced.may_have_missed_cut && !cutting.may_have_missed_cut);
            assert_eq!(cutting.bump, forced.bump);
        }
    }
}
