//! A managed member's files outside its life as a member (docs/formats/identity.md).
//!
//! Every step is a rename or an atomic write, and the next start completes or undoes the rest.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use quoin_base::atomic_file;
use quoin_base::config::ServerConfig;
use quoin_base::markers::{REMOVED_MEMBER, RESTORING};
use quoin_base::volume::{if_present, names_in};
use quoin_offline::{
    discard_log_made_for,
    identity::{self, Ids},
};
use quoin_raft::Member;
use quoin_raft::storage::create_directory;
use serde::{Deserialize, Serialize};

const ENROLMENT_FILE: &str = "enrolment.json";
const ENROLMENT_BYTES_MAX: u64 = 1 << 20;

/// The paths of one member. All methods block.
#[derive(Clone, Debug)]
pub(crate) struct Directory {
    data: PathBuf,
    member: PathBuf,
    wal: PathBuf,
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
        if self.removed_at()?.is_some() {
            self.set_aside_log()?;
        }
        if !files_in(&self.wal)?.is_empty() || self.member.join("backend").try_exists()? {
            return Err(io::Error::other(format!(
                "member/identity.json is missing, but a state or a log in {} is left; move both \
                 aside, and the member joins as a new one",
                self.wal.display()
            )));
        }
        if let Some(stored) = self.read()? {
            return Ok(stored.member_id);
        }
        let id = rand::random_range(1..u64::MAX);
        self.store(id, &[]).map(|()| id)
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
        fs::remove_dir_all(&self.member)?;
        rename(&self.data.join(RESTORING).join("member"), &self.member)?;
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
        fs::remove_dir_all(path)?;
        File::open(&self.data)?.sync_all()
    }

    /// When the files of a removed member were set aside, if they are still there.
    pub(crate) fn removed_at(&self) -> io::Result<Option<SystemTime>> {
        if_present(fs::metadata(self.data.join(REMOVED_MEMBER)).and_then(|it| it.modified()))
    }

    /// Renames the files of a removed member, and deletes those of an earlier removal from the
    /// same cluster.
    pub(crate) fn set_aside(&self) -> io::Result<()> {
        self.delete_removed()?;
        // A new file sets the directory's time, also where this user does not own it.
        File::create(self.member.join("removed"))?;
        if !self.wal.starts_with(&self.member) {
            let aside = self.wal.join(REMOVED_MEMBER);
            create_directory(&aside, 0o700)?;
            let owner = fs::read(self.member.join(identity::FILE_NAME))?;
            atomic_file::write(&aside.join(identity::FILE_NAME), &owner)?;
        }
        rename(&self.member, &self.data.join(REMOVED_MEMBER))?;
        self.set_aside_log()
    }

    /// A separate log stays on its disk. It is this member's only if `set_aside` has copied the
    /// identity there.
    fn set_aside_log(&self) -> io::Result<()> {
        let aside = self.wal.join(REMOVED_MEMBER);
        let owner = ids_in(&aside)?;
        if owner.is_none() || owner != ids_in(&self.data.join(REMOVED_MEMBER))? {
            return Ok(());
        }
        for file in files_in(&self.wal)? {
            rename(&file, &aside.join(file.file_name().unwrap_or_default()))?;
        }
        Ok(())
    }

    /// Deletes the files that were set aside, unless they may be the last copy of another cluster.
    pub(crate) fn delete_removed(&self) -> io::Result<()> {
        let removed = self.data.join(REMOVED_MEMBER);
        let (former, own) = (ids_in(&removed)?, ids_in(&self.member)?);
        // Release 0.7.0 copied no identity to the log. Data has none once its deletion has begun.
        let places = [(self.wal.join(REMOVED_MEMBER), former), (removed, own)];
        for (path, presumed) in places.iter().filter(|(path, _)| path.exists()) {
            let cluster_id = ids_in(path)?.or(*presumed).map_or(0, |ids| ids.cluster_id);
            if own.is_some_and(|own| own.cluster_id == cluster_id) {
                fs::remove_dir_all(path)?;
            } else {
                let kept = path.with_added_extension(format!("{cluster_id:x}"));
                rename(path, &kept)?;
                tracing::warn!(path = %kept.display(), "kept the data of an earlier cluster");
            }
        }
        Ok(())
    }
}

fn ids_in(directory: &Path) -> io::Result<Option<Ids>> {
    Ids::read(directory).map_err(io::Error::other)
}

fn files_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let names = if_present(names_in(directory))?.into_iter().flatten();
    let paths = names.map(|name| directory.join(name));
    Ok(paths.filter(|path| path.is_file()).collect())
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    let mut parents = [to, from].into_iter().filter_map(Path::parent);
    parents.try_for_each(|parent| File::open(parent)?.sync_all())
}

#[cfg(test)]
mod tests {
    use quoin_base::markers::LOG_MARK;
    use quoin_state::cluster::origin;

    use super::*;

    /// An applicant's directory, with a segment in its separate log.
    fn with_log(root: &Path) -> (Directory, PathBuf) {
        let (data, wal) = (root.join("data"), root.join("wal"));
        let (member, segment) = (data.join("member"), wal.join("segment"));
        fs::create_dir_all(&member).unwrap();
        fs::create_dir_all(&wal).unwrap();
        fs::write(&segment, "entries").unwrap();
        (Directory { data, member, wal }, segment)
    }

    fn join(directory: &Directory, cluster_id: u64) {
        let ids = Ids {
            cluster_id,
            member_id: 1,
            joined: true,
        };
        fs::create_dir_all(&directory.member).unwrap();
        ids.write(&directory.member, &origin::inherited(1)).unwrap();
    }

    #[test]
    fn an_interrupted_restore_discards_only_the_log_that_it_made_and_did_not_publish() {
        for (marked_for, is_published, stays) in [
            (None, false, true),
            (Some("other"), false, true),
            (Some(RESTORING), true, true),
            (Some(RESTORING), false, false),
        ] {
            let root = tempfile::tempdir().unwrap();
            let (directory, segment) = with_log(root.path());
            let staging = directory.begin_restore().unwrap();
            if let Some(data) = marked_for.map(|name| directory.data.join(name)) {
                fs::write(directory.wal.join(LOG_MARK), data.to_str().unwrap()).unwrap();
            }
            if is_published {
                join(&directory, 1);
            }
            directory.discard_restore().unwrap();
            assert_eq!((staging.exists(), segment.exists()), (false, stays));
            assert_eq!(directory.applicant_id().is_err(), stays);
        }
    }

    #[test]
    fn a_removed_member_sets_aside_only_its_own_log() {
        let root = tempfile::tempdir().unwrap();
        let (mut directory, segment) = with_log(root.path());
        join(&directory, 1);
        directory.set_aside().unwrap();
        // As after a crash before the log's rename.
        let aside = directory.wal.join(REMOVED_MEMBER).join("segment");
        fs::rename(&aside, segment).unwrap();
        assert!(directory.applicant_id().is_ok() && aside.exists());

        let (other, segment) = with_log(&root.path().join("other"));
        directory.wal.clone_from(&other.wal);
        assert!(directory.applicant_id().is_err() && segment.exists());
        // The other member was removed too, and has a new log.
        join(&other, 2);
        other.set_aside().unwrap();
        fs::write(&segment, "new").unwrap();
        assert!(directory.applicant_id().is_err() && segment.exists());
        join(&directory, 1);
        directory.delete_removed().unwrap();
        assert!(other.wal.join("member.removed.2/segment").exists());
    }

    #[test]
    fn data_that_was_set_aside_is_deleted_only_in_the_same_cluster() {
        for (cluster_id, is_kept) in [(0xa, false), (0xb, true)] {
            let root = tempfile::tempdir().unwrap();
            let (directory, _) = with_log(root.path());
            join(&directory, 0xa);
            directory.set_aside().unwrap();
            join(&directory, cluster_id);
            directory.delete_removed().unwrap();
            for (parent, file) in [
                (directory.data, "identity.json"),
                (directory.wal, "segment"),
            ] {
                assert!(!parent.join(REMOVED_MEMBER).exists());
                assert_eq!(parent.join("member.removed.a").join(file).exists(), is_kept);
            }
        }
    }
}
