//! Moving the state into a new engine: the files shrink while everything goes on.
//!
//! Engines reuse what they freed, but their files keep their length: what lives
//! lies anywhere in them. When the files hold much more than the data, the
//! checkpoint thread copies the blocks into an engine in a new state directory, a
//! bounded step at a time between checkpoints, and commits there as `partial`.
//! Once nothing is missing, the next checkpoint goes to the new engine, with all
//! pages; after its commit `CURRENT` is switched, and the old directory goes with
//! the last view that knows it. Until that rename a crash leaves the old state,
//! and the next start removes the rest. Blocks keep their ids, so nothing above
//! the engine changes, and the cache of blocks is carried over.
//!
//! The same move gives a state its block file once the upgrade is finalized.

use std::collections::{BTreeSet, HashMap};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quoin_base::error_chain::error_chain;
use quoin_base::revision::Revision;
use quoin_failpoint::failpoint;

use super::checkpointer::{Checkpointer, room_for};
use super::collect::{Effort, Plan};
use super::page::PageMap;
use crate::backend::engine::Change;
use crate::backend::error::Error;
use crate::backend::format::block::BlockEntry;
use crate::backend::format::meta::{Grave, Identity, Meta};
use crate::backend::format::table::Table;
use crate::backend::view::cold::ColdStore;
use crate::backend::view::directory::Directory;
use crate::backend::view::read_view::Tables;

/// A move in progress.
#[derive(Debug)]
pub(super) struct Recycling {
    target: Arc<ColdStore>,
    identity: Identity,
    /// Blocks that are in the target.
    copied: HashMap<u64, Grave>,
    /// Those that have left the directory since, until the next write removes them.
    stale: Vec<Grave>,
    /// Of all that were copied in vain.
    stale_bytes: u64,
    /// Of the blocks in the target: now, and at most so far.
    held_bytes: u64,
    held_bytes_max: u64,
    /// Where to look for the next block that is missing.
    next: Revision,
    uncommitted_bytes: u64,
    /// Bytes that may be copied without a pause: twice what checkpoints add, so
    /// that the copy catches up with them.
    pub(super) credit_bytes: u64,
    /// When the next step is due.
    pub(super) next_step: Instant,
    /// The move makes no pauses, because a caller waits for it or the writers outrun it.
    pub(super) is_ordered: bool,
    /// Size of the old engine's files.
    from_bytes: u64,
    began: Instant,
}

/// How far a copy came.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    Going,
    /// Every block of the directory is in the target.
    Complete,
}

/// What became of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// There is more to do.
    Going,
    /// The state has moved.
    Moved,
    /// It stays where it was.
    GivenUp,
}

impl Recycling {
    /// Copies blocks until about `bytes_max` are copied or none is missing.
    fn copy(&mut self, directory: &Directory, bytes_max: u64) -> Result<Progress, Error> {
        let Some(cold) = directory.cold.as_ref() else {
            return Ok(Progress::Complete);
        };
        let mut bytes = 0;
        let mut changes = Vec::new();
        for entry in directory.blocks_from(self.next) {
            if self.copied.contains_key(&entry.id) {
                continue;
            }
            if bytes >= bytes_max {
                self.next = entry.first;
                self.write(changes, bytes)?;
                return Ok(Progress::Going);
            }
            let block = cold.block_uncached(entry)?;
            let key_row = cold.key_row(entry)?;
            self.target
                .put_block(entry.id, &block, key_row.bytes(), &mut changes)?;
            bytes += bytes_of(&grave_of(entry));
            self.copied.insert(entry.id, grave_of(entry));
        }
        self.write(changes, bytes)?;
        let is_whole_search = std::mem::take(&mut self.next) == Revision::ZERO;
        Ok(if is_whole_search {
            Progress::Complete
        } else {
            Progress::Going
        })
    }

    fn write(&mut self, mut changes: Vec<Change>, bytes: u64) -> Result<(), Error> {
        if changes.is_empty() {
            // An engine that was written to needs a commit before it can be closed.
            return Ok(());
        }
        failpoint!("backend-recycle-before-write", |text| Err(
            Error::failpoint(text)
        ));
        self.held_bytes += bytes;
        self.held_bytes_max = self.held_bytes_max.max(self.held_bytes);
        self.remove_stale(&mut changes);
        let engine = self.target.engine()?;
        engine.write(changes)?;
        self.credit_bytes = self.credit_bytes.saturating_sub(bytes);
        self.uncommitted_bytes += bytes;
        let commit_bytes = match self.is_ordered {
            true => COMMIT_BYTES,
            false => BACKGROUND_COMMIT_BYTES,
        };
        if self.uncommitted_bytes < commit_bytes {
            return engine.settle();
        }
        self.commit_partial()?;
        self.target.engine()?.maintain()
    }

    fn commit_partial(&mut self) -> Result<(), Error> {
        let meta = Meta {
            identity: self.identity,
            is_partial: true,
            ..Meta::default()
        };
        self.target.commit(&meta.encode())?;
        self.uncommitted_bytes = 0;
        Ok(())
    }

    /// Removes the stale blocks from the target, so that later ones can have their space.
    fn remove_stale(&mut self, changes: &mut Vec<Change>) {
        for grave in self.stale.drain(..) {
            self.target.delete_block(&grave, changes);
            self.held_bytes -= bytes_of(&grave);
        }
    }
}

impl Checkpointer {
    /// Whether the files are much larger than what they hold.
    fn is_wasteful(&self) -> bool {
        if !self.is_on_disk() {
            return false;
        }
        let needed = self.stored_bytes();
        let is_settled = !self.shared.collector.lock().is_littered();
        let mut percent = USUAL_PERCENT.max(self.recycled_percent + SLACK_PERCENT);
        if self.shared.space.is_near_quota() {
            percent -= SLACK_PERCENT / 2;
        }
        is_settled && self.shared.space.disk_bytes() > needed * percent / 100 + WASTE_BYTES_MIN
    }

    /// What a move would write, without padding and the engine's own structures.
    fn stored_bytes(&self) -> u64 {
        let has_file = self.is_outdated() || self.has_file();
        let is_sealed = has_file && self.shared.config.cipher.is_some();
        let collector = self.shared.collector.lock();
        let seals_bytes = u64::from(is_sealed) * collector.records_count * SEALED_RECORD_BYTES;
        collector.total_bytes() + seals_bytes + self.pages.bytes()
    }

    /// Whether a move would convert the state to a newer format.
    pub(super) fn is_outdated(&self) -> bool {
        let version = self.shared.view.load().tables.version();
        self.cold
            .as_ref()
            .is_some_and(|it| it.lacks_file_for(version))
    }

    /// Begins to move the state, unless a move is under way. False if there is no room, or
    /// no engine to move it to.
    pub(super) fn begin_recycling(&mut self) -> Result<bool, Error> {
        if self.recycling.is_some() {
            return Ok(true);
        }
        let Some(cold) = self.cold.as_ref().filter(|_| self.is_on_disk()) else {
            return Ok(false);
        };
        let live_bytes = self.stored_bytes();
        let needed_bytes = self.room_for_move();
        if self.shared.available_bytes()? < needed_bytes {
            tracing::warn!(
                needed_bytes,
                converts = self.is_outdated(),
                "cannot give space back: free this much on the volume"
            );
            self.punch_holes()?;
            self.recycle_not_before = Some(Instant::now() + RETRY_PAUSE);
            return Ok(false);
        }
        failpoint!("backend-recycle-before-begin", |text| Err(
            Error::failpoint(text)
        ));
        let from_bytes = cold.disk_bytes();
        let target = match self.shared.create_cold_store_beside(cold) {
            Ok(target) => Arc::new(target),
            Err(error) => {
                // No file descriptors left, perhaps. Nothing has become of the current state.
                let text = error_chain(&error);
                tracing::warn!(
                    error = text,
                    "cannot give space back: there is no new engine"
                );
                self.note_unmovable(error);
                self.recycle_not_before = Some(Instant::now() + RETRY_PAUSE);
                return Ok(false);
            }
        };
        tracing::info!(
            from_bytes,
            live_bytes,
            converts = self.is_outdated(),
            "giving space back: moving the state"
        );
        let now = Instant::now();
        self.recycling = Some(Recycling {
            target,
            identity: self.shared.config.identity,
            copied: HashMap::new(),
            stale: Vec::new(),
            stale_bytes: 0,
            held_bytes: 0,
            held_bytes_max: 0,
            next: Revision::ZERO,
            uncommitted_bytes: 0,
            credit_bytes: 0,
            next_step: now,
            is_ordered: false,
            from_bytes,
            began: now,
        });
        Ok(true)
    }

    /// One step of the move.
    pub(super) async fn recycle_step(&mut self) -> Result<Step, Error> {
        let is_ordered = self
            .recycling
            .as_ref()
            .is_some_and(|recycling| recycling.is_ordered);
        let bytes_max = if is_ordered { COMMIT_BYTES } else { STEP_BYTES };
        let page_bytes = self.pages.bytes();
        let needed_bytes = bytes_max + with_overhead(page_bytes) + self.reserve_bytes();
        if self.shared.available_bytes()? < needed_bytes {
            // The pages are all written by the switch.
            tracing::warn!("cannot go on giving space back: the volume is nearly full");
            return self.give_up();
        }
        let Some(recycling) = &mut self.recycling else {
            return Ok(Step::GivenUp);
        };
        let began = Instant::now();
        let directory = Arc::clone(&self.shared.view.load().directory);
        match recycling.copy(&directory, bytes_max) {
            Ok(Progress::Going) => {}
            Ok(Progress::Complete) => {
                self.switch().await?;
                return Ok(Step::Moved);
            }
            Err(error @ Error::Corrupt { .. }) => {
                // Reads of everything else go on from where it is.
                tracing::error!(%error, "cannot give space back: the state cannot be read");
                self.note_unmovable(error);
                return self.give_up();
            }
            Err(error) => return Err(error),
        }
        let took = began.elapsed();
        let pause = match recycling.credit_bytes {
            _ if is_ordered => Duration::ZERO,
            0 => self
                .shared
                .config
                .pause_for(bytes_max)
                .max(took * IDLE_PARTS),
            _ => took,
        };
        recycling.next_step = began + took + pause;
        Ok(Step::Going)
    }

    fn give_up(&mut self) -> Result<Step, Error> {
        self.abandon_recycling()?;
        self.recycle_not_before = Some(Instant::now() + RETRY_PAUSE);
        Ok(Step::GivenUp)
    }

    /// Whether to begin by itself, and begins.
    pub(super) fn recycle_if_wasteful(&mut self) -> Result<(), Error> {
        let is_wanted = self.shared.config.space_bytes_per_second > 0;
        let is_ordered = self.defragmentation.is_some();
        let is_free = !is_ordered && self.recycle_not_before.is_none();
        if is_wanted && is_free && (self.is_outdated() || self.is_wasteful()) {
            self.begin_recycling()?;
        }
        Ok(())
    }

    /// Gives the move up; the current state is not touched.
    ///
    /// # Errors
    ///
    /// The new engine failed: nothing may go on after that, as after any failure.
    pub(super) fn abandon_recycling(&mut self) -> Result<(), Error> {
        match self.recycling.take() {
            // An engine with uncommitted changes could not be closed.
            Some(mut recycling) if recycling.uncommitted_bytes > 0 => recycling.commit_partial(),
            _ => Ok(()),
        }
    }

    /// Makes the target the current state by a checkpoint into it.
    async fn switch(&mut self) -> Result<(), Error> {
        let Some(mut recycling) = self.recycling.take() else {
            return Ok(());
        };
        failpoint!("backend-recycle-before-switch", |text| Err(
            Error::failpoint(text)
        ));
        let mut changes = Vec::new();
        recycling.remove_stale(&mut changes);
        recycling.target.engine()?.write(changes)?;
        let mut job = self.begin(Effort::none());
        // Graves are of the old engine, and go with it.
        job.plan.graves.clear();
        self.shared.collector.lock().forget_engine();
        job.changed_rows = all_rows(&job.tables);
        self.pages = PageMap::default();
        self.is_current = false;
        let target = Arc::clone(&recycling.target);
        let old = self.cold.replace(Arc::clone(&target));
        old.iter().for_each(|old| target.inherit_damage(old));
        self.carry_out(&mut job, &target).await?;
        failpoint!("backend-recycle-after-switch");
        if let Some(old) = old {
            old.set_obsolete(true);
            if old.file().is_none() && target.file().is_some() {
                tracing::info!("converted the state: its records are in a block file");
            }
        }
        let to_bytes = target.disk_bytes();
        self.learn_from(&recycling, to_bytes);
        tracing::info!(
            from_bytes = recycling.from_bytes,
            to_bytes,
            took = ?recycling.began.elapsed(),
            "gave space back: the state has moved"
        );
        Ok(())
    }

    /// Notes what the engine adds to what it is given, from the files that a move has left.
    ///
    /// Blocks that died after they were copied take room there too, but another move gives
    /// that back. It is considered after a pause, so that steady writes do not cause one
    /// move after the other.
    fn learn_from(&mut self, moved: &Recycling, files_bytes: u64) {
        let died_bytes = moved.held_bytes_max - moved.held_bytes;
        let given_bytes = (self.stored_bytes() + died_bytes).max(WASTE_BYTES_MIN);
        self.recycled_percent = (files_bytes * 100 / given_bytes).max(100);
        if moved.stale_bytes > 0 {
            let pause = (moved.began.elapsed() * IDLE_PARTS).min(RETRY_PAUSE);
            self.recycle_not_before = Some(Instant::now() + pause);
        }
    }

    /// What the volume has free. The quota is told that, plus what an unfinished copy takes.
    pub(super) fn measure_volume(&self) -> Result<u64, Error> {
        let available_bytes = self.shared.available_bytes()?;
        let copy_bytes = self
            .recycling
            .as_ref()
            .map_or(0, |it| it.target.disk_bytes());
        // A block file shrinks in place, for which the room of the largest checkpoint is enough.
        let room_bytes_max = match self.has_file() {
            true => room_for(self.shared.config.hot_bytes_max as u64),
            false => u64::MAX,
        };
        self.shared.space.note_available(
            available_bytes.saturating_add(copy_bytes),
            with_overhead(self.stored_bytes()).min(room_bytes_max),
        );
        Ok(available_bytes)
    }

    /// The free space without which no move begins.
    pub(super) fn room_for_move(&self) -> u64 {
        with_overhead(self.stored_bytes()) + self.reserve_bytes()
    }

    /// Left alone by a move: what the checkpoints beside it may need.
    fn reserve_bytes(&self) -> u64 {
        let hot_bytes = self.shared.view.load().checkpoint_bytes();
        let due_bytes = self.shared.config.checkpoint_bytes;
        4 * hot_bytes.max(due_bytes) as u64
    }

    /// A checkpoint has written this much to the old engine, and carried out `plan`.
    pub(super) fn note_checkpointed(&mut self, bytes: u64, plan: &Plan) {
        if let Some(recycling) = &mut self.recycling {
            let victims = plan.runs.iter().flatten();
            for grave in victims.filter_map(|it| recycling.copied.remove(&it.entry.id)) {
                recycling.stale_bytes += bytes_of(&grave);
                recycling.stale.push(grave);
            }
            // The clients replace the data faster than a move with pauses can follow.
            if !recycling.is_ordered && recycling.stale_bytes > recycling.from_bytes {
                (recycling.is_ordered, recycling.credit_bytes) = (true, 0);
            }
            // Where somebody waits, each checkpoint is followed by a step at least.
            let least_bytes = u64::from(recycling.is_ordered);
            recycling.credit_bytes += (2 * bytes).max(least_bytes);
        }
    }

    /// Whether the next checkpoint waits for a step of a move: one that somebody
    /// waits for has to catch up with what checkpoints add.
    pub(super) fn owes_step(&self) -> bool {
        let owes = |recycling: &Recycling| recycling.is_ordered && recycling.credit_bytes > 0;
        self.recycling.as_ref().is_some_and(owes)
    }

    /// When the thread is to look after a move again, if one is under way.
    pub(super) fn next_step(&self) -> Option<Instant> {
        self.recycling.as_ref().map(|recycling| recycling.next_step)
    }
}

impl crate::backend::config::Config {
    /// How long `bytes` take at the rate set for giving space back.
    fn pause_for(&self, bytes: u64) -> Duration {
        let rate = self.space_bytes_per_second.max(1);
        Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / rate)
    }
}

/// The keys of all rows.
fn all_rows(tables: &Tables) -> BTreeSet<(Table, Bytes)> {
    let mut rows = BTreeSet::new();
    for table in Table::ALL {
        let from = Bytes::new();
        tables.table(table).for_each_from(&from, &mut |key, _| {
            rows.insert((table, key.clone()));
            ControlFlow::Continue(())
        });
    }
    rows
}

/// The room that a new engine needs for `bytes`.
fn with_overhead(bytes: u64) -> u64 {
    bytes + bytes / 4
}

fn bytes_of(block: &Grave) -> u64 {
    u64::from(block.block_bytes) + u64::from(block.key_row_bytes)
}

fn grave_of(entry: &BlockEntry) -> Grave {
    Grave {
        id: entry.id,
        block_bytes: entry.block_bytes,
        key_row_bytes: entry.key_row_bytes,
    }
}

/// What a seal and a layout take beyond a record's entry in the table of its block.
const SEALED_RECORD_BYTES: u64 = 40;
/// After a failed attempt.
pub(super) const RETRY_PAUSE: Duration = Duration::from_secs(60);
/// Copied per step: what a checkpoint may have to wait for.
const STEP_BYTES: u64 = 1 << 20;
/// Bounds what an engine holds back, and the work of one flush; copied per step
/// where somebody waits.
const COMMIT_BYTES: u64 = 8 << 20;
/// The same where nobody waits: the log's syncs queue behind each flush.
const BACKGROUND_COMMIT_BYTES: u64 = 2 << 20;
/// A step is followed by three times its own duration without one.
const IDLE_PARTS: u32 = 3;
/// Files may have this part of what they hold: with blocks at least three
/// quarters full, that is less than twice the live data.
const USUAL_PERCENT: u64 = 140;
/// And this much more than right after the last move: an engine whose files are
/// never small is not moved over and over.
const SLACK_PERCENT: u64 = 30;
/// Not worth a move.
const WASTE_BYTES_MIN: u64 = 4 << 20;
