//! Keeps a forked member or a clone from starting again (docs/formats/halted.md).
//!
//! A supervisor restarts the process, and the proof may be gone by then: the leader has purged its
//! log, or the real member is down. So the first finding is written into the directory.

use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;

use quoin_base::{atomic_file, blocking, config::ServerConfig};
use quoin_raft::StopReason;

use super::start_error::StartError;

const FILE_NAME: &str = "HALTED";
/// Bytes of the file that a refused start repeats.
const TEXT_BYTES_MAX: u64 = 16 << 10;

/// The marker of one data directory.
#[derive(Clone)]
pub(super) struct Halt {
    path: PathBuf,
    /// The directories as `quoinctl recover` takes them.
    source: String,
    is_managed: bool,
}

impl Halt {
    pub(super) fn of(config: &ServerConfig) -> Self {
        let (data, log) = (config.data_directory.display(), &config.wal_directory);
        Self {
            path: config.member_directory().join(FILE_NAME),
            source: match *log == config.member_directory().join("wal") {
                true => data.to_string(),
                false => format!("{data}={}", log.display()),
            },
            is_managed: config.extended().manages_membership,
        }
    }

    /// Refuses a marked directory, before any of its data is opened.
    pub(super) fn check(&self) -> Result<(), StartError> {
        if !self.path.exists() {
            return Ok(());
        }
        let mut text = String::new();
        let file = File::open(&self.path);
        let read = file.and_then(|file| file.take(TEXT_BYTES_MAX).read_to_string(&mut text));
        Err(StartError::Halted {
            path: self.path.display().to_string(),
            reason: read.map_or_else(|error| error.to_string(), |_| text.trim_end().to_owned()),
        })
    }

    /// Removes the marker of a member that has left its peers by `--force-new-cluster`.
    pub(super) fn lift(&self) -> Result<(), StartError> {
        atomic_file::remove(&self.path).map_err(|error| StartError::NotForced {
            reason: format!("cannot remove {}: {error}", self.path.display()),
        })
    }

    /// Marks the directory if `reason` calls for it, and returns the text for the last log line.
    pub(super) async fn record(self, member_id: u64, reason: &StopReason) -> String {
        let advice = match reason {
            StopReason::Forked { .. } => self.fork_advice(member_id),
            StopReason::Cloned { .. } => Self::clone_advice(member_id),
            _ => return reason.to_string(),
        };
        let text = format!("{reason}. {advice}. See docs/corruption.md");
        let line = format!("{text}\n");
        let written = blocking::spawn(move || atomic_file::write(&self.path, line.as_bytes()));
        if let Err(error) = written.await.map_err(io::Error::from).flatten() {
            tracing::error!(%error, "cannot mark the data directory; do not restart this member");
        }
        text
    }

    fn fork_advice(&self, member_id: u64) -> String {
        let rejoin = match self.is_managed {
            true => "start the member again".to_owned(),
            false => format!("run `quoinctl member remove {member_id:x}` and `member add`"),
        };
        format!(
            "Data directories were put back from older copies, and this one may hold the last \
             copy of acknowledged writes; its data is untouched. To go on from this data, stop \
             the other members, keep their directories, and run `quoinctl recover --plan {}` \
             (docs/recovery.md). To give it up, move the contents of --data-dir and --wal-dir \
             aside, then {rejoin}",
            self.source
        )
    }

    fn clone_advice(member_id: u64) -> String {
        format!(
            "This process runs on a copy of the data directory of member {member_id:x}, as on a \
             cloned machine. To make it a new member, move the contents of --data-dir and \
             --wal-dir aside, and add it under its own name and URLs. To move the member here, \
             stop the other process first, replace this directory by a new copy, and run \
             `quoinctl member update {member_id:x} --peer-urls=URL`"
        )
    }
}
