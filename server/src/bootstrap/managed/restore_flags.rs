//! Compares the flags that founders must share while the cluster still runs, because a difference
//! would otherwise show only when it keeps the members from restoring.

use std::sync::Arc;

use futures_util::future::join_all;
use quoin_base::config::{self, ServerConfig};
use quoin_duties::archive::Archive;
use quoin_proto::etcdserverpb::Member;
use quoin_raft::transport::Transport;

use super::sources::{archive_urls, archives};
use crate::service::Context;
use crate::service::enrolment_call::{Reply, Request};

/// Intervals of the archive between two comparisons, each of which dials every peer.
const PAUSE_INTERVALS: u32 = 10;

/// 0 for a member that is not managed. `--initial-cluster` is left out, because operators change it
/// without a restart.
pub(crate) fn fingerprint(config: &ServerConfig) -> u64 {
    let urls = archive_urls(config).zip(archives(config));
    let urls = Vec::from_iter(urls.map(|(url, (_, is_own))| format!("{is_own} {url}")));
    match config.extended().manages_membership {
        true => config::member_id(&urls, &config.initial_cluster_token, None),
        false => 0,
    }
}

/// Tells a primary's hosts from its standby's, which have other peer URLs or another token. Each
/// host has a fingerprint of its own, because operators take lost ones off the list.
pub(crate) fn sites(config: &ServerConfig) -> Vec<u64> {
    let hosts = config.initial_cluster.iter();
    let token = &config.initial_cluster_token;
    hosts
        .map(|it| config::member_id(&it.peer_url_texts(), token, None))
        .collect()
}

/// Starts the comparisons, if this member restores by itself and checks its archive.
pub(crate) fn spawn_check(config: &ServerConfig, context: &Context, archive: Option<Arc<Archive>>) {
    let settings = config.extended().archive.as_ref();
    let settings = settings.filter(|it| it.check_interval.is_some());
    let Some((settings, archive)) = settings.zip(archive.filter(|it| it.is_managed)) else {
        return;
    };
    let (own, pause) = (fingerprint(config), settings.interval * PAUSE_INTERVALS);
    let listed = Vec::from_iter(config.initial_cluster.iter().map(|it| it.name.clone()));
    let (tasks, context) = (&context.tasks, context.clone());
    tasks.spawn_until_stopped("restore flags check", async move {
        loop {
            tokio::time::sleep(pause).await;
            let Some(transport) = context.peers.upgrade() else {
                return;
            };
            let mut peers = context.cluster.members(context.node.membership());
            // Only the voters' lists say whether a learner is among the founders.
            let is_founder = |it: &Member| !it.is_learner || listed.contains(&it.name);
            let votes = !context.node.is_learner();
            peers.retain(|it| votes && it.id != context.header.member_id && is_founder(it));
            let cluster_id = context.header.cluster_id;
            let found = join_all(peers.iter().map(|it| ask(&*transport, cluster_id, it))).await;
            let mut found = peers.iter().zip(found);
            let other = found.find(|(_, theirs)| theirs.is_some_and(|it| it != own));
            let mut figures = archive.figures.lock();
            if let Some((peer, _)) = other.filter(|_| !figures.has_other_flags) {
                tracing::warn!(
                    peer = peer.name,
                    "the members could not restore the archive together; give all the same \
                     --manage-membership, --initial-cluster-token, --archive and --restore-from"
                );
            }
            figures.has_other_flags = other.is_some();
        }
    });
}

/// The peer's [`fingerprint`]; `None` if it is down, or of a release that names none.
async fn ask(transport: &dyn Transport, own_cluster_id: u64, peer: &Member) -> Option<u64> {
    let survey = Request::Survey {
        member_id: 0,
        is_founder: false,
    };
    for url in &peer.peer_urls {
        if let Reply::Member {
            cluster_id,
            restore_flags,
            ..
        } = survey.send(transport, url).await
        {
            return restore_flags.filter(|_| cluster_id == own_cluster_id);
        }
    }
    None
}
