//! Limits of the watch hub.
//!
//! Every queue of this module is bounded by a value here. None of the bounds
//! loses events: what does not fit is read again from the store by revision.

use std::time::Duration;

use quoin_base::budget::{Budget, Budgets};
use quoin_base::config::MemoryConfig;

/// Limits of a [`super::Hub`].
#[derive(Clone, Debug)]
pub struct Config {
    /// Responses waiting on one stream before its watchers leave the live
    /// group. etcd's value.
    pub stream_responses_max: usize,
    /// Event bytes waiting on one stream before its watchers leave the live
    /// group. One response larger than this still passes, alone.
    pub stream_bytes_max: usize,
    /// Distinct revisions in one response of a watcher that catches up.
    pub catch_up_revisions_max: usize,
    /// Event bytes read for one step of catching up, and the size of its response with
    /// previous pairs: half of gRPC's default limit. A larger revision is oversized: it is
    /// read in pieces while it is sent.
    pub catch_up_bytes_max: usize,
    /// Watchers served by one read of the store.
    pub catch_up_watchers_max: usize,
    /// Memory of recent revisions kept for watchers slightly behind; their previous pairs may
    /// take as much again.
    pub ring_bytes_max: usize,
    /// Recent revisions kept for watchers slightly behind.
    pub ring_revisions_max: usize,
    /// Memory of events handed over by apply and not yet taken by the hub. Beyond
    /// it they are dropped and every watcher reads them from the store.
    pub inbox_bytes_max: usize,
    /// Revisions handed over by apply and not yet taken by the hub.
    pub inbox_revisions_max: usize,
    /// Encoded size from which a response is split for watchers that asked for
    /// fragments.
    pub fragment_bytes: usize,
    /// Event bytes read at once for a response that is being sent.
    pub piece_bytes: usize,
    /// Memory of recent pieces, kept for other watchers of the same events.
    pub piece_cache_bytes_max: usize,
    /// Time after which a stream ends whose client takes nothing of a half-sent response.
    pub stall_timeout: Duration,
    /// Pays for queued events, and for the pieces of responses that are being sent.
    pub events_budget: Budget,
    /// Pays for streams and watchers; a watcher that it has no room for is refused.
    pub watchers_budget: Budget,
}

/// What etcd adds to `max-request-bytes` for the largest gRPC message.
const GRPC_OVERHEAD_BYTES: usize = 512 * 1024;

impl Config {
    /// The defaults for a server that accepts requests of `request_bytes_max`.
    #[must_use]
    pub fn new(request_bytes_max: usize) -> Self {
        Self {
            stream_responses_max: 128,
            stream_bytes_max: 4 << 20,
            catch_up_revisions_max: 1000,
            catch_up_bytes_max: 2 << 20,
            catch_up_watchers_max: 512,
            ring_bytes_max: 16 << 20,
            ring_revisions_max: 16 << 10,
            inbox_bytes_max: 64 << 20,
            inbox_revisions_max: 64 << 10,
            fragment_bytes: request_bytes_max + GRPC_OVERHEAD_BYTES,
            piece_bytes: 512 << 10,
            piece_cache_bytes_max: 8 << 20,
            stall_timeout: Duration::MAX,
            events_budget: Budget::new(128 << 20),
            watchers_budget: Budget::new(1 << 30),
        }
    }

    /// The same within a member's memory limit.
    #[must_use]
    pub fn within(self, memory: &MemoryConfig, budgets: &Budgets) -> Self {
        let quarter = memory.watch_bytes / 4;
        Self {
            ring_bytes_max: self.ring_bytes_max.min(quarter),
            inbox_bytes_max: self.inbox_bytes_max.min(2 * quarter),
            piece_cache_bytes_max: self.piece_cache_bytes_max.min(quarter),
            stall_timeout: memory.stall_timeout,
            events_budget: budgets.watch.clone(),
            watchers_budget: budgets.watchers.clone(),
            ..self
        }
    }
}

impl Default for Config {
    fn default() -> Self {
        Self::new(3 << 19)
    }
}
