//! Lists the machine's processes from `/proc`. Without one, the list is empty.

use std::collections::HashSet;
use std::fs;

use rustix::process::{Pid, getpid};

const LISTINGS_MAX: usize = 64;

#[derive(Clone, Copy)]
pub(crate) struct Process {
    pub(crate) pid: Pid,
    pub(crate) parent: Pid,
    /// In clock ticks since the boot. It tells the processes apart that have had one id.
    pub(crate) started: u64,
    pub(crate) has_ended: bool,
}

/// A process that ends during a listing may have forked after it. So the listing is repeated until
/// all its new processes were found running.
pub(crate) fn list() -> Vec<Process> {
    let (mut seen, mut found) = (HashSet::new(), Vec::new());
    for _ in 0..LISTINGS_MAX {
        let new = Vec::from_iter(ids().filter(|it| seen.insert(*it)));
        let read = Vec::from_iter(new.into_iter().map(Process::read));
        found.extend(read.iter().flatten());
        if read.iter().all(|it| it.is_some_and(|it| !it.has_ended)) {
            break;
        }
    }
    found
}

pub(crate) fn ids() -> impl Iterator<Item = Pid> {
    // A `/proc` of another PID namespace would name other processes.
    let own = fs::read_link("/proc/self")
        .ok()
        .and_then(|it| parse_id(it.to_str()?));
    let entries = fs::read_dir("/proc").ok().filter(|_| own == Some(getpid()));
    let entries = entries.into_iter().flatten().flatten();
    entries.filter_map(|entry| parse_id(entry.file_name().to_str()?))
}

fn parse_id(text: &str) -> Option<Pid> {
    Pid::from_raw(text.parse().ok()?)
}

impl Process {
    fn read(pid: Pid) -> Option<Self> {
        let stat = fs::read(format!("/proc/{}/stat", pid.as_raw_pid())).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        let mut fields = stat.rsplit_once(") ")?.1.split(' ');
        let (state, parent, threads_count) = (fields.next()?, fields.next()?, fields.nth(15)?);
        Some(Self {
            pid,
            parent: parse_id(parent)?,
            started: fields.nth(1)?.parse().ok()?,
            // A process whose main thread has ended shows as a zombie while other threads work.
            has_ended: state == "Z" && threads_count == "1",
        })
    }
}
