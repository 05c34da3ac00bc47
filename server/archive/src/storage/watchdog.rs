//! A timeout for file system calls, which never return on a hung mount.
//!
//! Each step of an operation runs on a new thread, which inherits the caller's priority. A step
//! owns its files, so after a timeout that thread closes them, not the caller.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::{io, sync::Arc, thread, time::Duration};

use parking_lot::Mutex;

/// No operation begins while this many steps are stuck.
const STUCK_COUNT_MAX: usize = 16;

/// Clones share their stuck threads.
#[derive(Clone, Debug)]
pub(super) struct Watchdog {
    timeout: Duration,
    stuck: Arc<Mutex<Vec<thread::JoinHandle<()>>>>,
}

impl Watchdog {
    pub(super) fn new(timeout: Duration) -> Self {
        let stuck = Arc::default();
        Self { timeout, stuck }
    }

    /// Runs the first step of an operation, unless too many threads are stuck.
    pub(super) fn begin<T: Send + 'static>(
        &self,
        step: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let mut stuck = self.stuck.lock();
        stuck.retain(|thread| !thread.is_finished());
        if stuck.len() >= STUCK_COUNT_MAX {
            return Err(self.timed_out());
        }
        drop(stuck);
        self.proceed(step)
    }

    /// Runs a later step. It is never refused, because the caller would have to close its files.
    pub(super) fn proceed<T: Send + 'static>(
        &self,
        step: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        // Without a buffer, a late result stays with the sending thread.
        let (result_tx, result_rx) = mpsc::sync_channel(0);
        let builder = thread::Builder::new().name("archive-file".into());
        let thread = builder.spawn(move || drop(result_tx.send(step())))?;
        match result_rx.recv_timeout(self.timeout) {
            Ok(result) => result,
            Err(RecvTimeoutError::Timeout) => {
                self.stuck.lock().push(thread);
                Err(self.timed_out())
            }
            Err(RecvTimeoutError::Disconnected) => Err(io::Error::other("a file thread panicked")),
        }
    }

    fn timed_out(&self) -> io::Error {
        let timeout = self.timeout;
        let text = format!("the file system has not answered for {timeout:?}; check its mount");
        io::Error::new(io::ErrorKind::TimedOut, text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hung_mount_holds_a_bounded_number_of_threads_until_it_answers() {
        let mut watchdog = Watchdog::new(Duration::from_millis(1));
        let mount = Arc::new(Mutex::new(0));
        let hung = mount.lock();
        for _ in 0..2 * STUCK_COUNT_MAX {
            let mount = Arc::clone(&mount);
            let result = watchdog.begin(move || Ok(*mount.lock()));
            assert_eq!(result.unwrap_err().kind(), io::ErrorKind::TimedOut);
        }
        assert_eq!(Arc::strong_count(&mount), 1 + STUCK_COUNT_MAX);
        drop(hung);
        while !watchdog.stuck.lock()[0].is_finished() {
            thread::yield_now();
        }
        watchdog.timeout = Duration::from_secs(600);
        watchdog.begin(|| Ok(())).unwrap();
    }
}
