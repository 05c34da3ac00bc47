//! What a member would find if it were started on its data: log and state opened in
//! place, by the code that it starts with, and the log applied to its end.
//!
//! Unlike the rest of this module it writes to the directory, as a start does. For
//! harnesses that judge what a crash has left, thousands of times.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quoin_raft::{LogExamination, LogStore, WalConfig};
use quoin_store::{backend, encryption::KeyFile, mvcc::ReadTransaction};

use crate::{
    error::OfflineError,
    identity::Ids,
    state::State,
    survivor::{Position, cipher_in},
};

/// A member's state as after a start, with everything in its log applied, committed
/// or not. No member can start on the directory meanwhile.
#[derive(Debug)]
pub struct Restarted {
    /// Last entry that the checkpoint holds.
    pub checkpoint: Position,
    /// Last entry of log or checkpoint.
    pub last: Position,
    /// Digest behind that entry and the entry behind which it began, `None` if that
    /// is not known.
    pub digest: Option<(u128, u64)>,
    state: State,
    /// Locks the log.
    _log: LogExamination,
}

impl Restarted {
    /// Opens what is in `data_directory`; `None` if its member has not come to write
    /// a log yet. Blocks.
    ///
    /// # Errors
    /// A member would not start on it, or the log cannot be applied to its end.
    pub fn open(
        data_directory: &Path,
        key: Option<&KeyFile>,
    ) -> Result<Option<Self>, OfflineError> {
        let member = data_directory.join("member");
        let wal = member.join("wal");
        let Some(ids) = Ids::read(&member)? else {
            return Ok(None);
        };
        if !crate::pairing::has_log(&wal) {
            return Ok(None);
        }
        let mut wal_config = WalConfig::new(wal.clone());
        wal_config.segment_bytes = NEW_SEGMENT_BYTES;
        let (member_id, cluster_id) = (ids.member_id, ids.cluster_id);
        let config = quoin_raft::Config::new(member_id, cluster_id, Vec::new(), wal_config);
        // Repairs the end of the log, as a start does.
        let is_new = LogStore::open(&config)?.is_new();
        let cipher = cipher_in(&member, key)?;
        let log = LogExamination::open(&wal)?.with_cipher(cipher.clone());
        if let Some(damage) = log.damage() {
            return Err(OfflineError::Unusable(damage.to_owned()));
        }
        let directory = member.join("backend");
        let owner = backend::Identity {
            cluster_id,
            member_id,
        };
        let open = |config| backend::Backend::open(config, Arc::new(backend::Unlogged));
        let state = State::open(
            &directory,
            &directory,
            owner,
            cipher,
            &log,
            &mut |_| {},
            open,
        )?;
        if let Some(cut) = &state.cut {
            return Err(OfflineError::Unusable(cut.clone()));
        }
        if is_new && state.checkpoint != Position::default() {
            return Err(log_missing(wal));
        }
        let digest = state.backend.read().digest();
        Ok(Some(Self {
            checkpoint: state.checkpoint,
            last: state.last,
            digest: digest.base.map(|base| (digest.value, base)),
            state,
            _log: log,
        }))
    }

    /// The store.
    pub fn read(&self) -> ReadTransaction {
        self.state.store.read()
    }
}

/// Length of segments that are made, which nothing is written to.
const NEW_SEGMENT_BYTES: u64 = 64 << 10;

fn log_missing(path: PathBuf) -> OfflineError {
    let path = path.display();
    OfflineError::Unusable(format!("{path} is empty, but there is a state"))
}
