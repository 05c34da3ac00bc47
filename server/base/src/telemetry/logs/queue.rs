//! The bounded queue between the threads that log and the thread that writes one output.
//!
//! A pipe, a socket or a disk can block a write for ever, so only the queue's own thread writes.
//! When the queue is full, lines are dropped and counted; so are lines whose write fails. The
//! thread writes a warning with their number in their place, once the output takes lines again.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::{Condvar, Mutex};

use super::line::{Context, Line};
use crate::config::LogFormat;

/// The sending side of one output. Dropping it flushes the queue and ends the thread.
#[derive(Debug)]
pub(super) struct Queue(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// Never held during a write.
    state: Mutex<State>,
    /// Signals a new line, or the end, to the writing thread.
    filled: Condvar,
    /// Signals to flushing threads that the writing thread has nothing left.
    drained: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// Each line, with the number of lines that were dropped right before it.
    lines: VecDeque<(u64, Arc<str>)>,
    /// The sum of the lengths of `lines`.
    bytes: usize,
    /// Lines dropped after the last one of `lines`.
    dropped_count: u64,
    /// When the write under way began.
    writing_since: Option<Instant>,
    is_closed: bool,
}

/// Waits until every output has taken the lines logged so far. To be called before the process
/// exits. Returns after 5 s at most, and skips an output whose write has blocked for 2 s.
pub fn flush() {
    let deadline = Instant::now() + FLUSH_TIMEOUT;
    let queues: Vec<_> = QUEUES.lock().iter().filter_map(Weak::upgrade).collect();
    for queue in queues {
        queue.flush(deadline);
    }
}

/// Lines that the process has dropped, summed over its outputs.
pub(crate) fn dropped_lines_count() -> u64 {
    DROPPED_COUNT.load(Ordering::Relaxed)
}

impl Queue {
    /// Starts the thread that passes each line to `write`.
    pub(super) fn spawn(
        format: LogFormat,
        write: impl FnMut(&[u8]) -> io::Result<()> + Send + 'static,
    ) -> io::Result<Self> {
        let shared = Arc::<Shared>::default();
        let own = Arc::clone(&shared);
        let thread = std::thread::Builder::new().name("quoin-log".into());
        thread.spawn(move || own.write_all(format, write))?;
        let mut queues = QUEUES.lock();
        queues.retain(|queue| queue.strong_count() > 0);
        queues.push(Arc::downgrade(&shared));
        Ok(Self(shared))
    }

    /// Queues or drops a line, without waiting. A fatal line may use a reserve of the same size
    /// as the queue.
    pub(super) fn push(&self, line: &Arc<str>, is_fatal: bool) {
        let bytes_max = if is_fatal { 2 * BYTES_MAX } else { BYTES_MAX };
        let mut state = self.0.state.lock();
        if state.bytes + line.len() > bytes_max {
            state.dropped_count += 1;
            DROPPED_COUNT.fetch_add(1, Ordering::Relaxed);
        } else {
            let dropped_count = std::mem::take(&mut state.dropped_count);
            state.lines.push_back((dropped_count, Arc::clone(line)));
            state.bytes += line.len();
        }
        drop(state);
        self.0.filled.notify_one();
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.0.state.lock().is_closed = true;
        self.0.filled.notify_one();
        self.0.flush(Instant::now() + FLUSH_TIMEOUT);
    }
}

impl Shared {
    fn write_all(&self, format: LogFormat, mut write: impl FnMut(&[u8]) -> io::Result<()>) {
        let mut unreported_count = 0;
        while let Some((dropped_count, line)) = self.next() {
            unreported_count += dropped_count;
            if unreported_count > 0 && write(gap_line(format, unreported_count).as_bytes()).is_ok()
            {
                unreported_count = 0;
            }
            if line.is_some_and(|line| write(line.as_bytes()).is_err()) {
                unreported_count += 1;
                DROPPED_COUNT.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Waits for a number of dropped lines, and the line after them if there is one yet.
    fn next(&self) -> Option<(u64, Option<Arc<str>>)> {
        let mut state = self.state.lock();
        state.writing_since = None;
        while state.is_drained() {
            self.drained.notify_all();
            if state.is_closed {
                return None;
            }
            self.filled.wait(&mut state);
        }
        state.writing_since = Some(Instant::now());
        let Some((dropped_count, line)) = state.lines.pop_front() else {
            return Some((std::mem::take(&mut state.dropped_count), None));
        };
        state.bytes -= line.len();
        Some((dropped_count, Some(line)))
    }

    fn flush(&self, deadline: Instant) {
        let mut state = self.state.lock();
        while !state.is_drained() {
            let now = Instant::now();
            let until = deadline.min(state.writing_since.unwrap_or(now) + BLOCKED_TIMEOUT);
            if until <= now {
                return;
            }
            self.drained.wait_until(&mut state, until);
        }
    }
}

impl State {
    fn is_drained(&self) -> bool {
        self.lines.is_empty() && self.dropped_count == 0 && self.writing_since.is_none()
    }
}

/// The warning that stands for dropped lines. It concerns one output, so it is no `tracing` event.
fn gap_line(format: LogFormat, dropped_count: u64) -> String {
    let line = Line {
        message: "dropped log lines that this output did not take".to_owned(),
        fields: vec![("dropped-lines".to_owned(), dropped_count.into())],
        ..Line::default()
    };
    let context = Context {
        level: "warn",
        time: SystemTime::now(),
        file: file!(),
        line_number: line!(),
    };
    line.render(format, context)
}

/// The queues of the process, for [`flush`].
static QUEUES: Mutex<Vec<Weak<Shared>>> = Mutex::new(Vec::new());
static DROPPED_COUNT: AtomicU64 = AtomicU64::new(0);

/// About 15,000 lines.
const BYTES_MAX: usize = 4 << 20;
/// Both are well below the 10 s that container runtimes leave between SIGTERM and SIGKILL.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    fn dropped_in(line: &str) -> u64 {
        let line: serde_json::Value = serde_json::from_str(line).unwrap();
        line["dropped-lines"].as_u64().unwrap()
    }

    #[test]
    fn a_blocked_output_loses_what_does_not_fit_but_not_a_fatal_line() {
        // Each write blocks until the test receives it.
        let (sender, written) = mpsc::sync_channel(0);
        let write = move |line: &[u8]| {
            let line = String::from_utf8_lossy(line).into_owned();
            sender.send(line).map_err(io::Error::other)
        };
        let queue = Queue::spawn(LogFormat::Json, write).unwrap();
        queue.push(&"first".into(), false);
        while queue.0.state.lock().writing_since.is_none() {
            std::thread::yield_now();
        }
        let large: Arc<str> = "x".repeat(BYTES_MAX / 4).into();
        (0..10).for_each(|_| queue.push(&large, false));
        queue.push(&"fatal".into(), true);
        queue.push(&"late".into(), false);
        // Returns although nothing is written.
        queue.0.flush(Instant::now() + Duration::from_secs(3600));

        let lines: Vec<String> = written.iter().take(8).collect();
        assert_eq!(lines[0], "first");
        assert!(lines[1..5].iter().all(|line| **line == *large));
        assert_eq!((dropped_in(&lines[5]), &*lines[6]), (6, "fatal"));
        assert_eq!(dropped_in(&lines[7]), 1);
        assert!(dropped_lines_count() >= 7);
    }

    #[test]
    fn lines_whose_write_failed_are_reported_before_the_next_one() {
        let (sender, written) = mpsc::channel();
        // The first line, then the warning and the second line.
        let mut failures = 0..3;
        let write = move |line: &[u8]| match failures.next() {
            Some(_) => Err(io::ErrorKind::StorageFull.into()),
            None => {
                (sender.send(String::from_utf8_lossy(line).into_owned())).map_err(io::Error::other)
            }
        };
        let queue = Queue::spawn(LogFormat::Json, write).unwrap();
        for line in ["one", "two", "three"] {
            queue.push(&line.into(), false);
        }
        drop(queue);
        let lines: Vec<String> = written.iter().collect();
        assert_eq!((dropped_in(&lines[0]), &*lines[1]), (2, "three"));
    }
}
