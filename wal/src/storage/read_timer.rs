//! Times the reads that wait for the disk.
//!
//! A disk can hang on one sector while it takes writes, so no append or checkpoint would show it.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// When each read that is under way began.
#[derive(Debug, Default)]
pub struct ReadTimer(Mutex<Vec<Instant>>);

struct Timed<'a>(&'a ReadTimer, Instant);

impl ReadTimer {
    /// Runs `read`, and counts it meanwhile.
    pub fn time<T>(&self, read: impl FnOnce() -> T) -> T {
        let timed = Timed(self, Instant::now());
        self.0.lock().push(timed.1);
        read()
    }

    /// For how long the oldest read has waited; zero if there is none.
    pub fn longest(&self) -> Duration {
        let oldest = self.0.lock().iter().min().copied();
        oldest.map(|it| it.elapsed()).unwrap_or_default()
    }
}

impl Drop for Timed<'_> {
    fn drop(&mut self) {
        let mut began = self.0.0.lock();
        let own = began.iter().position(|it| *it == self.1);
        began.swap_remove(own.expect("a read is listed until it ends"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_reads_that_end_do_not_hide_one_that_hangs() {
        let (timer, pause) = (ReadTimer::default(), Duration::from_millis(5));
        timer.time(|| {
            std::thread::sleep(pause);
            timer.time(|| assert!(timer.longest() >= pause));
            assert!(timer.longest() >= pause);
        });
        assert_eq!(timer.longest(), Duration::ZERO);
    }
}
