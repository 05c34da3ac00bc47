//! `waived.json`: the objects of former owners that do not count against the present one.
//!
//! Later writes of a former owner, and its records of a standby, show that the owner may have begun
//! with a part of the archive. An operator's decision waives those that the operator knew of. Each
//! owner inherits the list, so it needs no clock, and no record that a later restore replaces.

use std::collections::BTreeSet;

use quoin_store::mvcc::change_set::Position;
use serde::{Deserialize, Serialize};

use crate::{Error, Kind, Parent, RestorePoint, SeenRecords, Timeline, document, standby_records};

pub(crate) const STEM: &str = "waived";

/// The content of `waived.json`: names of objects and folders.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waivers(BTreeSet<String>);

impl Waivers {
    /// `None` until `timeline` has been the heir or the owner under 0.12.29 or later.
    ///
    /// # Errors
    /// The storage failed.
    pub fn of(timeline: &Timeline) -> Result<Option<Self>, Error> {
        document::read(timeline.storage(), &timeline.document(STEM))
    }

    /// The number of timelines in `line` before the newest former owner that has a list.
    pub fn unlisted_count(line: &[Timeline]) -> usize {
        let is_unlisted = |it: &&Timeline| matches!(Self::of(it), Ok(None));
        1 + line.iter().skip(1).take_while(is_unlisted).count()
    }

    /// Writes the list of the first of `line`: what it and an earlier owner have listed, and what
    /// `add` adds for each timeline and the owner before it.
    ///
    /// # Errors
    /// The storage failed.
    pub fn renew(
        line: &[Timeline],
        mut add: impl FnMut(&mut Self, &Timeline, &Timeline) -> Result<(), Error>,
    ) -> Result<Self, Error> {
        let [own, _, ..] = line else {
            return Ok(Self::default());
        };
        // A list that cannot be read, as in cold storage, waives nothing.
        let listed = |timeline| Self::of(timeline).ok().flatten().unwrap_or_default();
        let inherited = line.get(Self::unlisted_count(line)).map(listed);
        let (mut waivers, formers) = (inherited.unwrap_or_default(), &line[1..]);
        // A further restore of a timeline may want the writes that an earlier one gave up.
        if let Ok(Some(source)) = own.source() {
            let restored = own.sibling(&source.parent.timeline);
            waivers.0.remove(&changes(&restored));
        }
        waivers.0.extend(listed(own).0);
        for (child, former) in line.iter().zip(formers) {
            add(&mut waivers, child, former)?;
        }
        let is_current = |name: &String| formers.iter().any(|it| name.starts_with(it.id()));
        waivers.0.retain(is_current);
        document::write(own.storage(), &own.document(STEM), &waivers)?;
        Ok(waivers)
    }

    /// Adds what an operator gives up of `former` by accepting `child` as the next owner. Without
    /// `seen`, that operator knows the records that are there now.
    ///
    /// # Errors
    /// The storage failed.
    pub fn accept(
        &mut self,
        child: &Timeline,
        former: &Timeline,
        seen: Option<&SeenRecords>,
    ) -> Result<(), Error> {
        // A standby has its data from the feed, and its primary may go on in the same archive.
        let was_standby = has_followed(child, former).unwrap_or(false);
        if was_standby {
            self.0.extend(standby_records::names(former));
            self.0.insert(changes(former));
        }
        // A former owner's records may be in cold storage.
        if let Ok(Some(point)) = RestorePoint::of(child) {
            self.give_up(&point, former);
        }
        match seen {
            Some(seen) => self.0.extend(seen.names.iter().cloned()),
            None => self.add_records_of(former)?,
        }
        Ok(())
    }

    /// Adds the later writes of `former`, if the operator who chose `point` has left some out.
    /// `former` must not be older than the restored timeline.
    pub fn give_up(&mut self, point: &RestorePoint, former: &Timeline) {
        if point.gives_up_end_of(former) || point.passes_over(former) {
            self.0.insert(changes(former));
        }
    }

    /// Adds what the beginning of the owner `child` implies, for want of its list. An earlier
    /// release has made none, or it has not been copied back yet.
    ///
    /// # Errors
    /// The storage failed.
    pub fn add_implied(&mut self, child: &Timeline, former: &Timeline) -> Result<(), Error> {
        // A former owner's records may be in cold storage.
        match RestorePoint::may_have_chosen(child).unwrap_or(false) {
            // Only a release that makes lists writes `seen.json`, so the list has been lost.
            true => self.accept(child, former, SeenRecords::last(child.storage()).as_ref()),
            false => self.add_forced(child, former),
        }
    }

    /// Adds the records that `child` is known to have begun with, although it has never been the
    /// owner. Nothing says what the operator has seen who restored such a timeline.
    ///
    /// # Errors
    /// The storage failed.
    pub fn add_for_guest(&mut self, child: &Timeline, former: &Timeline) -> Result<(), Error> {
        // The child's records may be in cold storage.
        if has_followed(child, former).unwrap_or(false) {
            self.0.extend(standby_records::names(former));
        }
        self.add_forced(child, former)
    }

    /// Adds what a forced start of `child` waives: it waits for no record, and keeps the standby.
    ///
    /// # Errors
    /// The storage failed.
    pub fn add_forced(&mut self, child: &Timeline, former: &Timeline) -> Result<(), Error> {
        match child.parent() {
            Ok(Some(_)) => self.add_records_of(former),
            _ => Ok(()),
        }
    }

    /// Adds the records of a standby that `former` has now.
    fn add_records_of(&mut self, former: &Timeline) -> Result<(), Error> {
        self.0.extend(standby_records::present(former)?);
        Ok(())
    }

    /// Whether the later writes of `former` do not count.
    pub fn has_writes_of(&self, former: &Timeline) -> bool {
        self.0.contains(&changes(former))
    }

    /// Whether `former` has a further record for whose deletion an unattended restore would wait.
    ///
    /// # Errors
    /// The storage failed, or does not deliver such a record.
    pub fn lacks_record_of(&self, former: &Timeline) -> Result<bool, Error> {
        standby_records::has_other(former, &self.0)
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
            let accept = |it: &mut Waivers, child: &_, former: &_| it.accept(child, former, None);
            let waivers = Waivers::renew(&[own.clone(), former.clone()], accept).unwrap();
            assert_eq!(
                waivers.has_writes_of(&former),
                expected,
                "{until:?} {source:?}"
            );

            // The next owner inherits that, unless it is a restore of the same timeline.
            for (began, is_restore) in [(3, false), (4, true)] {
                let next = own.sibling(&Timeline::new_id(began));
                if is_restore {
                    next.write_source(&source).unwrap();
                }
                let line = [next, own.clone(), former.clone()];
                let inherited = Waivers::renew(&line, |_, _, _| Ok(())).unwrap();
                assert_eq!(inherited.has_writes_of(&former), expected && !is_restore);
            }
        }
    }

    #[test]
    fn the_recorded_list_waives_one_record_and_not_the_other() {
        let own = Timeline::new(Arc::new(Memory::default()), "20270109T182707.838Z-69f2adac");
        let former = own.sibling("20261231T202707.838Z-8898e7ef");
        former.write_standby().unwrap();
        let add = |waivers: &mut Waivers, own: &_, former: &_| {
            waivers.0.extend([changes(former), changes(own)]);
            waivers.add_records_of(former)
        };
        Waivers::renew(&[own.clone(), former.clone()], add).unwrap();
        let written = document::read_bytes(own.storage(), &own.document(STEM)).unwrap();
        let recorded = include_str!("../testdata/waived.json");
        assert_eq!(String::from_utf8(written).unwrap(), recorded);

        let waivers = Waivers::of(&own).unwrap().unwrap();
        assert!(waivers.has_writes_of(&former) && !waivers.lacks_record_of(&former).unwrap());
        former.write_superseded(1).unwrap();
        assert!(waivers.lacks_record_of(&former).unwrap());
    }
}
