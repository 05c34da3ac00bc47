//! Lower bounds for the ages of bases, from time that leaders have seen pass.
//!
//! A name's time and the wall clock can both be wrong by any amount, so neither adds to an age.
//! Time without a leader does not count, which only keeps objects for longer.

use std::time::Duration;

use quoin_archive::Rank;
use serde::{Deserialize, Serialize};

/// A base gets a sample once the last sample has this part of the retention, which bounds the list.
pub(super) const SAMPLES_PER_RETENTION: u32 = 16;

/// A wall clock that gains more than this during one tick has jumped.
const JUMP_MIN: Duration = Duration::from_secs(10);

/// The part of a timer's `tick` that the wall clock confirms, which has moved by `wall_ms`. A timer
/// may run fast, and the wall clock may jump.
pub(super) fn proven_part(tick: Duration, wall_ms: i64) -> Duration {
    let wall = u64::try_from(wall_ms).ok().map(Duration::from_millis);
    wall.filter(|it| *it <= tick + JUMP_MIN)
        .unwrap_or_default()
        .min(tick)
}

/// Each base up to a sample's rank has at least its age, in milliseconds. Oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ages(Vec<(Rank, u64)>);

impl Ages {
    /// Adds `elapsed` to all ages, and begins to count for the base `newest`.
    pub(super) fn advance(&mut self, elapsed: Duration, newest: Rank, retention: Duration) {
        let is_old = |age: u64| Duration::from_millis(age) >= retention;
        // An age stops at the retention, so that an idle cluster stops committing.
        for (_, age) in self.0.iter_mut().filter(|(_, age)| !is_old(*age)) {
            *age = age.saturating_add(u64::try_from(elapsed.as_millis()).unwrap_or(0));
        }
        let obsolete_count = self.0.iter().rposition(|(_, age)| is_old(*age));
        self.0.drain(..obsolete_count.unwrap_or(0));
        if self.0.last().is_none_or(|&(rank, age)| {
            rank < newest && Duration::from_millis(age) >= retention / SAMPLES_PER_RETENTION
        }) {
            self.0.push((newest, 0));
        }
        debug_assert!(self.0.is_sorted_by_key(|(rank, _)| *rank));
    }

    /// The bases up to this rank are older than `retention`.
    pub(super) fn horizon(&self, retention: Duration) -> Option<Rank> {
        let old = self
            .0
            .iter()
            .rfind(|(_, age)| Duration::from_millis(*age) >= retention);
        old.map(|(rank, _)| *rank)
    }
}

#[cfg(test)]
mod tests {
    use quoin_store::mvcc::change_set::Position;

    use super::*;

    #[test]
    fn a_tick_counts_only_as_far_as_both_clocks_agree() {
        let counted = |wall_ms| proven_part(Duration::from_secs(1), wall_ms).as_millis();
        assert_eq!([700, 1200, -5, 600_000].map(counted), [700, 1000, 0, 0]);
    }

    #[test]
    fn the_horizon_trails_by_the_retention_whatever_the_names_say() {
        let (mut ages, retention) = (Ages::default(), Duration::from_secs(160));
        for second in 0..1000 {
            let at = Position::of_revision(second);
            ages.advance(Duration::from_secs(1), (at, at, -second << 40), retention);
            let age = ages.horizon(retention).map(|(to, ..)| second - to.revision);
            assert_eq!(age, (second >= 160).then_some(160 + second % 10));
            assert!(ages.0.len() <= 17);
        }
        assert_eq!(ages.horizon(2 * retention), None);
    }
}
