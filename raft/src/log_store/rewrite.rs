//! Rewrites a log with sealed entries, so that no plain one stays in its files.
//!
//! The log's directory may be a mount point, so the new segments are made in a subdirectory whose
//! name records the progress. A crash before it is named `COMPLETE` leaves the old log; after
//! that, [`LogStore::finish_rewrite`] deletes the old segments and moves the new ones up.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quoin_failpoint::failpoint;
use quoin_wal::Log;
use quoin_wal::storage::{FileStorage, Storage, remove_tree, rename_durably};

use super::{LogStore, cipher, wal_config};
use crate::config::Config;
use crate::error::Error;

/// The new log is being written.
const PARTIAL: &str = "rewrite.partial";
/// The new log is whole; the old segments are being deleted.
const COMPLETE: &str = "rewrite.complete";
/// The old segments are gone; the new ones are being moved.
const MOVING: &str = "rewrite.moving";
/// Entry bytes read at once.
const CHUNK_BYTES_MAX: usize = 4 << 20;

impl LogStore {
    /// Seals every entry of a log that was just opened with `config`, and opens the result. Needs
    /// room for a second copy of the log. Blocks.
    ///
    /// # Errors
    /// The log cannot be read, or the copy cannot be written. No entry is lost.
    pub fn rewrite(self, config: &Config) -> Result<Self, Error> {
        let directory = &config.wal.directory;
        let partial = directory.join(PARTIAL);
        if partial.exists() {
            remove_tree(&partial).map_err(at(&partial))?;
        }
        if let Err(error) = self.copy_sealed(config, &partial) {
            // Gives a full disk its room back; the next attempt removes what this one cannot.
            let _ = remove_tree(&partial);
            return Err(error);
        }
        failpoint!("raft-rewrite-before-complete", |text| Err(at(&partial)(
            io::Error::other(text)
        )));
        rename_durably(&partial, &directory.join(COMPLETE)).map_err(at(&partial))?;
        self.close()?;
        drop(self);
        Self::finish_rewrite(directory)?;
        Self::open(config)
    }

    /// Completes a rewrite of the log in `directory`, if one was interrupted. Blocks.
    ///
    /// # Errors
    /// A file operation failed, or another process has the log open.
    pub fn finish_rewrite(directory: &Path) -> Result<(), Error> {
        if !is_under_way(directory) {
            return Ok(());
        }
        let finish = || {
            let _lock = FileStorage.lock(&directory.join("LOCK"))?;
            let (complete, moving) = (directory.join(COMPLETE), directory.join(MOVING));
            if complete.exists() {
                for path in log_files(directory)? {
                    failpoint!("raft-rewrite-before-remove", |text| Err(io::Error::other(
                        text
                    )));
                    FileStorage.remove(&path)?;
                }
                File::open(directory)?.sync_all()?;
                rename_durably(&complete, &moving)?;
            }
            for path in log_files(&moving)? {
                failpoint!("raft-rewrite-before-move", |text| Err(io::Error::other(
                    text
                )));
                rename_durably(&path, &directory.join(path.file_name().unwrap_or_default()))?;
            }
            remove_tree(&moving)?;
            File::open(directory)?.sync_all()
        };
        finish().map_err(at(directory))
    }

    fn copy_sealed(&self, config: &Config, target: &Path) -> Result<(), Error> {
        let mut settings = wal_config(config);
        settings.directory = target.to_owned();
        settings.pending_bytes_max = 4 * CHUNK_BYTES_MAX;
        let (copy, _) = Log::open(Arc::new(FileStorage), settings)?;
        let state = self.shared.state.lock();
        if let Some(vote) = &state.vote {
            copy.save_vote(
                crate::protocol::entry_codec::encode_vote(vote),
                Box::new(drop),
            );
        }
        if let Some(purged) = state.purged {
            let (index, term) = (purged.index, purged.leader_id.term);
            copy.purge_to(quoin_wal::Position { index, term });
        }
        let mut left = state.first..state.last.map_or(0, |last| last.index + 1);
        let committed = state.committed;
        drop(state);
        while !left.is_empty() {
            let mut entries = self.shared.read_held(left.clone(), CHUNK_BYTES_MAX)?;
            left.start += entries.len() as u64;
            cipher::seal(self.shared.cipher.as_ref(), &mut entries);
            // `close` reports a failed write.
            copy.append(&entries, Box::new(drop));
        }
        copy.save_committed(crate::protocol::entry_codec::encode_committed(
            committed.as_ref(),
        ));
        Ok(copy.close()?)
    }
}

/// Whether the segments in `directory` are not a log, because a rewrite is replacing them.
pub(super) fn is_under_way(directory: &Path) -> bool {
    directory.join(COMPLETE).exists() || directory.join(MOVING).exists()
}

fn log_files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut names = FileStorage.list(directory)?;
    names.retain(|name| {
        [".wal", ".spare", ".new"]
            .iter()
            .any(|end| name.ends_with(end))
    });
    Ok(names.iter().map(|name| directory.join(name)).collect())
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |error| {
        let text = format!("cannot rewrite the log in {}: {error}", path.display());
        io::Error::new(error.kind(), text).into()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use bytes::Bytes;

    use super::*;
    use crate::protocol::types::Tag;
    use crate::{Cipher, LogExamination, WalConfig};

    #[derive(Debug)]
    struct Inverter;

    impl Cipher for Inverter {
        fn seal(&self, _context: &[u8], plain: &[u8]) -> Bytes {
            plain.iter().map(|byte| !byte).collect()
        }

        fn open(&self, context: &[u8], sealed: &[u8]) -> Result<Bytes, &'static str> {
            Ok(self.seal(context, sealed))
        }
    }

    /// A plain log of several segments that begins after a purge, and a configuration to seal it.
    fn plain_log(directory: &Path) -> Config {
        let mut wal = WalConfig::new(directory.to_owned());
        wal.segment_bytes = 8 << 10;
        let mut config = Config::new(1, 1, Vec::new(), wal);
        LogStore::create_behind(&config, crate::LogId { term: 2, index: 5 }).unwrap();
        for index in 5..9 {
            let log = LogStore::open(&config).unwrap();
            let entry = quoin_wal::Entry {
                index,
                term: 2,
                kind: Tag::Normal as u8,
                payload: "plain".repeat(600).into(),
            };
            log.shared.wal.append(&[entry], Box::new(drop));
            log.close().unwrap();
        }
        config.wal.cipher = Some(Arc::new(Inverter));
        config
    }

    #[test]
    fn a_rewrite_that_stops_at_any_step_is_finished_with_every_entry() {
        for steps_count in 0..5 {
            let folder = tempfile::tempdir().unwrap();
            let (directory, config) = (folder.path(), plain_log(folder.path()));
            let log = LogStore::open(&config).unwrap();
            let (entries, vote) = (log.entries_from(1).unwrap(), log.shared.state.lock().vote);
            assert_eq!(entries.len(), 4);
            let [partial, complete, moving] =
                [PARTIAL, COMPLETE, MOVING].map(|it| directory.join(it));
            log.copy_sealed(&config, &partial).unwrap();
            drop(log);
            let old = log_files(directory).unwrap();
            // The copy's purge may have removed its first segment.
            let new = log_files(&partial).unwrap();
            let first = new.iter().min().unwrap().file_name().unwrap();
            let steps: [&dyn Fn() -> io::Result<()>; 4] = [
                &|| fs::rename(&partial, &complete),
                &|| fs::remove_file(&old[0]),
                &|| {
                    (old[1..].iter().try_for_each(fs::remove_file))
                        .and(fs::rename(&complete, &moving))
                },
                &|| fs::rename(moving.join(first), directory.join(first)),
            ];
            steps[..steps_count].iter().for_each(|step| step().unwrap());
            assert_eq!(LogExamination::open(directory).is_ok(), steps_count == 0);

            LogStore::finish_rewrite(directory).unwrap();
            let log = LogStore::open(&config).unwrap().rewrite(&config).unwrap();
            assert_eq!(log.entries_from(1).unwrap(), entries);
            assert_eq!(log.purged_index(), 5);
            assert_eq!(log.shared.state.lock().vote, vote);
            // An open log renames the segment that it prepares.
            drop(log);
            for file in fs::read_dir(directory).unwrap() {
                let bytes = fs::read(file.unwrap().path()).unwrap();
                assert!(!String::from_utf8_lossy(&bytes).contains("plain"));
            }
        }
    }
}
