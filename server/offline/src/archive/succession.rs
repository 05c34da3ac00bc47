//! Names the next owner of an archive.

use std::sync::Arc;

use quoin_archive::{Error, Heir, Owner, Storage};

use super::{catalog::Catalog, role::presume_owner};

/// The recorded owner, or else the one that the timelines imply. Blocks.
///
/// # Errors
/// The storage failed, or a format is a later one.
pub fn owner_of(storage: &Arc<dyn Storage>) -> Result<Owner, Error> {
    match Owner::read(&**storage)? {
        Some(owner) => Ok(owner),
        None => Ok(presume_owner(&Catalog::read_all(storage)?)),
    }
}

/// The record that an operator's decision changes. If it is lost, a timeline that cannot be read
/// must not prevent that decision, so the line begins anew. Blocks.
///
/// # Errors
/// As [`owner_of`].
pub fn owner_to_replace(storage: &Arc<dyn Storage>) -> Result<Owner, Error> {
    if let Some(owner) = Owner::read(&**storage)? {
        return Ok(owner);
    }
    match Catalog::read_all(storage) {
        Err(Error::Storage { .. }) => Ok(Owner::default()),
        read => Ok(presume_owner(&read?)),
    }
}

/// Lets a restored cluster own the archive from its first base on. Blocks.
///
/// # Errors
/// As [`owner_of`].
pub fn bequeath(storage: &Arc<dyn Storage>, heir: Heir) -> Result<(), Error> {
    name_heir(&**storage, owner_to_replace(storage)?, heir)
}

/// Replaces the record `owner`, which the caller has just read. Blocks.
pub(super) fn name_heir(storage: &dyn Storage, mut owner: Owner, heir: Heir) -> Result<(), Error> {
    let is_same = |it: &Heir| {
        (it.cluster_id, it.origin, &it.parent) == (heir.cluster_id, heir.origin, &heir.parent)
    };
    if owner.heir.as_ref().is_some_and(is_same) {
        // The restore of another member has named it, and it may have begun its timeline.
        return Ok(());
    }
    if owner.heir_timeline() == Some(&heir.parent.timeline) {
        owner.inherit();
    }
    owner.heir = Some(heir);
    owner.write(storage)
}
