//! Hands leadership over when this member was elected with a backlog that waits for its disk.
//!
//! A follower with a slow backend keeps a complete log, so it can win an election. As leader it
//! would renew no lease and confirm no forwarded write until it had applied its backlog.
//! Only entries from before its election count, so no client can cause a hand-over.

use std::time::Duration;

use quoin_base::backoff::Backoff;
use quoin_state::replica::Replica;

/// Election timeouts between two hand-overs at most. The pause doubles up to this, in case the
/// other members lag too.
const PAUSE_TIMEOUTS_MAX: u32 = 64;

/// Runs until the node is gone. It is no task of one term: it ends the term, and then pauses.
pub(super) async fn run(replica: Replica, election_timeout: Duration) {
    let (node, backend) = (&replica.node, &replica.backend);
    let mut leadership = node.watch_leader();
    let mut backoff = Backoff::new(election_timeout, election_timeout * PAUSE_TIMEOUTS_MAX);
    while leadership.wait_for(|now| now.is_leader).await.is_ok() {
        let elected = node.status();
        loop {
            tokio::time::sleep(election_timeout).await;
            let now = node.status();
            if (now.term, now.leader) != (elected.term, Some(now.member_id)) {
                break;
            }
            let backlog = elected.last_log_index.saturating_sub(now.applied_index);
            if backlog == 0 {
                backoff.reset();
                let _ = leadership.wait_for(|now| !now.is_leader).await;
                break;
            }
            if backend.over_hot_limit() {
                match node.transfer_leadership(None, election_timeout).await {
                    Ok(()) => {
                        tracing::warn!(backlog, "handed leadership over: the backend is slow")
                    }
                    Err(error) => tracing::warn!(backlog, %error, "leading with a slow backend"),
                }
                tokio::time::sleep(backoff.next_pause()).await;
            }
        }
    }
}
