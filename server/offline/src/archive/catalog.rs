//! The listing of one timeline, and the spans and holes that follow from the names alone.

use std::{collections::BTreeSet, sync::Arc};

use quoin_archive::{
    Cause, Error, Head, Object, Outlived, Owner, Parent, Storage, Timeline, Unusable, chain,
};
use quoin_base::{error_chain::error_chain, wall_time::ERROR_MAX};
use quoin_failpoint::planted;
use quoin_store::mvcc::change_set::Position;
use quoin_store::mvcc::lineage::{Ancestry, Lineage};

use super::descent::{Handover, Link, Sequel};
use super::error::Fault;
use super::role::{self, Role};

/// A timeline's objects.
#[derive(Clone, Debug)]
pub struct Catalog {
    /// The folder.
    pub timeline: Timeline,
    /// `None` if it is missing or damaged.
    pub head: Option<Head>,
    /// A writer was found corrupt later, so objects with valid checksums may hold wrong data.
    pub is_distrusted: bool,
    /// Oldest first.
    pub bases: Vec<Object>,
    /// Oldest first.
    pub segments: Vec<Object>,
    /// Objects in the folder that another history wrote. They are in neither list.
    pub foreign_count: usize,
    /// The timeline that this one was made from, if that is recorded.
    pub parent: Option<Parent>,
    /// Set by [`Self::read_all`].
    pub role: Role,
    /// It is the owner, but a rival has an equal claim.
    pub is_contested: bool,
    /// The timeline whose past is read (`view_from`) is not known to descend from this one.
    pub is_disputed: bool,
    /// Its cluster left it after this position, so later ones are a clone's or were rolled back.
    pub forked_after: Option<Position>,
    /// See [`Timeline::overtaken_time`].
    pub overtaken_time: Option<i64>,
    /// See [`quoin_archive::Followed::until`].
    pub followed_until: Option<i64>,
    /// See [`Timeline::is_superseded`].
    pub is_superseded: bool,
    /// See [`Timeline::has_standby`].
    pub has_standby: bool,
    has_had_standby: bool,
    /// The lowest revision of this timeline from which a cluster that is no copy was restored.
    pub restored_from: Option<i64>,
    /// The next timeline of the past that is read, if that begins with writes which this one lacks.
    pub sequel: Option<Sequel>,
    /// The id and first revision of its standby's timeline, if that is in the past that is read.
    pub follower: Option<(String, i64)>,
    /// The last revision of this timeline that every later one in the past that is read has.
    pub kept: Option<i64>,
    /// To the next timeline in the past that is read.
    pub(super) handover: Option<Handover>,
    /// The relation to `parent`, if there is one.
    pub(super) link: Link,
    /// The timeline whose past is read has this one's history up to here, by recorded parents.
    pub(super) inherited: Option<Position>,
    /// The epochs of the history that wrote the objects; empty if it had none.
    pub(super) lineage: Lineage,
    /// The storage lists the folder but does not deliver its head, as in cold storage.
    pub(super) unreadable: Option<Fault>,
    /// The missing record of a later epoch whose objects pass the end, and may be this history's.
    lost_epoch: Option<String>,
    outlived: Outlived,
    /// The owner's record begins with it, or it has been the owner beside no other timeline.
    is_first_owner: bool,
}

/// An unbroken range: every position from `first.to` to `last.to` has a base and segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The oldest base.
    pub first: Object,
    /// The last segment, or else that base.
    pub last: Object,
}

impl Catalog {
    /// Lists every timeline that has had a base or has a claim to the archive, by id.
    ///
    /// # Errors
    /// The storage failed, or a format is a later one.
    pub fn read_all(storage: &Arc<dyn Storage>) -> Result<Vec<Self>, Error> {
        let mut recorded = Owner::read(&**storage)?;
        let owner = recorded.clone().unwrap_or_default();
        let claimants = [owner.timeline(), owner.contested_by.as_deref()];
        let read = |timeline: Timeline| {
            let id = Some(timeline.id());
            let is_needed =
                recorded.is_none() || claimants.contains(&id) || owner.heir_timeline() == id;
            match Self::read(timeline.clone()) {
                Err(error @ Error::Storage { .. }) if !is_needed => {
                    Self::unreadable(timeline, &error)
                }
                read => read,
            }
        };
        let catalogs = owner.all_timelines(storage)?.into_iter().map(read);
        let mut catalogs = catalogs.collect::<Result<Vec<_>, _>>()?;
        for catalog in &mut catalogs {
            catalog.is_first_owner |= owner.line.first().is_some_and(|id| id == catalog.id());
        }
        catalogs.retain(|it| {
            it.end() > Position::default() && !it.awaits_first_base()
                || claimants.contains(&Some(it.timeline.id()))
        });
        if planted!("archive-owner-ignored") {
            let line = role::line_of(catalogs.iter());
            recorded = Some(Owner {
                line: Vec::from_iter(line.iter().map(|it| it.id().to_owned())),
                is_presumed: true,
                ..Owner::default()
            });
            catalogs.iter_mut().for_each(|it| it.outlived.clear());
        }
        role::assign(&mut catalogs, recorded);
        Ok(catalogs)
    }

    /// Lists one timeline, to which a leader may be writing.
    ///
    /// # Errors
    /// As [`Self::read_all`].
    pub fn read(timeline: Timeline) -> Result<Self, Error> {
        let catalog = Self::list(timeline)?;
        // A listing may be short, or overtaken by an expiry.
        match catalog
            .faults()
            .iter()
            .any(|it| matches!(it, Fault::Missing(..) | Fault::MissingBase(_)))
        {
            true => Self::list(catalog.timeline),
            false => Ok(catalog),
        }
    }

    /// Whether a later timeline's cluster may have used this number, perhaps for another write.
    pub fn may_share_number(&self, revision: i64) -> bool {
        self.handover.is_some_and(|it| !it.skips(revision))
    }

    /// The names alone, which show whether the owner has outlived the timeline.
    fn unreadable(timeline: Timeline, error: &Error) -> Result<Self, Error> {
        let (name, cause, reason) = (timeline.id().to_owned(), Cause::Storage, error_chain(error));
        let mut catalog = Self::of_names(timeline, None)?;
        catalog.unreadable = Some(Fault::Damaged(Unusable {
            name,
            cause,
            reason,
        }));
        Ok(catalog)
    }

    fn of_names(timeline: Timeline, head: Option<Head>) -> Result<Self, Error> {
        let bases = timeline.bases()?;
        // Segments before both the start and the oldest base are being expired.
        let start = head.as_ref().and_then(|head| head.start);
        let start = start.min(bases.first().map(|base| base.to));
        Ok(Self {
            segments: timeline.segments(start.unwrap_or_default(), Position::MAX)?,
            is_distrusted: timeline.is_distrusted()?,
            parent: None,
            outlived: Outlived::new(),
            timeline,
            head,
            bases,
            foreign_count: 0,
            role: Role::Rival,
            is_contested: false,
            is_disputed: false,
            overtaken_time: None,
            followed_until: None,
            is_superseded: false,
            has_standby: false,
            has_had_standby: false,
            restored_from: None,
            sequel: None,
            handover: None,
            follower: None,
            link: Link::Continued,
            inherited: None,
            kept: None,
            lineage: Lineage::default(),
            forked_after: None,
            unreadable: None,
            lost_epoch: None,
            is_first_owner: false,
        })
    }

    fn list(timeline: Timeline) -> Result<Self, Error> {
        // A leader writes segments, a base that they reach, and the head in this order.
        let mut catalog = Self::of_names(timeline.clone(), timeline.head()?)?;
        let outlived = timeline.recorded_outlived()?;
        catalog.is_first_owner = outlived.as_ref().is_some_and(Outlived::is_empty);
        (catalog.parent, catalog.outlived) = (timeline.parent()?, outlived.unwrap_or_default());
        catalog.overtaken_time = timeline.overtaken_time()?;
        catalog.followed_until = timeline.followed()?.and_then(|it| it.until);
        catalog.is_superseded = timeline.is_superseded()?;
        catalog.has_standby = timeline.has_standby()?;
        catalog.has_had_standby = timeline.has_had_standby()?;
        if catalog.parent.is_none()
            && let Some(source) = timeline.source()?
        {
            catalog.link = match (source.is_presumed, source.is_complete) {
                (true, _) => Link::Presumed,
                (false, true) => Link::Complete,
                (false, false) => Link::Restored,
            };
            catalog.parent = Some(source.parent);
        }
        let lineage = catalog.read_lineage()?;
        let listed = Vec::from_iter(catalog.objects().copied());
        // A leader checked the objects of epochs that the list has dropped, and continued them.
        catalog.retain(|object| {
            let ancestry = object.point().map(|it| lineage.ancestry(Position::MAX, it));
            !matches!(ancestry, Some(Ancestry::Ahead | Ancestry::Forked { .. }))
        });
        catalog.foreign_count = listed.len() - catalog.objects().count();
        catalog.lineage = lineage;
        catalog.lost_epoch = catalog.find_lost_epoch(&listed)?;
        Ok(catalog)
    }

    /// A leader records its epoch before its first object. Without that record, the objects after
    /// an outdated head look like a clone's.
    fn find_lost_epoch(&self, listed: &[Object]) -> Result<Option<String>, Error> {
        let (end, last) = (self.end(), self.lineage.last());
        let epochs = listed.iter().filter(|it| it.to > end);
        let epochs = epochs.filter_map(|it| it.epoch);
        let later = epochs.filter(|it| last.is_some_and(|last| it.term > last.id.term));
        for epoch in BTreeSet::from_iter(later) {
            if self.timeline.lineage_of(epoch)?.is_none() {
                return Ok(Some(self.timeline.epoch_document(epoch)));
            }
        }
        Ok(None)
    }

    /// The history of the head's writer, or of the last later leader that continues it.
    fn read_lineage(&self) -> Result<Lineage, Error> {
        let end = self.head.as_ref().and_then(Head::point);
        let epochs = self.objects().filter_map(|object| object.epoch);
        let later = epochs.filter(|it| end.is_none_or(|end| it.term > end.epoch.term));
        for epoch in BTreeSet::from_iter(later).into_iter().rev() {
            if let Some(lineage) = self.timeline.lineage_of(epoch)?
                && end.is_none_or(|end| lineage.ancestry(Position::MAX, end) == Ancestry::Ancestor)
            {
                return Ok(lineage);
            }
        }
        Ok(self
            .head
            .clone()
            .and_then(|head| head.lineage)
            .unwrap_or_default())
    }

    /// Leaves out the object with this name.
    pub(super) fn remove(&mut self, name: &str) {
        let timeline = self.timeline.clone();
        self.retain(|object| timeline.name_of(object) != name);
    }

    fn retain(&mut self, is_kept: impl Fn(&Object) -> bool) {
        self.bases.retain(&is_kept);
        self.segments.retain(is_kept);
    }

    /// Whether this timeline's cluster was the owner, and alive, after the timeline `id` began.
    pub(super) fn has_seen(&self, id: &str) -> bool {
        self.outlived.contains_key(id)
    }

    /// Whether this timeline's cluster has seen the present end of `other`; `None` if it has never
    /// seen `other`.
    pub(super) fn has_outlived(&self, other: &Self) -> Option<bool> {
        let seen = self.outlived.get(other.timeline.id())?;
        Some(
            Some(*seen)
                >= other
                    .head
                    .as_ref()
                    .map_or(Some(other.end()), |head| head.end),
        )
    }

    /// The revisions that a promotion may have skipped without a record in this timeline.
    pub fn unrecorded_bump(&self) -> i64 {
        match self.has_had_standby || self.is_superseded || self.followed_until == Some(i64::MAX) {
            true => super::PROMOTION_BUMP_MAX,
            false => 0,
        }
    }

    /// The timeline's id.
    pub fn id(&self) -> &str {
        self.timeline.id()
    }

    /// Whether a restore, a recovery or a promotion is recorded as this timeline's beginning.
    pub fn has_source(&self) -> bool {
        self.link != Link::Continued
    }

    /// The last revision that a restore is known to have kept, if that is before the end.
    pub fn discarded_after(&self) -> Option<i64> {
        let kept = self
            .inherited
            .map(|it| it.revision)
            .or(self.restored_from)?;
        (self.restored_from.is_some() && self.sequel.is_none() && kept < self.end().revision)
            .then_some(kept)
    }

    /// Whether this cluster was a standby of `parent`'s. A recovered one only inherits the record.
    pub fn was_standby_of(&self, parent: &Self) -> bool {
        self.has_source()
            && self.followed_until.is_some()
            && self.followed_until != parent.followed_until
    }

    /// Whether `parent` is only one of several timelines that this cluster can have followed.
    pub fn is_parent_presumed(&self) -> bool {
        self.link == Link::Presumed
    }

    /// Whether this timeline's cluster was a standby of its parent's, and so began before it had
    /// all that the two share.
    pub fn has_followed(&self) -> bool {
        self.has_source()
            && self
                .parent
                .as_ref()
                .is_some_and(|it| it.revision > self.first_revision())
    }

    /// The objects whose times date changes. A base that segments lead to may have been taken long
    /// after its last change.
    pub fn dated(&self) -> impl Iterator<Item = Object> {
        let firsts = self.spans().into_iter().map(|span| span.first);
        firsts.chain(self.segments.iter().copied())
    }

    /// The objects without those of a clock that was unset, compared with `time`.
    pub fn objects_near(&self, time: i64) -> impl Iterator<Item = &Object> {
        self.objects()
            .filter(move |it| it.time <= time.saturating_add(ERROR_MAX))
    }

    /// The cluster's revision when it began the timeline; 0 without the head.
    pub fn first_revision(&self) -> i64 {
        self.head.as_ref().map_or(0, |head| head.first_revision)
    }

    /// Bases, then segments.
    pub fn objects(&self) -> impl Iterator<Item = &Object> {
        self.bases.iter().chain(&self.segments)
    }

    /// The furthest position that was ever uploaded, as far as the head and the names tell.
    pub fn end(&self) -> Position {
        let ends = self.objects().map(|object| object.to);
        ends.chain(self.head.as_ref().and_then(|head| head.end))
            .max()
            .unwrap_or_default()
    }

    /// The restorable ranges, oldest first.
    pub fn spans(&self) -> Vec<Span> {
        let mut spans: Vec<Span> = Vec::new();
        for &first in &self.bases {
            if spans.last().is_none_or(|span| span.last.to < first.to) {
                let last = chain(&self.segments, first.to, Position::MAX)
                    .pop()
                    .unwrap_or(first);
                spans.push(Span { first, last });
            }
        }
        spans
    }

    /// Whether a span has `revision`.
    pub fn reaches(&self, revision: i64) -> bool {
        let has_it = |it: &Span| (it.first.to.revision..=it.last.to.revision).contains(&revision);
        self.spans().iter().any(has_it)
    }

    /// The gaps and missing objects, oldest first.
    pub fn faults(&self) -> Vec<Fault> {
        let holes = self.spans().into_iter().filter_map(|span| {
            let fault = self.fault_after(span.last.to)?;
            let is_lost = matches!(fault, Fault::Missing(..));
            (!is_lost || !self.has_expired(span.last.to)).then_some(fault)
        });
        self.missing_start()
            .into_iter()
            .chain(holes)
            .chain(self.missing_head())
            .collect()
    }

    /// Whether expiry has passed `position`, and a base that it has kept is there. An upload that
    /// timed out can land after that, and its base then has no segments.
    fn has_expired(&self, position: Position) -> bool {
        let start = self.head.as_ref().and_then(|head| head.start);
        (self.bases.iter()).any(|base| position < base.to && Some(base.to) == start)
    }

    /// The reason why no segment continues from `reached`; `None` at the end of the timeline.
    pub(super) fn fault_after(&self, reached: Position) -> Option<Fault> {
        let next_base = self.bases.iter().find(|base| base.to > reached);
        if let Some(base) = next_base.filter(|base| base.from <= reached) {
            return Some(Fault::Gap(reached.revision, base.to.revision));
        }
        let next = next_base.map_or(self.end(), |base| base.to);
        let starts = self.segments.iter().map(|segment| segment.from);
        let next = starts
            .filter(|start| *start > reached)
            .fold(next, Position::min);
        // The head leaves out segments whose base is still being uploaded, or never arrived.
        let is_open_gap = next_base.is_none()
            && self
                .head
                .as_ref()
                .is_some_and(|head| head.end <= Some(reached));
        (next > reached).then(|| match is_open_gap {
            true => Fault::Gap(reached.revision, self.end().revision),
            false => Fault::Missing(reached.revision, next.revision),
        })
    }

    fn awaits_first_base(&self) -> bool {
        self.bases.is_empty() && self.has_first_head() && !self.has_owned()
    }

    fn has_first_head(&self) -> bool {
        self.head.as_ref().is_some_and(|head| head.end.is_none())
    }

    /// An owner has had a base, so its first head would be an outdated one.
    pub(super) fn has_owned(&self) -> bool {
        self.is_first_owner || !self.outlived.is_empty()
    }

    pub(super) fn missing_start(&self) -> Option<Fault> {
        let recorded = self.head.as_ref().and_then(|head| head.start);
        let listed = self.segments.first().map(|segment| segment.from);
        match self.bases.first() {
            Some(oldest) => recorded
                .or(listed.filter(|_| self.has_first_head() && self.has_owned()))
                .filter(|start| *start < oldest.from),
            None if self.awaits_first_base() => None,
            None => recorded.or(listed),
        }
        .map(|start| Fault::MissingBase(start.revision))
    }

    /// The reason why the timeline's end is unknown.
    pub(super) fn missing_head(&self) -> Option<Fault> {
        match self.head {
            Some(_) => self.lost_epoch.clone().map(Fault::NoHead),
            None => (self.unreadable.clone()).or(Some(Fault::NoHead(self.timeline.head_name()))),
        }
    }
}
