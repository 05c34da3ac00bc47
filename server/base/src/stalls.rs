//! For how long each part of a member has stood still. `bootstrap/watchdog` measures it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A thread, or work that moves between threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The threads that serve clients.
    Rpc,
    /// The thread that runs consensus.
    Raft,
    /// The application of committed entries.
    Apply,
    /// The thread that writes the log, and any that reads it from the disk.
    Log,
    /// The thread that writes the state, and any that reads it from the disk.
    Backend,
}

impl Part {
    /// Every part.
    pub const ALL: [Self; 5] = [Self::Rpc, Self::Raft, Self::Apply, Self::Log, Self::Backend];

    /// Its label in metrics.
    pub fn name(self) -> &'static str {
        ["rpc", "raft", "apply", "log", "backend"][self as usize]
    }

    /// Longer than any step that the part makes when it is only slow.
    pub fn stall_max(self) -> Duration {
        Duration::from_secs(match self {
            Self::Rpc | Self::Raft => 10,
            Self::Apply | Self::Log | Self::Backend => 30,
        })
    }
}

/// Clones share the figures.
#[derive(Clone, Debug, Default)]
pub struct Stalls(Arc<[AtomicU64; Part::ALL.len()]>);

impl Stalls {
    /// Publishes a measurement.
    pub fn set(&self, part: Part, time: Duration) {
        let millis = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        self.0[part as usize].store(millis, Ordering::Relaxed);
    }

    /// Zero while the part advances or is idle.
    pub fn of(&self, part: Part) -> Duration {
        Duration::from_millis(self.0[part as usize].load(Ordering::Relaxed))
    }

    /// Whether the part is more than slow.
    pub fn is_hung(&self, part: Part) -> bool {
        self.of(part) >= part.stall_max()
    }

    /// # Errors
    /// The text names the first of `parts` that hangs.
    pub fn check(&self, parts: &[Part]) -> Result<(), String> {
        let hung = parts.iter().find(|part| self.is_hung(**part));
        hung.map_or(Ok(()), |part| {
            let (name, seconds) = (part.name(), self.of(*part).as_secs());
            Err(format!(
                "this member hangs: {name} has stood still for {seconds} s"
            ))
        })
    }
}
