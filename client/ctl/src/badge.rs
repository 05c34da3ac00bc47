//! A mark that all descendants of a command inherit, by which its orphans are recognised.
//!
//! A variable would not do: `env -i` and `sudo` drop it, a new process title overwrites it, and
//! that of another user cannot be read. The mark is the soft `RLIMIT_LOCKS`, which Linux has not
//! enforced since 2.4.25, and which `/proc/PID/limits` shows to every user.

use std::hash::{BuildHasher as _, RandomState};
use std::{fmt, fs};

use rustix::process::Pid;

/// A limit that no administrator would set.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Badge(u64);

impl Badge {
    pub(crate) fn random() -> Self {
        Self(1 << 62 | RandomState::new().hash_one(()) >> 2)
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        text.parse().ok().map(Self)
    }

    /// Runs `spawn`, and says whether its processes have the badge. A hard limit prevents that.
    #[cfg(target_os = "linux")]
    pub(crate) fn bequeath<T>(self, spawn: impl FnOnce() -> T) -> (T, bool) {
        use rustix::process::{Resource, Rlimit, getpid, getrlimit, setrlimit};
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
        let limits = fs::read_to_string(format!("/proc/{}/limits", pid.as_raw_pid()));
        let soft_limit = |text: &str| {
            let row = text.split_once("Max file locks")?.1;
            Self::parse(row.split_whitespace().next()?)
        };
        limits.is_ok_and(|text| soft_limit(&text) == Some(self))
    }
}

impl fmt::Display for Badge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
