//! Stops a command together with the processes that it has started.
//!
//! A process group of its own would take the command off the terminal, and out of reach of Ctrl-C.
//! So its descendants are read from `/proc`. Other systems than Linux stop the command alone.

use std::fs;
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid, kill_process};
use tokio::process::Child;
use tokio::time::{Instant, sleep};

/// Between SIGTERM and SIGKILL. It is short, because another holder may be running already.
const GRACE: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns whether all have ended. One of another user may not take the signals.
pub(crate) async fn stop(child: &mut Child) -> bool {
    // The children of a shell that has ended would otherwise pass to init, and out of sight.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_child_subreaper(Some(getpid()));
    let (began, mut signal, family) = (Instant::now(), Some(Signal::TERM), Family::of(child));
    while began.elapsed() < GRACE * 2 {
        let _ = child.try_wait();
        let running = family.running(child);
        if running.is_empty() {
            return true;
        }
        if let Some(signal) = signal {
            for pid in running {
                // The next look finds a process that has not taken the signal.
                let _ = kill_process(pid, signal);
            }
        }
        sleep(POLL_INTERVAL).await;
        signal = (began.elapsed() >= GRACE).then_some(Signal::KILL);
    }
    false
}

/// Tells the command's processes from children that this process had before its `exec`.
struct Family {
    strangers: Vec<Pid>,
}

impl Family {
    fn of(child: &Child) -> Self {
        let own =
            processes().filter(|(pid, parent)| *parent == getpid() && Some(*pid) != id(child));
        Self {
            strangers: own.map(|(pid, _)| pid).collect(),
        }
    }

    /// Parents come first, so that a shell does not go on to its next command.
    fn running(&self, child: &Child) -> Vec<Pid> {
        let mut rest = Vec::from_iter(processes());
        rest.retain(|(pid, _)| Some(*pid) != id(child) && !self.strangers.contains(pid));
        let mut found = Vec::from_iter(id(child));
        while let Some(at) = rest
            .iter()
            .position(|(_, parent)| *parent == getpid() || found.contains(parent))
        {
            found.push(rest.swap_remove(at).0);
        }
        found
    }
}

/// `None` once the child was reaped.
fn id(child: &Child) -> Option<Pid> {
    Pid::from_raw(child.id()?.cast_signed())
}

/// Each process that is no zombie, with its parent.
fn processes() -> impl Iterator<Item = (Pid, Pid)> {
    let parse = |text: &str| Pid::from_raw(text.parse().ok()?);
    // A `/proc` of another PID namespace would name other processes.
    let own = fs::read_link("/proc/self")
        .ok()
        .and_then(|it| parse(it.to_str()?));
    let entries = fs::read_dir("/proc").ok().filter(|_| own == Some(getpid()));
    entries
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(move |entry| {
            let pid = parse(entry.file_name().to_str()?)?;
            let stat = fs::read(entry.path().join("stat")).ok()?;
            let stat = String::from_utf8_lossy(&stat);
            let mut fields = stat.rsplit_once(") ")?.1.split(' ');
            fields.next().filter(|state| *state != "Z")?;
            Some((pid, parse(fields.next()?)?))
        })
}
