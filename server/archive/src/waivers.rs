//! `waived.json`: the objects of former owners that do not count against the present one.
//!
//! Later writes of a former owner, and its records of a standby, show that the owner may have begun
//! with a part of the archive. An operator's decision waives those that the operator knew of. Each
//! owner inherits the list, so it needs no clock, and no record that a later restore replaces.

use std::collections::BTreeSet;

use quoin_store::mvcc::change_set::Position;
use serde::{Deserialize, Serialize};

use crate::{Error, Kind, Parent, RestorePoint, Timeline, document};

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

    /// What the first of `line` takes over from its predecessor; `None` if that has no list.
    pub fn inherited(line: &[Timeline]) -> Option<Self> {
        // A list that cannot be read, as in cold storage, waives nothing.
        let mut waivers = Self::of(line.get(1)?).unwrap_or(Some(Self::default()))?;
        // A further restore of a timeline may want the writes that an earlier one gave up.
        if let Ok(Some(source)) = line[0].source() {
            waivers
                .0
                .remove(&changes(&line[0].sibling(&source.parent.timeline)));
        }
        Some(waivers)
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
        // A standby has its data from the feed, and its primary may go on in the same archive.
        let was_standby = has_followed(child, former).unwrap_or(false);
        if was_standby {
            self.0.extend(records(former));
        }
        // A former owner's records may be in cold storage.
        let point = RestorePoint::of(child).ok().flatten();
        if was_standby
            || point.is_some_and(|it| it.gives_up_end_of(former) || it.passes_over(former))
        {
            self.0.insert(changes(former));
        }
        self.add_records_of(former);
    }

    /// Adds the records of a standby that `former` has now.
    pub fn add_records_of(&mut self, former: &Timeline) {
        self.0.extend(present_records(former));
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

/// Whether `child` took the writes over as the standby of `former`. A recovered cluster keeps the
/// record of its last cut, but has its data from a later position.
fn has_followed(child: &Timeline, former: &Timeline) -> Result<bool, Error> {
    let (Some(source), Some(followed)) = (child.source()?, child.followed()?) else {
        return Ok(false);
    };
    let cut = source.parent.revision;
    let is_of_cut = source.parent == Parent::up_to(former.id(), Position::of_revision(cut));
    Ok(is_of_cut && [Some(cut), cut.checked_add(1)].contains(&followed.until))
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
    use crate::{Followed, Source, storage::Memory};

    #[test]
    fn only_a_standby_waives_all_that_its_source_writes_later() {
        for (until, revision, index, expected) in [
            (7, 7, 0, true),
            (8, 7, 0, true),
            (5, 7, 0, false),
            (7, 7, 9, false),
        ] {
            let own = Timeline::new(Arc::new(Memory::default()), &Timeline::new_id(2));
            let former = own.sibling(&Timeline::new_id(1));
            let source = Source {
                parent: Parent::up_to(former.id(), Position { revision, index }),
                is_complete: false,
                is_presumed: false,
            };
            own.write_source(&source).unwrap();
            let until = Some(until);
            own.write_followed(Followed { until, epoch: 3 }).unwrap();
            let mut waivers = Waivers::default();
            waivers.accept(&own, &former);
            assert_eq!(
                waivers.has_writes_of(&former),
                expected,
                "{until:?} {source:?}"
            );

            // The next owner inherits that, unless it is a restore of the same timeline.
            waivers.write(&[own.clone(), former.clone()]).unwrap();
            let line = [own.sibling(&Timeline::new_id(3)), own, former];
            let inherits = || Waivers::inherited(&line).unwrap().has_writes_of(&line[2]);
            assert_eq!(inherits(), expected);
            line[0].write_source(&source).unwrap();
            assert!(!inherits());
        }
    }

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
