//! Samples the members' resident memory, and stops them before they exhaust the machine.
//!
//! It runs on its own thread, so that busy clients cannot delay it. The peak is the kernel's
//! high-water mark, so no short spike is missed; sampling keeps it for a member that is killed.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    thread,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};

use crate::{
    Error, Result,
    error::ensure,
    machine,
    usage::{Usage, reset_peak},
};

/// Time between two samples.
const INTERVAL: Duration = Duration::from_millis(50);

/// The members are stopped when the machine has less memory available.
const AVAILABLE_BYTES_MIN: u64 = 1 << 30;

/// One member's resident memory.
#[derive(Debug)]
struct Level {
    pid: u32,
    /// `None` during set-up.
    before_bytes: Option<u64>,
    peak_bytes: u64,
}

#[derive(Debug)]
struct State {
    levels: Vec<Level>,
    growth_bytes_max: u64,
    /// Why the members were stopped.
    alarm: Option<String>,
}

impl State {
    fn sample(&mut self) {
        for level in &mut self.levels {
            let peak = Usage::of(level.pid).map_or(0, |usage| usage.resident_bytes_peak);
            level.peak_bytes = level.peak_bytes.max(peak);
        }
        let available = machine::memory_bytes("MemAvailable").unwrap_or(u64::MAX);
        let alarm = if self.growth_bytes() > self.growth_bytes_max {
            "ended by the benchmark: a member grew past --stop-at"
        } else if available < AVAILABLE_BYTES_MIN {
            "ended by the benchmark: the machine is short of memory"
        } else {
            return;
        };
        self.alarm.get_or_insert_with(|| alarm.to_owned());
        let pids = self.levels.iter();
        for pid in pids.filter_map(|level| Pid::from_raw(level.pid.cast_signed())) {
            // A member that has ended needs no stopping.
            let _stopped = kill_process(pid, Signal::STOP);
        }
    }

    fn growth_bytes(&self) -> u64 {
        let growth = |level: &Level| Some(level.peak_bytes.saturating_sub(level.before_bytes?));
        self.levels.iter().filter_map(growth).max().unwrap_or(0)
    }
}

/// Samples until it is dropped, which must happen before the members are reaped.
#[derive(Debug)]
pub(super) struct Monitor(Arc<Mutex<State>>);

impl Monitor {
    /// Starts sampling `pids`.
    pub(super) fn spawn(pids: &[u32], growth_bytes_max: u64) -> Result<Self> {
        let levels = pids.iter().map(|pid| Level {
            pid: *pid,
            before_bytes: None,
            peak_bytes: 0,
        });
        let state = Arc::new(Mutex::new(State {
            levels: levels.collect(),
            growth_bytes_max,
            alarm: None,
        }));
        let shared: Weak<_> = Arc::downgrade(&state);
        let spawned = thread::Builder::new().spawn(move || {
            while let Some(state) = shared.upgrade() {
                state
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .sample();
                drop(state);
                thread::sleep(INTERVAL);
            }
        });
        spawned.map_err(Error::io("monitor thread"))?;
        Ok(Self(state))
    }

    /// Takes the present resident memory as the level before the load.
    pub(super) fn begin(&self) -> Result<()> {
        for level in &mut self.state().levels {
            let pid = level.pid;
            ensure(reset_peak(pid), || {
                format!("cannot write /proc/{pid}/clear_refs")
            })?;
            level.peak_bytes = Usage::of(pid)?.resident_bytes;
            level.before_bytes = Some(level.peak_bytes);
        }
        Ok(())
    }

    /// The largest growth of a member so far.
    pub(super) fn growth_bytes(&self) -> u64 {
        self.state().growth_bytes()
    }

    /// Why the members were stopped, if they were.
    pub(super) fn alarm(&self) -> Option<String> {
        self.state().alarm.clone()
    }

    /// The largest growth and the largest peak of a member, in bytes.
    pub(super) fn finish(self) -> (u64, u64) {
        let mut state = self.state();
        state.sample();
        let peak = state.levels.iter().map(|level| level.peak_bytes).max();
        (state.growth_bytes(), peak.unwrap_or(0))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
