//! The unattended restore with which a managed member founds a cluster.
//!
//! No operator reads a warning first, so it refuses every case that needs a choice.

use std::collections::{BTreeMap, BTreeSet};
use std::{path::Path, sync::Arc};

use quoin_archive::{Owner, Storage, Timeline, last_of_site, site_document};
use quoin_base::config::ServerConfig;

use super::{ArchiveError, Catalog, Past, Reader, Role, Seen, Target, choose};
use crate::founder::Founder;
use crate::identity::Ids;
use crate::progress::Told;
use crate::{Changes, EtcdError, OfflineError};

/// Revisions that a restore skips: more than a week of 1,500 writes a second.
pub const REVISION_BUMP: i64 = 1_000_000_000;
/// The most that a standby's promotion skips by default.
pub(crate) const PROMOTION_BUMP_MAX: i64 = quoin_state::moving::PROMOTION_BUMP_MAX as i64;

/// A reason why the founder cannot restore.
#[derive(Debug, thiserror::Error)]
pub enum FoundingError {
    /// The storage's settings or credentials are unusable.
    #[error(transparent)]
    Storage(#[from] std::io::Error),
    /// The archive cannot be listed.
    #[error(transparent)]
    Listing(#[from] quoin_archive::Error),
    /// A cluster with data was lost before its first upload.
    #[error("a cluster at revision {0} began a timeline, but uploaded no base")]
    NoBase(i64),
    /// The archive is damaged or ambiguous.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The flags, the key or the working directory are unusable.
    #[error(transparent)]
    Offline(#[from] OfflineError),
    /// The member's directory cannot be written.
    #[error(transparent)]
    Member(#[from] EtcdError),
    /// The newest timeline may be wrong despite valid checksums.
    #[error(
        "a member that uploaded to timeline {0} was later quarantined as corrupt, or differed from \
         another"
    )]
    Distrusted(String),
    /// The timeline could be a drill's.
    #[error("timeline {0} has not taken the archive over")]
    NotOwner(String),
    /// An older timeline would lack all of the owner's writes.
    #[error("the folder of timeline {0} is missing, which owner.json names as the owner")]
    OwnerMissing(String),
    /// The timelines may still be on their way, or an operator has deleted them.
    #[error("it has no timeline, but {0} records that these hosts have written one")]
    Emptied(String),
    /// The mount has gone away, or an operator has deleted objects.
    #[error("it has lost a history that this member has read there, of timeline {0}")]
    Vanished(String),
}

impl FoundingError {
    /// Whether this member's access may be at fault, and not the archive's content.
    #[doc(hidden)]
    pub fn is_unreadable(&self) -> bool {
        matches!(self, Self::Storage(_) | Self::Listing(_))
    }
}

/// The timeline that owns an archive.
#[derive(Debug)]
pub struct History {
    pub(super) storage: Arc<dyn Storage>,
    /// The listing of that timeline.
    pub newest: Catalog,
    /// The highest revision of any timeline, also of one that has no base yet.
    last_revision: i64,
    /// Empty if `owner.json` is lost.
    pub(super) record: Owner,
}

impl History {
    /// Lists the archive; `None` if it has no object. Blocks.
    ///
    /// # Errors
    /// The storage fails, or an operator must choose the timeline.
    pub fn find(storage: Arc<dyn Storage>) -> Result<Option<Self>, FoundingError> {
        Self::find_after(storage, &mut Seen::default())
    }

    fn find_after(
        storage: Arc<dyn Storage>,
        seen: &mut Seen,
    ) -> Result<Option<Self>, FoundingError> {
        let owner = Owner::read(&*storage)?.unwrap_or_default();
        let mut last_start = owner.heir.as_ref().map_or(0, |heir| heir.first_revision);
        let mut catalogs = Catalog::read_all(&storage)?;
        if catalogs.is_empty() {
            // An archive of 0.7.1 names no owner, and one short listing must not hide it.
            catalogs = Catalog::read_all(&storage)?;
        }
        seen.note(&catalogs)?;
        for timeline in owner.all_timelines(&storage)? {
            if catalogs.iter().all(|it| it.timeline.id() != timeline.id()) {
                let head = match timeline.head() {
                    // A stray's folder in cold storage must not keep the owner from returning.
                    Err(quoin_archive::Error::Storage { .. })
                        if catalogs.iter().any(|it| it.has_seen(timeline.id())) =>
                    {
                        None
                    }
                    head => head?,
                };
                last_start = last_start.max(head.map_or(0, |it| it.first_revision));
            }
        }
        let ends = catalogs
            .iter()
            .map(|it| it.end().revision.max(it.first_revision()));
        let last_revision = ends.fold(last_start, i64::max);
        let id = |catalog: Catalog| catalog.timeline.id().to_owned();
        match choose(catalogs, None, Target::Latest) {
            Ok(it) if it.is_distrusted => Err(FoundingError::Distrusted(id(it))),
            Ok(it) if it.role != Role::Owner => Err(FoundingError::NotOwner(id(it))),
            Ok(it) if it.head.is_none() && it.bases.is_empty() => {
                Err(FoundingError::OwnerMissing(id(it)))
            }
            Ok(newest) => Ok(Some(Self {
                storage,
                newest,
                last_revision,
                record: owner,
            })),
            Err(ArchiveError::Empty) if last_start > 1 => Err(FoundingError::NoBase(last_start)),
            Err(ArchiveError::Empty) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Like [`Self::find`], for the archive to which the hosts `sites` upload. Blocks.
    ///
    /// # Errors
    /// Also if it has lost the timelines that they have written, or a part of those `seen`.
    #[doc(hidden)]
    pub fn find_of(
        storage: Arc<dyn Storage>,
        sites: &[u64],
        seen: &mut Seen,
    ) -> Result<Option<Self>, FoundingError> {
        let found = Self::find_after(Arc::clone(&storage), seen)?;
        for &site in sites.iter().filter(|_| found.is_none()) {
            if last_of_site(&*storage, site)?.is_some() {
                return Err(FoundingError::Emptied(site_document(site)));
            }
        }
        Ok(found)
    }

    /// Makes `member` in the empty `directory` from the newest state, and returns that state's
    /// revision. The member starts [`REVISION_BUMP`] after every timeline and without history, so
    /// that clients which saw lost revisions must list again. Blocks.
    ///
    /// # Errors
    /// An object is missing, damaged or sealed with another key, or the disk fails.
    pub fn restore(
        &self,
        config: &ServerConfig,
        directory: &Path,
        ids: Ids,
        members: Vec<quoin_raft::Member>,
        told: Told<'_>,
    ) -> Result<i64, FoundingError> {
        let founder = Founder {
            data_directory: directory.to_owned(),
            is_staged: true,
            ..Founder::new(config, ids, members)?
        };
        let source = {
            let timeline = &self.newest.timeline;
            let reader = Reader::new(timeline.clone(), founder.key.clone(), directory)?;
            let past = Past::read(&self.newest, &reader, Target::Latest, told)?;
            past.to_source(directory, &format!("timeline-{}", timeline.id()), told)?
        };
        let revision = source.import().revision;
        let skipped = self.first_revision() - revision;
        let changes = Changes {
            skipped_revisions: skipped.unsigned_abs(),
            is_compacted: true,
        };
        source.make(founder, changes)?;
        Ok(revision)
    }

    /// The objects that show that a standby or its hosts have taken the writes over, from the owner
    /// or from the hosts `sites`. Blocks.
    ///
    /// # Errors
    /// The storage failed.
    #[doc(hidden)]
    pub fn superseded(&self, sites: &[u64]) -> Result<BTreeSet<String>, quoin_archive::Error> {
        let owner = &self.newest.timeline;
        let record = |timeline: &Timeline| format!("{}/superseded.json", timeline.id());
        let mut lasts = BTreeMap::<String, Vec<u64>>::new();
        for &site in sites {
            if let Some(id) = owner.last_of_site(site)? {
                lasts.entry(id).or_default().push(site);
            }
        }
        // The owner ran here. A host that was off its list meanwhile has an outdated record.
        if lasts.contains_key(owner.id()) {
            lasts.clear();
        }
        let mut objects = BTreeSet::from_iter(self.newest.is_superseded.then(|| record(owner)));
        // Either record of a take-over may be lost, or not yet written.
        let is_elsewhere = !lasts.is_empty() && !owner.sites()?.is_empty();
        let formers = self.record.line.split_last().map_or(&[][..], |it| it.1);
        for (id, sites) in lasts {
            let last = Timeline::new(Arc::clone(&self.storage), &id);
            let has_left = is_elsewhere || formers.contains(&id);
            if has_left || last.is_superseded()? || may_be_standby(&last)? {
                objects.extend(sites.into_iter().map(site_document));
            }
        }
        Ok(objects)
    }

    /// The revision at which the restored cluster starts.
    pub fn first_revision(&self) -> i64 {
        self.last_revision
            .saturating_add(REVISION_BUMP + self.newest.unrecorded_bump())
    }
}

/// Whether the cluster has been a standby, or an operator has deleted the folder that would tell.
fn may_be_standby(timeline: &Timeline) -> Result<bool, quoin_archive::Error> {
    Ok(timeline.followed()?.is_some_and(|it| it.until.is_some()) || timeline.head()?.is_none())
}
