//! The owner notices objects that arrive after it began, although they were written before.
//!
//! Members may start while an operator is still copying their archive back. They then restore a
//! part of it, or nothing, and the rest must not pass for a drill's.

use std::sync::Arc;

use quoin_archive::{Error, Owner, Storage, Timeline};
use quoin_offline::archive::Catalog;
use quoin_store::mvcc::change_set::Position;

/// Makes the other timelines copies, and returns those that have moved. A latecomer contests the
/// `owner` instead. `has_looked` is false at the first look of the timeline `own`. Blocks.
pub(super) fn outlive(
    storage: &Arc<dyn Storage>,
    own: &Timeline,
    owner: &mut Owner,
    has_looked: bool,
) -> Result<Vec<String>, Error> {
    let grown = || match owner.is_presumed {
        true => grown_source(storage, own),
        false => Ok(None),
    };
    let mut late = grown()?;
    // An operator who has named or forced the owner has preferred it to all that the archive had.
    let may_be_late = has_looked || owner.is_presumed && own.parent()?.is_none();
    let moved = own.outlive_except(|other| {
        if late.is_none() && owner.line.iter().any(|it| it == other.id()) {
            // The head that is about to be recorded may have arrived just now.
            late = grown()?;
        }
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

/// The timeline that `own` was restored from, if it now has writes that the restore did not see.
fn grown_source(storage: &Arc<dyn Storage>, own: &Timeline) -> Result<Option<String>, Error> {
    let Some(parent) = own.source()?.map(|it| it.parent) else {
        return Ok(None);
    };
    let seen = own.outlived()?.get(&parent.timeline).copied();
    let known = parent.position().max(seen.unwrap_or_default());
    let source = Timeline::new(Arc::clone(storage), &parent.timeline);
    let objects = [source.bases()?, source.segments(known, Position::MAX)?].concat();
    let head = source.head().ok().flatten().and_then(|it| it.end);
    if objects.iter().map(|it| it.to).max().max(head) <= Some(known) {
        return Ok(None);
    }
    // The catalog leaves out a clone's objects.
    let has_grown = Catalog::read(source)?.end() > known;
    Ok(has_grown.then_some(parent.timeline))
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
