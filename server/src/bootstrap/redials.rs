//! Finds peers that this member reaches only over connections that are already open.
//!
//! Those outlive a bad certificate, firewall rule or DNS record. The fault would otherwise show at
//! the next restart or election, which needs new connections, and stop all writes.
//!
//! Raft's links dial again only when they must, because peers act on those dials: a failure makes
//! the peer call back and a leader hand over. A question for the roster has no such effect.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use quoin_base::telemetry::metrics::SourceKind;
use quoin_raft::{Member, ask_roster};
use tokio::time::sleep;

use crate::service::Context;

const INTERVAL: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_secs(2);
const TIMEOUT_MIN: Duration = Duration::from_secs(5);
/// TCP, TLS and the question take about four.
const ROUND_TRIPS_MAX: u32 = 10;

pub(super) fn spawn(context: &Context) {
    let failures = Arc::clone(&context.redial_failures);
    context.metrics.add_source(
        SourceKind::Gauge,
        "quoin_peer_redials_failing",
        "Peers that answer on an open connection, but to which no new one can be made.",
        &[],
        move || failures.lock().len() as f64,
    );
    context
        .tasks
        .spawn_until_stopped("redials", run(context.clone()));
}

async fn run(context: Context) {
    let mut before = BTreeMap::new();
    loop {
        sleep(if before.is_empty() {
            INTERVAL
        } else {
            RETRY_PAUSE
        })
        .await;
        let members = context.node.membership();
        let failed = join_all(members.iter().map(|it| failure(&context, it))).await;
        let failed = BTreeMap::from_iter(failed.into_iter().flatten());
        // One failure may be a peer that has just stopped.
        let mut lasting = failed.clone();
        lasting.retain(|id, _| before.contains_key(id));
        before = failed;
        let mut reported = context.redial_failures.lock();
        for (id, error) in lasting.iter().filter(|it| !reported.contains_key(it.0)) {
            tracing::warn!(
                "remote-peer-id" = format!("{id:x}"),
                error,
                "cannot open a new connection to the peer; restart no member until that works"
            );
        }
        *reported = lasting;
    }
}

/// Raft's probes report a peer that does not answer, or that had to call back.
async fn failure(context: &Context, peer: &Member) -> Option<(u64, String)> {
    let mut links = context.node.links().peers.into_iter();
    let link = links.find(|it| it.id == peer.id && it.dial_error.is_none())?;
    let limit = TIMEOUT_MIN.max(link.round_trip? * ROUND_TRIPS_MAX);
    let (transport, mut failure) = (context.peers.upgrade()?, None);
    for url in &peer.peer_urls {
        let error = match ask_roster(&*transport, url, limit).await {
            Ok(it) if (it.cluster_id, it.member_id) == (context.cluster_id, peer.id) => {
                return None;
            }
            Ok(it) => format!(
                "member {:x} of cluster {:x} answers there",
                it.member_id, it.cluster_id
            ),
            Err(error) => error.to_string(),
        };
        failure = Some((peer.id, format!("{url}: {error}")));
    }
    failure
}
