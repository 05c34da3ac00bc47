//! The note that a cluster's members may have missed the moment at which it began to take writes.
//!
//! A forced start and a recovery leave it if they cannot skip those writes' revisions at once: a
//! follower must keep its source's, a fenced primary may be about to follow, and a deposed one has
//! the history of the lost writes. So the next promotion skips them, and the other verbs warn.

use quoin_proto::{quoinapipb::MovePhase, quoinpb::MemberAttributes};
use quoin_store::backend::MOVE_NOTE_ID;

use crate::cluster::Cluster;
use crate::moving::{MoveMark, PROMOTION_BUMP_MAX};

/// Follows the notes that a leader writes (docs/formats/move.md).
const ID: u64 = MOVE_NOTE_ID + 14;

/// Each forced start adds this, to pass a missed promotion that paid for the one before. The sum
/// stays below the three billion with which a primary passes its standby's promotions.
const BUMP_STEP: u32 = 100_000_000;
const BUMP_MAX: u32 = PROMOTION_BUMP_MAX + 9 * BUMP_STEP;

/// The note, while it counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Survivor {
    /// The revisions that the next promotion skips by default.
    pub bump: u32,
    /// Whether a fence at the source may be that of a cutover which the lost members completed.
    /// It is not while these members settle a cutover that they began after the note.
    pub may_have_missed_cut: bool,
}

impl Survivor {
    /// `None` unless there is a note from after the last cutover or promotion.
    pub fn read(mark: &MoveMark, cluster: &Cluster) -> Option<Self> {
        let note = cluster.published_name(ID)?;
        let mut words = note.split(' ');
        let (cuts_count, bump) = (words.next()?.parse(), words.next()?.parse().ok()?);
        let epoch: u64 = words.next().and_then(|it| it.parse().ok()).unwrap_or(0);
        // The first session after the note takes an unfinished cutover back, in one more epoch.
        let is_settling_later_cut =
            mark.unsettled() != MovePhase::None && mark.epoch > epoch.saturating_add(1);
        (mark.shares_revisions() && cuts_count == Ok(mark.cuts_count)).then_some(Self {
            bump,
            may_have_missed_cut: !is_settling_later_cut,
        })
    }

    /// The note that raises the bump; `None` if the cluster can be bumped at once.
    pub fn next_note(mark: &MoveMark, cluster: &Cluster) -> Option<MemberAttributes> {
        let missed = Self::read(mark, cluster).map_or(PROMOTION_BUMP_MAX, |it| it.bump);
        let bump = missed.saturating_add(BUMP_STEP).min(BUMP_MAX);
        mark.shares_revisions().then(|| MemberAttributes {
            member_id: ID,
            name: format!("{} {bump} {}", mark.cuts_count, mark.epoch),
            client_urls: Vec::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bump_grows_with_each_forced_start_and_ends_with_the_promotion() {
        let (cluster, mut mark) = (Cluster::default(), MoveMark::default());
        assert_eq!(Survivor::next_note(&mark, &cluster), None);
        mark.enter(MovePhase::Following);
        assert_eq!(Survivor::read(&mark, &cluster), None);
        for owed in (21..=29).chain([29]) {
            cluster.publish(Survivor::next_note(&mark, &cluster).unwrap());
            let survivor = Survivor::read(&mark, &cluster).unwrap();
            assert_eq!(survivor.bump, owed * 100_000_000);
        }
        mark.open(7, true);
        mark.enter(MovePhase::Following);
        assert_eq!(Survivor::read(&mark, &cluster), None);
    }

    #[test]
    fn only_a_cutover_that_began_after_the_note_is_known_to_have_fallen_back() {
        for noted_in in [MovePhase::Following, MovePhase::Cutting] {
            let (cluster, mut mark) = (Cluster::default(), MoveMark::default());
            let has_missed = |mark: &_| Survivor::read(mark, &cluster).unwrap().may_have_missed_cut;
            mark.enter(noted_in);
            cluster.publish(Survivor::next_note(&mark, &cluster).unwrap());
            if noted_in == MovePhase::Cutting {
                mark.fall_back();
            }
            assert!(has_missed(&mark));
            mark.enter(MovePhase::Cutting);
            mark.fall_back();
            assert!(!has_missed(&mark));
        }
    }
}
