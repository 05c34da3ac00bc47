//! The audit log's file: a bounded queue of lines, and a thread that appends them.
//!
//! A call never waits for this file. While the disk refuses writes, the thread retries and lines
//! queue up; those that do not fit are counted, and a line says how many are missing in its place.
//! A write that blocks, on a pipe or a network disk, is reported by the next call with a line.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use parking_lot::{Condvar, Mutex, MutexGuard};
use serde_json::json;

use super::logs;

/// Some 30,000 lines.
const QUEUE_BYTES_MAX: usize = 8 << 20;
/// Lines of this time share one write.
const BATCH_PAUSE: Duration = Duration::from_millis(5);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// A write that takes this long counts as blocked.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a member that stops waits for the file.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// An open audit log.
#[derive(Debug)]
pub struct AuditLog {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    queue: Mutex<Queue>,
    /// The queue is no longer empty, or is closed.
    changed: Condvar,
    /// The thread has ended.
    ended: Condvar,
}

#[derive(Debug, Default)]
struct Queue {
    lines: Vec<u8>,
    /// Lines dropped behind `lines`.
    lost_count: u64,
    lost_total: u64,
    /// When the thread took the lines that it is writing.
    writing_since: Option<Instant>,
    /// The log has said that those lines cannot be written.
    has_failed: bool,
    is_closed: bool,
    has_ended: bool,
}

impl AuditLog {
    /// Opens or creates the file, for its owner alone, and starts the thread.
    pub fn open(path: &Path) -> io::Result<Self> {
        let shared = Arc::<Shared>::default();
        let file = append_to(path)?;
        // A full disk may have left the last line unfinished.
        if ends_inside_line(path).unwrap_or(false) {
            shared.queue.lock().lines.push(b'\n');
        }
        let writer = Writer {
            file,
            path: path.to_owned(),
            shared: Arc::clone(&shared),
        };
        let thread = std::thread::Builder::new().name("audit".to_owned());
        // Not joined, because it may be blocked for good.
        thread.spawn(|| writer.run())?;
        Ok(Self { shared })
    }

    /// Queues one line, which has no line feed.
    pub fn write(&self, line: &[u8]) {
        let mut queue = self.checked_queue();
        // Once a line is lost, so are all until the thread takes the queue: the gap has one place.
        if queue.lost_count > 0 || queue.lines.len() > QUEUE_BYTES_MAX {
            queue.lost_count += 1;
            queue.lost_total += 1;
            return;
        }
        if queue.lines.is_empty() {
            self.shared.changed.notify_one();
        }
        queue.lines.extend_from_slice(line);
        queue.lines.push(b'\n');
    }

    /// Lines that were dropped since the start.
    pub fn lost_total(&self) -> u64 {
        self.shared.queue.lock().lost_total
    }

    /// Whether lines wait for a file that takes none. A restart would lose them.
    pub fn is_failing(&self) -> bool {
        self.checked_queue().has_failed
    }

    /// A thread that is blocked cannot say so itself.
    fn checked_queue(&self) -> MutexGuard<'_, Queue> {
        let mut queue = self.shared.queue.lock();
        let is_late = |since: Instant| since.elapsed() > BLOCKED_TIMEOUT;
        if !queue.has_failed && queue.writing_since.is_some_and(is_late) {
            queue.has_failed = true;
            let report = || tracing::error!("cannot write the audit log; the file blocks");
            MutexGuard::unlocked(&mut queue, report);
        }
        queue
    }

    /// Writes and syncs what is queued, and ends the thread. Blocks for up to [`CLOSE_TIMEOUT`].
    pub fn close(&self) {
        let mut queue = self.shared.queue.lock();
        if std::mem::replace(&mut queue.is_closed, true) {
            return;
        }
        self.shared.changed.notify_one();
        let is_running = |queue: &mut Queue| !queue.has_ended;
        (self.shared.ended).wait_while_for(&mut queue, is_running, CLOSE_TIMEOUT);
        if queue.writing_since.is_some() || !queue.lines.is_empty() {
            drop(queue);
            tracing::error!("cannot write the audit log; its last lines are lost");
        }
    }
}

impl Drop for AuditLog {
    fn drop(&mut self) {
        self.close();
    }
}

struct Writer {
    file: File,
    path: PathBuf,
    shared: Arc<Shared>,
}

impl Writer {
    fn run(mut self) {
        while let Some(lines) = self.next_batch()
            && self.append(&lines)
        {
            std::thread::sleep(BATCH_PAUSE);
        }
        // A pipe or a terminal cannot be synced.
        let _ = self.file.sync_data();
        self.shared.queue.lock().has_ended = true;
        self.shared.ended.notify_all();
    }

    fn next_batch(&self) -> Option<Vec<u8>> {
        let mut queue = self.shared.queue.lock();
        let is_idle = |queue: &mut Queue| queue.lines.is_empty() && !queue.is_closed;
        self.shared.changed.wait_while(&mut queue, is_idle);
        let mut lines = std::mem::take(&mut queue.lines);
        if queue.lost_count > 0 {
            let lost = std::mem::take(&mut queue.lost_count);
            let gap = json!({"time": logs::utc(SystemTime::now()), "lost_lines": lost});
            lines.extend_from_slice(format!("{gap}\n").as_bytes());
        }
        queue.writing_since = (!lines.is_empty()).then(Instant::now);
        (!lines.is_empty()).then_some(lines)
    }

    /// Retries until all is written or the log is closed. Returns whether all is written.
    fn append(&mut self, lines: &[u8]) -> bool {
        let mut written = 0;
        while written < lines.len() {
            let followed = self.follow_path();
            if written > 0 && (matches!(followed, Ok(true)) || self.is_empty()) {
                // A line that a rotation took away in part goes whole into the new file.
                let end = lines[..written].iter().rposition(|byte| *byte == b'\n');
                written = end.map_or(0, |end| end + 1);
            }
            match followed.and_then(|_| self.file.write(&lines[written..])) {
                Ok(count) => written += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    if !std::mem::replace(&mut self.shared.queue.lock().has_failed, true) {
                        let path = self.path.display();
                        tracing::error!(%path, %error, "cannot write the audit log; retrying");
                    }
                    if self.shared.queue.lock().is_closed {
                        return false;
                    }
                    std::thread::sleep(RETRY_PAUSE);
                }
            }
        }
        let mut queue = self.shared.queue.lock();
        queue.writing_since = None;
        if std::mem::take(&mut queue.has_failed) {
            drop(queue);
            tracing::info!("the audit log is written again");
        }
        true
    }

    /// Whether the file has been truncated, as logrotate's `copytruncate` does.
    fn is_empty(&self) -> bool {
        (self.file.metadata()).is_ok_and(|it| it.is_file() && it.len() == 0)
    }

    /// Opens the path anew if the file was rotated or removed. Returns whether it did.
    fn follow_path(&mut self) -> io::Result<bool> {
        let id = |found: io::Result<fs::Metadata>| found.ok().map(|it| (it.dev(), it.ino()));
        if id(fs::metadata(&self.path)) == id(self.file.metadata()) {
            return Ok(false);
        }
        match append_to(&self.path) {
            Ok(file) => self.file = file,
            // A renamed file keeps its lines, but nobody can read a deleted one.
            Err(_) if self.file.metadata()?.nlink() > 0 => return Ok(false),
            Err(error) => return Err(error),
        }
        Ok(true)
    }
}

fn append_to(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.append(true).create(true).mode(0o600).open(path)
}

/// Whether `path` is a regular file whose last byte is no line feed.
fn ends_inside_line(path: &Path) -> io::Result<bool> {
    let (metadata, mut last) = (fs::metadata(path)?, *b"\n");
    if metadata.is_file() && metadata.len() > 0 {
        File::open(path)?.read_exact_at(&mut last, metadata.len() - 1)?;
    }
    Ok(last != *b"\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_does_not_continue_one_that_an_earlier_run_left_unfinished() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit");
        fs::write(&path, "torn").unwrap();
        for expected in ["torn\nline\n", "torn\nline\nline\n"] {
            AuditLog::open(&path).unwrap().write(b"line");
            assert_eq!(fs::read_to_string(&path).unwrap(), expected);
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_pipe_that_is_not_read_is_reported_without_a_further_line() {
        use std::os::fd::AsRawFd as _;
        let (_reader, writer) = io::pipe().unwrap();
        let path = format!("/proc/self/fd/{}", writer.as_raw_fd());
        let log = AuditLog::open(Path::new(&path)).unwrap();
        log.write(&vec![b'x'; 2 << 20]);
        let began = Instant::now();
        while !log.is_failing() {
            assert!(began.elapsed() < Duration::from_secs(60), "no failure");
            std::thread::sleep(BATCH_PAUSE);
        }
    }

    #[test]
    fn lines_wait_for_a_folder_that_was_deleted() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit");
        let log = AuditLog::open(&path).unwrap();
        fs::remove_dir_all(&folder).unwrap();
        log.write(b"line");
        let began = Instant::now();
        while !log.is_failing() {
            assert!(began.elapsed() < Duration::from_secs(60), "no failure");
            std::thread::sleep(BATCH_PAUSE);
        }
        fs::create_dir(&folder).unwrap();
        log.close();
        assert_eq!(fs::read_to_string(&path).unwrap(), "line\n");
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_full_disk_loses_what_the_queue_cannot_hold_and_the_next_file_says_how_much() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit");
        std::os::unix::fs::symlink("/dev/full", &path).unwrap();
        let log = AuditLog::open(&path).unwrap();
        (0..30).for_each(|_| log.write(&vec![b'x'; 1 << 20]));
        let lost_count = log.lost_total();
        assert!(lost_count >= 14, "{lost_count}");

        fs::remove_file(&path).unwrap();
        while !path.exists() {
            std::thread::sleep(BATCH_PAUSE);
        }
        log.close();
        let text = fs::read_to_string(&path).unwrap();
        let (gaps, lines): (Vec<_>, Vec<_>) = text.lines().partition(|it| it.starts_with('{'));
        let lost = |gap: &&str| {
            serde_json::from_str::<serde_json::Value>(gap).unwrap()["lost_lines"].as_u64()
        };
        assert_eq!(gaps.iter().filter_map(lost).sum::<u64>(), lost_count);
        assert_eq!(lines.len() as u64, 30 - lost_count);
        assert!(lines.iter().all(|line| line.len() == 1 << 20));
    }
}
