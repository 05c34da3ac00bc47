//! Finds objects that were copied back into an archive after a later owner had begun without them.
//!
//! The owner's leader asks at each look. An operator's restore asks in the name of the restored
//! timeline, whose cluster was stopped when the objects came.

use quoin_archive::{Error, Head, Outlived, Owner, RestorePoint, Timeline, Waivers};
use quoin_store::mvcc::change_set::Position;

use super::founding::REVISION_BUMP;
use super::{catalog::Catalog, descent::ancestors, error::Fault, role::Role};

/// Objects that no later owner has seen, and that no operator has given up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Latecomer {
    /// The id of the timeline that has them.
    pub timeline: String,
    /// What they are.
    pub objects: LateObjects,
}

/// The kinds of objects that show a later owner to lack writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LateObjects {
    /// Bases or segments.
    Writes {
        /// The end of the timeline as its successors knew it.
        after: Position,
        /// The end of the last object.
        end: Position,
    },
    /// A record for whose deletion an unattended restore would have waited.
    StandbyRecord,
}

/// A timeline and those that came before it.
#[derive(Debug)]
pub struct Succession<'a> {
    /// Newest first. The records of all but the first may be in cold storage.
    pub line: &'a [Timeline],
    /// The archive's record.
    pub owner: &'a Owner,
    /// The list of the first timeline.
    pub waivers: &'a Waivers,
    /// What the operator who restored the first timeline has seen.
    pub chosen: Option<&'a RestorePoint>,
    /// No operator's listing stands in for what these timelines began with.
    pub is_unattended: bool,
    /// The first timeline runs, and has yet to record what it finds.
    pub is_first_look: bool,
}

impl Succession<'_> {
    /// The newest timeline with late objects, also if an older one cannot be read. Blocks.
    ///
    /// # Errors
    /// The storage failed, or a format is a later one.
    pub fn first_latecomer(&self) -> Result<Option<String>, Error> {
        let mut late = Vec::new();
        let searched = self.search(&mut late);
        let first = late.into_iter().next();
        first.map_or(searched.map(|()| None), |it| Ok(Some(it.timeline)))
    }

    /// Adds the late objects of the earlier timelines, newest first. A cluster that was replaced
    /// and still takes writes counts too: no clock can tell its objects from late ones.
    fn search(&self, late: &mut Vec<Latecomer>) -> Result<(), Error> {
        let mut seen = Vec::new();
        for (place, [child, former]) in self.line.array_windows().enumerate() {
            seen.push(required_if(place == 0, child.recorded_outlived())?);
            let mut report = |objects| {
                let timeline = former.id().to_owned();
                late.push(Latecomer { timeline, objects });
            };
            if self.waivers.lacks_record_of(former)? {
                report(LateObjects::StandbyRecord);
            }
            if (!self.waivers.has_writes_of(former) || has_opened_again(former, &self.line[0])?)
                && let Some(after) = self.known_end(former, &seen)?
                && let Some(end) = grown_end(former, &self.line[..=place], after)?
            {
                report(LateObjects::Writes { after, end });
            }
        }
        self.search_outside_line(late)
    }

    /// An operator who has passed over a former owner has given up its writes, but not those of a
    /// standby that may have succeeded it.
    fn search_outside_line(&self, late: &mut Vec<Latecomer>) -> Result<(), Error> {
        let Some(first) = self.line.first() else {
            return Ok(());
        };
        for other in self.owner.others_outside_line(first)? {
            // A stray's folder that cannot be read must not keep the owner from its look.
            if self.line.iter().all(|it| it.id() != other.id())
                && may_have_owned(&other).unwrap_or(false)
                && self.waivers.lacks_record_of(&other)?
            {
                let (timeline, objects) = (other.id().to_owned(), LateObjects::StandbyRecord);
                late.push(Latecomer { timeline, objects });
            }
        }
        Ok(())
    }

    /// The end of `former` for the newest timeline that knows one. An older one may have seen
    /// more, in a copy of the archive that is lost since. `seen` is what each has outlived.
    fn known_end(
        &self,
        former: &Timeline,
        seen: &[Option<Outlived>],
    ) -> Result<Option<Position>, Error> {
        let chosen = self.chosen.and_then(|it| it.seen_end(former));
        // A listing that lacks the timeline counts only if no other record knows it.
        let mut listed = chosen.filter(|_| self.chosen.is_some_and(|it| it.lists(former)));
        for (place, (later, seen)) in self.line.iter().zip(seen).enumerate() {
            let end = seen.as_ref().and_then(|it| it.get(former.id()));
            let mut known = end.copied().max(listed.take());
            // A timeline that was lost before its first look has outlived nothing.
            if known.is_none() && self.is_unattended {
                known = required_if(place == 0, restored_from(later, former))?;
            }
            if known.is_some() {
                return Ok(known);
            }
        }
        // An owner records every folder that it finds, so this one was missing or is younger, or
        // the record is lost. An unattended first look has only its source to go by.
        let is_excused = |place| place == 0 && self.is_first_look && self.is_unattended;
        let mut laters = self.line.iter().zip(seen).enumerate();
        let is_unseen = laters
            .any(|(place, (it, seen))| seen.is_some() || !is_excused(place) && self.keeps_ends(it));
        Ok(chosen.or_else(|| is_unseen.then(|| recorded_end(self.owner, former))))
    }

    /// Whether `timeline` should have an `outlived.json`. A head without epochs may be of a release
    /// that wrote none.
    fn keeps_ends(&self, timeline: &Timeline) -> bool {
        let predates_epochs = |head: Head| head.point().is_none();
        self.owner.has_listed(timeline.id())
            && !timeline.head().ok().flatten().is_some_and(predates_epochs)
    }
}

/// Before 0.12.31, an archive's first owner left no record of that while it was alone.
fn may_have_owned(timeline: &Timeline) -> Result<bool, Error> {
    Ok(timeline.has_owned()? || timeline.made_from()?.is_none())
}

/// Whether `other` has taken the writes over since `own` last did, so that its later objects are
/// not those of a standby or of a primary that has yet to be deposed.
fn has_opened_again(other: &Timeline, own: &Timeline) -> Result<bool, Error> {
    if !other.has_moved_writes()? {
        return Ok(false);
    }
    // The folder of `other` may be in cold storage, where its names can still be listed.
    let opening = other.followed().unwrap_or_default().and_then(|it| it.until);
    if let Some(opening) = opening.filter(|it| *it != i64::MAX)
        && (own.followed()?.and_then(|it| it.until)).is_some_and(|it| it < opening)
    {
        return Ok(true);
    }
    // A copy may leave the old record in place. A standby can be ahead of its source's uploads, but
    // not by the bump of a promotion.
    let Some(end) = own.head()?.and_then(|it| it.end) else {
        return Ok(false);
    };
    let beyond = Position::of_revision(end.revision.saturating_add(REVISION_BUMP / 2));
    Ok(other.listed_end(beyond)? > beyond)
}

/// The furthest end of `other` that one of the last owners has recorded.
fn recorded_end(owner: &Owner, other: &Timeline) -> Position {
    let owners = owner.line.iter().rev().take(1 + Owner::FORMERS_MAX);
    // Their records may be in cold storage.
    let records = owners.filter_map(|id| other.sibling(id).outlived().ok());
    let ends = records.filter_map(|it| it.get(other.id()).copied());
    ends.max().unwrap_or_default()
}

fn required_if<T: Default>(is_required: bool, read: Result<T, Error>) -> Result<T, Error> {
    match is_required {
        true => read,
        false => Ok(read.unwrap_or_default()),
    }
}

/// The position of `former` with which `child` began, if later ones would be lost writes.
fn restored_from(child: &Timeline, former: &Timeline) -> Result<Option<Position>, Error> {
    let Some(parent) = child.made_from()?.filter(|it| it.timeline == former.id()) else {
        return Ok(None);
    };
    // The objects of a corrupt writer may reach beyond the true history.
    let has_left_it = former.is_distrusted()? && child.parent()?.is_some();
    Ok((!has_left_it).then(|| parent.position()))
}

/// The end of `former`, if it has writes after `known` that its newest child did not begin with.
fn grown_end(
    former: &Timeline,
    later: &[Timeline],
    known: Position,
) -> Result<Option<Position>, Error> {
    let head = former.head().ok().flatten().and_then(|it| it.end);
    let end = former.listed_end(known)?.max(head.unwrap_or_default());
    if end <= known {
        return Ok(None);
    }
    // Releases before 0.12.11 recorded only the head, which may lack the last segment.
    let mut shared = known;
    for child in later {
        if let Some(parent) = child.made_from()?.filter(|it| it.timeline == former.id()) {
            shared = shared.max(parent.position());
            break;
        }
    }
    // The catalog leaves out a clone's objects.
    let catalog = Catalog::read(former.clone())?;
    // A copy in the order of the names brings segments before the record of their epoch.
    let is_unrecorded = |it: &Fault| matches!(it, Fault::NoHead(_)) && catalog.head.is_some();
    let has_grown = catalog.end() > shared || catalog.faults().iter().any(is_unrecorded);
    Ok(has_grown.then_some(end))
}

/// Whether `other` has been an owner or ran before `witness`, although `owner` does not list it,
/// and none of the `formers` has seen its end. If it `is_misdated`, it may have run at any time.
/// Blocks.
///
/// # Errors
/// The storage failed.
pub fn is_unknown_predecessor(
    other: &Timeline,
    witness: &Timeline,
    owner: &Owner,
    formers: &[String],
    is_misdated: bool,
) -> Result<bool, Error> {
    // An operator who went back to an earlier owner has not given up one that had no objects then.
    // Nor one that had become its standby, and has taken the writes over again.
    let is_given_up = || {
        let has_left = other.has_moved_writes()? && other.is_left_behind_by(witness);
        let has_opened = has_left || has_opened_again(other, witness)?;
        Ok::<_, Error>(recorded_end(owner, other) > Position::default() && !has_opened)
    };
    if owner.has_in_line(other.id()) || owner.has_listed(other.id()) && is_given_up()? {
        return Ok(false);
    }
    // The record needs no clock, but its folder may be in cold storage.
    if !is_misdated && !other.has_owned().unwrap_or(false) && !other.has_ended_before(witness)? {
        return Ok(false);
    }
    for former in formers.iter().rev() {
        if has_outlasted(&other.sibling(former), other)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether `former` was the owner after the end of `other`. Two clusters that have run side by
/// side, or have owned the archive in turns, know each other, so the ends decide.
fn has_outlasted(former: &Timeline, other: &Timeline) -> Result<bool, Error> {
    let covers = |seen: Outlived, it: &Timeline| match seen.get(it.id()) {
        Some(&end) => Ok(it.listed_end(end)? <= end),
        None => Ok::<_, Error>(false),
    };
    // The record of `other` may be in cold storage.
    let seen_by_other = other.outlived().unwrap_or_default();
    Ok(covers(former.outlived()?, other)? && !covers(seen_by_other, former)?)
}

/// What the cluster of `restored` would report if it ran, and its heir can. Blocks.
///
/// # Errors
/// The storage failed, or a format is a later one.
pub fn latecomers_of(
    restored: &Catalog,
    catalogs: &[Catalog],
    mut owner: Owner,
) -> Result<Vec<Latecomer>, Error> {
    let open = |id: &str| restored.timeline.sibling(id);
    if let Some(present) = owner.timeline().map(open) {
        owner.add_ancestors(&present);
    }
    let owner = &owner;
    // Timelines that never owned the archive may link the restored one to an owner.
    let past = ancestors(restored, catalogs).into_iter();
    let links = Vec::from_iter(past.take_while(|it| !owner.has_in_line(it.id())));
    // The heir looks no further back, and the operator gives up the owners after `restored`.
    let watched = owner.line.iter().rev().map(String::as_str);
    let watched = watched.take(Owner::FORMERS_MAX.saturating_sub(links.len()).max(1));
    let owners = Vec::from_iter(watched.skip_while(|id| links.is_empty() && *id != restored.id()));
    let ids = links.iter().map(|it| it.id()).chain(owners.iter().copied());
    let line = Vec::from_iter(ids.map(open));
    let listed = Waivers::of_first(&line)?;
    let succession = Succession {
        line: &line,
        owner,
        waivers: &listed.unwrap_or_else(|| Waivers::implied(&line, None)),
        chosen: None,
        is_unattended: true,
        is_first_look: false,
    };
    let mut late = Vec::new();
    succession.search(&mut late)?;
    late.extend(strangers_to(restored, catalogs, owner, &links, &owners)?);
    Ok(late)
}

/// The timelines that the past of `restored` has never seen. `links` lead from it to an owner, and
/// `watched` are the owners that came before it, newest first.
fn strangers_to(
    restored: &Catalog,
    catalogs: &[Catalog],
    owner: &Owner,
    links: &[&Catalog],
    watched: &[&str],
) -> Result<Vec<Latecomer>, Error> {
    let past = ancestors(restored, catalogs);
    let is_among = |all: &[&Catalog], id: &str| all.iter().any(|it| it.id() == id);
    // The restored timeline may have branched off before the last owners, without knowing them.
    let bypassed = Vec::from_iter(watched.iter().take_while(|id| !is_among(&past, id)));
    // Only an owner reports an older timeline. A drill after its loss is none.
    let witness = (restored.timeline).sibling(watched.first().unwrap_or(&restored.id()));
    let owning = catalogs.iter().find(|it| it.role == Role::Owner);
    let is_outlived = |other| owning.is_some_and(|it| it.has_outlived(other) == Some(true));
    let mut late = Vec::new();
    // Ancestors count too: a drill may have been restored while production's folder was missing.
    for other in catalogs.iter().filter(|it| !is_among(links, it.id())) {
        let is_unseen = match bypassed.contains(&&other.id()) {
            // The operator has chosen a point in that owner's past.
            true if is_among(&ancestors(other, catalogs), restored.id()) => false,
            true => !links.iter().any(|it| it.has_seen(other.id())),
            false if other.role == Role::Owner || is_outlived(other) => false,
            false => is_unknown_predecessor(&other.timeline, &witness, owner, &owner.line, false)?,
        };
        if is_unseen {
            let (after, end) = (Position::default(), other.end());
            late.push(Latecomer {
                timeline: other.id().to_owned(),
                objects: LateObjects::Writes { after, end },
            });
        }
    }
    Ok(late)
}
