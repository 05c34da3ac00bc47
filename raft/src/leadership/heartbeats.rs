//! Heartbeats at their interval, however long the answers take.
//!
//! openraft's heartbeats carry the commit index. It skips them while appends are answered, sends a
//! follower one at a time, and their answers wait for the follower's disk. So a follower whose
//! answer is overdue also gets empty heartbeats, which overlap and wait for no disk.
//!
//! A leader that reaches no quorum sends none, because they would keep its remaining followers
//! from voting for another one.

use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{sleep, timeout};

use crate::core::Core;
use crate::protocol::types::Vote;
use crate::state_machine::StateMachine;
use crate::transport::Class;

/// Sends heartbeats while this member leads. Runs as long as the member.
pub(crate) async fn send<S: StateMachine>(core: Arc<Core<S>>) {
    let mut server = core.server.clone();
    loop {
        let leads = server.wait_for(|server| server.state.is_leader());
        if leads.await.is_err() {
            return;
        }
        if let Some(vote) = core.leading() {
            let (core, limit) = (Arc::clone(&core), core.config.election_timeout * 3);
            tokio::spawn(async move { timeout(limit, beat(&core, vote)).await });
        }
        sleep(core.config.heartbeat_interval).await;
    }
}

async fn beat<S: StateMachine>(core: &Core<S>, vote: Vote) {
    let ping = |peer| async move { core.link(peer, Class::Control).ping().await.is_ok() };
    let has_quorum = core.is_leader() || core.ask_quorum(None, ping).await;
    if !has_quorum || core.leading() != Some(vote) {
        return;
    }
    // Fails only once consensus has stopped.
    let _ = core.raft.trigger().heartbeat().await;
    let limit = core.config.heartbeat_interval * 2;
    let mut answers = FuturesUnordered::new();
    for (peer, _) in core.membership().nodes() {
        let is_overdue = core.followers.is_overdue(*peer, vote.leader_id.term, limit);
        if is_overdue && *peer != core.shared.member_id {
            answers.push(core.confirm(*peer, vote));
        }
    }
    while let Some(follows) = answers.next().await {
        if follows && !core.is_leader() {
            core.contact.news.notify_one();
        }
    }
}
