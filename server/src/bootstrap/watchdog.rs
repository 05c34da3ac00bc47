//! A thread that notices when any other thread of the member stands still.
//!
//! It counts its own looks instead of time, so a pause of the whole process is no stall. The health
//! checks and `raft/leadership/progress` act on its figures. Simulated members do not run it.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::{io, thread::JoinHandle, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use quoin_base::config::ServerConfig;
use quoin_base::stalls::{Part, Stalls};
use quoin_base::telemetry::metrics::SourceKind;
use quoin_raft::Node;
use tokio::runtime::Handle;

use crate::service::Context;

const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// With a short election timeout, a busy machine alone can delay a thread for several of them.
const RAFT_STALL_MIN: Duration = Duration::from_secs(3);

/// Runs until the member's tasks stop.
pub(super) fn spawn(config: &ServerConfig, context: &Context) -> io::Result<()> {
    for part in Part::ALL {
        let stalls = context.stalls.clone();
        context.metrics.add_source(
            SourceKind::Gauge,
            "quoin_stall_seconds",
            "How long a part of the member has stood still; 0 while it advances or is idle.",
            &[("part", part.name())],
            move || stalls.of(part).as_secs_f64(),
        );
    }
    let mut watchdog = Watchdog {
        node: context.node.clone(),
        runtime: Handle::current(),
        stalls: context.stalls.clone(),
        backend_step: Box::new(context.backend.step_timer()),
        has_rpc_threads: config.rpc_threads_count > 0,
        raft_stall_max: RAFT_STALL_MIN.max(config.election_timeout * 2),
        pings: [None, None],
        workers: Vec::new(),
        applied_index: 0,
    };
    let (running, stopped) = mpsc::sync_channel::<()>(0);
    let watch = move || {
        while stopped.recv_timeout(LOOK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            watchdog.look();
        }
    };
    let thread = std::thread::Builder::new().name("quoin-watchdog".to_owned());
    let running = Running(Some((running, thread.spawn(watch)?)));
    context.tasks.spawn_until_stopped("watchdog", async move {
        let _running = running;
        std::future::pending().await
    });
    Ok(())
}

/// Ends the thread and waits for it. The thread holds the node, and with it the log's lock, which a
/// member that is started again in this process needs.
struct Running(Option<(mpsc::SyncSender<()>, JoinHandle<()>)>);

impl Drop for Running {
    fn drop(&mut self) {
        if let Some((running, thread)) = self.0.take() {
            drop(running);
            // The panic hook has reported a panic of the thread already.
            let _ = thread.join();
        }
    }
}

struct Watchdog {
    node: Node,
    runtime: Handle,
    stalls: Stalls,
    backend_step: Box<dyn Fn() -> Duration + Send>,
    /// Clients are served while the Raft thread stands still.
    has_rpc_threads: bool,
    /// After this, the other members have elected a leader without this one.
    raft_stall_max: Duration,
    /// To the RPC threads and to the Raft thread, while they are unanswered.
    pings: [Option<BoxFuture<'static, ()>>; 2],
    /// The counters of each RPC thread at the last look, and for how long it has been in one poll.
    workers: Vec<((u64, Duration), Duration)>,
    applied_index: u64,
}

impl Watchdog {
    fn look(&mut self) {
        for part in Part::ALL {
            let was_hung = self.stalls.is_hung(part);
            let counted = self.stalls.of(part) + LOOK_INTERVAL;
            let stall = self.stall_bound(part).min(counted);
            self.stalls.set(part, stall);
            match (was_hung, self.stalls.is_hung(part)) {
                (false, true) => tracing::error!(
                    part = part.name(),
                    ?stall,
                    "a part of this member hangs; check its disks, and restart it if this lasts"
                ),
                (true, false) => tracing::info!(part = part.name(), "that part advances again"),
                _ => {}
            }
        }
        // Nobody replaces a lone voter, so one long step of it is no reason to refuse clients.
        if self.has_rpc_threads
            && self.stalls.of(Part::Raft) >= self.raft_stall_max
            && (self.stalls.is_hung(Part::Raft) || self.node.voters().len() > 1)
        {
            self.node.forget_leader();
        }
    }

    /// The longest that `part` can have stood still.
    fn stall_bound(&mut self, part: Part) -> Duration {
        let unless = |has_moved| {
            if has_moved {
                Duration::ZERO
            } else {
                Duration::MAX
            }
        };
        let (node, runtime) = (self.node.clone(), &self.runtime);
        match part {
            Part::Rpc => {
                let ping = || runtime.spawn(async {}).map(drop).boxed();
                unless(is_answered(&mut self.pings[0], ping)).max(self.longest_poll())
            }
            Part::Raft => {
                let ping = || async move { node.takes_requests().await }.map(drop).boxed();
                unless(is_answered(&mut self.pings[1], ping))
            }
            Part::Apply => {
                let now = node.status();
                let before = std::mem::replace(&mut self.applied_index, now.applied_index);
                unless(now.applied_index > before || now.applied_index == now.committed_index)
            }
            Part::Log => node.log_busy_for(),
            Part::Backend => (self.backend_step)(),
        }
    }

    /// The other RPC threads answer the ping for one that hangs.
    fn longest_poll(&mut self) -> Duration {
        let metrics = self.runtime.metrics();
        let count = if self.has_rpc_threads {
            metrics.num_workers()
        } else {
            0
        };
        self.workers.resize(count, Default::default());
        for (worker, (before, stall)) in self.workers.iter_mut().enumerate() {
            // The count is odd while the thread sleeps. A busy one adds its time every few polls.
            let parks_count = metrics.worker_park_unpark_count(worker);
            let now = (parks_count, metrics.worker_total_busy_duration(worker));
            *stall = match std::mem::replace(before, now) == now && parks_count.is_multiple_of(2) {
                true => *stall + LOOK_INTERVAL,
                false => Duration::ZERO,
            };
        }
        self.workers.iter().map(|it| it.1).max().unwrap_or_default()
    }
}

/// Whether the last ping has its answer. If so, it sends the next one.
fn is_answered(
    ping: &mut Option<BoxFuture<'static, ()>>,
    next: impl FnOnce() -> BoxFuture<'static, ()>,
) -> bool {
    let is_done = |ping: &mut BoxFuture<'static, ()>| ping.now_or_never().is_some();
    let is_answered = ping.as_mut().is_none_or(is_done);
    if is_answered {
        *ping = Some(next());
        ping.take_if(is_done);
    }
    is_answered
}
