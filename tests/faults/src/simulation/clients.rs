//! Clients of a simulated cluster: what they share, and their clock.
//!
//! Their calls enter any member through its method table. What they
//! ask is in `asking` (keys), `leases`, `watching`, `tenants` and `reverts`; what they
//! were told is judged at the end of the run (`judge`), and some of it at once (`oracle`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::Instant;

use super::Plant;
use super::asking::Asker;
use super::hosts::Hosts;
use super::leases::{Holder, LeaseRun};
use super::oracle::Oracle;
use super::random::Random;
use super::record::Record;
use super::reverts::Reverter;
use super::stepped::SteppedRuntime;
use super::tenants::Tenants;
use super::watching::{Watched, Watcher};
use crate::checker::operation::{Key, Operation};

/// All clients, on a runtime of their own.
pub(super) struct Clients {
    runtime: SteppedRuntime,
    /// Those who read, write or hold leases. They note an operation when it is over.
    askers: Vec<JoinHandle<()>>,
    pub(super) shared: Arc<Shared>,
}

/// What clients share.
pub(super) struct Shared {
    pub(super) record: Record,
    pub(super) oracle: Oracle,
    pub(super) hosts: Hosts,
    pub(super) plant: Option<Plant>,
    /// Keys that are read and written: 0 to this, less one.
    pub(super) keys_count: Key,
    started: Instant,
    is_ended: AtomicBool,
    next_number: AtomicU64,
    /// Watches are over once they were told of this revision; 0 while it is open.
    pub(super) watch_to: AtomicI64,
    pub(super) history: Mutex<Vec<Operation>>,
    pub(super) leases: Mutex<Vec<LeaseRun>>,
    pub(super) watched: Mutex<Vec<Watched>>,
    /// Keys that only callers without permission have tried to write.
    pub(super) forbidden_keys: Mutex<Vec<bytes::Bytes>>,
    /// Watches that are not over.
    pub(super) watching: AtomicU64,
    pub(super) writes_count: AtomicU64,
    pub(super) reads_count: AtomicU64,
}

/// The workloads that only some runs have.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Workloads {
    pub(super) has_tenants: bool,
    pub(super) has_reverts: bool,
}

impl Workloads {
    pub(super) fn of(seed: u64) -> Self {
        Self {
            has_tenants: seed % AUTHENTICATED_SEEDS == 1,
            has_reverts: seed % REVERTING_SEEDS == 1,
        }
    }
}

impl Shared {
    /// Nanoseconds on the clients' clock.
    pub(super) fn now(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// A number that nobody else gets: a value, or the id of a lease.
    pub(super) fn new_number(&self) -> u64 {
        self.next_number.fetch_add(1, Ordering::Relaxed)
    }

    /// Nobody begins anything any more.
    pub(super) fn is_ended(&self) -> bool {
        self.is_ended.load(Ordering::Relaxed)
    }

    /// Waits for at most so many milliseconds.
    pub(super) async fn pause(random: &mut Random, milliseconds_max: u64) {
        let time = Duration::from_millis(random.between(1, milliseconds_max));
        tokio::time::sleep(time).await;
    }
}

impl Clients {
    pub(super) fn start(
        record: Record,
        oracle: Oracle,
        hosts: Hosts,
        plant: Option<Plant>,
        workloads: Workloads,
        mut random: Random,
    ) -> std::io::Result<Self> {
        let runtime = SteppedRuntime::new()?;
        let tasks = runtime.handle();
        let shared = Arc::new(Shared {
            record,
            oracle,
            hosts,
            plant,
            keys_count: Key::try_from(random.between(1, 24)).unwrap_or(1),
            started: runtime.clock(),
            is_ended: AtomicBool::new(false),
            next_number: AtomicU64::new(1),
            watch_to: AtomicI64::new(0),
            history: Mutex::default(),
            leases: Mutex::default(),
            watched: Mutex::default(),
            forbidden_keys: Mutex::default(),
            watching: AtomicU64::new(0),
            writes_count: AtomicU64::new(0),
            reads_count: AtomicU64::new(0),
        });
        let pause_max = random.between(20, 600);
        let weight_max = random.pick(&[1, 200, 3000]).unwrap_or(1);
        let mut askers = Vec::new();
        for client in 0..random.between(2, 5) {
            let client = u32::try_from(client).unwrap_or(0);
            let shared = Arc::clone(&shared);
            let asker = Asker::new(client, shared, random.fork(), pause_max, weight_max);
            askers.push(tasks.spawn(asker.run()));
        }
        for _ in 0..random.between(1, 3) {
            askers.push(tasks.spawn(Holder::new(Arc::clone(&shared), random.fork()).run()));
        }
        for _ in 0..random.between(1, 3) {
            shared.watching.fetch_add(1, Ordering::Relaxed);
            tasks.spawn(Watcher::new(Arc::clone(&shared), random.fork()).run());
        }
        if workloads.has_tenants {
            askers.push(tasks.spawn(Tenants::new(Arc::clone(&shared), random.fork()).run()));
        }
        if workloads.has_reverts {
            let (shared, random) = (Arc::clone(&shared), random.fork());
            askers.push(tasks.spawn(Reverter { shared, random }.run()));
        }
        Ok(Self {
            runtime,
            askers,
            shared,
        })
    }

    /// Adds a client that the end of the run waits for.
    pub(super) fn spawn(
        &mut self,
        client: impl Future<Output = ()> + Send + 'static,
    ) -> AbortHandle {
        let task = self.runtime.handle().spawn(client);
        let handle = task.abort_handle();
        self.askers.push(task);
        handle
    }

    /// Lets time pass for the clients.
    pub(super) fn run(&mut self, time: Duration, slack: Duration) {
        self.runtime.step(time, slack);
    }

    /// No new operations from now on.
    pub(super) fn end(&self) {
        self.shared.is_ended.store(true, Ordering::Relaxed);
    }

    /// Answered writes and reads.
    pub(super) fn counts(&self) -> (u64, u64) {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        (
            count(&self.shared.writes_count),
            count(&self.shared.reads_count),
        )
    }

    /// Whether all but the watchers have ended, so that the history is whole.
    pub(super) fn have_asked(&self) -> bool {
        self.askers.iter().all(JoinHandle::is_finished)
    }

    /// Whether all watches were told everything up to `revision`.
    pub(super) fn have_watched(&self, revision: i64) -> bool {
        self.shared.watch_to.store(revision, Ordering::Relaxed);
        self.shared.watching.load(Ordering::Relaxed) == 0
    }
}

/// One seed in so many enables authentication and changes permissions (`tenants`).
const AUTHENTICATED_SEEDS: u64 = 3;
/// One seed in so many reads the past and reverts (`reverts`).
const REVERTING_SEEDS: u64 = 2;
