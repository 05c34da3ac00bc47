//! The owner notices objects that arrive after it began, although they were written before.
//!
//! Members may start while an operator is still copying their archive back. They then restore a
//! part of it, or nothing, and the rest must not pass for a drill's.

use quoin_archive::{Error, Owner, RestorePoint, SeenRecords, Timeline, Waivers};
use quoin_offline::archive::{Succession, is_unknown_predecessor};

/// Makes the other timelines copies, and returns those that have moved. A latecomer contests the
/// `owner` instead. `has_looked` is false at the first look of the timeline `own`. Blocks.
pub(super) fn outlive(
    own: &Timeline,
    owner: &mut Owner,
    has_looked: bool,
) -> Result<Vec<String>, Error> {
    // The record that links an ancestor may be late too.
    owner.add_ancestors(own);
    let line = owner.recent_line(own);
    // A forced start reports what its parent would have, and not a drill during the outage.
    let is_forced = !has_looked && owner.is_presumed && own.parent()?.is_some();
    let witness = line.get(usize::from(is_forced)).unwrap_or(own);
    let chosen = match (!owner.is_presumed).then(|| RestorePoint::of(own)) {
        // The first look records all that it does not report, so it must know the listing.
        Some(read) if !has_looked => read?,
        read => read.and_then(Result::unwrap_or_default),
    };
    let chosen = chosen.as_ref();
    // An operator's heir is preferred to the timelines that its restore has found. `archive
    // take-over` records those itself, and an owner that has been a guest has its earlier record.
    let may_be_late = has_looked || own.has_owned()?;
    let waivers = match Waivers::of_first(&line)? {
        Some(waivers) => waivers,
        None => {
            let mut waivers = waivers_by_records(&line, owner, has_looked)?;
            waivers.write(&line).map(|()| waivers)?
        }
    };
    let succession = Succession {
        line: &line,
        owner,
        waivers: &waivers,
        chosen,
        is_unattended: owner.is_presumed,
        is_first_look: !has_looked,
    };
    let mut late = succession.first_latecomer()?;
    let moved = own.outlive_except(|other, has_moved| {
        if !has_moved {
            if late.is_none() && has_passed_for_copy(other, own, owner)? {
                late = Some(other.id().to_owned());
            }
            return Ok(false);
        }
        if late.is_none() && owner.has_in_line(other.id()) {
            // The head that is about to be recorded may have arrived just now.
            late = succession.first_latecomer()?;
        }
        let may_be_late = may_be_late || !has_operator_seen(other, chosen)?;
        let is_late = may_be_late && is_unknown_predecessor(other, witness, owner, formers(owner))?;
        if is_late && !other.bases()?.is_empty() {
            late.get_or_insert_with(|| other.id().to_owned());
        }
        Ok(is_late || late.as_deref() == Some(other.id()))
    })?;
    if let Some(other) = &late {
        tracing::warn!(
            other,
            "an older timeline has appeared or grown, and may have data that this cluster lacks, \
             or has a record of a standby that no operator has accepted; compare the two with \
             `quoinctl archive list`"
        );
    }
    owner.contested_by = late;
    Ok(moved)
}

fn formers(owner: &Owner) -> &[String] {
    owner.line.split_last().map_or(&[], |(_, formers)| formers)
}

/// Whether `other` was outlived before the record of its ownership had arrived.
fn has_passed_for_copy(other: &Timeline, own: &Timeline, owner: &Owner) -> Result<bool, Error> {
    // Its folder, or that of the owner that knew it, may be in cold storage.
    let is_unknown = !owner.has_listed(other.id())
        && other.has_owned().unwrap_or(false)
        && is_unknown_predecessor(other, own, owner, formers(owner)).unwrap_or(false);
    if !is_unknown || other.bases()?.is_empty() {
        return Ok(false);
    }
    // An operator's choice outlasts a loss of `owner.json`, after which every owner is presumed.
    let chosen = RestorePoint::of(own).unwrap_or_default();
    match chosen.filter(|it| it.listing.is_some()) {
        Some(chosen) => Ok(!has_operator_seen(other, Some(&chosen))?),
        // An operator's decision leaves no listing if the owner has no source.
        None => Ok(owner.is_presumed || own.source()?.is_some()),
    }
}

/// Makes the list of the heir `own` before it begins. Its first base can take long, and what is
/// copied back meanwhile was not there to be waived. Blocks.
pub(super) fn list_early(own: &Timeline, owner: &Owner) -> Result<(), Error> {
    assert_eq!(owner.heir_timeline(), Some(own.id()));
    let mut next = owner.clone();
    next.inherit();
    next.add_ancestors(own);
    let line = next.recent_line(own);
    if Waivers::of_first(&line)?.is_some() {
        return Ok(());
    }
    let mut waivers = waivers_by_records(&line, &next, false)?;
    if own.parent()?.is_some() {
        // A forced start waits for no record, and keeps the standby.
        waivers.add_records_of(&line[1])?;
    }
    waivers.write(&line)
}

/// What the archive's records show the owner, which is the first of `line`, to have waived.
fn waivers_by_records(
    line: &[Timeline],
    owner: &Owner,
    has_looked: bool,
) -> Result<Waivers, Error> {
    let mut waivers = Waivers::inherited(&line[0]);
    let restore = match (!owner.is_presumed).then(|| restore_of(&line[0])) {
        // Both objects may be in cold storage by now.
        Some(read) if has_looked => read.unwrap_or_default(),
        read => read.transpose()?.flatten(),
    };
    if let Some((point, seen)) = restore {
        waivers.give_up(&point, line);
        seen.into_iter().for_each(|it| waivers.add_seen(it));
    }
    Ok(waivers)
}

/// What the operator's restore of `own` has chosen and found.
fn restore_of(own: &Timeline) -> Result<Option<(RestorePoint, Option<SeenRecords>)>, Error> {
    let Some(point) = RestorePoint::of(own)? else {
        return Ok(None);
    };
    let listing = point.listing.as_ref();
    let seen = listing.map_or(Ok(None), |it| SeenRecords::of(own.storage(), it))?;
    Ok(Some((point, seen)))
}

/// Whether the operator who has `chosen` a point could see all of `other`, or has given it up.
fn has_operator_seen(other: &Timeline, chosen: Option<&RestorePoint>) -> Result<bool, Error> {
    let Some(chosen) = chosen.filter(|it| it.listing.is_some()) else {
        return Ok(false);
    };
    let seen = chosen.seen_end(other);
    seen.map_or(Ok(true), |end| Ok(other.listed_end(end)? <= end))
}
