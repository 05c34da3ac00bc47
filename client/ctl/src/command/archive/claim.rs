//! snapshot restore --take-over: names the restored cluster as the archive's next owner.
//!
//! The claim also records what the operator has seen of the archive, so that the new owner reports
//! objects that are copied back later. Only the restore at which the operator chose the point can
//! tell that. Those of the other members repeat the choice, and may see more.

use quoin_archive::{Error, Heir, Listing, Owner, RestorePoint, Storage};
use quoin_offline::archive::{Catalog, Role, bequeath};

use crate::failure::Failure;
use crate::files::failure;
use crate::past::archive::source::Source;

pub(super) struct Claim<'a> {
    pub(super) heir: Heir,
    /// The member that was restored.
    pub(super) member_id: u64,
    /// `--to` has the form that another restore prints.
    pub(super) is_repeated: bool,
    /// When this restore listed the archive, in milliseconds since 1970.
    pub(super) time: i64,
    pub(super) catalogs: &'a [Catalog],
}

impl Claim<'_> {
    /// Blocks.
    pub(super) fn record(self, source: &Source) -> Result<(), Failure> {
        let storage = source.storage()?;
        let record = || {
            if let Some(listing) = self.new_listing(&*storage)? {
                let (parent, listing) = (self.heir.parent.clone(), Some(listing));
                RestorePoint { parent, listing }.write(&*storage)?;
            }
            self.heir.write_claimant(&*storage, self.member_id)?;
            bequeath(&storage, self.heir)
        };
        record().map_err(|error| Failure {
            diagnosis: "Next: the member is restored; once it runs, use `quoinctl archive \
                take-over`"
                .to_owned(),
            ..failure(&error)
        })
    }

    /// `None` if the recorded listing stands. Warns of the writes that the restore leaves out.
    fn new_listing(&self, storage: &dyn Storage) -> Result<Option<Listing>, Error> {
        let (parent, time) = (&self.heir.parent, self.time);
        let is_recorded = RestorePoint::read(storage, parent)?.is_some();
        let restored = self.catalogs.iter().find(|it| it.id() == parent.timeline);
        let end = restored.map_or(parent.revision, |it| it.end().revision);
        if parent.revision < end {
            crate::complain(&format!(
                "The timeline reaches revision {end}, and the new cluster gives up its writes \
                 after {}. To keep them, restore all members again with a later --to.",
                parent.revision
            ));
        }
        if self.is_repeated && !is_recorded {
            // A mirror of the archive that ends between two members' restores deletes the record.
            if parent.revision < end || restored.is_none_or(|it| it.role != Role::Owner) {
                crate::complain(
                    "Warning: the archive has later writes, and no record of the restore that \
                     printed this --to, so they may have arrived since. The new cluster reports \
                     them until you confirm it with `quoinctl archive take-over`.",
                );
            }
            let ends = [(parent.timeline.clone(), parent.position())].into();
            return Ok(Some(Listing { time, ends }));
        }
        if is_recorded && self.is_further_member(storage)? {
            return Ok(None);
        }
        let ends = self.catalogs.iter().map(|it| (it.id().into(), it.end()));
        let ends = ends.collect();
        Ok(Some(Listing { time, ends }))
    }

    /// Whether the last claim was that of another member of this cluster.
    fn is_further_member(&self, storage: &dyn Storage) -> Result<bool, Error> {
        let (heir, owner) = (&self.heir, Owner::read(storage)?.unwrap_or_default());
        let is_earlier_restore = |it: &Catalog| {
            it.role == Role::Owner
                && it.parent.as_ref() == Some(&heir.parent)
                && (it.head.as_ref()).is_some_and(|head| head.cluster_id != heir.cluster_id)
        };
        let is_same_cluster = match owner.heir {
            Some(named) => named.cluster_id == heir.cluster_id,
            // A copy of the archive erases the heir. After a contest, the operator chooses anew.
            None => owner.contested_by.is_none() && !self.catalogs.iter().any(is_earlier_restore),
        };
        Ok(is_same_cluster && heir.has_other_claimant(storage, self.member_id)?)
    }
}
