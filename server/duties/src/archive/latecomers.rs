//! The owner notices objects that arrive after it began, although they were written before.
//!
//! Members may start while an operator is still copying their archive back. They then restore a
//! part of it, or nothing, and the rest must not pass for a drill's.

use quoin_archive::{Error, Growth, Owner, RestorePoint, SeenRecords, Timeline, Waivers};
use quoin_base::wall_time::SKEW_MAX;
use quoin_offline::archive::{Succession, is_unknown_predecessor};

/// Makes the other timelines copies, and returns those that have moved. A latecomer contests the
/// `owner` instead. `has_looked` is false at the first look of the timeline `own`. Blocks.
pub(super) fn outlive(
    own: &Timeline,
    owner: &mut Owner,
    has_looked: bool,
    now: i64,
) -> Result<Vec<String>, Error> {
    // The record that links an ancestor may be late too.
    owner.add_ancestors(own);
    let line = owner.recent_line(own);
    // A forced start reports what its parent would have, and not a drill during the outage.
    let is_forced = !has_looked && owner.is_presumed && own.parent()?.is_some();
    let witness = line.get(usize::from(is_forced)).unwrap_or(own);
    let chosen = chosen_point(own, owner, has_looked)?;
    let chosen = chosen.as_ref();
    // An operator's heir is preferred to the timelines that its restore has found. `archive
    // take-over` records those itself, and an owner that has been a guest has its earlier record.
    let may_be_late = has_looked || own.has_owned()?;
    let waivers = match Waivers::of_first(&line)? {
        Some(waivers) => waivers,
        None => {
            let mut waivers = waivers_by_records(&line, chosen, has_looked)?;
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
    let moved = own.outlive_except(|other, growth| {
        if growth == Growth::None {
            if late.is_none() && has_passed_for_copy(other, own, owner)? {
                late = Some(other.id().to_owned());
            }
            return Ok(false);
        }
        if late.is_none() && owner.has_in_line(other.id()) {
            // The head that is about to be recorded may have arrived just now.
            late = succession.first_latecomer()?;
        }
        let may_be_late = may_be_late || has_operator_seen(other, chosen)? != Some(true);
        // Once an operator has accepted it, a cluster with a wrong clock is a copy like any other.
        let is_misdated = growth == Growth::Appeared
            && other.is_misdated(witness, now.saturating_add(SKEW_MAX))?;
        let is_late = may_be_late
            && is_unknown_predecessor(other, witness, owner, formers(owner), is_misdated)?;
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
        && is_unknown_predecessor(other, own, owner, formers(owner), false).unwrap_or(false);
    if !is_unknown || other.bases()?.is_empty() {
        return Ok(false);
    }
    // An operator's choice outlasts a loss of `owner.json`, after which every owner is presumed.
    let chosen = RestorePoint::of(own).unwrap_or_default();
    match has_operator_seen(other, chosen.as_ref())? {
        Some(has_seen) => Ok(!has_seen),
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
    let chosen = chosen_point(own, &next, false)?;
    let mut waivers = waivers_by_records(&line, chosen.as_ref(), false)?;
    if own.parent()?.is_some() {
        // A forced start waits for no record, and keeps the standby.
        waivers.add_records_of(&line[1])?;
    }
    waivers.write(&line)
}

/// What an operator has chosen for the owner `own`, unless that owner is a presumed one.
fn chosen_point(
    own: &Timeline,
    owner: &Owner,
    has_looked: bool,
) -> Result<Option<RestorePoint>, Error> {
    match owner.is_presumed {
        true => Ok(None),
        false => optional_after_first_look(RestorePoint::of(own), has_looked),
    }
}

/// What the archive's records show the owner, which is the first of `line`, to have waived.
fn waivers_by_records(
    line: &[Timeline],
    chosen: Option<&RestorePoint>,
    has_looked: bool,
) -> Result<Waivers, Error> {
    let mut waivers = Waivers::implied(line, chosen);
    let listing = chosen.and_then(|it| it.listing.as_ref());
    let seen = listing.map_or(Ok(None), |it| SeenRecords::of(line[0].storage(), it));
    if let Some(seen) = optional_after_first_look(seen, has_looked)? {
        waivers.add_seen(seen);
    }
    Ok(waivers)
}

/// The first look records all that it does not report, so it must know what the operator has seen.
/// Later, such a record may be in cold storage.
fn optional_after_first_look<T>(
    read: Result<Option<T>, Error>,
    has_looked: bool,
) -> Result<Option<T>, Error> {
    read.or_else(|error| has_looked.then_some(None).ok_or(error))
}

/// Whether the operator who has `chosen` a point could see all of `other`, or has given it up.
/// `None` without an operator's listing.
fn has_operator_seen(
    other: &Timeline,
    chosen: Option<&RestorePoint>,
) -> Result<Option<bool>, Error> {
    let Some(chosen) = chosen.filter(|it| it.listing.is_some()) else {
        return Ok(None);
    };
    let seen = chosen.seen_end(other);
    seen.map_or(Ok(Some(true)), |end| {
        Ok(Some(other.listed_end(end)? <= end))
    })
}
