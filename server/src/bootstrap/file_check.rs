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
struct KeptFile {
    path: PathBuf,
    content: Vec<u8>,
    was_lost: bool,
}

impl KeptFile {
    fn new(path: PathBuf) -> Self {
        Self {
            path,
            content: Vec::new(),
            was_lost: false,
        }
    }

    fn keep(&mut self) {
        let is_lost = match fs::read(&self.path) {
            Ok(cut) if cut.len() < self.content.len() && self.content.starts_with(&cut) => true,
            Ok(content) => {
                self.content = content;
                false
            }
            Err(error) => error.kind() == ErrorKind::NotFound,
        };
        // By the second look, the other checks have noticed if the whole directory is going.
        let is_confirmed = std::mem::replace(&mut self.was_lost, is_lost) && is_lost;
        if is_confirmed
            && !self.content.is_empty()
            && atomic_file::write(&self.path, &self.content).is_ok()
        {
            let path = self.path.display();
            tracing::warn!(%path, "a file was deleted or truncated, and is written again");
        }
    }
}

/// The files without which the next start would be refused.
pub(super) fn kept_paths(member: &Path, log: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::from(pairing::records(member, log));
    paths.push(member.join(identity::FILE_NAME));
    paths
}

/// Runs until the log is gone, and reports that to `failed`. The backend reports its own failure.
pub(super) async fn run(
    log: LogStore,
    backend: Backend,
    kept_paths: Vec<PathBuf>,
    failed: watch::Sender<Option<String>>,
) {
    let mut state = FileCheck::new(backend.clone());
    let mut kept = Vec::from_iter(kept_paths.into_iter().map(KeptFile::new));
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
