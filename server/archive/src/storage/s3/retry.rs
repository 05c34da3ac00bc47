//! Decides whether and when a failed request is repeated. It reads no clock.

use std::time::{Duration, Instant};

use super::failure::{Failure, Kind};

/// The timeout doubles after each stall, up to this factor: the server may only be slow.
const TIMEOUT_FACTOR_MAX: u32 = 8;

/// The longest `Retry-After` that is honoured.
const ASKED_PAUSE_MAX: Duration = Duration::from_secs(30);

const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The times of docs/buckets.md. Retries are counted from the first failure after any progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// An attempt is cancelled when no byte has moved for this long.
    pub(super) stall: Duration,
    /// Retries while wrong settings are the likely cause.
    pub(super) unproven: Duration,
    /// Retries of an internal error. One that lasts mostly concerns a single object, which a
    /// restore may be able to bypass.
    pub(super) internal: Duration,
    /// Retries of any other request.
    pub(super) request: Duration,
    /// Retries in the middle of an object.
    pub(super) transfer: Duration,
    pub(super) pause_max: Duration,
    /// Shorter trouble is routine, and gets no warning.
    pub(super) quiet: Duration,
}

/// What is known to have worked before a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// Nothing, since the start or since the server was last given up.
    Unproven,
    /// An earlier request.
    Proven,
    /// A part of this object, which giving up would lose.
    Transfer,
}

/// The failures of one request.
pub(super) struct Retries {
    limits: Limits,
    stage: Stage,
    first_failure: Option<Instant>,
    count: u32,
    next_warning: Duration,
    pub(super) timeout_factor: u32,
}

/// The decision to try again.
pub(super) struct Retry {
    pub(super) pause: Duration,
    /// The time that is left, if a warning is due.
    pub(super) warning: Option<Duration>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            stall: Duration::from_secs(10),
            unproven: Duration::from_secs(2),
            internal: Duration::from_secs(20),
            request: Duration::from_secs(120),
            transfer: Duration::from_secs(300),
            pause_max: Duration::from_secs(3),
            quiet: Duration::from_secs(2),
        }
    }
}

impl Retries {
    pub(super) fn new(limits: Limits, stage: Stage) -> Self {
        Self {
            limits,
            stage,
            first_failure: None,
            count: 0,
            next_warning: limits.quiet,
            timeout_factor: 1,
        }
    }

    /// `None` gives up.
    pub(super) fn after(&mut self, failure: &Failure, now: Instant) -> Option<Retry> {
        let waited = now - *self.first_failure.get_or_insert(now);
        let left = self.limit(failure.kind).saturating_sub(waited);
        if left.is_zero() {
            return None;
        }
        let pause = match (failure.kind, self.count) {
            // A new connection mostly helps, and a download may need thousands.
            (Kind::Unreachable | Kind::Stalled, 0) => Duration::ZERO,
            (_, count) => self.limits.pause_max / (32 >> count.min(5)),
        };
        // The jitter spreads the requests of threads that were throttled together.
        let pause = pause.mul_f64(rand::random_range(0.5..=1.0));
        self.count += 1;
        if failure.kind == Kind::Stalled {
            self.timeout_factor = TIMEOUT_FACTOR_MAX.min(2 * self.timeout_factor);
        }
        let pause = pause
            .max(failure.asked_pause.min(ASKED_PAUSE_MAX))
            .min(left);
        let is_due = failure.kind == Kind::Stalled || waited + pause > self.next_warning;
        if is_due {
            self.next_warning = waited + WARNING_INTERVAL;
        }
        Some(Retry {
            pause,
            warning: is_due.then_some(left),
        })
    }

    fn limit(&self, kind: Kind) -> Duration {
        match (kind, self.stage) {
            (Kind::Final | Kind::NoKey | Kind::NoUpload | Kind::PastEnd | Kind::Replaced, _) => {
                Duration::ZERO
            }
            (_, Stage::Transfer) => self.limits.transfer,
            (Kind::Internal, _) => self.limits.internal,
            (Kind::Busy, _) | (_, Stage::Proven) => self.limits.request,
            (_, Stage::Unproven) => self.limits.unproven,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds until it gives up, and the numbers of retries and of warnings.
    fn outage(failure: &Failure, stage: Stage) -> (u64, u64, u64) {
        let (mut retries, began) = (Retries::new(Limits::default(), stage), Instant::now());
        let (mut waited, mut count, mut warnings) = (Duration::ZERO, 0, 0);
        while let Some(retry) = retries.after(failure, began + waited) {
            waited += retry.pause;
            count += 1;
            warnings += u64::from(retry.warning.is_some());
        }
        (waited.as_secs(), count, warnings)
    }

    #[test]
    fn retries_last_longer_the_more_has_worked() {
        for (kind, limits) in [
            (Kind::Final, [0, 0, 0]),
            (Kind::Unreachable, [2, 120, 300]),
            (Kind::Credentials, [2, 120, 300]),
            (Kind::Internal, [20, 20, 300]),
            (Kind::Busy, [120, 120, 300]),
        ] {
            let stages = [Stage::Unproven, Stage::Proven, Stage::Transfer];
            for (stage, limit) in stages.into_iter().zip(limits) {
                let (seconds, count, warnings) = outage(&Failure::new(kind, ""), stage);
                assert_eq!(seconds, limit, "{kind:?} at {stage:?}");
                assert!(count <= limit + 6, "{count} retries");
                assert!((limit / 12..=limit / 6).contains(&warnings), "{warnings}");
            }
        }
    }

    #[test]
    fn a_server_can_ask_for_a_bounded_pause() {
        let mut failure = Failure::new(Kind::Busy, "");
        failure.asked_pause = Duration::MAX;
        assert_eq!(outage(&failure, Stage::Proven), (120, 4, 4));
    }
}
