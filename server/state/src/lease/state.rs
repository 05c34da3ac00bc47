//! One lease, and the words in which the lessor answers.
//!
//! TTLs are whole seconds, as in the API. Deadlines exist on the leader alone
//! and never reach the log.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::LeaseRow;

/// Settings of a lessor.
#[derive(Clone, Debug)]
pub struct Config {
    /// Shorter TTLs are raised to this before they are proposed: 1.5 election
    /// timeouts, in whole seconds rounded up, so that a lease outlives the choice
    /// of a new leader.
    pub ttl_seconds_min: i64,
    /// Whether the leader replicates remaining times.
    pub has_checkpoints: bool,
    /// How often it does so for one lease; shorter leases have no checkpoints.
    pub checkpoint_interval: Duration,
    /// An expired lease whose revoke has not been applied is named again after
    /// this long.
    pub expired_retry_interval: Duration,
}

impl Config {
    /// The usual settings for an election timeout of `election_timeout`.
    pub fn new(election_timeout: Duration) -> Self {
        let seconds = (election_timeout * 3 / 2).as_millis().div_ceil(1000);
        Self {
            ttl_seconds_min: i64::try_from(seconds).unwrap_or(i64::MAX).max(1),
            has_checkpoints: false,
            checkpoint_interval: Duration::from_secs(5 * 60),
            expired_retry_interval: Duration::from_secs(3),
        }
    }
}

/// A lease was granted.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Granted {
    /// Granted TTL in seconds.
    pub ttl: i64,
    /// To be written in the same step.
    pub row: LeaseRow,
}

/// A lease was removed.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Revoked {
    /// Its keys in ascending order, to be deleted in the same step.
    pub keys: Vec<Bytes>,
    /// To be removed in the same step.
    pub row: LeaseRow,
}

/// A lease was renewed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Renewal {
    /// Granted TTL in seconds: from now on, this much is left.
    pub ttl: i64,
    /// A remaining time was replicated and no longer holds: a checkpoint of 0
    /// is to go through the log.
    pub clears_checkpoint: bool,
}

/// How much of a lease is left, on the leader.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Remaining {
    /// Granted TTL in seconds.
    pub ttl: i64,
    /// Whole seconds left, rounded down; 0 if it ran out and is not yet revoked.
    pub seconds: i64,
}

/// The replicated part of a lease.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LeaseInfo {
    /// Granted TTL in seconds.
    pub ttl: i64,
    /// Seconds left at the last checkpoint; 0 if there is none.
    pub remaining_ttl: i64,
    /// Keys in ascending order.
    pub keys: Vec<Bytes>,
}

/// A remaining time that is to be replicated.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct DueCheckpoint {
    /// The lease.
    pub id: i64,
    /// Seconds left, rounded up.
    pub remaining_ttl: i64,
}

/// One lease.
#[derive(Debug)]
pub(super) struct Lease {
    /// Granted TTL in seconds.
    pub(super) ttl: i64,
    /// Seconds left at the last checkpoint; 0 if there is none.
    pub(super) remaining_ttl: i64,
    /// Copies, so that no storage is held through them.
    pub(super) keys: BTreeSet<Box<[u8]>>,
    /// When `remaining_ttl` is used up, by this member's `LedClock`; unused without a checkpoint.
    pub(super) checkpoint_ends: Duration,
    /// The epoch of `Timers` in which `deadline` and `needs_checkpoint` were set.
    pub(super) epoch: u64,
    /// This leader is to checkpoint it at once, unless it is renewed first.
    pub(super) needs_checkpoint: bool,
    /// When it expires; only on the leader.
    pub(super) deadline: Option<Instant>,
    /// The last term in which this member named it as one to revoke. In that term it is
    /// never renewed: the revocation may be in the log.
    pub(super) ran_out_in: Option<u64>,
    /// A remaining time was named to be replicated, and has not been since: it may follow
    /// a renewal.
    pub(super) is_checkpoint_open: bool,
    /// Time of its entry in the expiry queue.
    pub(super) expiry_entry: Option<Instant>,
    /// Time of its entry in the checkpoint queue.
    pub(super) checkpoint_entry: Option<Instant>,
}

impl Lease {
    pub(super) fn new(ttl: i64) -> Self {
        Self {
            ttl,
            remaining_ttl: 0,
            keys: BTreeSet::new(),
            checkpoint_ends: Duration::ZERO,
            epoch: 0,
            needs_checkpoint: false,
            deadline: None,
            ran_out_in: None,
            is_checkpoint_open: false,
            expiry_entry: None,
            checkpoint_entry: None,
        }
    }

    pub(super) fn whole_ttl(&self) -> Duration {
        Duration::from_secs(self.ttl.unsigned_abs())
    }

    /// Takes over a replicated remaining time while the `LedClock` shows `led`; 0 clears it.
    pub(super) fn set_checkpoint(&mut self, remaining_ttl: i64, led: Duration) {
        let remaining_ttl = remaining_ttl.clamp(0, self.ttl);
        let ends = led + Duration::from_secs(remaining_ttl.unsigned_abs());
        // Without a renewal between them both checkpoints hold, and each was rounded up.
        self.checkpoint_ends = match self.remaining_ttl > 0 {
            true => ends.min(self.checkpoint_ends),
            false => ends,
        };
        self.remaining_ttl = remaining_ttl;
    }

    /// What is left by replicated knowledge while the `LedClock` shows `led`, with `extend` on
    /// top: the rest of the checkpoint's time, else the whole TTL.
    pub(super) fn left(&self, led: Duration, extend: Duration) -> Duration {
        match self.remaining_ttl > 0 {
            true => (self.checkpoint_ends + extend).saturating_sub(led),
            false => self.whole_ttl() + extend,
        }
    }

    pub(super) fn has_expired(&self, now: Instant) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now)
    }
}
