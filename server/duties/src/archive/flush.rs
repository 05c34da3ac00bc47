//! A stopping member waits until its changes are archived.
//!
//! Followers wait too: the leader needs a quorum for its intent, and a cluster is often stopped
//! all at once, or with the leader last.

use std::time::Duration;

use quoin_state::{cluster::ArchiveStep, replica::Replica};
use tokio::time::timeout;

use super::{archivist::Archivist, shared::Archive};

/// A tick of the leader's monitor, and a round.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// Waits for at most `limit`, and warns if changes are left.
pub async fn flush(replica: Replica, archive: &Archive, limit: Duration) {
    let member = Archivist(replica);
    let newest = Some(member.store.newest_change());
    let is_pending = || member.mark().archived < newest;
    let is_failing = archive.figures.lock().lag > archive.config.interval + WAIT_MAX;
    // Without a timeline, other members may not know the command yet.
    if is_pending() && !is_failing && !member.mark().timeline.is_empty() {
        archive.wake.notify_one();
        let archived = async {
            // If this fails, the leader has changed, and a new one uploads at once.
            let _ = member.ask(ArchiveStep::Flush(())).await;
            member.applied.wait_until(|| !is_pending()).await;
        };
        let _ = timeout(limit.min(WAIT_MAX), archived).await;
    }
    if is_pending() {
        tracing::warn!(
            revision = member.store.revision(),
            archived_revision = member.mark().archived.unwrap_or_default().revision,
            "stopping with changes that are not archived yet"
        );
    }
}
