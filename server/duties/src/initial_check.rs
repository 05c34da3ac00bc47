//! Before a member serves: whether what it has stored is what the leader has.
//!
//! With gate InitialCorruptCheck, after a restart only. Source: etcd 3.7, whose
//! member asks each peer for a hash and exits where one differs. Here all members
//! hash at the same entry, and one that is found wrong by a majority goes into
//! quarantine, from which it can be repaired; it does not exit. Without an answer
//! in time the member serves, as etcd's does.

use std::time::Duration;

use quoin_state::agreement::{HashPair, Subject};
use quoin_state::replica::{Replica, TaskResult};

/// Longest time that a start is held up. Hashing reads everything.
const PATIENCE: Duration = Duration::from_secs(60);
/// How long a dispute may take before the member serves all the same.
const DISPUTE_PATIENCE: Duration = Duration::from_secs(15);

/// Resolves when the member may serve, or knows that it must not. To be run once it has
/// caught up.
pub async fn check_initial_state(replica: &Replica) {
    if replica.quarantine.is_active() || replica.node.membership().len() <= 1 {
        return;
    }
    tracing::info!(timeout = ?PATIENCE, "starting initial corruption check");
    match tokio::time::timeout(PATIENCE, compare(replica)).await {
        Ok(Ok(())) => {}
        Ok(Err(reason)) => {
            tracing::warn!(%reason, "initial corruption check could not be made");
        }
        Err(_elapsed) => tracing::warn!("initial corruption check got no answer in time"),
    }
}

async fn compare(replica: &Replica) -> TaskResult {
    let hashed = replica.agreement.hash_now(replica.begin_hash()).await;
    let (index, own) = hashed?;
    if replica.node.status().leader == Some(replica.member_id) {
        // The others compare theirs with this one.
        return say(replica, index, own).await;
    }
    let compared = replica
        .agreement
        .compare_with_leader(|index| replica.leaders_hash(index));
    let HashPair {
        index,
        own,
        is_equal,
    } = compared.await?;
    if is_equal {
        tracing::info!(index, "initial corruption checking passed; no corruption");
        return Ok(());
    }
    tracing::error!(
        index,
        "found data inconsistency with the leader; asking all members"
    );
    say(replica, index, own).await?;
    let found = replica.quarantine.active();
    // It may be the leader that is wrong.
    let _ = tokio::time::timeout(DISPUTE_PATIENCE, found).await;
    Ok(())
}

async fn say(replica: &Replica, index: u64, value: u128) -> TaskResult {
    let own = replica.agreement.own_hash(replica.member_id, index, value);
    Ok(replica.vote(own, Subject::Hash).await?)
}
