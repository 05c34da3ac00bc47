//! Probes every other member once per election timeout, whatever the role of this one.
//!
//! The answers say whether a peer is active, for the log and the metrics, and give its
//! round-trip time and its report (`conditions`).
//!
//! A probe also redials as soon as its connection breaks. That is how a removed member learns
//! of its removal: each peer that applies it closes the connection and refuses the next one.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use openraft::Instant as _;
use openraft::type_config::TypeConfigExt;
use tokio::task::JoinHandle;

use super::large_probes;
use crate::conditions::Samples;
use crate::core::Core;
use crate::core::quorum::ask_report;
use crate::metrics::Metrics;
use crate::protocol::report::Report;
use crate::protocol::types::TypeConfig;
use crate::state_machine::StateMachine;
use crate::transport::{Class, Link, LinkError};

/// Keeps one probe per peer of the newest membership. Runs as long as the member.
pub(crate) async fn run<S: StateMachine>(core: Arc<Core<S>>) {
    let own = core.shared.member_id;
    let mut server = core.server.clone();
    let mut probes = BTreeMap::<u64, JoinHandle<_>>::new();
    loop {
        let stored = Arc::clone(&server.borrow_and_update().membership_config);
        let membership = stored.membership();
        // A membership without this member is from before it joined, and its addresses may
        // be reused by now; or it is the removal, which the running probes are to confirm.
        if membership.get_node(&own).is_some() {
            for (_, probe) in probes.extract_if(.., |id, _| membership.get_node(id).is_none()) {
                probe.abort();
            }
            let peers = || membership.nodes().filter(|(id, _)| **id != own);
            core.metrics().track_peers(peers().map(|(id, _)| *id));
            core.shared.conditions.track(peers().map(|(id, _)| *id));
            for (id, node) in peers() {
                let urls = Arc::clone(&node.peer_urls);
                let large = large_probes::run(Arc::clone(&core), *id, Arc::clone(&urls));
                let start = || tokio::spawn(join(probe(Arc::clone(&core), *id, urls), large));
                probes.entry(*id).or_insert_with(start);
            }
        }
        if server.changed().await.is_err() {
            return probes.values().for_each(JoinHandle::abort);
        }
    }
}

async fn probe<S: StateMachine>(core: Arc<Core<S>>, peer: u64, urls: Arc<[String]>) {
    let (mut health, mut trips) = (Health::default(), Samples::default());
    loop {
        let link = core.peers.link(peer, Class::Control, &urls);
        let result = match round_trip(&link).await {
            // A broken connection does not mean that the peer is down.
            Err(LinkError::Lost(_)) => round_trip(&link).await,
            result => result,
        };
        core.shared.conditions.update(peer, |known| {
            let dial_error = link.dial_error();
            if let (None, Some(error)) = (&known.link.dial_error, &dial_error) {
                tracing::warn!(
                    "remote-peer-id" = format!("{peer:x}"),
                    error,
                    "cannot dial the peer; using connections that it opens"
                );
            }
            known.link.dial_error = dial_error;
            (known.report, known.link.round_trip, known.link.error) = match &result {
                Ok((took, report)) => {
                    trips.push(*took);
                    (Some(*report), trips.min(), None)
                }
                Err(LinkError::NotSent(error) | LinkError::Lost(error)) => {
                    (None, None, Some(error.clone()))
                }
            };
        });
        let result = result.map(|(took, _)| took);
        health.note(peer, &result, core.metrics());
        let pause = core.config.election_timeout;
        if result.is_ok() {
            let conditions = &core.shared.conditions;
            // An idle follower would otherwise pass for healthy until its first write has failed.
            let is_leader = core.shared.leadership.borrow().leader == Some(peer);
            if is_leader || trips.min() >= Some(FAR) || conditions.is_unreachable(peer) {
                let bulk = core.peers.link(peer, Class::Bulk, &urls);
                if !bulk.is_connected() {
                    let _ = TypeConfig::timeout(pause, bulk.ping()).await;
                }
                conditions.update(peer, |it| {
                    it.refuses_proposals =
                        (is_leader || it.refuses_proposals) && !bulk.is_connected();
                });
            }
            TypeConfig::sleep(PAUSE_MIN).await;
            let _ = TypeConfig::timeout(pause, link.disconnected()).await;
        } else {
            let _ = TypeConfig::timeout(pause, link.connected()).await;
            TypeConfig::sleep(PAUSE_MIN).await;
        }
    }
}

async fn round_trip(link: &Link) -> Result<(Duration, Report), LinkError> {
    let (mut report, began) = (pin!(ask_report(link)), TypeConfig::now());
    // Dialling is not part of the round trip.
    tokio::select! {
        biased;
        () = link.connected() => {}
        report = &mut report => return Ok((began.elapsed(), report?)),
    }
    let sent = TypeConfig::now();
    report.await.map(|report| (sent.elapsed(), report))
}

/// The results of the probes of one peer. Source of the messages: etcd 3.7.
#[derive(Default)]
struct Health {
    is_active: bool,
    /// Probes that failed since the last answer.
    failures_count: u64,
}

impl Health {
    fn note(&mut self, peer: u64, result: &Result<Duration, LinkError>, metrics: &Metrics) {
        let was_active = std::mem::replace(&mut self.is_active, result.is_ok());
        metrics.with_peer(peer, |counters| {
            counters.active.set(result.is_ok().into());
            match result {
                Ok(took) => counters.note_round_trip(*took),
                Err(_) => counters.disconnects.add(was_active.into()),
            }
        });
        let id = format!("{peer:x}");
        let Err(LinkError::NotSent(error) | LinkError::Lost(error)) = result else {
            self.failures_count = 0;
            if !was_active {
                tracing::info!("peer-id" = id, "peer became active");
            }
            return;
        };
        self.failures_count += 1;
        if was_active {
            tracing::warn!(
                summed = false,
                "peer-id" = id,
                error,
                "peer became inactive (message send to peer failed)"
            );
        } else if self.failures_count % REMINDER_EVERY == REMINDER_FIRST {
            tracing::warn!(
                "remote-peer-id" = id,
                "failed-probes" = self.failures_count,
                error,
                "prober detected unhealthy status"
            );
        }
    }
}

/// From this round trip on the connection for entries is kept open, which saves a new leader the
/// trips of a dial.
const FAR: Duration = Duration::from_millis(20);
/// Shortest time between two probes, for a peer that keeps closing the connection.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// Failed probes before the first reminder: members of a new cluster do not start at once.
const REMINDER_FIRST: u64 = 10;
/// Failed probes between two reminders.
const REMINDER_EVERY: u64 = 60;
