//! Syncs that are left out on purpose, and what shows that they are missing.
//!
//! Each has its kinds of violations. One of another kind has another reason: it does not
//! show that the missing sync is seen.

use super::{
    round::{Outcome, Settings},
    violation::{Kind, Violation},
};

/// Syncs that are left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plant {
    /// The engine that it is tried on.
    pub engine: &'static str,
    /// [`NO_FSYNC`], or a part of the paths whose syncs are forgotten.
    pub what: &'static str,
    /// What comes of it.
    causes: &'static [Kind],
}

impl Plant {
    /// All that are known.
    pub const ALL: [Self; 9] = [
        Self::new("sled", NO_FSYNC, OF_LOG),
        Self::new("sled", "durability_cookie", OF_FILE),
        Self::new("sled", "slabs", OF_STATE),
        Self::new("sled", "metadata", OF_STATE),
        Self::new("sled", "CURRENT", OF_FILE),
        Self::new("redb", NO_FSYNC, OF_LOG),
        Self::new("redb", "state.redb", OF_STATE),
        Self::new("redb", "blocks", OF_STATE),
        Self::new("redb", "wal", OF_LOG),
    ];

    const fn new(engine: &'static str, what: &'static str, causes: &'static [Kind]) -> Self {
        Self {
            engine,
            what,
            causes,
        }
    }

    /// Leaves the syncs out of a round, which ends when that is seen.
    pub fn put_into(&self, settings: &mut Settings) {
        match self.what {
            NO_FSYNC => settings.flags.push(NO_FSYNC.to_owned()),
            path => settings.forgotten = path.to_owned(),
        }
        settings.sought = self.causes;
    }

    /// The first violation that it caused.
    #[must_use]
    pub fn seen_in<'a>(&self, outcome: &'a Outcome) -> Option<&'a Violation> {
        let mut violations = outcome.violations.iter();
        violations.find(|violation| violation.is_of(self.causes))
    }
}

/// A flag of members: their log is never synced.
pub const NO_FSYNC: &str = "--unsafe-no-fsync";

/// A log loses its end, or a piece in front of that.
const OF_LOG: &[Kind] = &[Kind::Log, Kind::Missing];
/// A small file without which nothing opens.
const OF_FILE: &[Kind] = &[Kind::State];
/// A state is damaged, or an older one whose log is gone; rows may be older ones.
const OF_STATE: &[Kind] = &[Kind::State, Kind::Log, Kind::Untrue];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_sync_is_seen_by_what_it_causes_and_nothing_else() {
        let seen = |plant: &Plant, kind: Kind| {
            let violation = Violation {
                place: "record 7".to_owned(),
                wrong: vec![kind.because("lost")],
            };
            let outcome = Outcome {
                violations: vec![violation],
                ..Outcome::default()
            };
            plant.seen_in(&outcome).map(ToString::to_string)
        };
        for plant in Plant::ALL {
            assert_eq!(seen(&plant, Kind::Started), None, "{plant:?}");
            assert_eq!(seen(&plant, Kind::Other), None, "{plant:?}");
            let is_of_log = [NO_FSYNC, "wal"].contains(&plant.what);
            assert_eq!(seen(&plant, Kind::Missing).is_some(), is_of_log);
            assert_eq!(seen(&plant, Kind::State).is_none(), is_of_log);
        }
        let [first, ..] = Plant::ALL;
        let text = seen(&first, Kind::Log);
        assert_eq!(text.as_deref(), Some("record 7: lost"));
    }
}
