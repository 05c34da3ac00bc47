//! The token bucket that limits the rate of a kind of log line.
//!
//! The server uses it too; this is the lowest crate that needs it.

use std::time::{Duration, Instant};

/// A token bucket that counts the lines it suppresses.
#[derive(Debug)]
pub struct LogLimiter<K = ()> {
    burst: usize,
    refill: usize,
    interval: Duration,
    /// Unset until the first line.
    next_refill: Option<Instant>,
    /// The key of each line whose token has not been refilled, oldest first.
    spent: Vec<Option<K>>,
    suppressed: u64,
}

impl<K: PartialEq> LogLimiter<K> {
    /// A bucket of `burst` tokens that regains `refill` of them, at least one, per `interval`.
    /// A line that finds the bucket full starts the interval.
    pub fn new(burst: usize, refill: usize, interval: Duration) -> Self {
        Self {
            burst,
            refill: refill.max(1),
            interval,
            next_refill: None,
            spent: Vec::new(),
            suppressed: 0,
        }
    }

    /// Takes a token and returns the number of lines suppressed since the last admitted one.
    /// Returns `None` if no token is left, or if an earlier line with this `key` still holds one.
    pub fn admit(&mut self, key: Option<K>, now: Instant) -> Option<u64> {
        while !self.spent.is_empty()
            && let Some(due) = self.next_refill.filter(|due| *due <= now)
        {
            self.spent.drain(..self.refill.min(self.spent.len()));
            self.next_refill = Some(due + self.interval);
        }
        if self.spent.is_empty() {
            self.next_refill = Some(now + self.interval);
        }
        if self.spent.len() >= self.burst || (key.is_some() && self.spent.contains(&key)) {
            self.suppressed += 1;
            return None;
        }
        self.spent.push(key);
        Some(std::mem::take(&mut self.suppressed))
    }
}
