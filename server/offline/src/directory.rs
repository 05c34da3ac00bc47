//! Making a data directory from a snapshot stream.
//!
//! Everything is written below `member.partial` (`place`), synced, and renamed to
//! `member`: a crash leaves either all of it or nothing that a member would take
//! for its own.
//!
//! The result is what a member has that has just received the state from a
//! leader: ids, a checkpoint at a position, and a log purged up to it.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use prost::Message as _;
use quoin_failpoint::failpoint;
use quoin_state::cluster::{ArchiveMark, origin};
use quoin_store::{
    backend::{self, Applied, Backend, Recovered, Snapshot, Staging},
    encryption::Keyring,
    etcd_file::Provenance,
};

use crate::{
    error::OfflineError,
    founder::Founder,
    identity::Ids,
    place::{LogPlace, MemberPlace, make_directory},
};

/// A data directory in the making. Dropping it removes what was written.
#[derive(Debug)]
pub struct NewDirectory {
    founder: Founder,
    /// Open until the end of the stream.
    backend: Backend,
    staging: Staging,
    member: MemberPlace,
    log: Option<LogPlace>,
    /// Where the stream comes from, as members of another origin will report it.
    source: String,
    /// The cluster's first leader gets a higher term than this.
    term: u64,
}

impl NewDirectory {
    /// Claims the place; nothing is there under the final name before
    /// [`Self::finish`]. Blocks, as all of this does.
    ///
    /// # Errors
    /// The place is taken, or it cannot be written to.
    pub fn create(founder: Founder) -> Result<Self, OfflineError> {
        let member = MemberPlace::claim(&founder.data_directory)?;
        let log = founder.wal_directory.as_deref();
        let log = log.map(|log| LogPlace::claim(log, &founder.data_directory));
        let log = log.transpose()?;
        let owner = founder.owner();
        make_directory(&member.path().join("snap"))?;
        let mut config = backend::Config::new(member.path().join("backend"), founder.engine, owner);
        if let Some(key) = &founder.key {
            let keyring = Keyring::new(key);
            keyring.save(member.path(), true)?;
            config.cipher = Some(Arc::new(keyring));
        }
        failpoint!("offline-directory-before-stage");
        let backend = Backend::open(config, Arc::new(backend::Unlogged))?;
        let staging = backend.stage()?;
        Ok(Self {
            founder,
            backend,
            staging,
            member,
            log,
            source: "a snapshot stream".to_owned(),
            term: 0,
        })
    }

    /// Records the file or directory that the stream is read from.
    pub(crate) fn name_source(&mut self, path: &Path) {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        self.source = path.display().to_string();
    }

    /// Makes the cluster go on above `term`, which the source had reached. The flags may give it
    /// the source's cluster id, and clients such as Patroni shun a member whose term is lower
    /// than one that they have seen under that id. Only the vote is raised, not the position of
    /// the state, so founders that are given different terms still have one origin.
    pub(crate) fn resume_term(&mut self, term: u64) {
        self.term = self.term.max(term.min(TERM_MAX));
    }

    /// Records the timeline of the archive that the received state is from.
    pub(crate) fn set_provenance(&mut self, provenance: &Provenance) {
        provenance.store_in(&mut self.staging);
    }

    /// Has the first leader record in the archive that the timeline of `mark` may be wrong.
    pub(crate) fn distrust(&mut self, mark: &ArchiveMark) {
        let mark = ArchiveMark {
            distrusted: mark.timeline.clone(),
            ..mark.clone()
        };
        (self.staging).put_meta(backend::ARCHIVE_ROW, mark.encode_to_vec().into());
    }

    /// The parent for a `Scratch` on the same volume, which the caller drops before
    /// [`Self::finish`].
    pub fn scratch(&self) -> PathBuf {
        self.member.path().to_owned()
    }

    /// Takes the next piece of the snapshot stream, cut anywhere.
    ///
    /// # Errors
    /// The stream is damaged, or the disk refuses it.
    pub fn write(&mut self, chunk: &[u8]) -> Result<(), OfflineError> {
        Ok(self.staging.write(chunk)?)
    }

    /// Takes a whole snapshot; `progress` is told the bytes so far.
    ///
    /// # Errors
    /// As [`Self::write`], or the snapshot cannot be read.
    pub fn write_all(
        &mut self,
        mut snapshot: Snapshot,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(), OfflineError> {
        let mut bytes = 0;
        while let Some(chunk) = snapshot.next_chunk()? {
            self.write(&chunk)?;
            bytes += chunk.len() as u64;
            progress(bytes);
        }
        Ok(())
    }

    /// Ends the directory and gives it its name; durable when it returns. What
    /// the stream says of position and members is replaced: the state stands at
    /// `position` of the log of a new cluster with the founder's members. All
    /// its members have to be made with the same `position`.
    ///
    /// # Errors
    /// The stream is not complete, or the disk refuses something.
    pub fn finish(self, position: Applied) -> Result<Recovered, OfflineError> {
        let Self {
            founder,
            backend,
            mut staging,
            member,
            mut log,
            source,
            term,
        } = self;
        let at = quoin_raft::LogId {
            term: position.term,
            index: position.index,
        };
        // Without names, as at a first boot: what founders begin with must be the same.
        let unnamed = |member: &quoin_raft::Member| quoin_raft::Member {
            name: String::new(),
            ..member.clone()
        };
        let members: Vec<_> = founder.members.iter().map(unnamed).collect();
        let founding = quoin_raft::Applied::founding(at, &members)?;
        staging.found(position, founding.membership.unwrap_or_else(Bytes::new));
        let made = backend.install(staging)?;
        backend.close()?;
        drop(backend);
        let directory = match &log {
            Some(place) => place.path().to_owned(),
            None => member.path().join("wal"),
        };
        let wal = quoin_raft::WalConfig::new(directory);
        let Ids {
            cluster_id,
            member_id,
            ..
        } = founder.ids;
        let config = quoin_raft::Config::new(member_id, cluster_id, Vec::new(), wal);
        failpoint!("offline-directory-before-log");
        quoin_raft::LogStore::create_behind_in_term(&config, at, term)?;
        failpoint!("offline-directory-before-identity");
        let origin = origin::of_state(&made, &format!("{source} at revision {}", made.revision));
        founder.ids.write(member.path(), &origin)?;
        // The log first: a data directory needs its log, not the reverse.
        if let Some(place) = &mut log {
            place.complete()?;
        }
        member.publish()?;
        if let Some(place) = log.filter(|_| !founder.is_staged) {
            place.unmark()?;
        }
        Ok(made)
    }
}

/// Leaves room for elections, whatever a damaged source claims.
const TERM_MAX: u64 = 1 << 48;
