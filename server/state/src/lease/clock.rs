//! The clocks of leases, which stand still while no client can renew.
//!
//! Neither runs faster than real time, so no lease ends early by them.

use std::time::{Duration, Instant};

/// Time spent under a leader since the process started. Every member measures with it how much of
/// a checkpointed remaining time has passed.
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

/// The time of the leader's deadlines. It runs only as far as the leader has last wound it, so a
/// renewal that has waited through a stall finds its lease alive.
#[derive(Debug, Default)]
pub(super) struct ServingClock {
    /// When it was last wound, and when it stops.
    wound: Option<(Instant, Instant)>,
    /// The sum of the stalls that have ended.
    stalled: Duration,
}

impl ServingClock {
    pub(super) fn wind(&mut self, now: Instant, span: Duration) {
        self.stalled += now.saturating_duration_since(self.wound.map_or(now, |it| it.1));
        self.wound = Some((now, now + span));
    }

    pub(super) fn read(&self, now: Instant) -> Instant {
        // The caller may have read `now` before a stall that has ended since.
        let now = self
            .wound
            .map_or(now, |(from, until)| now.clamp(from, until));
        now - self.stalled
    }
}
