//! The thread that runs checkpoints, and the orders it takes.
//!
//! It sleeps until something was committed, then checkpoints after the interval,
//! or at once when enough bytes wait, somebody asks, or a snapshot is installed.
//! The first failure is the last thing it does: it is recorded, everybody who
//! waits is told, and the thread ends. It runs below normal priority, so that
//! apply and the log come first on a busy machine.
//!
//! What it does is a future, because in a simulation it is no thread (see `pump`).
//! On the thread every wait is a sleep, so nothing is ever pending.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use futures_util::FutureExt;
use tokio::sync::oneshot;

use super::checkpointer::{Checkpointer, SPACE_RESERVE_BYTES};
use super::collect::{CANDIDATE_PERCENT, Effort, LITTERED_PERCENT, TIGHT_PERCENT};
use super::defragment::Waiter as DefragmentWaiter;
use super::install::Staged;
use super::shared::Shared;
use crate::backend::error::Error;
use crate::backend::format::position::Recovered;

/// What the thread is asked to do.
#[derive(Debug, Default)]
pub(crate) struct Orders {
    checkpoints: Vec<oneshot::Sender<Result<Recovered, Error>>>,
    defragments: Vec<DefragmentWaiter>,
    read_backs: Vec<DefragmentWaiter>,
    install: Option<(Box<Staged>, InstallWaiter)>,
    stop: Option<Stop>,
    /// A new pass of the scrub is to begin now.
    is_scrub_asked: bool,
    /// Something has changed since the thread last went to sleep.
    pub(super) is_signalled: bool,
    /// Set when the thread has ended: nothing is served any more.
    ended: Option<Error>,
}

/// Who blocks until an installation is done.
type InstallWaiter = std::sync::mpsc::SyncSender<Result<Recovered, Error>>;

/// How the thread ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stop {
    /// As at a crash: what is not checkpointed stays so.
    AsIs,
    /// After a last checkpoint.
    AfterCheckpoint,
}

enum Task {
    /// Nothing yet: sleep until there is an order, or until then.
    Wait(Option<Instant>),
    Checkpoint(Vec<oneshot::Sender<Result<Recovered, Error>>>),
    Defragment(Vec<DefragmentWaiter>),
    ReadBack(Vec<DefragmentWaiter>),
    Install(Box<Staged>, InstallWaiter),
    /// Checkpoint if there is garbage to collect.
    Look,
    /// A step of giving space back.
    Recycle,
    /// The pause before another move is over.
    EndPause,
    /// A step of the scrub.
    Scrub,
    HastenScrub,
    /// A step of the pass that ends a defragmentation.
    Verify,
    Stop(Stop),
}

impl Orders {
    /// Why the thread has ended, if it has.
    pub(super) fn ended(&self) -> Option<Error> {
        self.ended.clone()
    }

    /// Whether an installation waits to be begun.
    #[cfg(test)]
    pub(crate) fn is_installing(&self) -> bool {
        self.install.is_some()
    }

    /// Whether the thread is to end.
    #[cfg(test)]
    pub(crate) fn is_stopping(&self) -> bool {
        self.stop.is_some()
    }
}

impl Shared {
    /// Asks for a checkpoint.
    pub(crate) fn order_checkpoint(&self) -> oneshot::Receiver<Result<Recovered, Error>> {
        let (sender, receiver) = oneshot::channel();
        let mut orders = self.orders.lock();
        match &orders.ended {
            Some(error) => drop(sender.send(Err(error.clone()))),
            None => orders.checkpoints.push(sender),
        }
        self.signal(&mut orders);
        receiver
    }

    /// Asks for a full pass of space collection.
    pub(crate) fn order_defragment(&self) -> oneshot::Receiver<Result<(), Error>> {
        self.order(|orders| &mut orders.defragments)
    }

    /// Asks for the whole state to be read back from the disk, at full speed.
    pub(crate) fn order_read_back(&self) -> oneshot::Receiver<Result<(), Error>> {
        self.order(|orders| &mut orders.read_backs)
    }

    fn order(
        &self,
        waiters: fn(&mut Orders) -> &mut Vec<DefragmentWaiter>,
    ) -> oneshot::Receiver<Result<(), Error>> {
        let (sender, receiver) = oneshot::channel();
        let mut orders = self.orders.lock();
        match &orders.ended {
            Some(error) => drop(sender.send(Err(error.clone()))),
            None => waiters(&mut orders).push(sender),
        }
        self.signal(&mut orders);
        receiver
    }

    /// Switches to a received state; waits until it is done.
    ///
    /// # Errors
    ///
    /// The switch failed; the old or the new state is current on disk.
    pub(crate) fn order_install(&self, staged: Box<Staged>) -> Result<Recovered, Error> {
        let (sender, receiver) = std::sync::mpsc::sync_channel(1);
        {
            let mut orders = self.orders.lock();
            if let Some(error) = &orders.ended {
                return Err(error.clone());
            }
            orders.install = Some((staged, sender));
            self.signal(&mut orders);
        }
        if let Some(pump) = &self.pump {
            return pump.urge_until(|| receiver.try_recv().ok());
        }
        receiver.recv().unwrap_or(Err(Error::Closed))
    }

    /// Asks for a pass of the scrub, unless that is off.
    pub(crate) fn order_scrub(&self) {
        let mut orders = self.orders.lock();
        orders.is_scrub_asked = true;
        self.signal(&mut orders);
    }

    /// Asks the thread to end.
    pub(crate) fn order_stop(&self, stop: Stop) {
        let mut orders = self.orders.lock();
        orders.stop.get_or_insert(stop);
        self.signal(&mut orders);
    }

    /// Wakes the thread when a commit gives it a reason to.
    pub(crate) fn note_commit(&self) {
        let was_dirty = self.is_dirty.swap(true, Ordering::SeqCst);
        if !was_dirty || self.is_checkpoint_due() {
            self.signal(&mut self.orders.lock());
        }
    }

    /// Wakes the thread when there may be space to give back.
    pub(crate) fn note_garbage(&self) {
        if !self.has_garbage.swap(true, Ordering::SeqCst) {
            self.signal(&mut self.orders.lock());
        }
    }

    pub(super) fn is_checkpoint_due(&self) -> bool {
        self.unwritten_bytes.load(Ordering::Acquire) >= self.checkpoint_due_bytes()
    }

    /// Records in memory that start a checkpoint: few, to save memory, but several times
    /// what a checkpoint may write besides them. That is all pages of the small tables,
    /// and the engine's allocator state, which grows with the files.
    pub(crate) fn checkpoint_due_bytes(&self) -> usize {
        let worthwhile = 4 * self.space.pages_bytes() + self.space.disk_bytes() / 256;
        let worthwhile = usize::try_from(worthwhile).unwrap_or(usize::MAX);
        let config = &self.config;
        // The other half of the hot limit takes the writes during the checkpoint.
        let most = config.checkpoint_bytes.min(config.hot_bytes_max / 2);
        worthwhile.max(config.checkpoint_bytes_min).min(most).max(1)
    }

    /// Records the failure that ends the thread and tells everybody.
    fn end(&self, error: Error) {
        let mut orders = self.orders.lock();
        for waiter in orders.checkpoints.drain(..) {
            let _ = waiter.send(Err(error.clone()));
        }
        let read_backs = std::mem::take(&mut orders.read_backs);
        for waiter in orders.defragments.drain(..).chain(read_backs) {
            let _ = waiter.send(Err(error.clone()));
        }
        if let Some((_, waiter)) = orders.install.take() {
            let _ = waiter.send(Err(error.clone()));
        }
        orders.ended = Some(error);
        drop(orders);
        self.below_hot_limit.notify_waiters();
    }
}

impl Checkpointer {
    /// Serves orders on this thread until it is stopped or fails.
    pub(crate) fn run_on_thread(self) {
        // Best effort. Only Linux keeps a nice value per thread.
        if cfg!(target_os = "linux") {
            let _ = rustix::process::nice(NICE_INCREMENT);
        }
        let shared = Arc::clone(&self.shared);
        let ended = self.run().now_or_never();
        debug_assert!(ended.is_some(), "without a pump every wait is a sleep");
        if ended.is_none() {
            // Nobody may wait for a thread that is gone.
            shared.failure.send_replace(Some(Error::Closed));
            shared.end(Error::Closed);
        }
    }

    /// Serves orders until it is stopped or fails.
    pub(crate) async fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        let error = match self.serve().await {
            Ok(()) => Error::Closed,
            Err(error) => {
                tracing::error!(
                    error = &error as &dyn std::error::Error,
                    "checkpoint failed"
                );
                shared.failure.send_replace(Some(error.clone()));
                error
            }
        };
        self.end_defragmentation(&Err(error.clone()));
        shared.end(error);
    }

    async fn serve(&mut self) -> Result<(), Error> {
        let mut last = Instant::now();
        let mut looked = last;
        let directory = self.shared.state.root().to_owned();
        let explained = |error: Error| error.explained(&directory);
        loop {
            let task = self.next_task(last, looked);
            *self.shared.step_began.lock() = (!matches!(task, Task::Wait(_))).then(Instant::now);
            let task = match task {
                Task::Look if self.finds_garbage().map_err(explained)? => {
                    Task::Checkpoint(Vec::new())
                }
                task => task,
            };
            if !matches!(
                task,
                Task::Wait(_) | Task::Look | Task::Scrub | Task::Verify
            ) {
                self.scrub.reader = None;
            }
            match task {
                Task::Wait(until) => {
                    self.shared.wait_for_order(until).await;
                    continue;
                }
                Task::Look => {
                    looked = Instant::now();
                    continue;
                }
                Task::Checkpoint(waiters) => {
                    last = Instant::now();
                    looked = last;
                    if waiters.is_empty() && self.may_wait_for_room().map_err(explained)? {
                        continue;
                    }
                    let result = if self.is_collecting() {
                        self.collect_step().await
                    } else {
                        self.checkpoint_if_needed().await
                    };
                    let result = result.map_err(explained);
                    for waiter in waiters {
                        let _ = waiter.send(result.clone());
                    }
                    result?;
                    // Under heavy writes the next checkpoint is always due first.
                    if self.is_verifying() {
                        self.verify_step().map_err(explained)?;
                    }
                }
                Task::Defragment(waiters) => {
                    self.begin_defragmentation(waiters).map_err(explained)?;
                    continue;
                }
                Task::ReadBack(waiters) => self.begin_read_back(waiters),
                Task::Install(staged, waiter) => {
                    let result = self.install(*staged).map_err(explained);
                    let _ = waiter.send(result.clone());
                    result?;
                    self.note_installed();
                }
                Task::Recycle => {
                    let step = self.recycle_step().await;
                    step.and_then(|step| self.note_moved(step))
                        .map_err(explained)?;
                    continue;
                }
                Task::HastenScrub => {
                    self.scrub.hasten();
                    continue;
                }
                Task::Scrub => {
                    self.scrub_step().map_err(explained)?;
                    continue;
                }
                Task::Verify => {
                    self.verify_step().map_err(explained)?;
                    continue;
                }
                Task::EndPause => self.recycle_not_before = None,
                Task::Stop(Stop::AsIs) => return self.abandon_recycling().map_err(explained),
                Task::Stop(Stop::AfterCheckpoint) => {
                    // The state first: what else fails, it is safe.
                    let checkpointed = self.checkpoint_if_needed().await;
                    return checkpointed
                        .and_then(|_| self.abandon_recycling())
                        .map_err(explained);
                }
            }
            self.recycle_if_wasteful().map_err(explained)?;
        }
    }

    /// What to do now; `last` was the last checkpoint, and garbage was last
    /// `looked` for then.
    fn next_task(&self, last: Instant, looked: Instant) -> Task {
        let shared = &self.shared;
        let step = self.next_step();
        let owes_step = self.owes_step();
        let is_defragmenting = self.defragmentation.is_some();
        let is_collecting = self.is_collecting();
        let mut orders = shared.orders.lock();
        if let Some((staged, waiter)) = orders.install.take() {
            return Task::Install(staged, waiter);
        }
        if let Some(stop) = orders.stop {
            return Task::Stop(stop);
        }
        if !orders.defragments.is_empty() && !is_defragmenting {
            return Task::Defragment(std::mem::take(&mut orders.defragments));
        }
        if !orders.read_backs.is_empty() && self.admits_read_back() {
            return Task::ReadBack(std::mem::take(&mut orders.read_backs));
        }
        let now = Instant::now();
        if self.recycle_not_before.is_some_and(|at| at <= now) {
            return Task::EndPause;
        }
        if owes_step {
            return Task::Recycle;
        }
        let is_asked = is_collecting || !orders.checkpoints.is_empty();
        if is_asked || shared.is_checkpoint_due() {
            return Task::Checkpoint(std::mem::take(&mut orders.checkpoints));
        }
        let is_dirty = shared.is_dirty.load(Ordering::SeqCst);
        let due = last + shared.config.checkpoint_interval;
        if is_dirty && due <= now {
            return Task::Checkpoint(Vec::new());
        }
        if step.is_some_and(|step| step <= now) {
            return Task::Recycle;
        }
        if self.is_verifying() {
            return Task::Verify;
        }
        let has_garbage = shared.has_garbage.load(Ordering::SeqCst);
        let look = looked + shared.config.collect_interval;
        let look = self.collect_not_before.map_or(look, |at| at.max(look));
        if has_garbage && look <= now {
            return Task::Look;
        }
        if std::mem::take(&mut orders.is_scrub_asked) {
            return Task::HastenScrub;
        }
        if self.scrub.due.is_some_and(|due| due <= now) {
            return Task::Scrub;
        }
        let wakes = [
            self.scrub.due,
            is_dirty.then_some(due),
            has_garbage.then_some(look),
            step,
            self.recycle_not_before,
        ];
        Task::Wait(wakes.into_iter().flatten().min())
    }

    /// Runs without the lock of the orders, because apply takes that.
    fn finds_garbage(&self) -> Result<bool, Error> {
        let has_more = self.weigh_some()?;
        let effort = self.usual_effort().within(self.measure_volume()?);
        // Held until the end: what is discarded after this look sets the flag again.
        let mut collector = self.shared.collector.lock();
        if collector.has_work(effort) {
            return Ok(true);
        }
        // A member that refuses writes makes no checkpoint, and must still see its volume grow.
        let looks_again = has_more || collector.has_graves() || self.shared.space.is_cramped();
        self.shared.has_garbage.store(looks_again, Ordering::SeqCst);
        Ok(false)
    }

    /// Whether the volume is full and no record waits. The log has the entries meanwhile, so an
    /// election, or the login of an operator who looks for the cause, need not stop the member.
    fn may_wait_for_room(&self) -> Result<bool, Error> {
        Ok(!self.is_collecting()
            && self.shared.unwritten_bytes.load(Ordering::Acquire) == 0
            && self.measure_volume()? < SPACE_RESERVE_BYTES)
    }

    /// Without a block file, only a block itself tells whether one dead record is most of it. So
    /// some are read once the quota comes into sight. Returns whether more may be waiting.
    fn weigh_some(&self) -> Result<bool, Error> {
        let (space, collector) = (&self.shared.space, &self.shared.collector);
        let Some(cold) = self
            .cold
            .as_ref()
            .filter(|_| space.exceeds_quota_percent(50))
        else {
            return Ok(false);
        };
        let mut read_bytes = 0;
        while read_bytes < self.shared.config.checkpoint_bytes {
            let Some(entry) = collector.lock().take_unweighed() else {
                return Ok(false);
            };
            read_bytes += entry.block_bytes as usize;
            let block = match cold.block_uncached(&entry) {
                // The store has noted the damage.
                Err(Error::Corrupt { .. }) => continue,
                found => found?,
            };
            let lengths = Vec::from_iter(block.borrowed_records().map(|(_, it)| it.len()));
            collector.lock().weigh(entry.first, &lengths);
        }
        Ok(true)
    }

    fn usual_effort(&self) -> Effort {
        let quarter = (self.shared.config.checkpoint_bytes / 4) as u64;
        self.shared.weigh_discarded();
        Effort {
            budget_bytes: quarter.max(BUDGET_BYTES_MIN),
            live_percent_min: if self.shared.space.is_near_quota() {
                TIGHT_PERCENT
            } else if self.shared.collector.lock().is_littered() {
                LITTERED_PERCENT
            } else {
                CANDIDATE_PERCENT
            },
        }
    }

    /// A checkpoint, unless it would change nothing.
    async fn checkpoint_if_needed(&mut self) -> Result<Recovered, Error> {
        self.weigh_some()?;
        let effort = self.usual_effort();
        let is_dirty = self.shared.is_dirty.load(Ordering::SeqCst);
        if !is_dirty && !self.shared.collector.lock().has_work(effort) {
            return Ok(self.shared.durable.lock().clone());
        }
        self.checkpoint(effort).await
    }
}

/// Below apply and the log, above nothing else of ours.
const NICE_INCREMENT: i32 = 5;
/// Even a small checkpoint makes progress with garbage.
const BUDGET_BYTES_MIN: u64 = 4 << 20;
