//! A clock that runs only while this member knows a leader.
//!
//! Every member measures with it how much of a checkpointed remaining time has passed. It never
//! runs faster than real time, so no lease ends early by it. It stands still during an outage, in
//! which no client can renew.

use std::time::{Duration, Instant};

/// Time spent under a leader since the process started.
#[derive(Debug, Default)]
pub(super) struct LedClock {
    /// The sum of the runs that have ended.
    total: Duration,
    running_since: Option<Instant>,
    /// How long the previous leader was known without a break.
    pub(super) last_run: Option<Duration>,
}

impl LedClock {
    pub(super) fn start(&mut self, now: Instant) {
        self.running_since.get_or_insert(now);
    }

    pub(super) fn stop(&mut self, now: Instant) {
        if let Some(since) = self.running_since.take() {
            let run = now.saturating_duration_since(since);
            self.total += run;
            self.last_run = Some(run);
        }
    }

    pub(super) fn read(&self, now: Instant) -> Duration {
        let since = self.running_since.unwrap_or(now);
        self.total + now.saturating_duration_since(since)
    }
}
