//! The files of a removed member: set aside, and later deleted or kept (docs/deletion.md).
//!
//! `member.removed` awaits the proof that the cluster has its contents. With a suffix it is kept
//! for the operator, and no release deletes it. A separate log stays on its own disk under the same
//! names, with a copy of the identity. The next start completes an interrupted step.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use quoin_base::atomic_file;
use quoin_base::markers::{DAMAGED_MEMBER, REMOVED_MEMBER};
use quoin_base::volume::{if_present, names_in};
use quoin_offline::{Source, identity, set_aside_in};
use quoin_raft::{
    LogExamination,
    storage::{check_anchors, create_directory, remove_tree, rename_durably},
};

use super::directory::{Directory, files_in, ids_in};
use super::rejoin_delay;

/// Data that was proven redundant, while it is being deleted.
const DISCARDED: &str = "member.discarded";

impl Directory {
    /// The data of the last removal, until it is deleted or kept.
    pub(crate) fn removed(&self) -> io::Result<Option<Source>> {
        let path = self.data.join(REMOVED_MEMBER);
        Ok(path.try_exists()?.then(|| self.with_its_log(path)))
    }

    /// Everything that is set aside. A log whose state is missing is listed on its own.
    pub(crate) fn all_set_aside(&self) -> Vec<Source> {
        let states = set_aside_in(&self.data).into_iter();
        let mut all = Vec::from_iter(states.map(|path| self.with_its_log(path)));
        for log in set_aside_in(&self.wal) {
            if !all.iter().any(|it| it.wal_directory.as_ref() == Some(&log)) {
                all.push(Source {
                    data_directory: log.clone(),
                    wal_directory: Some(log),
                    key: None,
                });
            }
        }
        all
    }

    fn with_its_log(&self, data_directory: PathBuf) -> Source {
        let wal_directory = match self.wal.strip_prefix(&self.member) {
            Ok(inner) => (inner != Path::new("wal")).then(|| data_directory.join(inner)),
            Err(_) => quoin_offline::set_aside_log_of(&data_directory, &self.wal),
        };
        Source {
            data_directory,
            wal_directory,
            key: None,
        }
    }

    /// Renames the files of a removed member. Those of an earlier removal are kept.
    pub(crate) fn set_aside(&self) -> io::Result<()> {
        check_anchors(&self.data)?;
        check_anchors(&self.wal)?;
        self.finish_deletion()?;
        self.keep_removed()?;
        rejoin_delay::begin(&self.member)?;
        if !self.wal.starts_with(&self.member) {
            let aside = self.wal.join(REMOVED_MEMBER);
            create_directory(&aside, 0o700)?;
            let owner = fs::read(self.member.join(identity::FILE_NAME))?;
            atomic_file::write(&aside.join(identity::FILE_NAME), &owner)?;
        }
        rename_durably(&self.member, &self.data.join(REMOVED_MEMBER))?;
        self.set_aside_log()
    }

    /// Renames the files of a member that has replaced itself, unless an earlier start has done so.
    pub(crate) fn set_aside_damaged(&self) -> io::Result<Option<PathBuf>> {
        check_anchors(&self.data)?;
        check_anchors(&self.wal)?;
        let has_data = ["backend", "wal"]
            .iter()
            .any(|it| self.member.join(it).exists());
        let log = match self.wal.starts_with(&self.member) {
            true => Vec::new(),
            false => files_in(&self.wal)?,
        };
        if !has_data && log.is_empty() {
            return Ok(None);
        }
        let target = |name: &str, file: &Path| {
            self.wal
                .join(name)
                .join(file.file_name().unwrap_or_default())
        };
        let (mut name, mut number) = (DAMAGED_MEMBER.to_owned(), 1);
        while self.data.join(&name).exists() || log.iter().any(|it| target(&name, it).exists()) {
            number += 1;
            name = format!("{DAMAGED_MEMBER}.{number}");
        }
        // The log goes first, so that a start after a crash arrives at the same name.
        for file in &log {
            create_directory(&self.wal.join(&name), 0o700)?;
            rename_durably(file, &target(&name, file))?;
        }
        let kept = self.data.join(name);
        rename_durably(&self.member, &kept).map(|()| Some(kept))
    }

    /// Moves a separate log, if it is the removed member's.
    pub(crate) fn set_aside_log(&self) -> io::Result<()> {
        let aside = self.wal.join(REMOVED_MEMBER);
        let removed = ids_in(&self.data.join(REMOVED_MEMBER))?;
        let Some(owner) = ids_in(&aside)?.filter(|it| Some(*it) == removed) else {
            return Ok(());
        };
        // After a rollback of the data volume alone, the log is that of a later member.
        let writer = LogExamination::open(&self.wal)
            .ok()
            .and_then(|log| log.identity());
        let target = |file: &Path| aside.join(file.file_name().unwrap_or_default());
        let files = files_in(&self.wal)?;
        if writer.is_some_and(|ids| ids != (owner.cluster_id, owner.member_id))
            || files.iter().any(|file| target(file).exists())
        {
            return Ok(());
        }
        files
            .iter()
            .try_for_each(|file| rename_durably(file, &target(file)))
    }

    /// Gives the data of the last removal a name that is free on both disks.
    pub(crate) fn keep_removed(&self) -> io::Result<()> {
        let places = [&self.data, &self.wal].map(|it| it.join(REMOVED_MEMBER));
        let [_, log] = &places;
        if if_present(names_in(log))?.is_some_and(|names| names == [identity::FILE_NAME]) {
            // An interrupted `set_aside` has moved nothing yet.
            remove_tree(log)?;
        }
        let ids = places.iter().find_map(|it| ids_in(it).ok()?);
        let cluster_id = ids.map_or(0, |ids| ids.cluster_id);
        let (mut suffix, mut number) = (format!("{cluster_id:x}"), 1);
        while places
            .iter()
            .any(|it| it.with_added_extension(&suffix).exists())
        {
            number += 1;
            suffix = format!("{cluster_id:x}.{number}");
        }
        let mut present = places.iter().filter(|it| it.exists());
        present.try_for_each(|it| rename_durably(it, &it.with_added_extension(&suffix)))
    }

    /// Deletes the data of the last removal, which the caller has proven redundant.
    pub(crate) fn delete_removed(&self) -> io::Result<()> {
        self.finish_deletion()?;
        let log = self.wal.join(REMOVED_MEMBER);
        let was_read = self
            .removed()?
            .is_some_and(|it| it.wal_directory.as_ref() == Some(&log));
        // A crash between the renames keeps the log, which is the safe side.
        rename_durably(&self.data.join(REMOVED_MEMBER), &self.data.join(DISCARDED))?;
        if was_read {
            rename_durably(&log, &self.wal.join(DISCARDED))?;
        }
        self.finish_deletion()
    }

    pub(crate) fn finish_deletion(&self) -> io::Result<()> {
        for parent in [&self.data, &self.wal] {
            remove_tree(&parent.join(DISCARDED))?;
        }
        Ok(())
    }
}
