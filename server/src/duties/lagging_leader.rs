//! Hands leadership over when this member's apply is far behind its log and waits for the disk.
//!
//! A follower with a slow backend keeps a complete log, so it can win an election. As leader it
//! would renew no lease and confirm no forwarded write until it had applied its backlog.

use std::time::Duration;

use quoin_raft::Node;

use crate::backend::Backend;

/// Committed entries that are not applied, beyond which a leader hands over. A leader's own slow
/// disk stops the writers long before that.
const BACKLOG_ENTRIES_MAX: u64 = 64;
/// Election timeouts between two hand-overs at most. The pause doubles up to this, in case the
/// other members lag too.
const PAUSE_TIMEOUTS_MAX: u32 = 64;

/// Runs until the node is gone.
pub(crate) async fn run(node: Node, backend: Backend, election_timeout: Duration) {
    let mut leadership = node.watch_leader();
    let mut pause_timeouts = 1;
    while leadership.wait_for(|now| now.is_leader).await.is_ok() {
        let applied_before = node.status().applied_index;
        tokio::time::sleep(election_timeout).await;
        let status = node.status();
        let backlog = status.committed_index.saturating_sub(status.applied_index);
        if backlog <= BACKLOG_ENTRIES_MAX {
            pause_timeouts = 1;
        } else if status.applied_index == applied_before
            && status.leader == Some(status.member_id)
            && backend.over_apply_limit()
        {
            match node.transfer_leadership(None, election_timeout).await {
                Ok(()) => tracing::warn!(backlog, "handed leadership over: the backend is slow"),
                Err(error) => tracing::warn!(backlog, %error, "leading with a slow backend"),
            }
            tokio::time::sleep(election_timeout * pause_timeouts).await;
            pause_timeouts = PAUSE_TIMEOUTS_MAX.min(2 * pause_timeouts);
        }
    }
}
