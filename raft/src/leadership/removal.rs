//! Tells a removal by this member's cluster from one by a peer's `--force-new-cluster`.
//!
//! A peer that refuses this member as removed has applied that removal. If both have one history,
//! every later linearizable read includes it. So a read that succeeds without it proves a fork.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use crate::core::Core;
use crate::history::PROOF_LIFETIME;
use crate::protocol::quorum::is_quorum;
use crate::shared::RemovalClaim;
use crate::state_machine::StateMachine;
use crate::transport::{Class, ask_roster};

/// Election timeouts for the read. The forced member may have led, so they cover an election.
const READ_TIMEOUTS: u32 = 5;
const FORCED: &str = "it was started with --force-new-cluster";

/// Makes this member leave at the first claim of its removal that no quorum disproves.
pub(crate) async fn check_claims<S: StateMachine>(core: Arc<Core<S>>) {
    let shared = &core.shared;
    let mut claims = shared.removal_claims.subscribe();
    loop {
        claims.mark_unchanged();
        let Some(peer) = shared.unchecked_removal_claim() else {
            // The sender lives in `core`.
            let _ = claims.changed().await;
            continue;
        };
        let hopeless = claims.wait_for(|claims| {
            let stored = core.membership();
            stored.membership().get_node(&shared.member_id).is_none()
                || !is_quorum(stored.membership(), |id| !claims.contains_key(&id))
        });
        let is_disproved = tokio::select! {
            biased;
            _ = hopeless => false,
            read = timeout(core.config.election_timeout * READ_TIMEOUTS, read(&core)) => {
                read.is_ok() && !*shared.left.borrow()
            }
        };
        if !is_disproved {
            shared.left.send_replace(true);
            return;
        }
        shared.removal_claims.send_modify(|claims| {
            if let Some(claim) = claims.get_mut(&peer) {
                *claim = RemovalClaim::Disproved;
                shared.forks.note(peer, FORCED);
            }
        });
    }
}

/// Resolves once this member has applied all that its cluster had committed before the call.
async fn read<S: StateMachine>(core: &Core<S>) {
    let mut index = None;
    loop {
        if index.is_none() {
            index = core.read_round(0).await.ok().map(|read| read.index);
        }
        if index.is_some_and(|index| core.shared.applied.load(Ordering::Acquire) >= index) {
            return;
        }
        sleep(core.config.heartbeat_interval).await;
    }
}

/// Reports a removed member that runs on. It refuses the hello, or is not dialled at all, so the
/// two never compare their histories.
pub(crate) async fn look_for_rivals<S: StateMachine>(core: Arc<Core<S>>) {
    let (shared, peers) = (&core.shared, core.peers.shared());
    let ask = async |url: String| {
        let roster = ask_roster(&*peers.transport, &url, core.config.election_timeout).await;
        roster
            .ok()
            .filter(|it| it.cluster_id == peers.own.cluster_id && shared.is_removed(it.member_id))
    };
    let mut first_seen = BTreeMap::new();
    loop {
        sleep((core.config.election_timeout * 4).min(PROOF_LIFETIME / 3)).await;
        let rosters = join_all(suspect_urls(&core).into_iter().map(&ask)).await;
        first_seen.retain(|id, _| rosters.iter().flatten().any(|it| it.member_id == *id));
        for roster in rosters.iter().flatten() {
            let since = first_seen
                .entry(roster.member_id)
                .or_insert_with(Instant::now);
            // No single history lets two members remove each other.
            if roster.has_removed(peers.own) {
                shared.forks.note(roster.member_id, FORCED);
            } else if since.elapsed() > core.config.election_timeout * READ_TIMEOUTS * 2 {
                shared
                    .forks
                    .note(roster.member_id, "it was removed but runs on");
            }
        }
    }
}

/// The URLs of peers that admit no connection or, without peers, of the initial cluster.
fn suspect_urls<S: StateMachine>(core: &Core<S>) -> Vec<String> {
    let (stored, own) = (core.membership(), core.shared.member_id);
    if core.shared.removed().is_empty() || stored.membership().get_node(&own).is_none() {
        return Vec::new();
    }
    if stored.nodes().count() == 1 {
        return core.config.contacts.clone();
    }
    let is_silent = |id: u64| id != own && !core.link(id, Class::Control).is_connected();
    let silent = stored.nodes().filter(|(id, _)| is_silent(**id));
    silent
        .flat_map(|(_, node)| node.peer_urls.to_vec())
        .collect()
}
