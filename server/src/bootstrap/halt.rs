//! Keeps a forked, cloned or emptied member from starting again (docs/formats/halted.md).
//!
//! A supervisor restarts the process, and the proof may be gone by then: the leader has purged its
//! log, or the real member is down. So the first finding is written into the directory.
//! Older releases ignore the marker, so the identity's format number follows it.
//!
//! A removal that a member knows only from a peer is marked too. Two members that a forced start
//! has removed would otherwise be a quorum again at their next start.

use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;

use quoin_base::markers::{HALTED, TOLD_REMOVED};
use quoin_base::{atomic_file, blocking, config::ServerConfig};
use quoin_offline::identity::set_halted;
use quoin_raft::StopReason;

use super::start_error::StartError;

/// Bytes of the file that a refused start repeats.
const TEXT_BYTES_MAX: u64 = 16 << 10;

/// The marker of one data directory.
#[derive(Clone)]
pub(super) struct Halt {
    path: PathBuf,
    member_directory: PathBuf,
    /// The directories as `quoinctl recover` takes them.
    source: String,
    is_managed: bool,
}

impl Halt {
    pub(super) fn of(config: &ServerConfig) -> Self {
        let (data, log) = (config.data_directory.display(), &config.wal_directory);
        Self {
            path: config.member_directory().join(HALTED),
            member_directory: config.member_directory(),
            source: match *log == config.member_directory().join("wal") {
                true => data.to_string(),
                false => format!("{data}={}", log.display()),
            },
            is_managed: config.extended().manages_membership,
        }
    }

    /// Refuses a marked directory, before any of its data is opened.
    pub(super) fn check(&self) -> Result<(), StartError> {
        let is_halted = self.path.exists();
        // A crash may have come between the two writes, or the operator has deleted the marker.
        let aligned = set_halted(&self.member_directory, is_halted);
        if !is_halted {
            return Ok(aligned?);
        }
        let mut text = String::new();
        let file = File::open(&self.path);
        let read = file.and_then(|file| file.take(TEXT_BYTES_MAX).read_to_string(&mut text));
        Err(StartError::Halted {
            path: self.path.display().to_string(),
            reason: read.map_or_else(|error| error.to_string(), |_| text.trim_end().to_owned()),
        })
    }

    /// Whether the directory has either marker.
    pub(super) fn is_marked(&self) -> bool {
        self.path.exists() || self.removal_path().exists()
    }

    /// Removes the markers of a member that has left its peers by `--force-new-cluster`.
    pub(super) fn lift(&self) -> Result<(), StartError> {
        for path in [self.path.clone(), self.removal_path()] {
            atomic_file::remove(&path).map_err(|error| StartError::NotForced {
                reason: format!("cannot remove {}: {error}", path.display()),
            })?;
        }
        Ok(set_halted(&self.member_directory, false)?)
    }

    /// Marks a removal that is not in the member's state, and of which it has learnt in `term`. A
    /// managed member sets its data aside instead.
    pub(super) async fn record_removal(self, term: u64) {
        if !self.is_managed {
            self.explain_removal();
            let write =
                move || atomic_file::write(&self.removal_path(), term.to_string().as_bytes());
            mark(write).await;
        }
    }

    /// Refuses a member with that mark, unless `log_term`, that of its last entry, is a later one.
    /// An older release, which ignores the mark, has then run or forced the member.
    pub(super) fn check_removal(&self, log_term: u64) -> Result<(), StartError> {
        let text = match File::open(self.removal_path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            file => file.and_then(|file| io::read_to_string(file.take(TEXT_BYTES_MAX))),
        };
        if text.is_ok_and(|it| it.parse().is_ok_and(|term: u64| term < log_term)) {
            // A mark that stays is skipped again at the next start.
            let _ = atomic_file::remove(&self.removal_path());
            return Ok(());
        }
        self.explain_removal();
        Err(StartError::Removed)
    }

    fn explain_removal(&self) {
        tracing::warn!(
            "a peer has told this member that it was removed, as by `member remove` or by \
             --force-new-cluster at that peer; its data is untouched. If that peer was forced by \
             mistake, stop it and move its directory aside, then delete {} and start this member",
            self.removal_path().display()
        );
    }

    fn removal_path(&self) -> PathBuf {
        self.member_directory.join(TOLD_REMOVED)
    }

    /// Marks the directory if `reason` calls for it, and returns the text for the last log line.
    pub(super) async fn record(self, member_id: u64, reason: &StopReason) -> String {
        let advice = match reason {
            StopReason::Forked { is_minority, .. } => self.fork_advice(member_id, *is_minority),
            StopReason::Cloned { .. } => Self::clone_advice(member_id),
            StopReason::DataLost { .. } => format!(
                "Its data directory is new, so it has forgotten the writes that it acknowledged. \
                 Mount its volume, and start it again. If the volume is lost, start the other \
                 members, move the contents of --data-dir and --wal-dir aside, then {}",
                self.rejoin_advice(member_id)
            ),
            _ => return reason.to_string(),
        };
        let text = format!("{reason}. {advice}. See docs/corruption.md");
        let line = format!("{text}\n");
        mark(move || {
            atomic_file::write(&self.path, line.as_bytes())?;
            set_halted(&self.member_directory, true).map_err(io::Error::other)
        })
        .await;
        text
    }

    fn rejoin_advice(&self, member_id: u64) -> String {
        match self.is_managed {
            true => "start the member again".to_owned(),
            false => format!("run `quoinctl member remove {member_id:x}` and `member add`"),
        }
    }

    fn fork_advice(&self, member_id: u64, is_minority: bool) -> String {
        let rejoin = self.rejoin_advice(member_id);
        let (source, marker) = (&self.source, self.path.display());
        let choices = match is_minority {
            true => format!(
                "This directory is new, or from before the cluster grew, and the other members go \
                 on without it. Mount this member's right volume, and start it again. `quoinctl \
                 recover --plan {source}` reads the writes that it has taken meanwhile"
            ),
            false => format!(
                "Data directories were put back from older copies, and this one may hold the last \
                 copy of acknowledged writes; its data is untouched. If the other members' right \
                 volumes return, restart them on those, delete {marker} and start this member. To \
                 go on from this data alone, stop the other members, keep their directories, and \
                 run `quoinctl recover --plan {source}`"
            ),
        };
        format!(
            "{choices} (docs/recovery.md). To give this data up, move the contents of --data-dir \
             and --wal-dir aside, then {rejoin}"
        )
    }

    fn clone_advice(member_id: u64) -> String {
        format!(
            "This process runs on a copy of the data directory of member {member_id:x}, as on a \
             cloned machine. To run it as a cluster of its own, as for a drill, start it once with \
             --force-new-cluster and its own --initial-advertise-peer-urls. To make it a new \
             member, move the contents of --data-dir and --wal-dir aside, and add it under its \
             own name and URLs. Only if the member is to move here, stop the other process, \
             replace this directory by a new copy, and run `quoinctl member update {member_id:x} \
             --peer-urls=URL`"
        )
    }
}

/// Runs `write` off the runtime. The member stops in any case, so a failure is only logged.
async fn mark(write: impl FnOnce() -> io::Result<()> + Send + 'static) {
    if let Err(error) = blocking::spawn(write)
        .await
        .map_err(io::Error::from)
        .flatten()
    {
        tracing::error!(%error, "cannot mark the data directory; do not restart this member");
    }
}
