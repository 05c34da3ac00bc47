//! The owner notices objects that arrive after it began, although they were written before.
//!
//! Members may start while an operator is still copying their archive back. They then restore a
//! part of it, or nothing, and the rest must not pass for a drill's.

use std::sync::Arc;

use quoin_archive::{Error, Owner, Parent, RestorePoint, Storage, Timeline};
use quoin_offline::archive::Catalog;
use quoin_store::mvcc::change_set::Position;

/// The last former owners that each look lists.
const FORMERS_MAX: usize = 4;

/// Makes the other timelines copies, and returns those that have moved. A latecomer contests the
/// `owner` instead. `has_looked` is false at the first look of the timeline `own`. Blocks.
pub(super) fn outlive(
    storage: &Arc<dyn Storage>,
    own: &Timeline,
    owner: &mut Owner,
    has_looked: bool,
    now: &dyn Fn() -> i64,
) -> Result<Vec<String>, Error> {
    // An operator who has named or forced the owner has preferred it to the timelines there.
    let may_be_late = has_looked || owner.is_presumed && own.parent()?.is_none();
    let mut late = grown_former(storage, own, owner, now())?;
    let moved = own.outlive_except(|other| {
        if late.is_none() && owner.line.iter().any(|it| it == other.id()) {
            // The head that is about to be recorded may have arrived just now.
            late = grown_former(storage, own, owner, now())?;
        }
        let may_be_late = may_be_late || has_operator_missed(other, own, now())?;
        let is_late = may_be_late && is_unknown_predecessor(storage, other, own, owner)?;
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

/// A former owner that has objects which its successors did not see.
fn grown_former(
    storage: &Arc<dyn Storage>,
    own: &Timeline,
    owner: &Owner,
    now: i64,
) -> Result<Option<String>, Error> {
    let open = |id: &String| Timeline::new(Arc::clone(storage), id);
    let line = Vec::from_iter(owner.line.iter().rev().take(1 + FORMERS_MAX).map(open));
    let Some(predecessor) = line.get(1) else {
        return Ok(None);
    };
    // A former owner's records may be in cold storage.
    let mut seen = predecessor.outlived().unwrap_or_default();
    seen.extend(own.outlived()?);
    // No operator has decided since `former` was the owner, so none has given anything of it up.
    let mut is_unattended = owner.is_presumed;
    for (child, former) in line.iter().zip(&line[1..]) {
        let is_own = child.id() == own.id();
        let source = readable(child.source(), is_own)?.map(|it| it.parent);
        let point = readable(RestorePoint::of(child), is_own)?;
        let restored = source.filter(|it| is_unattended && it.timeline == former.id());
        is_unattended &= match is_own {
            true => point.as_ref().is_none_or(|it| it.listing.is_none()),
            false => RestorePoint::is_unattended(child).unwrap_or(false),
        };
        // Whoever has restored the owner, it lacks what came after its source.
        let restored = restored.filter(|_| is_own || is_unattended);
        let mut known = seen
            .get(former.id())
            .copied()
            .max(restored.as_ref().map(Parent::position));
        if known.is_none() {
            known = (point.as_ref()).map_or(Ok(None), |it| it.seen_end(former, now))?;
        }
        let Some(known) = known else { continue };
        let is_late = if is_unattended || restored.is_some() {
            is_unattended && restored.is_some() && has_objected(former)
                || has_grown(former, child, known)?
        } else {
            // A cluster that an operator has replaced may still run. The child's clock may have
            // been behind at its start, which cannot have come before the operator's listing.
            let listed = point
                .as_ref()
                .and_then(|it| Some(it.listing.as_ref()?.time));
            let replaced_at = child.began().max(listed.unwrap_or_default());
            has_grown(former, child, known)?
                && former.may_have_ended_by(known, replaced_at, now)?
                && !point.as_ref().is_some_and(|it| it.gives_up_end_of(former))
        };
        if is_late {
            return Ok(Some(former.id().to_owned()));
        }
        // Before 0.12.28 an unattended restore replaced the record of earlier operators.
        is_unattended &= point.is_none();
    }
    Ok(None)
}

/// A former owner's records may be in cold storage, and then count as absent.
fn readable<T>(read: Result<Option<T>, Error>, is_own: bool) -> Result<Option<T>, Error> {
    read.or_else(|error| if is_own { Err(error) } else { Ok(None) })
}

/// Whether `other` has objects that the operator who restored `own` could not see.
fn has_operator_missed(other: &Timeline, own: &Timeline, now: i64) -> Result<bool, Error> {
    let seen = RestorePoint::of(own)?.map_or(Ok(None), |it| it.seen_end(other, now))?;
    seen.map_or(Ok(false), |end| Ok(other.listed_end(end)? > end))
}

/// Whether `former` has records for whose deletion an unattended restore would have waited.
fn has_objected(former: &Timeline) -> bool {
    former.has_standby().unwrap_or(false) || former.is_superseded().unwrap_or(false)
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
    Ok(Catalog::read(former.clone())?.end() > known.max(shared.unwrap_or_default()))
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
