//! Hands leadership over when this member was elected with a backlog that waits for its disk.
//!
//! A follower with a slow backend keeps a complete log, so it can win an election. As leader it
//! would renew no lease and confirm no forwarded write until it had applied its backlog.
//! Only entries from before its election count, so no client can cause a hand-over.

use std::time::Duration;

use parking_lot::Mutex;
use quoin_base::backoff::Backoff;
use quoin_state::replica::{Phases, Replica};
use tokio::time::{Instant, sleep, sleep_until};

/// Election timeouts between two hand-overs at most. The pause doubles up to this, in case the
/// other members lag too.
const PAUSE_TIMEOUTS_MAX: u32 = 64;

/// Runs until dropped.
pub(super) async fn run(replica: Replica, election_timeout: Duration) {
    let node = &replica.node;
    // A hand-over ends the term, so its pause has to outlast the task.
    let backoff = Backoff::new(election_timeout, election_timeout * PAUSE_TIMEOUTS_MAX);
    let (backoff, pause_end) = (Mutex::new(backoff), Mutex::new(Instant::now()));
    let watch = |_term| async {
        let inherited_index = node.status().last_log_index;
        loop {
            let resumes = *pause_end.lock();
            sleep_until(resumes).await;
            sleep(election_timeout).await;
            let backlog = inherited_index.saturating_sub(node.status().applied_index);
            if backlog == 0 {
                backoff.lock().reset();
                return Ok(());
            }
            if replica.backend.over_hot_limit() {
                *pause_end.lock() = Instant::now() + backoff.lock().next_pause();
                tracing::warn!(backlog, "handing leadership over: the backend is slow");
                if let Err(error) = node.transfer_leadership(None, election_timeout).await {
                    tracing::warn!(backlog, %error, "leading with a slow backend");
                }
            }
        }
    };
    let terms = replica.terms(Phases::All);
    terms.while_leading("lagging leader", watch).await;
}
