//! One simulated member: a runtime of its own with its own clock, on a disk that a
//! crash leaves as it was synced.
//!
//! Dropping the runtime drops every task where it stands: that is the crash. The
//! clock of a member runs only when [`SimulatedMember::run`] is called, so it can
//! be stopped, and go faster or slower than that of others.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::Mutex;
use quoin_raft::storage::{FaultyStorage, Loss, Storage};
use quoin_raft::{LogId, LogStore, Member, Node, Origin, Pump, StopReason};
use quoin_server::backend::{self, SimulatedDisk};
use quoin_server::bootstrap::{Enrolment, Ground, SimulatedMember as Running, StartError};
use quoin_server::config::ServerConfig;

use super::Plant;
use super::disk::{self, LyingStorage, Pace};
use super::hosts::Host;
use super::misdirected::misdirect;
use super::network::Network;
use super::oracle::{Eye, content};
use super::process;
use super::random::Random;
use super::record::Record;
use super::seat::{Applying, Seat};
use super::stepped::SteppedRuntime;
use super::surroundings::Surroundings;

/// Draws the time that an operation of a disk takes.
type Delay = Arc<dyn Fn() -> Duration + Send + Sync>;

/// A member and what is its own.
pub(super) struct SimulatedMember {
    pub(super) id: u64,
    /// Differs from `id`, which names the machine, only on a clone.
    pub(super) raft_id: u64,
    pub(super) around: Surroundings,
    /// The first membership; empty for one that joins.
    pub(super) founders: Vec<Member>,
    /// What it tells its peers that it was founded with.
    pub(super) origin: Origin,
    pub(super) storage: FaultyStorage,
    /// The state, on the same disk.
    pub(super) state: SimulatedDisk,
    pub(super) pace: Pace,
    random: Random,
    /// What its clock shows, microseconds.
    shows: u64,
    /// Milliseconds by which its wall clock is ahead of the true time, in a run with accidents.
    pub(super) wall_offset: i64,
    /// It starts with `--force-new-cluster`.
    pub(super) is_forced: bool,
    dies_at: Option<u64>,
    /// A read of its state has failed on its dying disk, which is a reason for a quarantine.
    has_misread: bool,
    /// Why it did not start.
    failed: Option<StopReason>,
    /// While it runs.
    process: Option<Process>,
    /// With `--manage-membership`.
    pub(super) seat: Option<Seat>,
    /// While it runs without an enrolment.
    applying: Option<Applying>,
    /// It has been told that it is no member any more.
    pub(super) is_removed: bool,
    /// The segment of its log from which a write has gone astray.
    pub(super) damaged: Option<PathBuf>,
    /// It has refused its damaged log, and stays down.
    pub(super) is_lost: bool,
    /// The highest index that its log has had durable.
    pub(super) durable_index: u64,
    /// An image of the disk from before, for a planted fault.
    old: Option<(FaultyStorage, SimulatedDisk)>,
}

/// What a crash ends.
struct Process {
    started: Arc<Mutex<Option<Result<Running, StopReason>>>>,
    running: Option<Arc<Running>>,
    log: LogStore,
    runtime: SteppedRuntime,
    /// The last entry of its log that was compared.
    compared: Option<LogId>,
    led: u64,
    /// The operator repairs it whenever it is in quarantine.
    is_cared_for: bool,
}

/// The operator, who answers each quarantine with `member repair`.
async fn care_for(id: u64, running: Arc<Running>, record: Record) {
    loop {
        tokio::time::sleep(Duration::from_millis(500)).await;
        if running.is_quarantined() && running.repair().await.is_ok() {
            record.note("repaired", &[id]);
        }
    }
}

/// How the cluster knows a member.
pub(super) fn identity(id: u64) -> Member {
    Member {
        id,
        name: format!("m{id}"),
        peer_urls: vec![format!("http://{}", Network::address(id))],
        is_learner: false,
    }
}

impl SimulatedMember {
    pub(super) fn new(
        id: u64,
        founders: Vec<Member>,
        around: Surroundings,
        mut random: Random,
    ) -> Self {
        let storage = FaultyStorage::new(random.number());
        let state = SimulatedDisk::new(around.engine, storage.clone());
        if around.plant == Some(Plant::AppliedAheadOfData) {
            state.lose_rows();
        }
        Self {
            id,
            around,
            founders,
            // Even ids do not know theirs, like members of older builds.
            origin: Origin {
                fingerprint: id % 2,
                source: "nothing".to_owned(),
            },
            storage,
            state,
            pace: Pace::default(),
            random,
            shows: 0,
            raft_id: id,
            wall_offset: 0,
            is_forced: false,
            dies_at: None,
            has_misread: false,
            failed: None,
            process: None,
            seat: None,
            applying: None,
            is_removed: false,
            damaged: None,
            is_lost: false,
            durable_index: 0,
            old: None,
        }
    }

    pub(super) fn is_up(&self) -> bool {
        self.process.is_some() || self.applying.is_some()
    }

    fn config(&self) -> Result<ServerConfig, String> {
        let flags = match (&self.seat, self.is_forced) {
            (seat, true) => {
                let host = seat.as_ref().map_or(self.id, |seat| seat.host);
                vec!["--force-new-cluster".to_owned(), format!("--name=m{host}")]
            }
            (Some(seat), false) => seat.flags(),
            (None, false) => vec![format!("--name=m{}", self.id)],
        };
        self.around.server_config(self.raft_id, flags)
    }

    /// A managed cluster may remove it although it has its disk.
    pub(super) fn expect_removal(&mut self) {
        self.seat.iter_mut().for_each(|it| it.is_leaving = true);
    }

    pub(super) fn take_decision(&mut self) -> Option<Enrolment> {
        self.applying.as_mut()?.decision.try_recv().ok()
    }

    /// The end of its log, while it runs.
    pub(super) fn last_index(&self) -> u64 {
        let last = self.process.as_ref().and_then(|it| it.log.last());
        last.map_or(0, |it| it.index)
    }

    /// The end of the durable part of its log, while it runs.
    pub(super) fn synced_index(&self) -> u64 {
        self.process
            .as_ref()
            .map_or(0, |it| it.log.durable().index())
    }

    /// Starts it on what its disk holds.
    pub(super) fn start(&mut self) {
        if self.is_up() {
            return;
        }
        let (id, record) = (self.id, self.around.record.clone());
        record.note("start", &[id]);
        self.shows = record.now() * 1000;
        if let Some(seat) = self.seat.as_ref().filter(|seat| seat.enrolment.is_none()) {
            let started = self
                .config()
                .and_then(|config| Applying::start(id, seat, &config, &self.around));
            self.applying = started.map_err(|error| record.violated(|| error)).ok();
            return;
        }
        let damaged = self.damaged.as_ref();
        let has_hole = damaged.is_some_and(|segment| self.storage.paths().contains(segment));
        match self.open() {
            Ok(_) if has_hole => {
                record.violated(|| format!("member {id} opens a log that lacks a write"));
            }
            Ok(process) => self.process = Some(process),
            Err(error) if self.is_damaged() => {
                record.note("lost", &[id]);
                record.tell(|| error);
                self.is_lost = true;
            }
            Err(error) => {
                record.violated(|| format!("member {id} does not open its own disk: {error}"));
            }
        }
    }

    fn open(&mut self) -> Result<Process, String> {
        let (id, around) = (self.id, self.around.clone());
        let runtime = SteppedRuntime::new().map_err(|error| error.to_string())?;
        let tasks = runtime.handle();
        let mut storage: Arc<dyn Storage> = Arc::new(self.storage.clone());
        if around.plant == Some(Plant::LyingDisk) {
            storage = Arc::new(LyingStorage {
                storage: self.storage.clone(),
                random: Arc::new(Mutex::new(self.random.fork())),
            });
        }
        let delay = self.delay();
        let mut config = self.raft_config(Arc::clone(&delay));
        let waiting = Arc::new(tokio::sync::Notify::new());
        let wake = Arc::clone(&waiting);
        let opened = LogStore::open_pumped(storage, &config, move || wake.notify_one());
        let (log, pump) = opened.map_err(|error| error.to_string())?;
        let (metrics, disk) = (Arc::clone(log.metrics()), Arc::clone(&delay));
        let install = around.install_duration();
        config.blocking = quoin_raft::Blocking::InPlace(Arc::new(move || {
            match metrics.snapshots_installing.value() {
                0 => disk(),
                _ => disk() + install,
            }
        }));
        let random = Arc::new(Mutex::new(self.random.fork()));
        let (pace, record) = (self.pace.clone(), around.record.clone());
        tasks.spawn(disk::work(id, pump.clone(), waiting, pace, random, record));
        let ground = self.ground(config, &log, pump, delay)?;
        let source = around.dialer.get().map(|dialer| dialer.source());
        let target = around.archive.map(|archive| archive.target.clone());
        let target = target.or_else(|| around.site?.target(id));
        let started = Arc::new(Mutex::new(None));
        let result = Arc::clone(&started);
        tasks.spawn(async move {
            let running = Running::start_following(ground, target, source).await;
            *result.lock() = Some(running.map_err(|error| why(&error)));
        });
        Ok(Process {
            started,
            running: None,
            log,
            runtime,
            compared: None,
            led: 0,
            is_cared_for: false,
        })
    }

    pub(super) fn raft_config(&self, delay: Delay) -> quoin_raft::Config {
        let mut config = self
            .around
            .raft_config(self.raft_id, self.founders.clone(), delay);
        config.origin = self.origin.clone();
        if let Some(enrolment) = self.seat.as_ref().and_then(|seat| seat.enrolment.clone()) {
            // The cluster keeps the fixed id by which the archive's checks know it.
            config.members = enrolment.founders;
            config.origin.fingerprint = enrolment.origin;
        }
        config
    }

    /// Also connects it to the network.
    pub(super) fn ground(
        &self,
        raft: quoin_raft::Config,
        log: &LogStore,
        pump: Pump,
        delay: Delay,
    ) -> Result<Ground, String> {
        let (id, around) = (self.id, &self.around);
        Ok(Ground {
            config: self.config()?,
            raft,
            log: log.clone(),
            transport: Arc::new(around.network.join(id)),
            backend: self.backend(log, pump, delay),
            limits: Box::new(around.limits()),
            metrics: Arc::clone(&around.metrics),
            observer: match &around.site {
                Some(site) => site.observer(id),
                None => Arc::new(Eye {
                    member: id,
                    oracle: around.oracle.clone(),
                    archive: around.archive.clone(),
                }),
            },
        })
    }

    /// How long the disk takes, each time anew.
    fn delay(&mut self) -> Delay {
        let (pace, record) = (self.pace.clone(), self.around.record.clone());
        let random = Mutex::new(self.random.fork());
        Arc::new(move || pace.draw(record.now(), &mut random.lock()))
    }

    fn backend(&self, log: &LogStore, pump: Pump, delay: Delay) -> backend::Ground {
        let durable = log.durable();
        let (id, record) = (self.id, self.around.record.clone());
        let hung = Arc::clone(&self.around.hung_data_disk);
        let delay = Arc::new(move || {
            let until = Some(*hung.lock())
                .filter(|it| it.0 == id)
                .map_or(0, |it| it.1);
            delay() + Duration::from_millis(until.saturating_sub(record.now()))
        });
        backend::Ground {
            disk: self.state.clone(),
            durable: Arc::new(move || durable.index()),
            urge_log: Arc::new(move || {
                let _begun = pump.begin();
                pump.finish()
            }),
            delay,
        }
    }

    /// Ends it where it stands, and leaves its disk as `loss` says.
    pub(super) fn crash(&mut self, loss: Loss, is_silent: bool) {
        if !self.is_up() {
            return;
        }
        let process = (self.process.take(), self.applying.take());
        let fields = [self.id, loss as u64, u64::from(is_silent)];
        self.around.record.note("crash", &fields);
        self.around.hosts.leave(self.id);
        self.around.network.leave(self.id, is_silent);
        let mut left = self.storage.after_crash(loss);
        (self.dies_at, self.failed) = (None, None);
        drop(process);
        let mut state = self.state.after_crash(left.clone());
        if self.around.plant == Some(Plant::OldDisk) {
            // The copy that is kept is a disk of its own.
            let kept = copy(&left);
            let kept_state = state.copy(kept.clone());
            if let Some((disk, old_state)) = self.old.replace((kept, kept_state)) {
                (left, state) = (disk, old_state);
            }
        }
        (self.storage, self.state) = (left, state);
    }

    /// Runs it for `time` of its own clock; false if it is down, or has slept through that.
    pub(super) fn run(&mut self, time: Duration, slack: Duration) -> bool {
        self.pass(time, |runtime| runtime.step(time, slack))
    }

    /// It goes on after it has stood still for `time`.
    pub(super) fn resume(&mut self, time: Duration) {
        self.pass(time, |runtime| {
            runtime.jump(time);
            true
        });
    }

    /// Has `run` let time pass, while the clocks of the process show that of this member.
    fn pass(&mut self, time: Duration, run: impl FnOnce(&mut SteppedRuntime) -> bool) -> bool {
        let running = self.process.as_mut().map(|it| &mut it.runtime);
        let Some(runtime) = running.or(self.applying.as_mut().map(|it| &mut it.runtime)) else {
            return false;
        };
        self.shows += u64::try_from(time.as_micros()).unwrap_or(0);
        process::set_now(self.shows);
        if self.around.site.is_some() {
            process::set_wall(self.around.record.now().cast_signed() + self.wall_offset);
        }
        let has_run = run(runtime);
        if let Some(process) = &self.process {
            self.durable_index = self.durable_index.max(process.log.durable().index());
        }
        process::set_now(self.around.record.now() * 1000);
        self.take_started();
        has_run
    }

    fn take_started(&mut self) {
        let Some(process) = &mut self.process else {
            return;
        };
        if process.running.is_some() {
            return;
        }
        match process.started.lock().take() {
            Some(Ok(running)) => {
                let running = Arc::new(running);
                self.around.hosts.arrive(Host {
                    id: self.id,
                    runtime: process.runtime.handle().clone(),
                    member: Arc::clone(&running),
                    told: Arc::default(),
                    is_retired: Arc::default(),
                });
                process.running = Some(running);
            }
            Some(Err(error)) => {
                self.around.record.note("unstarted", &[self.id]);
                self.failed = Some(error);
            }
            None => {}
        }
    }

    /// Makes its disk fail at an operation, the last one it ever does.
    pub(super) fn die_at(&mut self, operation: u64) {
        self.dies_at = Some(operation);
        self.storage.die_at(operation);
    }

    /// Has a write to its log land in another place.
    pub(super) fn misdirect(&mut self) {
        self.damaged = misdirect(&self.storage, &mut self.random);
        if self.is_damaged() {
            self.around.record.note("misdirect", &[self.id]);
        }
    }

    /// A write to its log has landed in another place.
    pub(super) fn is_damaged(&self) -> bool {
        self.damaged.is_some()
    }

    /// Its disk has failed as it was to.
    pub(super) fn has_dead_disk(&self) -> bool {
        let operations = self.storage.operations_count();
        self.dies_at.is_some_and(|at| operations > at)
    }

    /// Runs something beside it.
    pub(super) fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        if let Some(process) = &self.process {
            process.runtime.handle().spawn(future);
        }
    }

    /// Asks it to stop in order; its tasks need time for that.
    pub(super) fn shut_down(&self) {
        if let Some(running) = self.running() {
            let running = Arc::clone(running);
            self.spawn(async move { running.shutdown().await });
        }
    }

    /// What runs.
    pub(super) fn running(&self) -> Option<&Arc<Running>> {
        self.process.as_ref()?.running.as_ref()
    }

    /// The running node.
    pub(super) fn node(&self) -> Option<&Node> {
        Some(self.running()?.node())
    }

    /// The last entry that it has applied.
    pub(super) fn applied_index(&self) -> u64 {
        self.running().map_or(0, |running| running.position().0)
    }

    /// Why it has stopped by itself.
    pub(super) fn stopped(&self) -> Option<StopReason> {
        if let Some(reason) = &self.failed {
            return Some(reason.clone());
        }
        let running = self.running()?;
        if let Some(failure) = running.failure() {
            return Some(StopReason::Fatal(failure));
        }
        if running.node().status().running {
            return None;
        }
        running.node().stopped().now_or_never()
    }

    pub(super) fn is_leader(&self) -> bool {
        self.node()
            .is_some_and(|node| node.watch_leader().borrow().is_leader)
    }

    /// Shows the oracle what is new in its log and whether it leads.
    pub(super) fn look(&mut self) {
        let has_damage = (self.running()).is_some_and(|it| it.store().damage().is_some());
        self.has_misread |= has_damage && self.has_dead_disk();
        let (id, around) = (self.id, &self.around);
        let Some(process) = &mut self.process else {
            return;
        };
        let Some(running) = &process.running else {
            return;
        };
        let last = process.log.last();
        if last != process.compared {
            compare(id, around, running, &process.log);
            process.compared = last;
        }
        if running.is_quarantined() && !self.has_misread {
            around
                .record
                .violated(|| format!("member {id} holds its own state to be wrong"));
        } else if running.is_quarantined() && !std::mem::replace(&mut process.is_cared_for, true) {
            let caring = care_for(id, Arc::clone(running), around.record.clone());
            process.runtime.handle().spawn(caring);
        }
        let leadership = *running.node().watch_leader().borrow();
        if leadership.is_leader && leadership.term != process.led {
            process.led = leadership.term;
            around.record.note("lead", &[id, leadership.term]);
            around.oracle.leads(id, leadership.term, last);
        }
    }
}

/// Shows the oracle the entries of a log that may have changed since it was looked at:
/// those that are not applied.
fn compare(id: u64, around: &Surroundings, running: &Running, log: &LogStore) {
    let applied = running.store().applied();
    let (applied, term) = applied.map_or((0, 0), |at| (at.index, at.term));
    // The disk may fail this on purpose.
    let Ok(entries) = log.entries_from(applied + 1) else {
        return;
    };
    let entries: Vec<_> = entries
        .iter()
        .map(|(at, payload)| (*at, content(payload)))
        .collect();
    let first = entries.first();
    let follows = first.is_some_and(|(at, _)| at.index == applied + 1);
    let before = (follows && applied > 0).then_some(term);
    around.oracle.logged(id, before, &entries);
}

/// Why a start that failed ended.
fn why(error: &StartError) -> StopReason {
    match error {
        // It had been down when it was removed, and had its removal in its log.
        StartError::Removed => StopReason::Removed,
        error => StopReason::Fatal(format!("at the start: {error}")),
    }
}

/// The same disk once more.
pub(super) fn copy(disk: &FaultyStorage) -> FaultyStorage {
    let copy = FaultyStorage::new(0);
    for (path, content) in disk.files() {
        copy.overwrite(&path, &content);
    }
    copy
}
