//! Keeps an open dispute through a restart.
//!
//! A member that has lost its quorum can raise no alarm, and the other party may never return to
//! repeat its digest. The file: docs/formats/quarantine.md.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufReader, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use quoin_base::atomic_file;
use serde::{Deserialize, Serialize};

const FILE_NAME: &str = "dispute.json";
/// Enough for the votes of hundreds of members.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// What a restart must keep of a ballot; `ballots` explains the fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Dispute {
    pub(super) index: u64,
    pub(super) base: u64,
    pub(super) own: u128,
    pub(super) votes: BTreeMap<u64, u128>,
    pub(super) copies: BTreeSet<u64>,
    pub(super) electors: BTreeSet<u64>,
}

/// The file of one member. One task writes it.
#[derive(Clone, Debug, Default)]
pub(super) struct DisputeFile {
    /// Its path and content; `None` where no member runs on a real disk.
    file: Arc<Mutex<Option<Written>>>,
}

type Written = (PathBuf, Option<Dispute>);

/// A change that the file lacks.
#[derive(Debug)]
pub struct UnsavedDispute {
    file: DisputeFile,
    dispute: Option<Dispute>,
}

impl DisputeFile {
    /// Reads the file in a member's directory, and keeps it there from now on. Blocks.
    pub(super) fn keep_in(&self, directory: &Path) -> Option<Dispute> {
        let path = directory.join(FILE_NAME);
        let dispute = read(&path).unwrap_or_else(|error| {
            let path = path.display();
            tracing::warn!(%path, %error, "cannot read the file; compare the members' keys");
            None
        });
        *self.file.lock() = Some((path, dispute.clone()));
        dispute
    }

    /// The change that makes `dispute` the content, unless it is.
    pub(super) fn unsaved(&self, dispute: Option<Dispute>) -> Option<UnsavedDispute> {
        let differs = (self.file.lock().as_ref()).is_some_and(|(_, written)| *written != dispute);
        differs.then(|| UnsavedDispute {
            file: self.clone(),
            dispute,
        })
    }
}

impl UnsavedDispute {
    /// Whether the dispute is over, so that saving removes the file.
    pub fn has_ended(&self) -> bool {
        self.dispute.is_none()
    }

    /// Writes or removes the file. Blocks.
    ///
    /// # Errors
    /// The file cannot be changed.
    pub fn save(self) -> io::Result<()> {
        if let Some((path, written)) = &mut *self.file.file.lock() {
            match &self.dispute {
                Some(dispute) => atomic_file::write(path, &serde_json::to_vec(dispute)?)?,
                None => atomic_file::remove(path)?,
            }
            *written = self.dispute;
        }
        Ok(())
    }
}

/// Whether a member's directory has an open dispute, or may have one. Blocks.
pub fn has_dispute_in(directory: &Path) -> bool {
    directory.join(FILE_NAME).try_exists().unwrap_or(true)
}

fn read(path: &Path) -> io::Result<Option<Dispute>> {
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        file => {
            let text = BufReader::new(file?.take(FILE_BYTES_MAX));
            Ok(Some(serde_json::from_reader(text)?))
        }
    }
}
