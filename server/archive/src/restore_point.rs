//! `restored.json`: what the last restore that took the archive over has seen of it.
//!
//! An operator may still be copying the archive back. With this record, the new owner tells the
//! objects that arrive after the restore from those that the operator has given up.

use quoin_store::mvcc::change_set::Position;
use serde::{Deserialize, Serialize};

use crate::{Error, Outlived, Parent, Storage, Timeline, document};

const NAME: &str = "restored.json";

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
        let Some(source) = timeline.source()? else {
            return Ok(None);
        };
        let recorded: Option<Self> = document::read(timeline.storage(), NAME)?;
        Ok(recorded.filter(|it| it.parent == source.parent))
    }

    /// Keeps the listing of an earlier restore of this state: the other members only repeat it.
    ///
    /// # Errors
    /// The storage failed.
    pub fn write(&self, storage: &dyn Storage) -> Result<(), Error> {
        let is_repeated = |it: Self| it.parent == self.parent && it.listing.is_some();
        if self.listing.is_some() && document::read(storage, NAME)?.is_some_and(is_repeated) {
            return Ok(());
        }
        document::write(storage, NAME, self)
    }

    /// The position that an operator has restored as the end of `former`, which had stopped.
    ///
    /// # Errors
    /// The storage failed.
    pub fn presumed_end(&self, former: &Timeline) -> Result<Option<Position>, Error> {
        let Some(listing) = &self.listing else {
            return Ok(None);
        };
        let listed = listing.ends.get(former.id()).copied();
        let is_end = self.parent.timeline == former.id()
            && listed.is_some_and(|end| end.revision <= self.parent.revision)
            && former.has_ended_by(listing.time)?;
        Ok(listed.filter(|_| is_end))
    }

    /// Whether `other` had begun when the operator chose, but was not in the archive.
    pub fn has_missed(&self, other: &Timeline) -> bool {
        let lacks = |it: &Listing| other.began() < it.time && !it.ends.contains_key(other.id());
        self.listing.as_ref().is_some_and(lacks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Memory;

    #[test]
    fn the_first_members_listing_stays_in_the_recorded_format() {
        let (storage, id) = (Memory::default(), "20261231T202707.838Z-69f2adac");
        for revision in [7, 9] {
            let listing = Listing {
                time: 1_798_800_000_000,
                ends: [(id.to_owned(), Position::of_revision(revision))].into(),
            };
            let point = RestorePoint {
                parent: Parent::up_to(id, Position::of_revision(7)),
                listing: Some(listing),
            };
            point.write(&storage).unwrap();
        }
        let written = String::from_utf8(document::read_bytes(&storage, NAME).unwrap());
        assert_eq!(written.unwrap(), include_str!("../testdata/restored.json"));
    }
}
