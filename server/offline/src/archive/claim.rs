//! The claim with which an unattended restore names its cluster as the archive's next owner.

use quoin_archive::{Error, Heir, Owner, Parent};

use super::founding::History;
use super::succession::{name_heir, owner_of};

impl History {
    /// Whether an operator, or other hosts than `sites`, have restored a cluster that has no base
    /// yet. Blocks.
    ///
    /// # Errors
    /// The storage failed.
    #[doc(hidden)]
    pub fn is_claimed(&self, sites: &[u64]) -> Result<bool, Error> {
        let mut record = self.record.clone();
        record.refute_heir(self.newest.head.as_ref());
        let is_pending = |it: &Heir| it.timeline.as_deref() != Some(self.newest.id());
        let Some(heir) = record.heir.filter(is_pending) else {
            return Ok(false);
        };
        // These hosts may have been lost again, or killed before their member was complete.
        Ok(!heir.is_presumed || self.has_foreign_claimant(&heir, sites)?)
    }

    /// Whether the last claim beside the presumed `heir` is of an operator, or of other hosts.
    fn has_foreign_claimant(&self, heir: &Heir, sites: &[u64]) -> Result<bool, Error> {
        Ok(match Heir::claimant(&*self.storage)? {
            Some((site, None)) => !sites.contains(&site),
            // A forced start becomes an heir with a timeline, and leaves an old claimant alone.
            Some((_, Some(_))) => heir.timeline.is_none(),
            None => false,
        })
    }

    /// Names the cluster that the hosts `sites` have restored as the archive's next owner, which a
    /// live owner contests. Returns false if another has claimed it since the listing. Blocks.
    ///
    /// # Errors
    /// The storage failed.
    pub fn take_over(&self, cluster_id: u64, sites: &[u64]) -> Result<bool, Error> {
        if self.unchanged_owner()?.is_none() {
            return Ok(false);
        }
        let parent = Parent::up_to(self.newest.timeline.id(), self.newest.end());
        let heir = Heir {
            cluster_id,
            first_revision: self.first_revision(),
            timeline: None,
            parent,
            is_presumed: true,
            origin: None,
        };
        if let Some(&site) = sites.first() {
            heir.write_claimant(&*self.storage, site)?;
        }
        // That write may have been slow.
        let Some(present) = self.unchanged_owner()? else {
            return Ok(false);
        };
        name_heir(&*self.storage, present, heir)?;
        Ok(true)
    }

    /// The present record, unless it has another owner or heir than at the listing.
    fn unchanged_owner(&self) -> Result<Option<Owner>, Error> {
        let present = owner_of(&self.storage)?;
        // The listing may have found an heir with a base, which the record does not name yet.
        let is_known = |id| [self.record.timeline(), Some(self.newest.id())].contains(&Some(id));
        let has_new_heir = present.heir.is_some() && present.heir != self.record.heir;
        Ok((!has_new_heir && present.timeline().is_none_or(is_known)).then_some(present))
    }

    /// Whether no other restore or take-over has replaced the claim of [`Self::take_over`]. Blocks.
    ///
    /// # Errors
    /// The storage failed.
    #[doc(hidden)]
    pub fn confirm_claim(&self, cluster_id: u64, sites: &[u64]) -> Result<bool, Error> {
        let owner = Owner::read(&*self.storage)?.unwrap_or_default();
        // The claim has made the restored timeline the owner, so any other is an operator's choice.
        if owner.timeline().is_some_and(|id| id != self.newest.id()) {
            return Ok(false);
        }
        // A live owner has dropped the claim, and contests this cluster as it does any copy.
        let Some(heir) = owner.heir else {
            return Ok(true);
        };
        // A slow write of the heir may have replaced one whose restore has gone on.
        Ok(heir.cluster_id == cluster_id && !self.has_foreign_claimant(&heir, sites)?)
    }
}
