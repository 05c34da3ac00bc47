//! Measures how long this member's log, apply and server make requests wait, whatever its role.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::Instant;

use crate::conditions::OwnDelays;
use crate::core::Core;
use crate::protocol::types::shown;
use crate::state_machine::StateMachine;

/// Looks for which a delay counts as recent. Members make their checkpoints at different times, so
/// a disk that is idle now may be as slow as the leader's.
const RECENT_LOOKS: usize = 240;

pub(super) struct Meter {
    /// A commit index that apply has not reached, and when it was first seen.
    awaited: (u64, Instant),
    /// The same for an entry that this leader has not committed.
    uncommitted: Option<(u64, Instant)>,
    /// The delay at each recent look, the newest first.
    recent: VecDeque<Duration>,
    is_log_stalled: bool,
}

impl Meter {
    pub(super) fn new() -> Self {
        Self {
            awaited: (0, Instant::now()),
            uncommitted: None,
            recent: VecDeque::new(),
            is_log_stalled: false,
        }
    }

    /// Publishes the figures, and returns for how long requests have waited behind the commit.
    pub(super) fn measure<S: StateMachine>(&mut self, core: &Core<S>) -> Duration {
        self.measure_log(core);
        if core.shared.applied.load(Ordering::Acquire) >= self.awaited.0 {
            let committed = core.log_store.committed();
            self.awaited = (committed.map_or(0, |id| shown(&id).index), Instant::now());
        }
        let (lag, server) = (self.awaited.1.elapsed(), core.handler.delays());
        let present = lag.max(server.requests);
        self.recent.truncate(RECENT_LOOKS - 1);
        let background = server.background.max(core.log_store.reading_for());
        self.recent.push_front(present.max(background));
        let commit_wait = core.quorum_sync_time().max(self.measure_commit(core));
        let delays = OwnDelays {
            present,
            // A report of zero milliseconds is an older release's.
            commit_wait: commit_wait.max(Duration::from_millis(1)),
            recent_max: self.recent.iter().copied().max().unwrap_or_default(),
        };
        *core.shared.conditions.own.lock() = delays;
        present
    }

    /// The quorum's disks can all be idle, if it needs a follower that waits for a snapshot.
    fn measure_commit<S: StateMachine>(&mut self, core: &Core<S>) -> Duration {
        let committed = core.raft.data_metrics().borrow_watched().local_committed;
        let committed = committed.map_or(0, |id| shown(&id).index);
        let last = core.log_store.durable().index();
        self.uncommitted = match self.uncommitted {
            _ if core.leading().is_none() => None,
            Some((index, since)) if index > committed => Some((index, since)),
            _ => (last > committed).then(|| (last, Instant::now())),
        };
        self.uncommitted
            .map(|it| it.1.elapsed())
            .unwrap_or_default()
    }

    fn measure_log<S: StateMachine>(&mut self, core: &Core<S>) {
        let took = core.log_store.writing_for();
        let is_stalled = took >= core.config.election_timeout;
        match (
            std::mem::replace(&mut self.is_log_stalled, is_stalled),
            is_stalled,
        ) {
            (false, true) => {
                core.metrics().disk_stalls.add(1);
                tracing::warn!(
                    wal_dir = %core.config.wal.directory.display(),
                    ?took,
                    is_leader = core.is_leader(),
                    "the disk of the log does not answer; a leader that can be spared hands over"
                );
            }
            (true, false) => tracing::info!("the disk of the log answers again"),
            _ => {}
        }
        let delay = core.round_trip() + core.log_store.sync_time_min();
        core.shared.conditions.set_delay(delay);
    }
}
