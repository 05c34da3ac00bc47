//! Pauses between attempts that double up to a limit.

use std::time::Duration;

/// The pauses of one retry loop.
#[derive(Clone, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    upcoming: Duration,
}

impl Backoff {
    /// Begins with `first`, and never exceeds `max`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self {
            first,
            max,
            upcoming: first,
        }
    }

    /// The pause that [`Self::next_pause`] would return.
    pub fn upcoming(&self) -> Duration {
        self.upcoming
    }

    /// The pause after a failure.
    pub fn next_pause(&mut self) -> Duration {
        let doubled = self.max.min(self.upcoming.saturating_mul(2));
        std::mem::replace(&mut self.upcoming, doubled)
    }

    /// Follows a success.
    pub fn reset(&mut self) {
        self.upcoming = self.first;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_limit_and_begin_anew_after_a_success() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
        let pauses = [(); 5].map(|()| backoff.next_pause().as_secs());
        assert_eq!(pauses, [1, 2, 4, 5, 5]);
        backoff.reset();
        assert_eq!(backoff.upcoming().as_secs(), 1);
    }
}
