//! Stops a member whose log or backend was deleted, moved or replaced, and writes the small files
//! again that its next start needs.
//!
//! Writes to an open file succeed after its name is gone, so nothing else would notice. A timer
//! drives the check, which keeps it off the path of a put. Simulated members do not run it.

use std::path::{Path, PathBuf};
use std::{fs, io::ErrorKind, time::Duration};

use quoin_base::{atomic_file, blocking};
use quoin_offline::{identity, pairing};
use quoin_raft::LogStore;
use quoin_store::backend::{Backend, FileCheck};
use tokio::sync::watch;

const INTERVAL: Duration = Duration::from_millis(250);

/// A file that only the next start reads.
pub(super) struct KeptFile {
    path: PathBuf,
    /// Whether this process may have changed one content into the other. Any other change is
    /// foreign, as an older copy is.
    is_own_change: fn(&[u8], &[u8]) -> bool,
    content: Vec<u8>,
    was_lost: bool,
}

impl KeptFile {
    fn new(path: PathBuf, is_own_change: fn(&[u8], &[u8]) -> bool) -> Self {
        Self {
            path,
            is_own_change,
            content: Vec::new(),
            was_lost: false,
        }
    }

    fn keep(&mut self) {
        let is_lost = match fs::read(&self.path) {
            Ok(found) if found == self.content => false,
            Ok(found) if self.content.is_empty() || (self.is_own_change)(&self.content, &found) => {
                self.content = found;
                false
            }
            Ok(_foreign) => true,
            Err(error) => error.kind() == ErrorKind::NotFound,
        };
        // By the second look, the other checks have noticed if the whole directory is going.
        let is_confirmed = std::mem::replace(&mut self.was_lost, is_lost) && is_lost;
        if is_confirmed
            && !self.content.is_empty()
            && atomic_file::write(&self.path, &self.content).is_ok()
        {
            let path = self.path.display();
            tracing::warn!(%path, "a file was deleted or damaged, and is written again");
        }
    }
}

/// The files without which the next start would be refused.
pub(super) fn kept_files(member: &Path, log: &Path) -> [KeptFile; 3] {
    let [last, starts] =
        pairing::records(member, log).map(|path| KeptFile::new(path, |_, _| false));
    let identity = KeptFile::new(member.join(identity::FILE_NAME), identity::is_same);
    [last, starts, identity]
}

/// Runs until the log is gone, and reports that to `failed`. The backend reports its own failure.
pub(super) fn run(
    log: LogStore,
    backend: Backend,
    kept: [KeptFile; 3],
    failed: watch::Sender<Option<String>>,
) -> impl Future<Output = ()> {
    let mut state = FileCheck::new(backend.clone());
    // The first check learns the inodes, and a busy host may delay the task until clients write.
    state.run();
    repeat(state, log, backend, kept, failed)
}

async fn repeat(
    mut state: FileCheck,
    log: LogStore,
    backend: Backend,
    mut kept: [KeptFile; 3],
    failed: watch::Sender<Option<String>>,
) {
    loop {
        let (log, backend) = (log.clone(), backend.clone());
        let checked = blocking::spawn(move || {
            state.run();
            let checked = log.check_files();
            if checked.is_ok() && backend.failure().is_none() {
                kept.iter_mut().for_each(KeptFile::keep);
            }
            checked.map(|()| (state, kept))
        });
        (state, kept) = match checked.await {
            Ok(Ok(checks)) => checks,
            Ok(Err(error)) => {
                failed.send_replace(Some(error.to_string()));
                return;
            }
            Err(_runtime_ends) => return,
        };
        tokio::time::sleep(INTERVAL).await;
    }
}
