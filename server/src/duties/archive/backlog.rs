//! The times of the changes that are not archived yet.
//!
//! They give the archive's lag, and go into the segments, where a restore to a time finds them.

use quoin_archive::Stamp;
use quoin_store::mvcc::change_set::Position;

/// Two hours at one a second. A longer backlog drops every other stamp.
const STAMPS_MAX: usize = 8192;

/// Stamps that ascend in both position and time.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    stamps: Vec<Stamp>,
}

impl Backlog {
    /// Adds stamps in any order, and drops those that another one implies.
    pub(super) fn extend(&mut self, stamps: impl IntoIterator<Item = Stamp>) {
        let mut all = std::mem::take(&mut self.stamps);
        all.extend(stamps);
        all.sort();
        all.dedup_by_key(|stamp| stamp.position);
        for stamp in all {
            while self
                .stamps
                .pop_if(|earlier| earlier.time >= stamp.time)
                .is_some()
            {}
            self.stamps.push(stamp);
        }
        if self.stamps.len() > STAMPS_MAX {
            let newest = self.stamps.pop();
            self.stamps = self
                .stamps
                .iter()
                .copied()
                .step_by(2)
                .chain(newest)
                .collect();
        }
    }

    /// Drops the stamps up to `archived`.
    pub(super) fn trim(&mut self, archived: Position) {
        self.stamps.retain(|stamp| stamp.position > archived);
    }

    /// Oldest first.
    pub(super) fn stamps(&self) -> &[Stamp] {
        &self.stamps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stamp((revision, time): (i64, i64)) -> Stamp {
        Stamp {
            position: Position::of_revision(revision),
            time,
        }
    }

    #[test]
    fn a_position_keeps_the_earliest_time_known() {
        let mut backlog = Backlog::default();
        backlog.extend([(2, 50), (9, 60), (9, 70)].map(stamp));
        backlog.extend([(5, 20), (1, 10)].map(stamp));
        backlog.trim(Position::of_revision(1));
        assert_eq!(backlog.stamps(), [(5, 20), (9, 60)].map(stamp));
    }

    #[test]
    fn a_long_backlog_keeps_both_ends() {
        let mut backlog = Backlog::default();
        backlog.extend((1..=9000).map(|at| stamp((at, at))));
        assert!(backlog.stamps().len() <= STAMPS_MAX);
        assert_eq!(backlog.stamps().first(), Some(&stamp((1, 1))));
        assert_eq!(backlog.stamps().last(), Some(&stamp((9000, 9000))));
    }
}
