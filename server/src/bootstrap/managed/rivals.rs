//! Keeps a member from serving while a larger cluster runs on the other hosts that it lists.
//!
//! An operator who restores one host and then starts the others on their old volumes has
//! two clusters, each with a quorum. A Service in front of all hosts would spread writes over both.
//! Neither side knows which is meant, so the smaller one steps back, and changes no data.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use quoin_base::config::{InitialMember, ServerConfig};
use quoin_raft::{Member, ask_roster, transport::Transport};

use crate::bootstrap::voters::strangers;
use crate::service::{Context, status};

const LOOK_INTERVAL: Duration = Duration::from_secs(1);
const ROSTER_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns after the first look, so that a restart of the smaller side lets no write in.
pub(crate) async fn begin_checks(config: &ServerConfig, context: &Context) {
    if !config.extended().manages_membership {
        return;
    }
    let (tasks, context) = (&context.tasks, context.clone());
    let listed = config.initial_cluster.clone();
    look(&listed, &context).await;
    tasks.spawn_until_stopped("rival check", async move {
        loop {
            tokio::time::sleep(LOOK_INTERVAL).await;
            look(&listed, &context).await;
        }
    });
}

async fn look(listed: &[InitialMember], context: &Context) {
    let Some(transport) = context.peers.upgrade() else {
        return;
    };
    let members = context.node.membership();
    let strangers = strangers(listed, &members);
    // A joiner that replays the log has an old membership without itself.
    let own = members.iter().find(|it| it.id == context.member_id);
    let Some(own) = own.filter(|_| strangers.len() > members.len()) else {
        return context.is_outnumbered.store(false, Ordering::Relaxed);
    };
    let ask = |host| is_rival(host, context.cluster_id, own, &*transport);
    let answers = join_all(strangers.into_iter().map(ask)).await;
    let rivals_count = answers.into_iter().filter(|it| *it).count();
    // In between nothing changes, so that the restart of one rival lets no write in.
    if rivals_count == 0 {
        context.is_outnumbered.store(false, Ordering::Relaxed);
    } else if rivals_count > members.len() && !context.is_outnumbered.swap(true, Ordering::Relaxed)
    {
        tracing::error!(
            reason = status::outnumbered().message(),
            "this member serves no keys"
        );
    }
}

/// Whether `host` is in another cluster that counts on this host too, unlike one that has only
/// taken over freed hosts. A forced cluster keeps its id, and Raft finds that fork itself.
async fn is_rival(
    host: &InitialMember,
    cluster_id: u64,
    own: &Member,
    transport: &dyn Transport,
) -> bool {
    for url in &host.peer_urls {
        if let Ok(roster) = ask_roster(transport, url.as_str(), ROSTER_TIMEOUT).await {
            let mut urls = roster.members.iter().flat_map(|it| &it.peer_urls);
            return roster.cluster_id != cluster_id && urls.any(|it| own.peer_urls.contains(it));
        }
    }
    false
}
