//! Ends the process of a seed that would not end by itself, and says why.

use std::io::Write as _;
use std::time::Duration;

use quoin_faults::simulation::process;

/// Real seconds for one seed.
const SECONDS_MAX: u32 = 600;
/// Seconds of processor time in which the simulated clock must move.
const STANDSTILL_SECONDS_MAX: u64 = 30;
/// Exit status of a process that hung.
const HUNG: i32 = 86;

/// What the simulated clock last showed, and since which second of processor time.
#[derive(Default)]
struct Standstill {
    shown: Option<Duration>,
    since: u64,
}

impl Standstill {
    fn is_too_long(&mut self, shown: Option<Duration>, cpu_seconds: u64) -> bool {
        if shown != self.shown {
            (self.shown, self.since) = (shown, cpu_seconds);
        }
        cpu_seconds - self.since >= STANDSTILL_SECONDS_MAX
    }
}

/// Watches over this process from a thread of its own.
pub(crate) fn start() {
    std::thread::spawn(|| {
        let why = wait_until_hung();
        let _ = writeln!(std::io::stderr(), "{why}");
        std::process::exit(HUNG);
    });
}

fn wait_until_hung() -> String {
    let mut standstill = Standstill::default();
    for _ in 0..SECONDS_MAX {
        std::thread::sleep(Duration::from_secs(1));
        if standstill.is_too_long(process::time(), process::cpu_time().as_secs()) {
            return format!("a task spins: no step in {STANDSTILL_SECONDS_MAX} s of CPU");
        }
    }
    format!("no end within {SECONDS_MAX} s")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_run_goes_on_and_one_that_stands_still_does_not() {
        let mut standstill = Standstill::default();
        let looks = [(1, 0), (1, 29), (2, 100), (2, 129), (2, 130)];
        let verdicts = looks.map(|(shown, cpu_seconds)| {
            standstill.is_too_long(Some(Duration::from_millis(shown)), cpu_seconds)
        });
        assert_eq!(verdicts, [false, false, false, false, true]);
    }
}
