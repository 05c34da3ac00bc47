//! Reports a removed member that runs on. It refuses the hello, or is not dialled at all, so the
//! two never compare their histories.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::core::Core;
use crate::history::PROOF_LIFETIME;
use crate::state_machine::StateMachine;
use crate::transport::{Class, ask_roster};

/// Election timeouts within which a removed member that reaches a peer has left.
const LEAVE_TIMEOUTS: u32 = 10;
const FORCED: &str = "it was started with --force-new-cluster";

/// Runs as long as the member.
pub(crate) async fn run<S: StateMachine>(core: Arc<Core<S>>) {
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
            } else if since.elapsed() > core.config.election_timeout * LEAVE_TIMEOUTS {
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
