//! Keeps a member from serving while a larger cluster runs on the other hosts that it lists.
//!
//! An operator who restores one host and then starts the others on their old volumes has
//! two clusters, each with a quorum. A Service in front of all hosts would spread writes over both.
//! Neither side knows which is meant, so the smaller one steps back, and changes no data.

use std::sync::{Weak, atomic::Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use quoin_base::config::{InitialMember, ServerConfig};
use quoin_raft::transport::Transport;

use crate::service::enrolment_call::{Reply, Request};
use crate::service::{Context, status};

const LOOK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn spawn_check(config: &ServerConfig, context: &Context, peers: Weak<dyn Transport>) {
    if !config.extended().manages_membership {
        return;
    }
    let (tasks, context) = (&context.tasks, context.clone());
    let listed = config.initial_cluster.clone();
    tasks.spawn_until_stopped("rival check", async move {
        while let Some(transport) = peers.upgrade() {
            look(&listed, &context, &*transport).await;
            drop(transport);
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    });
}

async fn look(listed: &[InitialMember], context: &Context, transport: &dyn Transport) {
    let members = context.node.membership();
    let is_stranger = |host: &&InitialMember| {
        let urls = host.peer_url_texts();
        let mut known = members.iter().flat_map(|it| &it.peer_urls);
        !known.any(|url| urls.contains(url))
    };
    let strangers = Vec::from_iter(listed.iter().filter(is_stranger));
    // A joiner that replays the log has an old membership without itself.
    let is_current = members.iter().any(|it| it.id == context.member_id);
    if !is_current || strangers.len() <= members.len() {
        return context.is_outnumbered.store(false, Ordering::Relaxed);
    }
    let ask = |host| is_rival(host, context.cluster_id, transport);
    let answers = join_all(strangers.into_iter().map(ask)).await;
    // Only a larger membership or a restart ends this, because a rival may just be down.
    if answers.into_iter().filter(|it| *it).count() > members.len()
        && !context.is_outnumbered.swap(true, Ordering::Relaxed)
    {
        tracing::error!(
            reason = status::outnumbered().message(),
            "this member serves no keys"
        );
    }
}

/// A forced cluster keeps its id, and Raft finds that fork itself.
async fn is_rival(host: &InitialMember, own_cluster_id: u64, transport: &dyn Transport) -> bool {
    let survey = Request::Survey {
        member_id: 0,
        is_founder: false,
    };
    for url in &host.peer_urls {
        if let Reply::Member { cluster_id, .. } = survey.send(transport, url.as_str()).await {
            return cluster_id != own_cluster_id;
        }
    }
    false
}
