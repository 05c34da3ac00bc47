//! Measures a wait while the wall clock is in doubt, so that its changes can be dated back.
//!
//! A stamp must not precede its change, so a wait must not come out too long. The timer may run
//! fast and the wall clock may be stepped, and only a short lap tells the two apart.

use tokio::time::Instant;

/// Adds up laps, each by the lesser of the timer and the wall clock, unless that was stepped back.
#[derive(Debug, Default)]
pub struct Stopwatch {
    /// The wall clock's time and the reading when the current lap began.
    lap: Option<(i64, Split)>,
}

/// A reading of a [`Stopwatch`].
#[derive(Clone, Copy, Debug)]
pub struct Split {
    millis: i64,
    /// When it was taken.
    pub instant: Instant,
}

impl Split {
    /// The milliseconds since an `earlier` reading of the same stopwatch.
    pub fn since(self, earlier: Self) -> i64 {
        self.millis.saturating_sub(earlier.millis).max(0)
    }
}

impl Stopwatch {
    /// Reads it at `instant`, at which the wall clock shows `time`.
    pub fn split(&mut self, time: i64, instant: Instant) -> Split {
        let first = (time, Split { millis: 0, instant });
        let (began, start) = *self.lap.get_or_insert(first);
        let timed = instant.saturating_duration_since(start.instant).as_millis();
        let timed = i64::try_from(timed).unwrap_or(i64::MAX);
        let shown = Some(time.saturating_sub(began)).filter(|it| (timed / 2..timed).contains(it));
        let millis = start.millis.saturating_add(shown.unwrap_or(timed));
        Split { millis, instant }
    }

    /// Begins the next lap. A step back by under half a lap passes for a fast timer.
    pub fn lap(&mut self, time: i64, instant: Instant) {
        self.lap = Some((time, self.split(time, instant)));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Ten laps of a second, after each of which the wall clock shows `wall(second)`.
    fn wait(wall: impl Fn(i64) -> i64) -> i64 {
        let (mut stopwatch, mut instant) = (Stopwatch::default(), Instant::now());
        let start = stopwatch.split(0, instant);
        for second in 1..=10 {
            instant += Duration::from_secs(1);
            stopwatch.lap(wall(second), instant);
        }
        stopwatch.split(wall(10), instant).since(start)
    }

    #[test]
    fn neither_a_fast_timer_nor_a_jump_changes_the_length_of_a_wait() {
        assert_eq!(wait(|second| second * 800), 8000);
        for step in [600_000, 4000, -1000, -4000, -600_000] {
            let stepped = |second| second * 1000 + step * i64::from(second > 8);
            assert_eq!(wait(stepped), 10_000, "{step}");
        }
    }
}
