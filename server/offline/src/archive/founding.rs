//! The unattended restore with which a managed member founds a cluster.
//!
//! No operator reads a warning first, so it refuses every case that needs a choice.

use std::path::Path;

use quoin_archive::{Timeline, storage};
use quoin_base::config::{ArchiveUrl, ServerConfig};

use super::{ArchiveError, Catalog, Past, Reader, Target, choose};
use crate::founder::Founder;
use crate::identity::Ids;
use crate::progress::Told;
use crate::{Changes, EtcdError, OfflineError};

/// Revisions that a restore skips: more than a week of 1,500 writes a second.
pub const REVISION_BUMP: i64 = 1_000_000_000;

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
    #[error("a member that uploaded to timeline {0} was later quarantined as corrupt")]
    Distrusted(String),
}

/// The timeline that continues all others of an archive.
#[derive(Debug)]
pub struct History {
    newest: Catalog,
    /// The highest revision at which a timeline began, also one that has no base yet.
    last_start: i64,
}

impl History {
    /// Lists the archive; `None` if it has no object. Blocks.
    ///
    /// # Errors
    /// The storage fails, or an operator must choose the timeline.
    pub fn find(url: &ArchiveUrl) -> Result<Option<Self>, FoundingError> {
        let (storage, mut last_start) = (storage::open(url)?, 0);
        for timeline in Timeline::all(&storage)? {
            last_start = last_start.max(timeline.head()?.map_or(0, |it| it.first_revision));
        }
        match choose(Catalog::read_all(&storage)?, None, Target::Latest) {
            Ok(newest) if newest.is_distrusted => {
                Err(FoundingError::Distrusted(newest.timeline.id().to_owned()))
            }
            Ok(newest) => Ok(Some(Self { newest, last_start })),
            Err(ArchiveError::Empty) if last_start > 1 => Err(FoundingError::NoBase(last_start)),
            Err(ArchiveError::Empty) => Ok(None),
            Err(error) => Err(error.into()),
        }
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
        let skipped = REVISION_BUMP.saturating_add((self.last_start - revision).max(0));
        let changes = Changes {
            skipped_revisions: skipped.unsigned_abs(),
            is_compacted: true,
        };
        source.make(founder, changes)?;
        Ok(revision)
    }
}
