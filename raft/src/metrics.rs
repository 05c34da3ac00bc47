//! Counters of a member, plain atomics that anyone may read at any time.
//!
//! They are written by the raft thread and read by the exporter of the
//! server; every counter is monotonic unless its name says otherwise. No
//! counter is used to decide anything.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quoin_wal::Histogram;

/// Peers from which on a sender that is no known member gets no counters of its own.
const SENDERS_COUNT_MAX: usize = 16;

/// A monotonic counter.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds `amount`.
    pub fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    /// Overwrites the value: for gauges.
    pub fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    /// Subtracts `amount`: for gauges.
    pub fn sub(&self, amount: u64) {
        self.0.fetch_sub(amount, Ordering::Relaxed);
    }

    /// Reads the value.
    pub fn value(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Everything this crate counts.
#[derive(Debug, Default)]
pub struct Metrics {
    /// Entry buffers asked of the pool.
    pub pool_gets: Counter,
    /// Entry buffers that had to be allocated because the pool was empty.
    pub pool_misses: Counter,
    /// Gauge: entry buffers that are out of the pool now.
    pub pool_outstanding: Counter,
    /// Log reads served from the entry cache.
    pub cache_hits: Counter,
    /// Log reads that went to the write-ahead log.
    pub cache_misses: Counter,
    /// Bytes written to peers, headers included.
    pub peer_sent_bytes: Counter,
    /// Bytes read from peers, headers included.
    pub peer_received_bytes: Counter,
    /// Frames written to peers.
    pub peer_sent_frames: Counter,
    /// System calls that wrote them.
    pub peer_writes: Counter,
    /// Frames read from peers.
    pub peer_received_frames: Counter,
    /// Connections to peers that broke or could not be made.
    pub peer_failures: Counter,
    /// Heartbeats that got no answer in time.
    pub heartbeat_failures: Counter,
    /// Times that a follower lacked what it had acknowledged.
    pub log_reversions: Counter,
    /// Proposals handed to this member.
    pub proposals: Counter,
    /// Proposals that failed.
    pub proposals_failed: Counter,
    /// Gauge: proposals waiting for their outcome.
    pub proposals_pending: Counter,
    /// As leader: from a proposal until it was appended to the own log. Once
    /// per entry, as the two that follow.
    pub propose_duration: Histogram,
    /// As leader: from there until the own log was durable.
    pub fsync_duration: Histogram,
    /// As leader: from the append until the entry was committed.
    pub replicate_duration: Histogram,
    /// Read-index rounds.
    pub read_index_rounds: Counter,
    /// Reads served by those rounds.
    pub read_index_served: Counter,
    /// Read-index rounds that failed and were tried again.
    pub read_index_failures: Counter,
    /// Snapshots sent completely.
    pub snapshots_sent: Counter,
    /// Transfers of snapshots that went on where they had been broken off.
    pub snapshots_resumed: Counter,
    /// Gauge: snapshots being sent.
    pub snapshots_sending: Counter,
    /// Gauge: snapshots waiting until others are sent.
    pub snapshots_waiting: Counter,
    /// Chunks of snapshots sent, those sent again included.
    pub snapshot_chunks_sent: Counter,
    /// Snapshots that could not be sent.
    pub snapshots_send_failed: Counter,
    /// Snapshots received and installed.
    pub snapshots_received: Counter,
    /// Incoming snapshots that were refused or broken off.
    pub snapshots_receive_failed: Counter,
    /// Gauge: 1 while a received snapshot is installed, else 0.
    pub snapshots_installing: Counter,
    /// Receivers of snapshots that lost entries they needed to a purge; each counts once
    /// until it has caught up.
    pub snapshots_outrun: Counter,
    /// Checkpoints of the state machine.
    pub checkpoints: Counter,
    /// Writes of the log that took the disk longer than an election timeout.
    pub disk_stalls: Counter,
    /// Times the leader changed as seen here.
    pub leader_changes: Counter,
    peers: Mutex<BTreeMap<u64, Arc<PeerMetrics>>>,
}

impl Metrics {
    /// Fresh counters behind an `Arc`.
    pub fn shared() -> Arc<Self> {
        Arc::new(Self::default())
    }

    /// The counters of every other member, by id.
    pub fn peers(&self) -> Vec<(u64, Arc<PeerMetrics>)> {
        let peers = self.peers.lock();
        let entry = |(id, peer): (&u64, &Arc<PeerMetrics>)| (*id, Arc::clone(peer));
        peers.iter().map(entry).collect()
    }

    /// Keeps counters for exactly these peers.
    pub(crate) fn track_peers(&self, ids: impl Iterator<Item = u64>) {
        let mut peers = self.peers.lock();
        let kept = ids.map(|id| (id, peers.remove(&id).unwrap_or_default()));
        *peers = kept.collect();
    }

    /// Updates the counters of a peer. Traffic with a non-member is not counted.
    pub(crate) fn with_peer(&self, id: u64, update: impl FnOnce(&PeerMetrics)) {
        if let Some(peer) = self.peers.lock().get(&id) {
            update(peer);
        }
    }

    /// As [`Self::with_peer`], for the sender of a snapshot: a new member learns who the members
    /// are only from that snapshot.
    pub(crate) fn with_sender(&self, id: u64, update: impl FnOnce(&PeerMetrics)) {
        let mut peers = self.peers.lock();
        if peers.len() < SENDERS_COUNT_MAX || peers.contains_key(&id) {
            update(peers.entry(id).or_default());
        }
    }

    /// Share of buffers that came from the pool, in 0..=1; 1 before any use.
    pub fn pool_reuse_rate(&self) -> f64 {
        let gets = self.pool_gets.value();
        if gets == 0 {
            return 1.0;
        }
        1.0 - self.pool_misses.value() as f64 / gets as f64
    }
}

/// What this member counts about one peer.
#[derive(Debug, Default)]
pub struct PeerMetrics {
    /// Bytes written to the peer, headers included.
    pub sent_bytes: Counter,
    /// Bytes read from the peer, headers included.
    pub received_bytes: Counter,
    /// Requests that could not be sent or got no answer, probes included.
    pub send_failures: Counter,
    /// Connections from the peer that ended with an error.
    pub receive_failures: Counter,
    /// Gauge: 1 while the peer answers probes, else 0.
    pub active: Counter,
    /// Times that the peer became inactive.
    pub disconnects: Counter,
    /// Snapshots sent completely to the peer.
    pub snapshots_sent: Counter,
    /// Snapshots that could not be sent to the peer.
    pub snapshots_send_failed: Counter,
    /// Snapshots received from the peer.
    pub snapshots_received: Counter,
    /// Snapshots from the peer that were refused or broken off.
    pub snapshots_receive_failed: Counter,
    round_trips: Mutex<VecDeque<Duration>>,
}

impl PeerMetrics {
    /// Removes and returns the round-trip times measured since the last call.
    pub fn take_round_trips(&self) -> Vec<Duration> {
        self.round_trips.lock().drain(..).collect()
    }

    pub(crate) fn note_round_trip(&self, took: Duration) {
        let mut round_trips = self.round_trips.lock();
        if round_trips.len() == ROUND_TRIPS_MAX {
            round_trips.pop_front();
        }
        round_trips.push_back(took);
    }
}

/// Round-trip times kept per peer between two scrapes; the oldest is dropped.
const ROUND_TRIPS_MAX: usize = 1024;
