//! `restored.json`: what was known of the archive when a restored cluster last took it over.
//!
//! An operator may still be copying the archive back. With this record, the new owner tells the
//! objects that arrive after the restore from those that the operator has given up.

use quoin_store::mvcc::change_set::Position;
use serde::{Deserialize, Serialize};

use crate::{Error, Outlived, Parent, Storage, Timeline, document};

pub(crate) const NAME: &str = "restored.json";

/// The content of `restored.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePoint {
    /// The state that was restored.
    pub parent: Parent,
    /// `None` for an unattended restore before 0.12.29, which gives up nothing.
    pub listing: Option<Listing>,
}

/// The timelines among which an operator has chosen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// In milliseconds since 1970.
    pub time: i64,
    /// The end of each timeline.
    pub ends: Outlived,
}

impl RestorePoint {
    /// `None` unless the record is of the state from which `timeline`'s cluster was made.
    ///
    /// # Errors
    /// The storage failed.
    pub fn of(timeline: &Timeline) -> Result<Option<Self>, Error> {
        (timeline.source()?).map_or(Ok(None), |it| Self::read(timeline.storage(), &it.parent))
    }

    /// `None` unless the record is of a restore of `parent`.
    ///
    /// # Errors
    /// The storage failed.
    pub fn read(storage: &dyn Storage, parent: &Parent) -> Result<Option<Self>, Error> {
        Ok(document::read(storage, NAME)?.filter(|it: &Self| it.parent == *parent))
    }

    /// Replaces the object.
    ///
    /// # Errors
    /// The storage failed.
    pub fn write(&self, storage: &dyn Storage) -> Result<(), Error> {
        document::write(storage, NAME, self)
    }

    /// How far an operator has seen `other`, if later objects would be news to that operator.
    pub fn seen_end(&self, other: &Timeline) -> Option<Position> {
        (self.listed_end(other)).filter(|_| !self.gives_up_end_of(other))
    }

    /// Whether the listing names `other`. That of a repeated restore names only the parent.
    pub fn lists(&self, other: &Timeline) -> bool {
        (self.listing.as_ref()).is_some_and(|it| it.ends.contains_key(other.id()))
    }

    /// Whether an operator has seen writes of `other`, and has restored another timeline.
    pub fn passes_over(&self, other: &Timeline) -> bool {
        self.parent.timeline != other.id() && self.listed_end(other) > Some(Position::default())
    }

    /// Whether an operator chose a point in the past of `other`, and so wants nothing after it.
    pub fn gives_up_end_of(&self, other: &Timeline) -> bool {
        let end = self.listed_end(other).map(|it| it.revision);
        self.parent.timeline == other.id() && Some(self.parent.revision) < end
    }

    /// `None` without a listing. A timeline that is not in it had no objects.
    fn listed_end(&self, other: &Timeline) -> Option<Position> {
        let end = self.listing.as_ref()?.ends.get(other.id());
        Some(end.copied().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::storage::Memory;

    const PARENT: &str = "20261231T202707.838Z-69f2adac";
    const TIME: i64 = 1_798_800_000_000;

    fn point(revision: i64) -> RestorePoint {
        RestorePoint {
            parent: Parent::up_to(PARENT, Position::of_revision(revision)),
            listing: Some(Listing {
                time: TIME,
                ends: [(PARENT.to_owned(), Position::of_revision(7))].into(),
            }),
        }
    }

    #[test]
    fn the_record_keeps_its_format() {
        let storage = Memory::default();
        point(7).write(&storage).unwrap();
        let written = String::from_utf8(document::read_bytes(&storage, NAME).unwrap());
        assert_eq!(written.unwrap(), include_str!("../testdata/restored.json"));
    }

    #[test]
    fn an_operator_gives_up_only_the_end_of_the_timeline_whose_past_is_restored() {
        for (revision, id, end) in [
            (7, PARENT, Some(7)),
            (6, PARENT, None),
            (6, &Timeline::new_id(TIME - 1), Some(0)),
            (7, &Timeline::new_id(TIME + 1), Some(0)),
        ] {
            let other = Timeline::new(Arc::new(Memory::default()), id);
            let seen = point(revision).seen_end(&other);
            assert_eq!(seen, end.map(Position::of_revision), "{revision} {id}");
        }
    }
}
