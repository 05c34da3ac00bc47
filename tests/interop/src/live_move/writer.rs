//! Numbered writes, one after another on a thread. No write is repeated, and none may fail.

use std::{
    sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender},
    thread,
    time::{Duration, Instant},
};

use crate::{Error, Result, programs::STEP_DEADLINE};

/// The pause between two writes.
const PAUSE: Duration = Duration::from_millis(100);

/// More writes than fit into the deadline of a step.
const OUTCOMES_MAX: usize = 10_000;

/// Writes until it is stopped or dropped.
pub(super) struct Writer {
    /// When each acknowledged write began. The thread waits while the channel is full.
    outcomes: Receiver<Result<Instant>>,
    /// Acknowledged writes that were taken from `outcomes`; also the number of the last one.
    count: usize,
    /// Dropping it ends the thread.
    running: SyncSender<()>,
}

impl Writer {
    /// Calls `write` with 1, 2 and so on.
    pub(super) fn spawn(write: impl Fn(usize) -> Result<()> + Send + 'static) -> Self {
        let (outcomes_tx, outcomes) = mpsc::sync_channel(OUTCOMES_MAX);
        let (running, running_rx) = mpsc::sync_channel(0);
        thread::spawn(move || {
            for number in 1.. {
                let began = Instant::now();
                let _ = outcomes_tx.send(write(number).map(|()| began));
                if running_rx.recv_timeout(PAUSE) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
            }
        });
        Self {
            outcomes,
            count: 0,
            running,
        }
    }

    /// Blocks until a write is acknowledged that begins after `span`; returns its number.
    pub(super) fn write_for(&mut self, span: Duration) -> Result<usize> {
        let end = Instant::now() + span;
        loop {
            let outcome = self.outcomes.recv_timeout(STEP_DEADLINE);
            let began =
                outcome.map_err(|error| Error::malformed("a write", error.to_string()))??;
            self.count += 1;
            if began > end {
                return Ok(self.count);
            }
        }
    }

    /// Returns the number of writes.
    pub(super) fn stop(self) -> Result<usize> {
        drop(self.running);
        self.outcomes
            .iter()
            .try_fold(self.count, |count, outcome| outcome.map(|_| count + 1))
    }
}
