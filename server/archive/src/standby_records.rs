//! The records that make an unattended restore wait for a standby, and `seen.json`, which names
//! those that an operator's restore has found.
//!
//! The restored cluster may start hours after that restore, and more may be copied back meanwhile.

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{Error, Listing, Storage, Timeline, document};

pub(crate) const NAME: &str = "seen.json";

/// The content of `seen.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenRecords {
    /// That of the [`Listing`] which the same restore has made.
    pub time: i64,
    /// The names of the objects.
    pub names: BTreeSet<String>,
}

impl SeenRecords {
    /// Looks into every timeline, for the listing at `time`.
    ///
    /// # Errors
    /// The timelines cannot be listed.
    pub fn find(storage: &Arc<dyn Storage>, time: i64) -> Result<Self, Error> {
        // A stray's folder that cannot be read must not stop a restore, and waives nothing.
        let found = |timeline| present(&timeline).unwrap_or_default();
        let names = Timeline::all(storage)?.into_iter().flat_map(found);
        let names = names.collect();
        Ok(Self { time, names })
    }

    /// `None` if the object is lost, or `listing` is of a quoinctl before 0.12.30.
    ///
    /// # Errors
    /// The storage failed.
    pub fn of(storage: &dyn Storage, listing: &Listing) -> Result<Option<Self>, Error> {
        Ok(document::read(storage, NAME)?.filter(|it: &Self| it.time == listing.time))
    }

    /// Replaces the object.
    ///
    /// # Errors
    /// The storage failed.
    pub fn write(&self, storage: &dyn Storage) -> Result<(), Error> {
        document::write(storage, NAME, self)
    }
}

/// The records that `timeline` can have.
pub(crate) fn names(timeline: &Timeline) -> [String; 2] {
    ["standby", "superseded"].map(|stem| timeline.document(stem))
}

/// The records that `timeline` has. One that cannot be read, as in cold storage, counts too.
pub(crate) fn present(timeline: &Timeline) -> Result<Vec<String>, Error> {
    let [standby, superseded] = names(timeline);
    let is_superseded = timeline.exists(&superseded)? && timeline.is_superseded().unwrap_or(true);
    let standby = timeline.has_standby()?.then_some(standby);
    let superseded = is_superseded.then_some(superseded);
    Ok(standby.into_iter().chain(superseded).collect())
}

/// Whether `timeline` has a record that is not `known`. Fails if it cannot tell.
pub(crate) fn has_other(timeline: &Timeline, known: &BTreeSet<String>) -> Result<bool, Error> {
    let [standby, superseded] = names(timeline);
    if !known.contains(&standby) && timeline.has_standby()? {
        return Ok(true);
    }
    // The rest of the folder may be in cold storage.
    Ok(
        !known.contains(&superseded)
            && timeline.exists(&superseded)?
            && timeline.is_superseded()?,
    )
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::{Outlived, storage, storage::Memory};

    const ID: &str = "20261231T202707.838Z-8898e7ef";
    const TIME: i64 = 1_798_800_000_000;

    #[test]
    fn the_recorded_object_belongs_to_one_listing() {
        let storage: Arc<dyn Storage> = Arc::new(Memory::default());
        let timeline = Timeline::new(Arc::clone(&storage), ID);
        timeline.write_standby().unwrap();
        let seen = SeenRecords::find(&storage, TIME).unwrap();
        seen.write(&*storage).unwrap();
        let written = document::read_bytes(&*storage, NAME).unwrap();
        let recorded = include_str!("../testdata/seen.json");
        assert_eq!(String::from_utf8(written).unwrap(), recorded);
        for (time, expected) in [(TIME, Some(seen)), (TIME + 1, None)] {
            let ends = Outlived::new();
            let read = SeenRecords::of(&*storage, &Listing { time, ends });
            assert_eq!(read.unwrap(), expected);
        }
    }

    #[test]
    fn a_record_that_cannot_be_read_is_not_taken_for_a_missing_one() {
        let folder = tempfile::tempdir().unwrap();
        let url = format!("file://{}", folder.path().display());
        let timeline = Timeline::new(storage::open(&url.parse().unwrap()).unwrap(), ID);
        timeline.write_superseded(1).unwrap();
        // Reading a directory fails, also for root.
        fs::create_dir(folder.path().join(timeline.document("followed"))).unwrap();
        assert!(has_other(&timeline, &BTreeSet::new()).is_err());
        let accepted = BTreeSet::from_iter(present(&timeline).unwrap());
        assert!(!has_other(&timeline, &accepted).unwrap());
    }
}
