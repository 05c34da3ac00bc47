//! Finds out whether this process is its member, or runs on a copy of the member's directory.
//!
//! The process dials its member's peer URLs before it sends any request, so a clone also stays
//! away from peers of a release that cannot tell two processes apart.

use std::sync::Arc;

use super::Core;
use crate::error::{MembershipError, StopReason};
use crate::state_machine::StateMachine;
use crate::transport::{Presence, answers_at};

/// A member that has moved is dialled by its peers within this many election timeouts.
const SILENT_LOOKS_MAX: u64 = 3;

/// Runs until a dial of this process or of a peer has decided.
pub(crate) async fn establish<S: StateMachine>(core: Arc<Core<S>>) {
    let processes = &core.peers.shared().processes;
    let look = async {
        let mut looks_count = 0;
        while let Some(presence) = look(&core).await {
            processes.raise(presence);
            looks_count += 1;
            if looks_count == SILENT_LOOKS_MAX && presence == Presence::Elsewhere {
                let own = core.shared.member_id;
                tracing::error!(
                    "local-member-id" = format!("{own:x}"),
                    "listed-peer-urls" = core.shared.urls_of(own).join(","),
                    "this process has another name or other URLs than its member, and does not \
                     answer at the member's peer URL; it stays out of the cluster until it does. \
                     If the member has moved here, run `quoinctl member update ID \
                     --peer-urls=URL`. If this machine is a clone, stop it and add it as a new \
                     member on an empty data directory"
                );
            }
            tokio::time::sleep(core.config.election_timeout).await;
        }
    };
    tokio::select! {
        biased;
        _ = processes.presence(Presence::Confirmed) => {}
        () = look => {}
    }
}

/// A member without peers may be a copy whose URL leads to its original. Members that it added
/// would dial that URL, and take the original for their peer.
pub(super) async fn check_before_growth<S: StateMachine>(
    core: &Core<S>,
) -> Result<(), MembershipError> {
    if core.membership().nodes().count() > 1 {
        return Ok(());
    }
    let (own, witness) = (core.shared.member_id, core.config.witness.as_ref());
    let urls = core.shared.urls_of(own);
    let answers = answers_at(core.peers.shared(), &urls).await;
    let is_here = answers.unwrap_or_else(|| witness.is_none_or(|it| it.advertises(&urls)));
    is_here.then_some(()).ok_or(MembershipError::Elsewhere)
}

/// `None` once the member stops.
async fn look<S: StateMachine>(core: &Core<S>) -> Option<Presence> {
    let own = core.shared.member_id;
    let urls = core.raft.with_raft_state(move |state| {
        let membership = state.membership_state.effective().membership();
        membership.nodes().nth(1)?;
        Some(Arc::clone(&membership.get_node(&own)?.peer_urls))
    });
    // A joiner waits to be dialled anyway. A member without peers can take no place: it may be a
    // copy for a drill, whose URL still leads to the original.
    let Some(urls) = urls.await.ok()? else {
        return Some(Presence::Confirmed);
    };
    let witness = core.config.witness.as_ref();
    match answers_at(core.peers.shared(), &urls).await {
        Some(true) => Some(Presence::Confirmed),
        Some(false) => {
            let peer_urls = urls.join(",");
            core.stop(StopReason::Cloned { peer_urls });
            None
        }
        None if witness.is_none_or(|it| it.is_configured_as(&urls)) => Some(Presence::Presumed),
        None => Some(Presence::Elsewhere),
    }
}
