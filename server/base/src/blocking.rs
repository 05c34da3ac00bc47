//! Where work that may wait for a disk is done: on the threads that the runtime has
//! for that.
//!
//! In a process that simulates members there are no such threads: one thread runs
//! everything, in an order that can be repeated. That is said once, for the process.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quoin_raft::Blocking;
use tokio::task::JoinHandle;

static SIMULATED: OnceLock<Blocking> = OnceLock::new();

/// From now on work that may block is done by the runtime's own thread, after a
/// moment. For simulations.
#[doc(hidden)]
pub fn simulate() {
    SIMULATED.get_or_init(|| Blocking::InPlace(Arc::new(|| MOMENT)));
}

/// Does the work beside the tasks of the current runtime.
pub fn spawn<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    SIMULATED.get().unwrap_or(&Blocking::Threads).spawn(work)
}

/// Runs CPU-heavy work on a new thread that gets about a tenth of a contended processor.
/// Returns `None` if the thread cannot be started.
pub async fn run_at_low_priority<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    if SIMULATED.get().is_some() {
        return spawn(work).await.ok();
    }
    let (sender, result) = tokio::sync::oneshot::channel();
    // Not a pooled thread: an unprivileged thread cannot regain its priority.
    let thread = std::thread::Builder::new().name(name.to_owned());
    let started = thread.spawn(move || {
        // Only Linux keeps a nice value per thread.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::nice(10);
        let _ = sender.send(work());
    });
    started.ok()?;
    result.await.ok()
}

/// Time enough for others to get between.
const MOMENT: Duration = Duration::from_millis(1);
