//! `waived.json`: the objects of former owners that do not count against the present one.
//!
//! Later writes of a former owner, and its records of a standby, show that the owner may have begun
//! with a part of the archive. An operator's decision waives those that the operator knew of. Each
//! owner inherits the list, so it needs no clock, and no record that a later restore replaces.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{Error, Kind, RestorePoint, Timeline, document};

pub(crate) const STEM: &str = "waived";

/// The content of `waived.json`: names of objects and folders.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waivers(BTreeSet<String>);

impl Waivers {
    /// `None` until `timeline` has been the owner under 0.12.29 or later.
    ///
    /// # Errors
    /// The storage failed.
    pub fn of(timeline: &Timeline) -> Result<Option<Self>, Error> {
        document::read(timeline.storage(), &timeline.document(STEM))
    }

    /// Replaces the list of the first of `line`, without the timelines that are not in `line`.
    ///
    /// # Errors
    /// The storage failed.
    pub fn write(&mut self, line: &[Timeline]) -> Result<(), Error> {
        let [owner, formers @ ..] = line else {
            return Ok(());
        };
        let is_current = |name: &String| formers.iter().any(|it| name.starts_with(it.id()));
        self.0.retain(is_current);
        document::write(owner.storage(), &owner.document(STEM), self)
    }

    /// Adds what an operator gives up of `former` by accepting `child` as the next owner.
    pub fn accept(&mut self, child: &Timeline, former: &Timeline) {
        // A former owner's records may be in cold storage.
        let source = child.source().ok().flatten();
        let is_source = source.is_some_and(|it| it.parent.timeline == former.id());
        // A standby has its data from the feed, and its primary may go on in the same archive.
        let was_standby = is_source && child.followed().is_ok_and(|it| it.is_some());
        if was_standby {
            self.0.extend(records(former));
        }
        let point = RestorePoint::of(child).ok().flatten();
        if was_standby || point.is_some_and(|it| it.gives_up_end_of(former)) {
            self.0.insert(changes(former));
        }
        self.add_records_of(former);
    }

    /// Adds the records of a standby that `former` has now.
    pub fn add_records_of(&mut self, former: &Timeline) {
        self.0.extend(present_records(former));
    }

    /// Lets the later writes of `former` count again.
    pub fn remove_writes_of(&mut self, former: &Timeline) {
        self.0.remove(&changes(former));
    }

    /// Whether the later writes of `former` do not count.
    pub fn has_writes_of(&self, former: &Timeline) -> bool {
        self.0.contains(&changes(former))
    }

    /// Whether `former` has a further record for whose deletion an unattended restore would wait.
    pub fn lacks_record_of(&self, former: &Timeline) -> bool {
        present_records(former).any(|name| !self.0.contains(&name))
    }
}

fn changes(timeline: &Timeline) -> String {
    format!("{}/{}", timeline.id(), Kind::Segment.folder())
}

fn records(timeline: &Timeline) -> [String; 2] {
    ["standby", "superseded"].map(|stem| timeline.document(stem))
}

/// The records may be in cold storage, and then count as absent.
fn present_records(timeline: &Timeline) -> impl Iterator<Item = String> {
    let present = [timeline.has_standby(), timeline.is_superseded()];
    let names = records(timeline).into_iter().zip(present);
    names.filter_map(|(name, is_present)| is_present.unwrap_or(false).then_some(name))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::storage::Memory;

    #[test]
    fn the_recorded_list_waives_one_record_and_not_the_other() {
        let own = Timeline::new(Arc::new(Memory::default()), "20270109T182707.838Z-69f2adac");
        let former = own.sibling("20261231T202707.838Z-8898e7ef");
        former.write_standby().unwrap();
        let mut waivers = Waivers::default();
        waivers.add_records_of(&former);
        waivers.0.extend([changes(&former), changes(&own)]);
        waivers.write(&[own.clone(), former.clone()]).unwrap();
        let written = document::read_bytes(own.storage(), &own.document(STEM)).unwrap();
        let recorded = include_str!("../testdata/waived.json");
        assert_eq!(String::from_utf8(written).unwrap(), recorded);

        let waivers = Waivers::of(&own).unwrap().unwrap();
        assert!(waivers.has_writes_of(&former) && !waivers.lacks_record_of(&former));
        former.write_superseded(1).unwrap();
        assert!(waivers.lacks_record_of(&former));
    }
}
