//! The objects that relate a timeline to other histories: its parent, its epochs, and the
//! timelines that it has outlived.

use std::{collections::BTreeMap, iter::once, iter::successors};

use quoin_store::mvcc::change_set::Position;
use quoin_store::mvcc::lineage::{EpochId, Lineage};
use serde::{Deserialize, Serialize};

use crate::object::epoch_text;
use crate::timeline::is_id;
use crate::{Error, Owner, Parent, Storage, Timeline, document};

/// The ends of other timelines, as an owner has seen them. The owner was alive after those were
/// written, so they do not continue it. This orders two clusters without a clock.
pub type Outlived = BTreeMap<String, Position>;

/// What has become of another timeline since the owner's last look.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Growth {
    /// It ends where it did.
    None,
    /// The owner has never seen an object of it.
    Appeared,
    /// It has further objects.
    Extended,
}

/// The parent of a timeline whose cluster was restored, recovered or promoted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// The timeline of the cluster that had the data before.
    pub parent: Parent,
    /// No write of that cluster was lost, so any later object of the parent is a clone's.
    pub is_complete: bool,
    /// A standby may as well have followed another timeline with the parent's cluster id. Such a
    /// source is stored under another name, because an older release would take it for certain.
    #[serde(skip)]
    pub is_presumed: bool,
}

/// The state of a cluster that has been a standby, or was fenced or deposed by one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Followed {
    /// If it has been a standby: a revision from which on its times and rows are its own, or
    /// `i64::MAX` while it follows.
    pub until: Option<i64>,
    /// Counts the changes of its phase, and so tells two openings at one revision apart.
    pub epoch: u64,
}

impl Timeline {
    /// `None` if the cluster began empty, or from a file that names no timeline.
    ///
    /// # Errors
    /// The storage failed.
    pub fn source(&self) -> Result<Option<Source>, Error> {
        let presumed = document::read(self.storage(), &self.document("presumed"))?;
        let source = match presumed {
            Some(parent) => Some(Source {
                parent,
                is_complete: false,
                is_presumed: true,
            }),
            None => document::read(self.storage(), &self.document("source"))?,
        };
        Ok(source.filter(|source| is_id(&source.parent.timeline)))
    }

    /// Records the source.
    ///
    /// # Errors
    /// The storage failed.
    pub fn write_source(&self, source: &Source) -> Result<(), Error> {
        match source.is_presumed {
            true => document::write(self.storage(), &self.document("presumed"), &source.parent),
            false => document::write(self.storage(), &self.document("source"), source),
        }
    }

    /// The cluster's earlier timeline. 0.8.0 also recorded the source of an heir here.
    ///
    /// # Errors
    /// The storage failed.
    pub fn parent(&self) -> Result<Option<Parent>, Error> {
        let parent: Option<Parent> = document::read(self.storage(), &self.document("parent"))?;
        Ok(parent.filter(|parent| is_id(&parent.timeline)))
    }

    /// The parent, or else that of the source.
    ///
    /// # Errors
    /// The storage failed.
    pub fn made_from(&self) -> Result<Option<Parent>, Error> {
        match self.parent()? {
            None => Ok(self.source()?.map(|it| it.parent)),
            parent => Ok(parent),
        }
    }

    /// The timelines that this one was made from, newest first. A record that is lost or in cold
    /// storage ends them. The caller must bound them, because damaged records can form a cycle.
    pub(crate) fn ancestors(&self) -> impl Iterator<Item = Self> {
        let parent = |child: &Self| Some(child.sibling(&child.made_from().ok()??.timeline));
        successors(parent(self), parent)
    }

    /// This timeline, and then up to `count` of its [`Self::ancestors`].
    pub(crate) fn descent(&self, count: usize) -> Vec<Self> {
        Vec::from_iter(once(self.clone()).chain(self.ancestors().take(count)))
    }

    /// Whether the cluster was made by a restore, and has never been a standby. No earlier standby
    /// can follow it. A record that cannot be read shows nothing.
    pub(crate) fn is_restored(&self) -> bool {
        matches!(
            (self.source(), self.followed()),
            (Ok(Some(_)), Ok(None | Some(Followed { until: None, .. })))
        )
    }

    /// Whether `other` comes from a restore from which this timeline does not descend.
    pub fn is_left_behind_by(&self, other: &Self) -> bool {
        let restore = other.descent(Owner::FORMERS_MAX);
        let restore = restore.into_iter().find(Self::is_restored);
        // A standby's timeline is further from the restore than that of its source.
        let own = || self.descent(2 * Owner::FORMERS_MAX);
        restore.is_some_and(|restore| own().iter().all(|it| it.id() != restore.id()))
    }

    /// Records the parent.
    ///
    /// # Errors
    /// The storage failed.
    pub fn write_parent(&self, parent: &Parent) -> Result<(), Error> {
        document::write(self.storage(), &self.document("parent"), parent)
    }

    /// The latest stamp in the archive when this timeline began, if its leader's clock was behind
    /// that stamp. One of the two clocks was wrong then.
    ///
    /// # Errors
    /// The storage failed.
    pub fn overtaken_time(&self) -> Result<Option<i64>, Error> {
        document::read(self.storage(), &self.document("overtaken"))
    }

    /// Records that stamp.
    ///
    /// # Errors
    /// The storage failed.
    pub fn write_overtaken_time(&self, time: i64) -> Result<(), Error> {
        document::write(self.storage(), &self.document("overtaken"), &time)
    }

    /// `None` if no move has ever closed the cluster.
    ///
    /// # Errors
    /// The storage failed.
    pub fn followed(&self) -> Result<Option<Followed>, Error> {
        document::read(self.storage(), &self.document("followed"))
    }

    /// Records how far the cluster has followed.
    ///
    /// # Errors
    /// The storage failed.
    pub fn write_followed(&self, followed: Followed) -> Result<(), Error> {
        document::write(self.storage(), &self.document("followed"), &followed)
    }

    /// Whether the cluster had left its writes to a standby when it last reported its phase.
    ///
    /// # Errors
    /// The storage failed.
    pub fn is_superseded(&self) -> Result<bool, Error> {
        let epoch = self.superseded_in()?;
        // An earlier release reports a reopening too, and does not know this object.
        Ok(epoch.is_some() && epoch >= self.followed()?.map(|it| it.epoch))
    }

    /// The last [`Followed::epoch`] in which that was so.
    ///
    /// # Errors
    /// The storage failed.
    pub fn superseded_in(&self) -> Result<Option<u64>, Error> {
        document::read(self.storage(), &self.document("superseded"))
    }

    /// Records that, for as long as the phase with this [`Followed::epoch`] lasts.
    ///
    /// # Errors
    /// The storage failed.
    pub fn write_superseded(&self, epoch: u64) -> Result<(), Error> {
        document::write(self.storage(), &self.document("superseded"), &epoch)
    }

    /// Whether a standby followed the cluster in its last hour. A damaged record counts too.
    ///
    /// # Errors
    /// The storage failed.
    pub fn has_standby(&self) -> Result<bool, Error> {
        self.exists(&self.document("standby"))
    }

    /// Whether [`Self::followed`] has a record, which may be in cold storage.
    ///
    /// # Errors
    /// The storage failed.
    pub fn has_moved_writes(&self) -> Result<bool, Error> {
        self.exists(&self.document("followed"))
    }

    /// Whether [`Self::has_standby`] was ever true.
    ///
    /// # Errors
    /// The storage failed.
    pub fn has_had_standby(&self) -> Result<bool, Error> {
        self.exists(&self.document("paired"))
    }

    /// Whether [`Self::has_had_standby`] is true of the parent or the source.
    ///
    /// # Errors
    /// The storage failed.
    pub fn is_of_primary(&self) -> Result<bool, Error> {
        let name = self
            .made_from()?
            .map(|it| format!("{}/paired.json", it.timeline));
        name.map_or(Ok(false), |name| self.exists(&name))
    }

    /// Records that a standby follows the cluster.
    ///
    /// # Errors
    /// The storage failed.
    pub fn write_standby(&self) -> Result<(), Error> {
        document::write(self.storage(), &self.document("standby"), &true)?;
        document::write(self.storage(), &self.document("paired"), &true)
    }

    /// Records that none follows it any longer.
    ///
    /// # Errors
    /// The storage failed.
    pub fn delete_standby(&self) -> Result<(), Error> {
        let names = [self.document("standby")];
        let deleted = self.storage().delete(&names);
        deleted.map_err(Error::storage("delete", &names[0]))
    }

    /// The last timeline in this archive of the host with the fingerprint `site`.
    /// Empty members know their hosts, but not their former cluster id.
    ///
    /// # Errors
    /// The storage failed.
    pub fn last_of_site(&self, site: u64) -> Result<Option<String>, Error> {
        last_of_site(self.storage(), site)
    }

    /// The sites whose last timeline is this one.
    ///
    /// # Errors
    /// The storage failed.
    #[doc(hidden)]
    pub fn sites(&self) -> Result<Vec<u64>, Error> {
        let (mut all, mut own) = (Vec::new(), Vec::new());
        let mut visit = |name: &str, _| all.extend(site_of(name));
        let listed = self.storage().list("", ("site-", "site."), &mut visit);
        listed.map_err(Error::storage("list", "the archive"))?;
        for site in all {
            if self.last_of_site(site)?.as_deref() == Some(self.id()) {
                own.push(site);
            }
        }
        Ok(own)
    }

    /// Records that the cluster has left `site`. Every release takes the name for that of a deleted
    /// timeline, so the host restores no other by itself.
    ///
    /// # Errors
    /// The storage failed.
    #[doc(hidden)]
    pub fn leave_site(&self, site: u64) -> Result<(), Error> {
        document::write(self.storage(), &site_document(site), &NO_TIMELINE)
    }

    /// Makes this timeline the last one of `site`.
    ///
    /// # Errors
    /// The storage failed.
    pub fn write_site(&self, site: u64) -> Result<(), Error> {
        document::write(self.storage(), &site_document(site), &self.id())
    }

    /// The lineage of the leader that wrote the objects of `epoch`.
    ///
    /// # Errors
    /// The storage failed.
    pub fn lineage_of(&self, epoch: EpochId) -> Result<Option<Lineage>, Error> {
        document::read(self.storage(), &self.epoch_document(epoch))
    }

    /// Stores `lineage` under its last epoch. Readers need it if the head is lost, or if a deposed
    /// leader has put an older head back.
    ///
    /// # Errors
    /// The storage failed.
    pub fn write_lineage(&self, lineage: &Lineage) -> Result<(), Error> {
        lineage.last().map_or(Ok(()), |last| {
            document::write(self.storage(), &self.epoch_document(last.id), lineage)
        })
    }

    /// Empty unless this timeline has owned the archive.
    ///
    /// # Errors
    /// The storage failed.
    pub fn outlived(&self) -> Result<Outlived, Error> {
        Ok(self.recorded_outlived()?.unwrap_or_default())
    }

    /// [`Self::outlived`], or `None` before the timeline's first look as the owner.
    ///
    /// # Errors
    /// The storage failed.
    pub fn recorded_outlived(&self) -> Result<Option<Outlived>, Error> {
        document::read(self.storage(), &self.document("outlived"))
    }

    /// Whether this timeline has owned the archive, whatever `owner.json` says by now. Before
    /// 0.12.31, an owner that was alone has left no record.
    ///
    /// # Errors
    /// The storage failed.
    pub fn has_owned(&self) -> Result<bool, Error> {
        self.exists(&self.document("outlived"))
    }

    /// Records the present ends of all other timelines, and returns those that have moved.
    ///
    /// # Errors
    /// The storage failed, or a format is a later one.
    pub fn outlive_others(&self) -> Result<Vec<String>, Error> {
        self.outlive(true, |_, _| Ok(false))
    }

    /// Whether this timeline began, and had its last upload, before `later` began.
    ///
    /// # Errors
    /// The storage failed.
    pub fn has_ended_before(&self, later: &Self) -> Result<bool, Error> {
        Ok(self.began() < later.began() && self.last_time()? < later.began())
    }

    /// Whether a wrong clock hides which of this timeline and `other` is the older: this one has
    /// objects, and either their stamps are beyond `latest` or `other` began before the archive's
    /// last stamp.
    ///
    /// # Errors
    /// The storage failed.
    pub fn is_misdated(&self, other: &Self, latest: i64) -> Result<bool, Error> {
        let descent = self.descent(Owner::FORMERS_MAX);
        if descent.iter().any(|it| it.id() == other.id())
            || self.listed_end(Position::default())? == Position::default()
        {
            return Ok(false);
        }
        let was_behind = other.exists(&other.document("overtaken"))?;
        Ok(was_behind || self.last_time()? > latest)
    }

    fn last_time(&self) -> Result<i64, Error> {
        let segments = self.segments(Position::default(), Position::MAX)?;
        let times = self.bases()?.into_iter().chain(segments).map(|it| it.time);
        Ok(times.max().unwrap_or(self.began()))
    }

    /// Like [`Self::outlive_others`], but leaves out a timeline that `is_spared`. That is asked of
    /// each.
    ///
    /// # Errors
    /// The storage failed, or a format is a later one.
    pub fn outlive_except(
        &self,
        is_spared: impl FnMut(&Self, Growth) -> Result<bool, Error>,
    ) -> Result<Vec<String>, Error> {
        self.outlive(false, is_spared)
    }

    /// Unless it `lists_all`, it lists only the timelines whose heads have moved.
    fn outlive(
        &self,
        lists_all: bool,
        mut is_spared: impl FnMut(&Self, Growth) -> Result<bool, Error>,
    ) -> Result<Vec<String>, Error> {
        let recorded = self.recorded_outlived()?;
        let is_recorded = recorded.is_some();
        let (mut outlived, mut moved) = (recorded.unwrap_or_default(), Vec::new());
        // A short listing must not hide a timeline that is known to be there.
        for other in self.others(outlived.keys())? {
            let known = outlived.get(other.id()).copied();
            let end = match other.head().map(|head| Some(head?.end.unwrap_or_default())) {
                Ok(Some(end)) if Some(end) <= known && !lists_all => end,
                // The head may be older than the last segments.
                Ok(Some(end)) => other.listed_end(end)?,
                Err(error @ Error::Format { .. }) => return Err(error),
                // The folder may be in cold storage, where its names can still be listed.
                _ => other.listed_end(known.unwrap_or_default())?,
            };
            let has_moved = known < Some(end);
            let growth = match has_moved {
                false => Growth::None,
                true if known <= Some(Position::default()) => Growth::Appeared,
                true => Growth::Extended,
            };
            if !is_spared(&other, growth)? && has_moved {
                outlived.insert(other.id().to_owned(), end);
                moved.push(other.id().to_owned());
            }
        }
        if !moved.is_empty() || !is_recorded {
            document::write(self.storage(), &self.document("outlived"), &outlived)?;
        }
        Ok(moved)
    }

    /// The end of the last object, if that is after `known`.
    ///
    /// # Errors
    /// The storage failed.
    pub fn listed_end(&self, known: Position) -> Result<Position, Error> {
        let objects = [self.bases()?, self.segments(known, Position::MAX)?].concat();
        Ok(objects.iter().map(|it| it.to).fold(known, Position::max))
    }

    /// The name of the object behind [`Self::lineage_of`].
    pub fn epoch_document(&self, epoch: EpochId) -> String {
        self.document(&format!("epochs/{}", epoch_text(epoch)))
    }

    pub(crate) fn document(&self, stem: &str) -> String {
        format!("{}/{stem}.json", self.id())
    }
}

/// [`Timeline::last_of_site`], for an archive that may have no timeline.
///
/// # Errors
/// The storage failed.
pub fn last_of_site(storage: &dyn Storage, site: u64) -> Result<Option<String>, Error> {
    let id: Option<String> = document::read(storage, &site_document(site))?;
    Ok(id.filter(|id| is_id(id)))
}

/// The name of the object behind [`Timeline::last_of_site`].
pub fn site_document(site: u64) -> String {
    format!("site-{site:016x}.json")
}

const NO_TIMELINE: &str = "19700101T000000.000Z-00000000";

fn site_of(document: &str) -> Option<u64> {
    let digits = document.strip_prefix("site-")?.strip_suffix(".json")?;
    u64::from_str_radix(digits, 16).ok()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::storage::Memory;

    #[test]
    fn a_known_timeline_is_visited_although_the_listing_lacks_it() {
        let own = Timeline::new(Arc::new(Memory::default()), &Timeline::new_id(1));
        own.write_superseded(1).unwrap();
        let known = [Timeline::new_id(2), own.id().to_owned(), "..".to_owned()];
        let others = own.others(known.iter()).unwrap();
        assert_eq!(Vec::from_iter(others.iter().map(Timeline::id)), [&known[0]]);
    }

    #[test]
    fn a_listing_that_lacks_the_own_timeline_does_not_show_it_to_be_alone() {
        let own = Timeline::new(Arc::new(Memory::default()), &Timeline::new_id(1));
        let looked = own.outlive_except(|_, _| Ok(false));
        assert!(matches!(looked, Err(Error::Storage { .. })), "{looked:?}");
    }

    #[test]
    fn the_recorded_mark_of_a_removed_host_names_a_timeline_without_a_folder() {
        let own = Timeline::new(Arc::new(Memory::default()), &Timeline::new_id(1));
        own.write_site(7).unwrap();
        own.leave_site(7).unwrap();
        let written = document::read_bytes(own.storage(), &site_document(7)).unwrap();
        assert_eq!(written, include_bytes!("../testdata/site-left.json"));
        assert_eq!(own.last_of_site(7).unwrap().as_deref(), Some(NO_TIMELINE));
        assert!(own.sites().unwrap().is_empty());
    }

    #[test]
    fn a_recorded_timeline_is_superseded_until_it_reports_a_later_phase() {
        let timeline = Timeline::new(Arc::new(Memory::default()), "20261231T202707.838Z-69f2adac");
        assert!(!timeline.is_superseded().unwrap());
        timeline.write_superseded(2).unwrap();
        let written = document::read_bytes(timeline.storage(), &timeline.document("superseded"));
        assert_eq!(
            written.unwrap(),
            include_bytes!("../testdata/superseded.json")
        );
        timeline.write_site(7).unwrap();
        let written = document::read_bytes(timeline.storage(), "site-0000000000000007.json");
        assert_eq!(written.unwrap(), include_bytes!("../testdata/site.json"));
        assert_eq!(timeline.last_of_site(7).unwrap().unwrap(), timeline.id());
        for epoch in 1..=3 {
            timeline
                .write_followed(Followed { until: None, epoch })
                .unwrap();
            assert_eq!(timeline.is_superseded().unwrap(), epoch <= 2);
        }
    }
}
