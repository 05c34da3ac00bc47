//! The older changes of one key, oldest first.
//!
//! A key is mostly overwritten by puts that differ only in revision and version. Such
//! a history is stored as its first change and 4 bytes for each further one. Any
//! other change converts it to a plain list, of 28 bytes per change.

use quoin_base::revision::Revision;

use super::generation::Change;

/// A list of changes that ascend by revision.
#[derive(Debug)]
pub(super) enum History {
    /// `first`, and puts of the same generation with its sub revision and lease flag.
    Overwrites {
        first: Change,
        /// Main revisions of the later puts, minus that of `first`.
        distances: Vec<u32>,
    },
    /// Any changes.
    Plain(Vec<Change>),
}

impl Default for History {
    fn default() -> Self {
        Self::Plain(Vec::new())
    }
}

impl History {
    /// Adds a change newer than all others.
    pub(super) fn push(&mut self, change: Change) {
        match self {
            Self::Plain(changes) if changes.is_empty() => {
                let (first, distances) = (change, Vec::new());
                *self = Self::Overwrites { first, distances };
            }
            Self::Plain(changes) => changes.push(change),
            Self::Overwrites { first, distances } => {
                let distance = u32::try_from(change.main() - first.main()).ok();
                match distance.filter(|far| overwrite(*first, distances.len(), *far) == change) {
                    Some(distance) => distances.push(distance),
                    None => *self = Self::Plain(self.iter_from(0).chain([change]).collect()),
                }
            }
        }
    }

    /// Removes the newest change.
    pub(super) fn pop(&mut self) -> Option<Change> {
        let newest = self.get(self.len().checked_sub(1)?);
        match self {
            Self::Plain(changes) => drop(changes.pop()),
            Self::Overwrites { distances, .. } => {
                if distances.pop().is_none() {
                    *self = Self::default();
                }
            }
        }
        newest
    }

    /// Removes the `count` oldest changes.
    pub(super) fn remove_oldest(&mut self, count: usize) {
        if count > 0 {
            let mut rest = Self::default();
            self.iter_from(count).for_each(|change| rest.push(change));
            *self = rest;
        }
    }

    /// Number of changes.
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Overwrites { distances, .. } => 1 + distances.len(),
            Self::Plain(changes) => changes.len(),
        }
    }

    /// Whether there is no change.
    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The change at position `at`.
    pub(super) fn get(&self, at: usize) -> Option<Change> {
        match (self, at.checked_sub(1)) {
            (Self::Plain(changes), _) => changes.get(at).copied(),
            (Self::Overwrites { first, .. }, None) => Some(*first),
            (Self::Overwrites { first, distances }, Some(later)) => {
                Some(overwrite(*first, later, *distances.get(later)?))
            }
        }
    }

    /// The changes from position `at` on.
    pub(super) fn iter_from(&self, at: usize) -> impl Iterator<Item = Change> {
        (at..self.len()).filter_map(|at| self.get(at))
    }

    /// Number of changes with a main revision of at most `main`.
    pub(super) fn count_up_to(&self, main: i64) -> usize {
        match self {
            Self::Plain(changes) => changes.partition_point(|change| change.main() <= main),
            Self::Overwrites { first, .. } if main < first.main() => 0,
            Self::Overwrites { first, distances } => {
                1 + distances.partition_point(|far| i64::from(*far) <= main - first.main())
            }
        }
    }
}

/// The put that `distances[later]` stands for.
fn overwrite(first: Change, later: usize, distance: u32) -> Change {
    let revision = Revision::new(first.main() + i64::from(distance), first.revision().sub);
    let version = first.version() + 1 + later as i64;
    Change::put(
        revision,
        first.create_revision(),
        version,
        first.is_leased(),
    )
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn overwrites_take_four_bytes_each() {
        let mut change = Change::creation(Revision::new(2, 0), true);
        let mut history = History::default();
        for main in 3..100 {
            history.push(change);
            change = change.next_put(Revision::new(main * 1000, 0), true);
        }
        assert!(matches!(history, History::Overwrites { distances, .. } if distances.len() == 96));
    }

    proptest! {
        #[test]
        fn a_history_equals_a_plain_list(steps in prop::collection::vec(0..24_usize, 0..60)) {
            let (mut history, mut list) = (History::default(), Vec::<Change>::new());
            let mut main = 1;
            for step in steps {
                main += if step == 0 { 1 << 32 } else { 3 };
                let revision = Revision::new(main, i64::from(step == 1));
                let change = match list.last() {
                    _ if step == 2 => Change::tombstone(revision),
                    Some(last) => last.next_put(revision, step == 3),
                    None => Change::creation(revision, false),
                };
                match step {
                    4 | 5 => prop_assert_eq!(history.pop(), list.pop()),
                    6 | 7 => {
                        history.remove_oldest(list.len() / 2);
                        list.drain(..list.len() / 2);
                    }
                    _ => {
                        history.push(change);
                        list.push(change);
                    }
                }
                prop_assert_eq!(&history.iter_from(0).collect::<Vec<_>>(), &list);
                for (at, change) in list.iter().enumerate() {
                    prop_assert_eq!(history.count_up_to(change.main() - 1), at);
                    prop_assert_eq!(history.count_up_to(change.main()), at + 1);
                }
            }
        }
    }
}
