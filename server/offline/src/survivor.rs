//! One data directory of a member that does not run: who it is and what its log
//! says. Nothing in it is written to.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use quoin_base::markers::{FOLLOWS, HALTED, TOLD_REMOVED};
use quoin_raft::{Cipher, LogExamination, Origin};
use quoin_store::{
    backend::{self, disk_bytes},
    encryption::{self, KeyFile, Keyring},
    etcd_file::etcd_file_in,
    mvcc::lineage::{Lineage, Point},
};
use serde::Serialize;

use crate::{
    error::OfflineError,
    identity::{FORMAT as IDENTITY_FORMAT, Ids},
    plan::Source,
    set_aside::{is_set_aside, member_directory, set_aside_log_of},
};

/// A place in a log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Position {
    /// Term of the entry: compared first, as in an election.
    pub term: u64,
    /// Its index.
    pub index: u64,
}

impl From<quoin_raft::LogId> for Position {
    fn from(at: quoin_raft::LogId) -> Self {
        Self {
            term: at.term,
            index: at.index,
        }
    }
}

/// What one directory holds.
#[derive(Debug, Clone, Serialize)]
pub struct Report {
    /// The directory, as it was given.
    pub directory: PathBuf,
    /// Id of its member; 0 if nothing says it.
    pub member_id: u64,
    /// Id of its cluster; 0 if nothing says it.
    pub cluster_id: u64,
    /// The name that the member published; empty if that is not known.
    pub name: String,
    /// Formats of identity, log and backend; the only ones that are read.
    pub format_versions: [u32; 3],
    /// The engine of the backend; empty if there is no checkpoint.
    pub engine: String,
    /// Bytes on disk.
    pub size_bytes: u64,
    /// Term of its last vote.
    pub vote_term: u64,
    /// Last entry of its log, or of its state if that goes further.
    pub last: Position,
    /// Last entry that it knew to be committed.
    pub committed_index: u64,
    /// Last entry that its checkpoint holds.
    pub applied_index: u64,
    /// Entries behind the checkpoint that can be applied.
    pub replayed_count: u64,
    /// Revision with all of them applied; 0 if the state cannot be had.
    pub revision: i64,
    /// Digest of that state and the entry behind which it began, in hexadecimal
    /// and decimal: `<digest>@<index>`; empty if it is not known.
    pub digest: String,
    /// Keys at that revision.
    pub keys_count: usize,
    /// An unfinished last write, as a crash leaves it; it was not acknowledged.
    /// Damage of the very last write looks the same.
    pub torn_tail: Option<String>,
    /// What is damaged, and what that costs.
    pub damage: Vec<String>,
    /// The log is whole: everything that the member acknowledged is in it.
    pub is_log_sound: bool,
    /// A new cluster can be made from it.
    pub is_usable: bool,
}

/// A directory under examination. No member can start on it meanwhile.
#[derive(Debug)]
pub(crate) struct Survivor {
    pub(crate) report: Report,
    pub(crate) member_directory: PathBuf,
    pub(crate) backend_directory: PathBuf,
    /// Known once its state has been read, unless that has no lineage.
    pub(crate) history: Option<History>,
    /// See `lineage::founding`.
    pub(crate) founding: Option<u64>,
    /// Its last membership, once its state has been read.
    pub(crate) member_ids: BTreeSet<u64>,
    pub(crate) is_quarantined: bool,
    /// The log index since which it has a CORRUPT alarm, in its own state or in the freshest.
    pub(crate) alarmed_since: Option<u64>,
    /// The last entry of its checkpoint, once its state has been found usable.
    pub(crate) checkpoint: Option<Position>,
    /// Opens log and state, if they are encrypted.
    pub(crate) cipher: Option<Arc<dyn Cipher>>,
    pub(crate) origin: Origin,
    /// `None` if it cannot even be listed.
    pub(crate) log: Option<LogExamination>,
}

/// The ancestry of a state with its log applied.
#[derive(Debug)]
pub(crate) struct History {
    pub(crate) lineage: Lineage,
    pub(crate) end: Point,
    /// See `State::committed`.
    pub(crate) committed: Option<Point>,
}

impl Survivor {
    /// Whether the member has found that its cluster went on without this directory.
    pub(crate) fn was_halted(&self) -> bool {
        self.member_directory.join(HALTED).exists()
    }

    /// Whether the member was last started with `--follow`.
    pub(crate) fn has_source(&self) -> bool {
        self.member_directory.join(FOLLOWS).exists()
    }

    pub(crate) fn knows_of_removal(&self) -> bool {
        is_set_aside(&self.member_directory) || self.member_directory.join(TOLD_REMOVED).exists()
    }

    /// Reads identity and log.
    pub(crate) fn open(source: &Source) -> Result<Self, OfflineError> {
        let (member, wal) = locate(source)?;
        let mut damage = Vec::new();
        let cipher = match cipher_in(&member, source.key.as_ref()) {
            Err(error @ encryption::Error::Unreadable { .. }) => {
                damage.push(error.to_string());
                None
            }
            opened => opened?,
        };
        let log = open_log(&source.data_directory, &wal, &mut damage)?;
        let mut log = log.map(|log| log.with_cipher(cipher.clone()));
        let ids = who(&member, log.as_ref(), &mut damage)?;
        if log.as_ref().is_some_and(|log| log.last().is_some())
            && let Err(error) = crate::pairing::check(&member, &wal)
        {
            // A pair that the operator has named is a mistake; damage must not hide the others.
            if source.wal_directory.is_some() {
                return Err(OfflineError::Sources(error.to_string()));
            }
            damage.push(error.to_string());
            log = None;
        }
        let mut size_bytes = disk_bytes(&member);
        if !wal.starts_with(&member) {
            size_bytes += disk_bytes(&wal);
        }
        let whole = |log: &LogExamination| {
            log.damage().is_none() && log.cut_off().is_none() && log.last().is_some()
        };
        let index = |at: quoin_raft::LogId| at.index;
        let report = Report {
            directory: source.data_directory.clone(),
            member_id: ids.map_or(0, |ids| ids.member_id),
            cluster_id: ids.map_or(0, |ids| ids.cluster_id),
            name: String::new(),
            format_versions: [
                IDENTITY_FORMAT,
                quoin_raft::LOG_FORMAT_VERSION,
                backend::FORMAT,
            ],
            engine: String::new(),
            size_bytes,
            vote_term: log.as_ref().map_or(0, LogExamination::term),
            last: log
                .as_ref()
                .and_then(LogExamination::last)
                .map_or(Position::default(), Into::into),
            committed_index: log
                .as_ref()
                .and_then(LogExamination::committed)
                .map_or(0, index),
            applied_index: 0,
            replayed_count: 0,
            revision: 0,
            digest: String::new(),
            keys_count: 0,
            torn_tail: log.as_ref().and_then(LogExamination::torn_tail),
            is_log_sound: log.as_ref().is_some_and(whole),
            is_usable: false,
            damage,
        };
        Ok(Self {
            report,
            backend_directory: member.join("backend"),
            cipher,
            // `who` has reported a file that cannot be read.
            origin: Ids::read_origin(&member).unwrap_or_default(),
            log,
            member_directory: member,
            history: None,
            founding: None,
            member_ids: BTreeSet::new(),
            is_quarantined: false,
            alarmed_since: None,
            checkpoint: None,
        })
    }

    pub(crate) fn owner(&self) -> backend::Identity {
        backend::Identity {
            cluster_id: self.report.cluster_id,
            member_id: self.report.member_id,
        }
    }

    /// Term of an entry, if the log holds it.
    pub(crate) fn term_at(&self, index: u64) -> Option<u64> {
        self.log.as_ref()?.term_at(index)
    }

    /// Whether its log goes on where the checkpoint of another member ends. One that has the
    /// last entry of a checkpoint has what led to it too. Source: Raft paper, 5.3. One that
    /// begins right behind it had the same there: what is purged was committed.
    pub(crate) fn goes_on_from(&self, checkpoint: Position) -> bool {
        let Some(log) = &self.log else {
            return false;
        };
        match log.term_at(checkpoint.index) {
            Some(term) => term == checkpoint.term,
            None => log.first_index() == checkpoint.index.saturating_add(1),
        }
    }
}

/// The directories of the member and of its log.
fn locate(source: &Source) -> Result<(PathBuf, PathBuf), OfflineError> {
    let member = member_directory(&source.data_directory);
    match member.metadata() {
        Ok(found) if found.is_dir() => {}
        // As a rule it is another user's: nobody must believe that the data is gone.
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            return Err(OfflineError::io("look at", member)(error));
        }
        _ => {
            let path = source.data_directory.clone();
            return Err(OfflineError::NoMember { path });
        }
    }
    let wal = match source.wal_directory.clone() {
        Some(wal) if is_set_aside(&member) => set_aside_log_of(&member, &wal).unwrap_or(wal),
        Some(wal) => wal,
        None => member.join("wal"),
    };
    match etcd_file_in(&member, &wal) {
        Some(path) => Err(OfflineError::EtcdData { path }),
        None => Ok((member, wal)),
    }
}

/// The cipher of the member in `directory`; `None` if it is not encrypted.
pub(crate) fn cipher_in(
    directory: &Path,
    key: Option<&KeyFile>,
) -> Result<Option<Arc<dyn Cipher>>, encryption::Error> {
    Ok(Keyring::open(directory, key)?.map(|keyring| Arc::new(keyring) as _))
}

/// The log, unless it cannot be read at all. One in use is refused.
fn open_log(
    data: &Path,
    wal: &Path,
    damage: &mut Vec<String>,
) -> Result<Option<LogExamination>, OfflineError> {
    match LogExamination::open(wal) {
        Ok(log) => {
            if let Some(found) = log.damage().map(str::to_owned).or_else(|| log.cut_off()) {
                let last = log.last().map_or(0, |last| last.index);
                damage.push(format!("{found}; entries up to {last} are readable"));
            } else if log.last().is_none() {
                damage.push(format!("{} holds no log", wal.display()));
            }
            Ok(Some(log))
        }
        Err(error) if error.is_locked() => Err(OfflineError::Running {
            path: if wal.starts_with(data) { data } else { wal }.to_owned(),
        }),
        Err(error) => {
            damage.push(error.to_string());
            if !wal.exists() {
                let text = "name a separate log with --wal-dir, or for `recover` as DIR=WAL_DIR, \
                            or an empty WAL_DIR if it is lost";
                damage.push(text.to_owned());
            }
            Ok(None)
        }
    }
}

/// The ids: those of the file, else those of the log. If both say something it
/// has to be the same.
fn who(
    member: &Path,
    log: Option<&LogExamination>,
    damage: &mut Vec<String>,
) -> Result<Option<Ids>, OfflineError> {
    let of_log = log.and_then(LogExamination::identity);
    let of_log = of_log.map(|(cluster_id, member_id)| Ids {
        cluster_id,
        member_id,
        joined: false,
    });
    let of_file = match Ids::read(member) {
        Ok(Some(ids)) => Some(ids),
        Ok(None) => {
            damage.push("identity.json is missing".to_owned());
            None
        }
        Err(error) => {
            damage.push(error.to_string());
            None
        }
    };
    if let (Some(file), Some(log)) = (of_file, of_log)
        && (file.cluster_id, file.member_id) != (log.cluster_id, log.member_id)
    {
        return Err(OfflineError::Mixed {
            path: member.to_owned(),
            of_file: (file.cluster_id, file.member_id),
            of_log: (log.cluster_id, log.member_id),
        });
    }
    Ok(of_file.or(of_log))
}
