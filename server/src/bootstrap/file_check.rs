//! Stops a member whose log or backend was deleted, moved or replaced.
//!
//! Writes to an open file succeed after its name is gone, so nothing else would notice. A timer
//! drives the check, which keeps it off the path of a put. Simulated members do not run it.

use std::time::Duration;

use quoin_base::blocking;
use quoin_raft::LogStore;
use quoin_store::backend::{Backend, FileCheck};
use tokio::sync::watch;

const INTERVAL: Duration = Duration::from_millis(250);

/// Runs until the log is gone, and reports that to `failed`. The backend reports its own failure.
pub(super) async fn run(log: LogStore, backend: Backend, failed: watch::Sender<Option<String>>) {
    let mut backend = FileCheck::new(backend);
    loop {
        let log = log.clone();
        let checked = blocking::spawn(move || {
            backend.run();
            (backend, log.check_files())
        });
        backend = match checked.await {
            Ok((backend, Ok(()))) => backend,
            Ok((_, Err(error))) => {
                failed.send_replace(Some(error.to_string()));
                return;
            }
            Err(_runtime_ends) => return,
        };
        tokio::time::sleep(INTERVAL).await;
    }
}
