//! A managed member's files outside its life as a member (docs/formats/identity.md).
//!
//! Every step is a rename or an atomic write, and the next start completes or undoes the rest.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use quoin_base::atomic_file;
use quoin_base::config::ServerConfig;
use quoin_base::markers::RESTORING;
use quoin_base::volume::{if_present, names_in};
use quoin_offline::{discard_log_made_for, identity::Ids};
use quoin_raft::Member;
use quoin_raft::storage::{check_anchors, create_directory, remove_tree, rename_durably};
use serde::{Deserialize, Serialize};

const ENROLMENT_FILE: &str = "enrolment.json";
const ENROLMENT_BYTES_MAX: u64 = 1 << 20;

/// The paths of one member. All methods block.
#[derive(Clone, Debug)]
pub(crate) struct Directory {
    pub(super) data: PathBuf,
    pub(super) member: PathBuf,
    pub(super) wal: PathBuf,
}

/// The enrolment file.
#[derive(Debug, Serialize, Deserialize)]
struct Stored {
    member_id: u64,
    /// Peer URLs by id, once this member has decided to found.
    founders: BTreeMap<u64, Vec<String>>,
}

impl Directory {
    pub(crate) fn of(config: &ServerConfig) -> Self {
        Self {
            data: config.data_directory.clone(),
            member: config.member_directory(),
            wal: config.wal_directory.clone(),
        }
    }

    /// For a directory without an identity: returns the id that it applies with, drawn once.
    pub(crate) fn applicant_id(&self) -> io::Result<u64> {
        if !files_in(&self.wal)?.is_empty() || self.member.join("backend").try_exists()? {
            return Err(io::Error::other(format!(
                "member/identity.json is missing, but a state or a log in {} is left. Check that \
                 the data volume is mounted. If other members have a quorum, move both aside, and \
                 this one joins as a new one; otherwise see `quoinctl recover --help`",
                self.wal.display()
            )));
        }
        if let Some(stored) = self.read()? {
            return Ok(stored.member_id);
        }
        let id = rand::random_range(1..u64::MAX);
        self.store(id, &[]).map(|()| id)
    }

    /// Refuses to go on if a volume with a member's data was mounted while the applicant waited.
    pub(crate) fn check_still_empty(&self) -> io::Result<()> {
        check_anchors(&self.data)?;
        check_anchors(&self.wal)?;
        for name in [quoin_offline::identity::FILE_NAME, "backend"] {
            if self.member.join(name).try_exists()? {
                return Err(io::Error::other(format!(
                    "member/{name} has appeared since the start, as on a volume that is mounted \
                     late; restart this member to use that data"
                )));
            }
        }
        Ok(())
    }

    pub(crate) fn store(&self, member_id: u64, founders: &[Member]) -> io::Result<()> {
        let founders = founders
            .iter()
            .map(|it| (it.id, it.peer_urls.clone()))
            .collect();
        let text = serde_json::to_vec_pretty(&Stored {
            member_id,
            founders,
        })?;
        create_directory(&self.data, 0o700)?;
        create_directory(&self.member, 0o700)?;
        atomic_file::write(&self.member.join(ENROLMENT_FILE), &text)
    }

    /// The first membership, if this member has yet to write it to its log.
    pub(crate) fn founders(&self) -> io::Result<Vec<Member>> {
        let founders = self.read()?.into_iter().flat_map(|it| it.founders);
        Ok(founders
            .map(|(id, peer_urls)| Member {
                id,
                peer_urls,
                ..Member::default()
            })
            .collect())
    }

    /// Called once Raft runs, so that a later loss of the log cannot found the cluster again.
    pub(crate) fn finish_enrolment(&self) -> io::Result<()> {
        atomic_file::remove(&self.member.join(ENROLMENT_FILE))
    }

    fn read(&self) -> io::Result<Option<Stored>> {
        let file = if_present(File::open(self.member.join(ENROLMENT_FILE)))?;
        let stored = file.map(|file| serde_json::from_reader(file.take(ENROLMENT_BYTES_MAX)));
        stored.transpose().map_err(|error| {
            io::Error::other(format!(
                "member/{ENROLMENT_FILE} is damaged ({error}); move the directory `member` aside, \
                 and this member enrols again"
            ))
        })
    }

    /// Creates the empty directory in which a restore makes its `member`.
    pub(crate) fn begin_restore(&self) -> io::Result<PathBuf> {
        self.discard_restore()?;
        let path = self.data.join(RESTORING);
        create_directory(&path, 0o700).map(|()| path)
    }

    pub(crate) fn publish_restore(&self) -> io::Result<()> {
        self.check_still_empty()?;
        // That directory may be a mount point.
        if !files_in(&self.member.join("wal"))?.is_empty() {
            return Err(io::Error::other(
                "member/wal holds a log, which the restore would replace; restart this member if \
                 its volumes were mounted late, and otherwise move that log aside",
            ));
        }
        remove_tree(&self.member)?;
        rename_durably(&self.data.join(RESTORING).join("member"), &self.member)?;
        self.discard_restore()
    }

    /// Removes an interrupted restore, with its log on a separate disk. No peer has seen it.
    pub(crate) fn discard_restore(&self) -> io::Result<()> {
        let path = self.data.join(RESTORING);
        if !path.try_exists()? {
            return Ok(());
        }
        if ids_in(&self.member)?.is_none() {
            discard_log_made_for(&self.wal, &path)?;
        }
        remove_tree(&path)?;
        File::open(&self.data)?.sync_all()
    }
}

pub(super) fn ids_in(directory: &Path) -> io::Result<Option<Ids>> {
    Ids::read(directory).map_err(io::Error::other)
}

pub(super) fn files_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let names = if_present(names_in(directory))?.into_iter().flatten();
    let paths = names.map(|name| directory.join(name));
    Ok(paths.filter(|path| path.is_file()).collect())
}

#[cfg(test)]
#[path = "directory_tests.rs"]
mod tests;
