//! Reports a second cluster on this one's hosts. It refuses the hello, or is not dialled at all, so
//! the two never compare their histories.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::core::Core;
use crate::history::PROOF_LIFETIME;
use crate::state_machine::StateMachine;
use crate::transport::{Class, Roster, ask_roster};

/// Election timeouts for which a rival must answer. An operator may be exchanging the processes.
const GRACE_TIMEOUTS: u32 = 10;

/// Runs as long as the member.
pub(crate) async fn run<S: StateMachine>(core: Arc<Core<S>>) {
    let (shared, peers) = (&core.shared, core.peers.shared());
    let ask = async |url: String| {
        let roster = ask_roster(&*peers.transport, &url, core.config.election_timeout).await;
        roster.ok().filter(|it| is_rival(&core, it))
    };
    let mut first_seen = BTreeMap::new();
    loop {
        sleep((core.config.election_timeout * 4).min(PROOF_LIFETIME / 3)).await;
        let rosters = join_all(suspect_urls(&core).into_iter().map(&ask)).await;
        first_seen.retain(|id, _| rosters.iter().flatten().any(|it| it.member_id == *id));
        for roster in rosters.iter().flatten() {
            let id = roster.member_id;
            let since = first_seen.entry(id).or_insert_with(Instant::now);
            if roster.has_removed(peers.own) {
                shared
                    .forks
                    .note(id, "it was started with --force-new-cluster");
            } else if since.elapsed() > core.config.election_timeout * GRACE_TIMEOUTS {
                shared
                    .forks
                    .note(id, "it runs on an empty or an old volume");
            }
        }
    }
}

fn is_rival<S: StateMachine>(core: &Core<S>, roster: &Roster) -> bool {
    let own = core.peers.shared().own;
    if roster.cluster_id != own.cluster_id || core.config.origin.conflicts_with(roster.origin) {
        // The host of a removed member may have been given to another cluster.
        return !roster.members.is_empty() && core.membership().nodes().count() > 1;
    }
    // A removed member that only waits answers too. But no history removes its last member, or lets
    // two remove each other.
    let is_alone = matches!(&roster.members[..], [only] if only.id == roster.member_id);
    core.shared.is_removed(roster.member_id) && (is_alone || roster.has_removed(own))
}

/// The URLs of peers that admit no connection or, without peers, of the initial cluster.
fn suspect_urls<S: StateMachine>(core: &Core<S>) -> Vec<String> {
    let (stored, own) = (core.membership(), core.shared.member_id);
    if stored.membership().get_node(&own).is_none() {
        return Vec::new();
    }
    if stored.nodes().count() == 1 && !core.shared.removed().is_empty() {
        return core.config.contacts.clone();
    }
    let is_silent = |id: u64| id != own && !core.link(id, Class::Control).is_connected();
    let silent = stored.nodes().filter(|(id, _)| is_silent(**id));
    silent
        .flat_map(|(_, node)| node.peer_urls.to_vec())
        .collect()
}
