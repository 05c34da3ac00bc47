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
    /// `None` for an unattended restore, which gives up nothing.
    pub listing: Option<Listing>,
}

/// The timelines among which an operator has chosen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// In milliseconds since 1970. Later objects are of a cluster that the operator has let run.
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

    /// Whether no operator has restored `timeline`, or has listed the archive since it began.
    ///
    /// # Errors
    /// The storage failed.
    pub fn is_unattended(timeline: &Timeline) -> Result<bool, Error> {
        let Some(Self {
            parent,
            listing: Some(listing),
        }) = document::read(timeline.storage(), NAME)?
        else {
            return Ok(true);
        };
        let is_listed = listing.ends.contains_key(timeline.id());
        Ok(!is_listed && timeline.source()?.is_none_or(|it| it.parent != parent))
    }

    /// Replaces the object.
    ///
    /// # Errors
    /// The storage failed.
    pub fn write(&self, storage: &dyn Storage) -> Result<(), Error> {
        document::write(storage, NAME, self)
    }

    /// Removes the listing of an operator who has discarded an earlier restore of `parent`.
    ///
    /// The leader of an unattended restore's cluster does this, and not that restore: its write
    /// could stall, and replace the listing of an operator to whom it then gives way.
    ///
    /// # Errors
    /// The write failed.
    pub fn drop_listing(storage: &dyn Storage, parent: &Parent) -> Result<(), Error> {
        // An old record may be in cold storage, which must not keep the cluster from its uploads.
        match Self::read(storage, parent) {
            Ok(Some(Self {
                parent,
                listing: Some(_),
            })) => Self {
                parent,
                listing: None,
            }
            .write(storage),
            _ => Ok(()),
        }
    }

    /// How far an operator has seen `other`, if later objects would be news to that operator.
    ///
    /// # Errors
    /// The storage failed.
    pub fn seen_end(&self, other: &Timeline, now: i64) -> Result<Option<Position>, Error> {
        let Some(listing) = &self.listing else {
            return Ok(None);
        };
        let end = listing.ends.get(other.id()).copied().unwrap_or_default();
        let is_news =
            !self.gives_up_end_of(other) && other.may_have_ended_by(end, listing.time, now)?;
        Ok(is_news.then_some(end))
    }

    /// Whether an operator chose a point in the past of `other`, and so wants nothing after it.
    pub fn gives_up_end_of(&self, other: &Timeline) -> bool {
        let end = self.listing.as_ref().and_then(|it| it.ends.get(other.id()));
        self.parent.timeline == other.id()
            && end.is_some_and(|it| self.parent.revision < it.revision)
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
    fn an_operator_gives_up_only_the_restored_past_and_what_is_written_later() {
        for (revision, id, end) in [
            (7, PARENT, Some(7)),
            (6, PARENT, None),
            (6, &Timeline::new_id(TIME - 1), Some(0)),
            (7, &Timeline::new_id(TIME + 1), None),
            (7, &Timeline::new_id(TIME + 600_000), Some(0)),
        ] {
            let other = Timeline::new(Arc::new(Memory::default()), id);
            let seen = point(revision).seen_end(&other, TIME + 2).unwrap();
            assert_eq!(seen, end.map(Position::of_revision), "{revision} {id}");
        }
    }
}
