//! `waived.json`: the objects of former owners that do not count against the present one.
//!
//! Later writes of a former owner, and its records of a standby, show that the owner may have begun
//! with a part of the archive. An operator's decision waives those that the operator knew of. Its
//! descendants inherit the list, so it needs no clock, and no record that a later restore replaces.
//!
//! Only a decision waives what is present, and only when it is taken. A list that is missing later
//! is made from records alone, so its loss can cause a needless contest, but hides nothing.

use std::collections::BTreeSet;

use quoin_store::mvcc::change_set::Position;
use serde::{Deserialize, Serialize};

use crate::{
    Error, Kind, Owner, Parent, RestorePoint, SeenRecords, Timeline, document, standby_records,
};

pub(crate) const STEM: &str = "waived";

/// Beyond this, the names of the oldest timelines count again.
const NAMES_MAX: usize = 1000;

/// The content of `waived.json`: names of objects and folders.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waivers(BTreeSet<String>);

impl Waivers {
    /// The list of the first of `line`, in which its former owners follow it. `None` if that is
    /// lost, or until the timeline has been the heir or the owner under 0.12.29 or later.
    ///
    /// # Errors
    /// The storage failed.
    pub fn of_first(line: &[Timeline]) -> Result<Option<Self>, Error> {
        match line {
            [own, _, ..] => Self::of(own),
            [own] => Ok(Some(Self::of(own)?.unwrap_or_default())),
            [] => Ok(Some(Self::default())),
        }
    }

    fn of(timeline: &Timeline) -> Result<Option<Self>, Error> {
        document::read(timeline.storage(), &timeline.document(STEM))
    }

    /// What the first of `line` has inherited, and what the operator has left out who has `chosen`
    /// the point of its restore.
    pub fn implied(line: &[Timeline], chosen: Option<&RestorePoint>) -> Self {
        let descent = line[0].descent(Owner::FORMERS_MAX);
        let mut waivers = Self::inherited(&descent);
        if let Some(point) = chosen {
            waivers.give_up(point, line, &descent[1..]);
        }
        waivers
    }

    /// What the first of `descent` waives without a decision of its own: the list of its nearest
    /// ancestor that has one, and the timelines that a standby has followed since. The decisions of
    /// an owner that was bypassed do not count, because the operator may have undone a mistake.
    fn inherited(descent: &[Timeline]) -> Self {
        // A list that cannot be read, as in cold storage, waives nothing.
        let mut lists = descent.iter().enumerate().skip(1);
        let nearest = lists.find_map(|(place, it)| Some((place, Self::of(it).ok()??)));
        let (place, mut waivers) = nearest.unwrap_or((descent.len(), Self::default()));
        for [child, parent] in descent.array_windows().take(place) {
            // The ancestor may have passed over a rival, which has been restored since.
            waivers.0.remove(&changes(parent));
            waivers.add_followed(child, parent);
        }
        // A former primary cannot follow a restored cluster, so its later writes are news again.
        let earlier = descent.array_windows();
        for [child, parent] in earlier.skip_while(|[it, _]| !it.is_restored()) {
            if (child.followed().ok().flatten()).is_some_and(|it| it.until.is_some()) {
                waivers.0.remove(&changes(parent));
            }
        }
        waivers
    }

    /// Makes this the list of the first of `line`. It keeps the writes only of the others there,
    /// but the records of any timeline, because owners outside the line are watched too.
    ///
    /// # Errors
    /// The storage failed.
    pub fn write(&mut self, line: &[Timeline]) -> Result<(), Error> {
        let (own, formers) = (&line[0], &line[1..]);
        let is_watched = |name: &String| formers.iter().any(|it| *name == changes(it));
        (self.0).retain(|name| !name.ends_with(Kind::Segment.folder()) || is_watched(name));
        while self.0.len() > NAMES_MAX {
            self.0.pop_first();
        }
        match formers.is_empty() && self.0.is_empty() {
            true => Ok(()),
            false => document::write(own.storage(), &own.document(STEM), self),
        }
    }

    /// Writes the list of `own`, which an operator has just named as the `owner`.
    pub(crate) fn accept_all(own: &Timeline, owner: &Owner) -> Result<(), Error> {
        let line = &owner.recent_line(own);
        // The timeline's records may be in cold storage.
        let mut waivers = Self::implied(line, RestorePoint::of(own).ok().flatten().as_ref());
        (waivers.0).extend(Self::of(own).ok().flatten().unwrap_or_default().0);
        for former in &line[1..] {
            waivers.add_records_of(former)?;
        }
        // The record of a timeline's ownership may be the last to arrive.
        for other in owner.others_outside_line(own)? {
            // A stray's folder that cannot be read must not stop the decision, and waives nothing.
            let records = standby_records::present(&other).unwrap_or_default();
            if !records.is_empty() && own.has_moved_writes()? {
                // A lost primary that returns records only then that the new owner has replaced it.
                waivers.0.extend(standby_records::names(&other));
            }
            waivers.0.extend(records);
        }
        waivers.write(line)
    }

    /// Adds the records of a standby that an operator's restore has found.
    pub fn add_seen(&mut self, seen: SeenRecords) {
        self.0.extend(seen.names);
    }

    /// Adds the later writes that the operator has left out who chose `point` for the first of
    /// `line`: those after the point, and those of the owners that its ancestors have bypassed.
    fn give_up(&mut self, point: &RestorePoint, line: &[Timeline], ancestors: &[Timeline]) {
        let is_ancestor = |it: &Timeline| ancestors.iter().any(|other| other.id() == it.id());
        // An owner before the last known ancestor may be one whose child has lost its record.
        let last = line.iter().rposition(is_ancestor).unwrap_or(0);
        for former in line.iter().skip(1).take(last) {
            if point.gives_up_end_of(former) || !is_ancestor(former) && point.passes_over(former) {
                self.0.insert(changes(former));
            }
        }
    }

    /// A standby has its data from the feed, and its primary may go on in the same archive.
    fn add_followed(&mut self, child: &Timeline, former: &Timeline) {
        // The child's records may be in cold storage.
        if has_followed(child, former).unwrap_or(false) {
            self.0.extend(standby_records::names(former));
            self.0.insert(changes(former));
        }
    }

    /// Adds the records of a standby that `former` has now, at the moment of a decision.
    ///
    /// # Errors
    /// The storage failed.
    pub fn add_records_of(&mut self, former: &Timeline) -> Result<(), Error> {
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
            let waivers = Waivers::implied(std::slice::from_ref(&own), None);
            assert_eq!(
                waivers.has_writes_of(&former),
                expected,
                "{until:?} {source:?}"
            );

            // The next owner inherits that, unless it is a restore.
            for (began, is_restore) in [(3, false), (4, true)] {
                let next = own.sibling(&Timeline::new_id(began));
                let mut source = source.clone();
                own.id().clone_into(&mut source.parent.timeline);
                match is_restore {
                    true => next.write_source(&source).unwrap(),
                    false => next.write_parent(&source.parent).unwrap(),
                }
                let inherited = Waivers::implied(&[next], None);
                assert_eq!(inherited.has_writes_of(&former), expected && !is_restore);
            }
        }
    }

    #[test]
    fn only_the_descendants_of_an_owner_inherit_its_list() {
        let first = Timeline::new(Arc::new(Memory::default()), &Timeline::new_id(1));
        let child_of = |parent: &Timeline, began| {
            let child = first.sibling(&Timeline::new_id(began));
            let parent = Parent::up_to(parent.id(), Position::default());
            child.write_parent(&parent).unwrap();
            child
        };
        let (production, mistake) = (child_of(&first, 2), child_of(&first, 3));
        let line = [mistake.clone(), production.clone(), first.clone()];
        Waivers([changes(&first)].into()).write(&line).unwrap();
        for (parent, expected) in [(&mistake, true), (&production, false), (&first, false)] {
            let grandchild = child_of(&child_of(parent, 4), 5);
            let inherited = Waivers::implied(&[grandchild], None);
            assert_eq!(inherited.has_writes_of(&first), expected);
        }
    }

    #[test]
    fn the_recorded_list_waives_one_record_and_not_the_other() {
        let own = Timeline::new(Arc::new(Memory::default()), "20270109T182707.838Z-69f2adac");
        let former = own.sibling("20261231T202707.838Z-8898e7ef");
        former.write_standby().unwrap();
        let mut waivers = Waivers([changes(&former), changes(&own)].into());
        waivers.add_records_of(&former).unwrap();
        waivers.write(&[own.clone(), former.clone()]).unwrap();
        let written = document::read_bytes(own.storage(), &own.document(STEM)).unwrap();
        let recorded = include_str!("../testdata/waived.json");
        assert_eq!(String::from_utf8(written).unwrap(), recorded);

        let waivers = Waivers::of(&own).unwrap().unwrap();
        assert!(waivers.has_writes_of(&former) && !waivers.lacks_record_of(&former).unwrap());
        former.write_superseded(1).unwrap();
        assert!(waivers.lacks_record_of(&former).unwrap());
    }
}
