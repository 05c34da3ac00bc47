//! The round trip to each peer and its latest report, as the probes have recorded them.
//!
//! Timeouts, windows and the choice of a leader follow these figures. No guarantee does.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::protocol::report::Report;

/// One member's view of its disk and its links.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Links {
    /// See [`crate::Config::leader_priority`].
    pub priority: u8,
    /// The latest sync time of the log, or the age of a write that takes longer.
    pub sync: Option<Duration>,
    /// The other members, ascending by id.
    pub peers: Vec<PeerLink>,
}

/// The link to one peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerLink {
    /// The peer.
    pub id: u64,
    /// The shortest of the recent round trips; `None` while the peer does not answer.
    pub round_trip: Option<Duration>,
    /// Why the last probe failed.
    pub error: Option<String>,
    /// Why this member cannot dial the peer, while it uses a connection that the peer opened.
    pub dial_error: Option<String>,
    /// The peer answers small messages, but entries or large probes do not get through.
    pub is_replication_failing: bool,
}

/// The most recent measurements of a duration.
#[derive(Debug, Default)]
pub(crate) struct Samples(VecDeque<Duration>);

impl Samples {
    pub(crate) fn push(&mut self, sample: Duration) {
        self.0.truncate(SAMPLES_COUNT - 1);
        self.0.push_front(sample);
    }

    pub(crate) fn latest(&self) -> Option<Duration> {
        self.0.front().copied()
    }

    /// The sample with the least queueing in it.
    pub(crate) fn min(&self) -> Option<Duration> {
        self.0.iter().min().copied()
    }
}

/// Written by the probes, read from any thread.
#[derive(Debug, Default)]
pub(crate) struct Conditions {
    peers: Mutex<BTreeMap<u64, Peer>>,
    delay_micros: AtomicU64,
    pub(crate) own: Mutex<OwnDelays>,
}

/// How long committed entries and requests wait in this member (`leadership/delays`).
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OwnDelays {
    pub(crate) present: Duration,
    pub(crate) recent_max: Duration,
    /// The sync time of the fastest quorum, or at a leader the age of an uncommitted entry.
    pub(crate) commit_wait: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Peer {
    pub(crate) link: PeerLink,
    /// `None` while the peer does not answer.
    pub(crate) report: Option<Report>,
    /// Large probes fail, and small ones do not.
    pub(crate) loses_large: bool,
    /// The connection for proposals could not be opened, while the probes may have an older one.
    pub(crate) refuses_proposals: bool,
}

impl Conditions {
    /// Keeps figures for exactly these peers.
    pub(crate) fn track(&self, ids: impl Iterator<Item = u64>) {
        let mut peers = self.peers.lock();
        let kept = ids.map(|id| (id, peers.remove(&id).unwrap_or_default()));
        *peers = kept.collect();
    }

    pub(crate) fn update(&self, id: u64, update: impl FnOnce(&mut Peer)) {
        if let Some(peer) = self.peers.lock().get_mut(&id) {
            update(peer);
        }
    }

    pub(crate) fn report(&self, id: u64) -> Option<Report> {
        self.peers.lock().get(&id)?.report
    }

    /// Every peer has answered its last probe.
    pub(crate) fn all_peers_answer(&self) -> bool {
        self.peers.lock().values().all(|it| it.report.is_some())
    }

    /// Whether the last probe or proposal could not be sent to the peer.
    pub(crate) fn is_unreachable(&self, id: u64) -> bool {
        let fails = |it: &Peer| it.link.error.is_some() || it.refuses_proposals;
        self.peers.lock().get(&id).is_some_and(fails)
    }

    pub(crate) fn refuses_proposals(&self, id: u64) -> bool {
        (self.peers.lock().get(&id)).is_some_and(|it| it.refuses_proposals)
    }

    pub(crate) fn loses_large(&self, id: u64) -> bool {
        self.peers.lock().get(&id).is_some_and(|it| it.loses_large)
    }

    /// This member or a peer has a link that loses large packets.
    pub(crate) fn is_loss_reported(&self) -> bool {
        let has_loss = |it: &Peer| it.loses_large || it.report.is_some_and(|it| it.loses_large);
        self.peers.lock().values().any(has_loss)
    }

    pub(crate) fn links(&self) -> Vec<PeerLink> {
        let link = |(id, peer): (&u64, &Peer)| PeerLink {
            id: *id,
            ..peer.link.clone()
        };
        self.peers.lock().iter().map(link).collect()
    }

    /// The round trip to the farthest of these members that answers.
    pub(crate) fn round_trip_max(&self, ids: impl Iterator<Item = u64>) -> Duration {
        let peers = self.peers.lock();
        let trips = ids.filter_map(|id| peers.get(&id)?.link.round_trip);
        trips.max().unwrap_or_default()
    }

    /// See [`crate::Node::commit_delay`].
    pub(crate) fn delay(&self) -> Duration {
        Duration::from_micros(self.delay_micros.load(Ordering::Relaxed))
    }

    pub(crate) fn set_delay(&self, delay: Duration) {
        let micros = u64::try_from(delay.as_micros()).unwrap_or(u64::MAX);
        self.delay_micros.store(micros, Ordering::Relaxed);
    }
}

/// Enough that one sample finds a busy member idle; a slower link shows after this many probes.
const SAMPLES_COUNT: usize = 8;
