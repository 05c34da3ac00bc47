//! The owner notices objects that arrive after it began, although they were written before.
//!
//! Members may start while an operator is still copying their archive back. They then restore a
//! part of it, or nothing, and the rest must not pass for a drill's.

use std::sync::Arc;

use quoin_archive::{Error, Owner, RestorePoint, SeenRecords, Storage, Timeline, Waivers};
use quoin_offline::archive::{Catalog, Fault};
use quoin_store::mvcc::change_set::Position;

/// Makes the other timelines copies, and returns those that have moved. A latecomer contests the
/// `owner` instead. `has_looked` is false at the first look of the timeline `own`. Blocks.
pub(super) fn outlive(
    storage: &Arc<dyn Storage>,
    own: &Timeline,
    owner: &mut Owner,
    has_looked: bool,
) -> Result<Vec<String>, Error> {
    let line = owner.recent_line(own);
    // An operator who has named the owner has preferred it to the timelines there.
    let may_be_late = has_looked || owner.is_presumed;
    // A forced start reports what its parent would have, and not a drill during the outage.
    let is_forced = !has_looked && owner.is_presumed && own.parent()?.is_some();
    let witness = line.get(usize::from(is_forced)).unwrap_or(own);
    let chosen = match (!owner.is_presumed).then(|| RestorePoint::of(own)) {
        // The first look records all that it does not report, so it must know the listing.
        Some(read) if !has_looked => read?,
        read => read.and_then(Result::unwrap_or_default),
    };
    let chosen = chosen.as_ref();
    let waivers = waivers(&line, owner, has_looked)?;
    let mut late = late_former(&line, owner, &waivers, chosen)?;
    let moved = own.outlive_except(|other| {
        if late.is_none() && owner.line.iter().any(|it| it == other.id()) {
            // The head that is about to be recorded may have arrived just now.
            late = late_former(&line, owner, &waivers, chosen)?;
        }
        let may_be_late = may_be_late || has_operator_missed(other, chosen)?;
        let is_late = may_be_late && is_unknown_predecessor(storage, other, witness, owner)?;
        if is_late && !other.bases()?.is_empty() {
            late.get_or_insert_with(|| other.id().to_owned());
        }
        Ok(is_late || late.as_deref() == Some(other.id()))
    })?;
    if let Some(other) = &late {
        tracing::warn!(
            other,
            "an older timeline has appeared or grown, and may have data that this cluster lacks; \
             compare the two with `quoinctl archive list`"
        );
    }
    owner.contested_by = late;
    Ok(moved)
}

/// Makes the list of the heir `own` before it begins. Its first base can take long, and what is
/// copied back meanwhile was not there to be waived. Blocks.
pub(super) fn list_early(own: &Timeline, owner: &Owner) -> Result<(), Error> {
    assert_eq!(owner.heir_timeline(), Some(own.id()));
    let mut next = owner.clone();
    next.inherit();
    waivers(&next.recent_line(own), &next, false).map(drop)
}

/// The list of the owner, which is the first of `line`. It is made if it is missing.
fn waivers(line: &[Timeline], owner: &Owner, has_looked: bool) -> Result<Waivers, Error> {
    let [own, predecessor, ..] = line else {
        return Ok(Waivers::default());
    };
    if let Some(waivers) = Waivers::of(own)? {
        return Ok(waivers);
    }
    let is_first_list = matches!(Waivers::of(predecessor), Ok(None));
    let seen = match (!owner.is_presumed).then(|| seen_records(own)) {
        // Both objects may be in cold storage by now.
        Some(read) if has_looked => read.unwrap_or_default(),
        read => read.transpose()?.flatten(),
    };
    Waivers::renew(line, |waivers, child, former| {
        let is_own = child.id() == own.id();
        // An earlier release has made no list for the child.
        let is_unlisted = has_looked || !is_own && is_first_list;
        // A former owner's records may be in cold storage.
        let is_chosen = || RestorePoint::may_have_chosen(child).unwrap_or(false);
        if !owner.is_presumed || is_unlisted && is_chosen() {
            waivers.accept(child, former, seen.as_ref())?;
        } else if (is_own || is_unlisted) && child.parent().is_ok_and(|it| it.is_some()) {
            // A forced start waits for no record, and keeps the standby.
            waivers.add_records_of(former)?;
        }
        Ok(())
    })
}

/// What the operator's restore of `own` has found.
fn seen_records(own: &Timeline) -> Result<Option<SeenRecords>, Error> {
    let listing = RestorePoint::of(own)?.and_then(|it| it.listing);
    listing.map_or(Ok(None), |it| SeenRecords::of(own.storage(), &it))
}

/// A former owner that has objects which its successors did not see. A cluster that was replaced
/// and still takes writes counts too: no clock can tell its objects from late ones.
fn late_former(
    line: &[Timeline],
    owner: &Owner,
    waivers: &Waivers,
    chosen: Option<&RestorePoint>,
) -> Result<Option<String>, Error> {
    let [own, _, ..] = line else {
        return Ok(None);
    };
    // A predecessor that was lost before its first look has outlived nothing.
    let mut earlier = line[1..].iter().map(|it| it.outlived().unwrap_or_default());
    let mut seen = earlier.find(|it| !it.is_empty()).unwrap_or_default();
    seen.extend(own.outlived()?);
    for (child, former) in line.iter().zip(&line[1..]) {
        let mut known =
            (seen.get(former.id()).copied()).max(chosen.and_then(|it| it.seen_end(former)));
        if known.is_none() && owner.is_presumed {
            known = match restored_from(child, former) {
                // A former owner's records may be in cold storage.
                read if child.id() != own.id() => read.unwrap_or_default(),
                read => read?,
            };
        }
        let known = known.filter(|_| !waivers.has_writes_of(former));
        if waivers.lacks_record_of(former)?
            || known.map_or(Ok(false), |known| has_grown(former, child, known))?
        {
            return Ok(Some(former.id().to_owned()));
        }
    }
    Ok(None)
}

/// The position of `former` with which `child` began, if later ones would be lost writes.
fn restored_from(child: &Timeline, former: &Timeline) -> Result<Option<Position>, Error> {
    let parent = match child.parent()? {
        None => child.source()?.map(|it| it.parent),
        // The objects of a corrupt writer may reach beyond the true history.
        Some(_) if former.is_distrusted()? => None,
        parent => parent,
    };
    let parent = parent.filter(|it| it.timeline == former.id());
    Ok(parent.map(|it| it.position()))
}

/// Whether `other` has objects that an operator could not see when the point was `chosen`.
fn has_operator_missed(other: &Timeline, chosen: Option<&RestorePoint>) -> Result<bool, Error> {
    let seen = chosen.and_then(|it| it.seen_end(other));
    seen.map_or(Ok(false), |end| Ok(other.listed_end(end)? > end))
}

/// Whether `former` has writes after `known` that the next owner, `child`, did not begin with.
fn has_grown(former: &Timeline, child: &Timeline, known: Position) -> Result<bool, Error> {
    let head = former.head().ok().flatten().and_then(|it| it.end);
    if head <= Some(known) && former.listed_end(known)? <= known {
        return Ok(false);
    }
    // Releases before 0.12.11 recorded only the head, which may lack the last segment.
    let parent = child.parent()?.or(child.source()?.map(|it| it.parent));
    let shared = parent
        .filter(|it| it.timeline == former.id())
        .map(|it| it.position());
    // The catalog leaves out a clone's objects.
    let catalog = Catalog::read(former.clone())?;
    // A copy in the order of the names brings segments before the record of their epoch.
    let is_unrecorded = |it: &Fault| matches!(it, Fault::NoHead(_)) && catalog.head.is_some();
    Ok(catalog.end() > known.max(shared.unwrap_or_default())
        || catalog.faults().iter().any(is_unrecorded))
}

/// Whether `other` ran before `own`, and no owner has known of it.
fn is_unknown_predecessor(
    storage: &Arc<dyn Storage>,
    other: &Timeline,
    own: &Timeline,
    owner: &Owner,
) -> Result<bool, Error> {
    let mut owners = owner.line.iter().chain(&owner.undone_line);
    if owners.any(|it| it == other.id()) {
        return Ok(false);
    }
    // Only an owner outlives others, so this needs no clock. The record may be in cold storage.
    let outlived = other.outlived().unwrap_or_default();
    let has_owned = !outlived.is_empty() && !outlived.contains_key(own.id());
    if !has_owned && !other.has_ended_before(own)? {
        return Ok(false);
    }
    for former in owner.line.iter().rev().skip(1) {
        let known = Timeline::new(Arc::clone(storage), former).outlived()?;
        if known.contains_key(other.id()) {
            return Ok(false);
        }
    }
    Ok(true)
}
