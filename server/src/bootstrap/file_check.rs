//! Stops a member whose log or backend was deleted, moved or replaced, and writes a lost
//! `identity.json` again.
//!
//! Writes to an open file succeed after its name is gone, so nothing else would notice. A timer
//! drives the check, which keeps it off the path of a put. Simulated members do not run it.

use std::{fs, io::ErrorKind, path::PathBuf, time::Duration};

use quoin_base::{atomic_file, blocking};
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
    fn keep(&mut self) {
        let is_lost = match fs::read(&self.path) {
            Ok(content) if !content.is_empty() => {
                self.content = content;
                false
            }
            Ok(_empty) => true,
            Err(error) => error.kind() == ErrorKind::NotFound,
        };
        // By the second look, the other checks have noticed if the whole directory is going.
        let is_confirmed = std::mem::replace(&mut self.was_lost, is_lost) && is_lost;
        if is_confirmed
            && !self.content.is_empty()
            && atomic_file::write(&self.path, &self.content).is_ok()
        {
            let path = self.path.display();
            tracing::warn!(%path, "a file was deleted or emptied, and is written again");
        }
    }
}

/// Runs until the log is gone, and reports that to `failed`. The backend reports its own failure.
pub(super) async fn run(
    log: LogStore,
    backend: Backend,
    member_directory: PathBuf,
    failed: watch::Sender<Option<String>>,
) {
    let mut state = FileCheck::new(backend.clone());
    let mut identity = KeptFile {
        path: member_directory.join(quoin_offline::identity::FILE_NAME),
        content: Vec::new(),
        was_lost: false,
    };
    loop {
        let (log, backend) = (log.clone(), backend.clone());
        let checked = blocking::spawn(move || {
            state.run();
            let checked = log.check_files();
            if checked.is_ok() && backend.failure().is_none() {
                identity.keep();
            }
            checked.map(|()| (state, identity))
        });
        (state, identity) = match checked.await {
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
