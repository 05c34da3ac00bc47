//! snapshot restore --take-over: names the restored cluster as the archive's next owner.
//!
//! The claim also records what the operator has seen of the archive, so that the new owner reports
//! objects that are copied back later. Only the restore at which the operator chose the point can
//! tell that. Those of the other members repeat the choice, and may see more.

use std::sync::Arc;

use quoin_archive::{Error, Heir, Listing, Owner, RestorePoint, SeenRecords, Storage};
use quoin_offline::archive::{Catalog, Role, bequeath, latecomers_of, owner_of};

use super::late_objects;
use crate::failure::Failure;
use crate::files::failure;
use crate::past::archive::source::Source;

pub(super) struct Claim<'a> {
    pub(super) heir: Heir,
    /// The member that was restored.
    pub(super) member_id: u64,
    /// `--to` has the form that another restore prints.
    pub(super) is_repeated: bool,
    /// Found just before `catalogs`, from which the warnings come.
    pub(super) seen: SeenRecords,
    pub(super) catalogs: &'a [Catalog],
}

/// Blocks.
pub(super) fn find_records(source: &Source) -> Result<SeenRecords, Failure> {
    let time = chrono::Utc::now().timestamp_millis();
    SeenRecords::find(&source.storage()?, time).map_err(|error| failure(&error))
}

impl Claim<'_> {
    /// Blocks.
    pub(super) fn record(mut self, source: &Source) -> Result<(), Failure> {
        let storage = source.storage()?;
        let record = || {
            if let Some(listing) = self.new_listing(&storage, source.timeline.is_some())? {
                self.seen.write(&*storage)?;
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
    /// `is_named` if the operator has named the timeline.
    fn new_listing(
        &mut self,
        archive: &Arc<dyn Storage>,
        is_named: bool,
    ) -> Result<Option<Listing>, Error> {
        let (heir, time, storage) = (&self.heir, self.seen.time, &**archive);
        let (parent, recorded) = (&heir.parent, Owner::read(storage)?);
        let restored = self.catalogs.iter().find(|it| it.id() == parent.timeline);
        let end = restored.map_or(parent.revision, |it| it.end().revision);
        if parent.revision < end {
            crate::complain(&format!(
                "The timeline reaches revision {end}, and the new cluster gives up its writes \
                 after {}. To keep them, restore all members again with a later --to.",
                parent.revision
            ));
        }
        let found = match restored.filter(|_| !self.is_repeated) {
            Some(it) => (recorded.clone().map_or_else(|| owner_of(archive), Ok))
                .and_then(|owner| latecomers_of(it, self.catalogs, owner)),
            None => Ok(Vec::new()),
        };
        // An operator who names the timeline needs neither `owner.json` nor the others.
        let found = found.or_else(|error| is_named.then(Vec::new).ok_or(error))?;
        // The warning about late objects advises a second round of restores, with `--timeline`.
        if (found.is_empty() || !is_named)
            && let Some(record) = RestorePoint::read(storage, parent)?
            && self.is_of_this_cluster(&record, &recorded.unwrap_or_default(), storage)?
        {
            return Ok(None);
        }
        if !self.is_repeated {
            let ends = self.catalogs.iter().map(|it| (it.id().into(), it.end()));
            let mut ends = ends.collect();
            for late in found {
                late_objects::settle(late, &parent.timeline, is_named, &mut ends, &mut self.seen);
            }
            return Ok(Some(Listing { time, ends }));
        }
        let is_later = |it: &Catalog| it.id() != parent.timeline && it.role >= Role::Owner;
        let has_later_writes = parent.revision < end || self.catalogs.iter().any(is_later);
        let has_records = restored.is_some_and(|it| it.has_standby || it.is_superseded);
        if has_later_writes || has_records {
            let objects = match has_later_writes {
                true => "later writes",
                false => "records of a standby",
            };
            crate::complain(&format!(
                "Warning: the archive has {objects}. That is expected if this member joins a \
                 restored cluster that runs already. Otherwise they may have been copied back \
                 since a restore printed this --to, and the new cluster reports them until you \
                 confirm it with `quoinctl archive take-over`."
            ));
        }
        self.seen.names.clear();
        let ends = [(parent.timeline.clone(), parent.position())].into();
        Ok(Some(Listing { time, ends }))
    }

    /// Whether `record` is of the restore that chose the point for this cluster. A mirror of the
    /// archive erases the heir, and may bring the record of an earlier restore of that point.
    fn is_of_this_cluster(
        &self,
        record: &RestorePoint,
        owner: &Owner,
        storage: &dyn Storage,
    ) -> Result<bool, Error> {
        let heir = &self.heir;
        let named = owner.heir.as_ref();
        let is_named = named.map(|it| it.cluster_id == heir.cluster_id);
        if self.is_repeated {
            return Ok(is_named == Some(true));
        }
        let listed_at = record.listing.as_ref().map(|it| it.time);
        let has_made_another = |it: &Catalog| {
            it.parent.as_ref() == Some(&heir.parent)
                && listed_at < Some(it.timeline.began())
                && (it.head.as_ref()).is_some_and(|head| head.cluster_id != heir.cluster_id)
        };
        // The operator chooses anew after a contest, or once the record has served another cluster.
        let is_open = owner.contested_by.is_none() && !self.catalogs.iter().any(has_made_another);
        Ok(is_named.unwrap_or(is_open) && heir.has_other_claimant(storage, self.member_id)?)
    }
}
