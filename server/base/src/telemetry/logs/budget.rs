//! A bound on lines that overload would bring by the thousand.
//!
//! The sampler thins lines that are already made; where making them is the
//! cost, the writer asks here first. What is left out is counted, and the next
//! line says how many.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quoin_tls::LogLimiter;

/// A token bucket for lines of one kind.
#[derive(Debug)]
pub struct LineBudget(Mutex<LogLimiter>);

impl LineBudget {
    /// Twenty lines a second.
    #[expect(clippy::new_without_default, reason = "callers choose a rate")]
    pub fn new() -> Self {
        Self::for_slower_than(Duration::ZERO)
    }

    /// For lines about requests slower than `threshold`: ten a minute at the default of 100 ms.
    /// An operator who lowers the threshold to trace requests gets up to twenty a second.
    pub fn for_slower_than(threshold: Duration) -> Self {
        let interval = threshold
            .saturating_mul(60)
            .clamp(INTERVAL_MIN, INTERVAL_MAX);
        Self(Mutex::new(LogLimiter::new(BURST_COUNT, 1, interval)))
    }

    /// How many lines were left out before the one that may be written now;
    /// `None` if it may not.
    pub fn take(&self) -> Option<u64> {
        self.take_at(Instant::now())
    }

    fn take_at(&self, now: Instant) -> Option<u64> {
        self.0.lock().admit(None, now)
    }
}

/// Lines that a whole budget allows at once: enough to see what is slow.
const BURST_COUNT: usize = 20;
const INTERVAL_MIN: Duration = Duration::from_millis(50);
const INTERVAL_MAX: Duration = Duration::from_secs(6);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_out_is_told_by_the_next_line() {
        let (budget, now) = (LineBudget::new(), Instant::now());
        let written = (0..50).filter(|_| budget.take_at(now).is_some()).count();
        assert_eq!(written, 20);
        let later = now + Duration::from_secs(1);
        assert_eq!(budget.take_at(later), Some(30));
        assert_eq!(budget.take_at(later), Some(0));
    }

    #[test]
    fn a_minute_of_slow_requests_takes_thirty_lines() {
        let budget = LineBudget::for_slower_than(Duration::from_millis(100));
        let began = Instant::now();
        let times = (0..=6000).map(|step| began + Duration::from_millis(step * 10));
        assert_eq!(times.filter_map(|now| budget.take_at(now)).count(), 30);
    }
}
