//! Reports a second cluster on this one's hosts. It refuses the hello, or is not dialled at all, so
//! the two never compare their histories.

use std::collections::{BTreeMap, BTreeSet};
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
        Some((url, roster.ok()?))
    };
    let mut first_seen = BTreeMap::new();
    loop {
        sleep((core.config.election_timeout * 4).min(PROOF_LIFETIME / 3)).await;
        let silent = silent_urls(&core);
        let urls = BTreeSet::from_iter(silent.iter().cloned().chain(former_urls(&core)));
        let answers = join_all(urls.into_iter().map(&ask)).await;
        let answers = Vec::from_iter(answers.into_iter().flatten());
        let running = running_removed(&core, answers.iter().map(|(_, roster)| roster));
        let rivals = BTreeMap::from_iter(answers.iter().filter_map(|(url, roster)| {
            let cause = rivalry(&core, roster, &running, silent.contains(url))?;
            Some((roster.member_id, (cause, roster.has_removed(peers.own))))
        }));
        first_seen.retain(|id, _| rivals.contains_key(id));
        for (id, (cause, is_certain)) in rivals {
            let since = first_seen.entry(id).or_insert_with(Instant::now);
            if is_certain || since.elapsed() > core.config.election_timeout * GRACE_TIMEOUTS {
                shared.forks.note(id, cause);
            }
        }
    }
}

/// The removed members among `rosters` that still run. Before 0.8.1, one that only waits lists its
/// last members too; but members leave one by one, so those that left later know of its removal.
fn running_removed<'a, S: StateMachine>(
    core: &Core<S>,
    rosters: impl Iterator<Item = &'a Roster>,
) -> BTreeSet<u64> {
    let removed = Vec::from_iter(rosters.filter(|it| core.shared.is_removed(it.member_id)));
    let has_left = |id: &u64| removed.iter().any(|it| it.removed.contains(id));
    let ids = removed.iter().map(|it| it.member_id);
    ids.filter(|id| !has_left(id)).collect()
}

/// The cause, if the process that gave `roster` serves another history. `running` is the result
/// of [`running_removed`], and `is_at_peer` says that it answered at the URL of a present member.
fn rivalry<S: StateMachine>(
    core: &Core<S>,
    roster: &Roster,
    running: &BTreeSet<u64>,
    is_at_peer: bool,
) -> Option<&'static str> {
    let own = core.peers.shared().own;
    if roster.cluster_id != own.cluster_id || core.config.origin.conflicts_with(roster.origin) {
        // The host of a removed member may have been given to another cluster.
        let is_rival = is_at_peer && !roster.members.is_empty();
        return is_rival.then_some("another cluster runs at a member's peer URL");
    }
    // A member that has not learnt of its removal answers too. But no history removes its last
    // member, lets two remove each other, or has a quorum of removed members.
    if !core.shared.is_removed(roster.member_id) {
        None
    } else if roster.has_removed(own) {
        Some("it was started with --force-new-cluster")
    } else if roster.is_alone() {
        Some("it runs on an empty or an old volume")
    } else {
        let is_quorum = core.membership().nodes().count() == 1 && roster.may_have_quorum(running);
        is_quorum.then_some("removed members run as a quorum")
    }
}

/// The URLs of peers that admit no connection.
fn silent_urls<S: StateMachine>(core: &Core<S>) -> Vec<String> {
    let (stored, own) = (core.membership(), core.shared.member_id);
    if stored.membership().get_node(&own).is_none() {
        return Vec::new();
    }
    let is_silent = |id: u64| id != own && !core.link(id, Class::Control).is_connected();
    let silent = stored.nodes().filter(|(id, _)| is_silent(**id));
    silent
        .flat_map(|(_, node)| node.peer_urls.to_vec())
        .collect()
}

/// The URLs of the initial cluster at which a removed member may run.
fn former_urls<S: StateMachine>(core: &Core<S>) -> Vec<String> {
    let (stored, own) = (core.membership(), core.shared.member_id);
    if stored.membership().get_node(&own).is_none() || core.shared.removed().is_empty() {
        return Vec::new();
    }
    let is_former = |url: &&String| stored.nodes().all(|(_, it)| !it.peer_urls.contains(url));
    core.config
        .contacts
        .iter()
        .filter(is_former)
        .cloned()
        .collect()
}
