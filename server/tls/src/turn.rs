//! A lock around a file's reader, for which nobody waits once that reader hangs.
//!
//! Every handshake looks at the files. A volume that hangs thus costs one thread for each file,
//! and the other handshakes go on with the last good content.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const READ_TIME_MAX: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct Turns {
    /// When the present turn began.
    began: Mutex<Option<Instant>>,
    ended: Condvar,
}

/// Dropping it lets the next reader in.
pub(crate) struct Turn<'a>(&'a Turns);

impl Turns {
    /// `None` if the present reader hangs. Blocks.
    pub(crate) fn take(&self) -> Option<Turn<'_>> {
        let mut began = self.began();
        while let Some(at) = *began {
            let left = READ_TIME_MAX.checked_sub(at.elapsed())?;
            let waited = self.ended.wait_timeout(began, left);
            began = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        *began = Some(Instant::now());
        Some(Turn(self))
    }

    pub(crate) fn is_hung(&self) -> bool {
        self.began().is_some_and(|at| at.elapsed() > READ_TIME_MAX)
    }

    fn began(&self) -> MutexGuard<'_, Option<Instant>> {
        self.began.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        *self.0.began() = None;
        self.0.ended.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hung_reader_is_passed_and_reported_until_it_returns() {
        let turns = Turns::default();
        let hung = turns.take().unwrap();
        assert!(turns.take().is_none());
        assert!(turns.is_hung());
        drop(hung);
        assert!(!turns.is_hung());
        assert!(turns.take().is_some());
    }
}
