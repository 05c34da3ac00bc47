//! A mark that all descendants of a command inherit, by which its orphans are recognised.
//!
//! A variable would not do: `env -i` and `sudo` drop it, a new process title overwrites it, and
//! that of another user cannot be read. The mark is the soft `RLIMIT_LOCKS`, which Linux has not
//! enforced since 2.4.25, and which `/proc/PID/limits` shows to every user.

use std::hash::{BuildHasher as _, RandomState};
use std::{fmt, fs};

use rustix::process::{Pid, getpid};

/// A limit that no administrator would set.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Badge(u64);

/// Set in every badge.
const MARK: u64 = 1 << 62;
/// These bits are 0, except in a nested lock, where they hold its process id.
const NESTED: u64 = (1 << 22) - 1;

impl Badge {
    /// The badge of a nested lock counts as that of the outermost one too.
    pub(crate) fn new() -> Self {
        match soft_limit(getpid()).filter(|it| it >> 62 == 1) {
            Some(outer) => Self(outer & !NESTED | u64::from(std::process::id()) & NESTED),
            None => Self((MARK | RandomState::new().hash_one(()) >> 2) & !NESTED),
        }
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        text.parse().ok().map(Self)
    }

    /// Runs `spawn`, and says whether its processes have the badge. A hard limit prevents that.
    #[cfg(target_os = "linux")]
    pub(crate) fn bequeath<T>(self, spawn: impl FnOnce() -> T) -> (T, bool) {
        use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
        let (before, current) = (getrlimit(Resource::Locks), Some(self.0));
        let is_set = setrlimit(Resource::Locks, Rlimit { current, ..before }).is_ok();
        let (is_visible, spawned) = (is_set && self.is_on(getpid()), spawn());
        // After a failure this process keeps the badge, and nothing looks for it here.
        let _ = setrlimit(Resource::Locks, before);
        (spawned, is_visible)
    }

    #[cfg(not(target_os = "linux"))]
    pub(crate) fn bequeath<T>(self, spawn: impl FnOnce() -> T) -> (T, bool) {
        (spawn(), false)
    }

    pub(crate) fn is_on(self, pid: Pid) -> bool {
        soft_limit(pid).is_some_and(|it| it == self.0 || it & !NESTED == self.0)
    }
}

fn soft_limit(pid: Pid) -> Option<u64> {
    let limits = fs::read_to_string(format!("/proc/{}/limits", pid.as_raw_pid())).ok()?;
    let row = limits.split_once("Max file locks")?.1;
    row.split_whitespace().next()?.parse().ok()
}

impl fmt::Display for Badge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
