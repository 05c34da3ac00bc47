//! From Raft's view of leadership to what waiting requests need to know, and its hand-over.

use std::time::{Duration, Instant};

use quoin_raft::{Leadership, Node};
use quoin_state::{agreement::Quarantine, proposal::LeaderView};
use tokio::sync::watch;

/// Follows `node` on its own task until the node is gone. A leader in quarantine
/// is none to whoever acts on leadership here: it is about to hand over, and its
/// duties would work on a wrong state.
pub(super) async fn follow(
    mut raft: watch::Receiver<Leadership>,
    quarantine: Quarantine,
    view: watch::Sender<LeaderView>,
) {
    let mut quarantined = quarantine.subscribe();
    loop {
        let Leadership {
            leader,
            term,
            is_leader,
        } = *raft.borrow_and_update();
        let is_quarantined = quarantined.borrow_and_update().is_some();
        let leader = leader.filter(|_| !(is_leader && is_quarantined));
        view.send_if_modified(|current| {
            let moved = current.leader != leader;
            let is_new = moved || current.term != term;
            current.leader = leader;
            current.term = term;
            if moved {
                current.changed = Some(Instant::now());
            }
            is_new
        });
        tokio::select! {
            changed = raft.changed() => if changed.is_err() {
                return;
            },
            // Lives as long as the handle above.
            _ = quarantined.changed() => {}
        }
    }
}

/// The view now.
pub(super) fn current(node: &Node) -> LeaderView {
    let status = node.status();
    LeaderView {
        leader: status.leader,
        term: status.term,
        changed: None,
    }
}

/// Moves leadership to another voter, so that the cluster need not wait
/// for an election.
pub(super) async fn hand_over(node: &Node, heartbeat: Duration, patience: Duration) {
    let status = node.status();
    if !status.running || status.leader != Some(status.member_id) {
        tracing::info!("skipped leadership transfer; local server is not leader");
        return;
    }
    let voters = node
        .membership()
        .iter()
        .filter(|member| !member.is_learner)
        .count();
    if voters < 2 {
        tracing::info!("skipped leadership transfer for single voting member cluster");
        return;
    }
    tracing::info!("leadership transfer starting");
    match node.transfer_leadership(None, patience).await {
        Ok(()) => tracing::info!("leadership transfer finished"),
        Err(error) => tracing::warn!(%error, "leadership transfer failed"),
    }
    // A follower that has yet to hear of the successor still forwards its writes here. It
    // repeats one that is refused, but must fail one that the closed connection leaves open.
    tokio::time::sleep((heartbeat + node.commit_delay()).min(patience)).await;
}
