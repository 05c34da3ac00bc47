//! Moves the history hold when this member's compaction waits for it.
//!
//! A leader uploads at once. Past the limit of `apply/pin_limit`, any member commits a release,
//! which costs the archive a gap. A member without `--archive` honours the hold too, so it also
//! runs this task, and ends a hold that no leader moves any more.

use std::time::Duration;

use quoin_base::error_chain::error_chain;
use quoin_state::{apply::HoldPressure, cluster::ArchiveStep};
use tokio::time::{sleep, timeout};

use super::{archivist::Archivist, shared::Archive};

/// How long a member without the flag waits for a leader that has it.
const UNCONFIGURED_WAIT: Duration = Duration::from_secs(30);

const RELEASE_PAUSE: Duration = Duration::from_millis(500);

/// Runs until dropped.
pub(super) async fn run(member: &Archivist, archive: Option<&Archive>) {
    let mut pressure = member.compaction.hold_pressure();
    loop {
        let current = *pressure.borrow_and_update();
        match (current, archive) {
            (HoldPressure::OverLimit, _) => {
                release(member, "it is over the limit, or its space is needed now").await;
            }
            (HoldPressure::Waiting, None) => {
                if timeout(UNCONFIGURED_WAIT, pressure.changed())
                    .await
                    .is_err()
                {
                    release(member, "this member has no --archive").await;
                }
            }
            (HoldPressure::Waiting, Some(archive)) => {
                archive.wake.notify_one();
                // Here and below: the sender lives in `member`, so the channel cannot close.
                let _ = pressure.changed().await;
            }
            (HoldPressure::None, _) => drop(pressure.changed().await),
        }
    }
}

async fn release(member: &Archivist, reason: &str) {
    // A member that replays its log meets holds which the leader has moved long since.
    let waiting_for = member.store.finished_compact_revision();
    if member.gate.pass().await.is_ok()
        && member.store.finished_compact_revision() == waiting_for
        && *member.compaction.hold_pressure().borrow() != HoldPressure::None
    {
        match member.ask(ArchiveStep::Release(())).await {
            Ok(()) => tracing::warn!(reason, "released the history that was held for the archive"),
            Err(error) => {
                tracing::warn!(error = error_chain(&error), "cannot release held history")
            }
        }
    }
    sleep(RELEASE_PAUSE).await;
}
