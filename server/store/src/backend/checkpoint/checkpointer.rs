//! One checkpoint: hot records to blocks, changed rows to pages, space back.
//!
//! Order: plan - view - blocks - rewritten blocks - pages - removals - wait for
//! the log - meta and commit - publish. The plan is made before the view is
//! taken, so that every record it drops was discarded by something the view
//! contains. Nothing an older commit refers to is overwritten: blobs get new ids,
//! so a checkpoint that does not reach its commit leaves no trace.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use quoin_base::revision::Revision;
use quoin_failpoint::{failpoint, planted};

use super::block_writer::BlockWriter;
use super::collect::{Effort, Outcome, Plan, Victim};
use super::defragment::Defragmentation;
use super::inventory::Inventory;
use super::page::PageMap;
use super::recycle::{RETRY_PAUSE, Recycling};
use super::scrub::Scrub;
use super::shared::Shared;
use super::space::with_slack;
use crate::backend::engine::EngineTable;
use crate::backend::engine::state_directory::Current;
use crate::backend::error::Error;
use crate::backend::format::block::{Block, BlockEntry, Shape};
use crate::backend::format::meta::Meta;
use crate::backend::format::position::Recovered;
use crate::backend::format::table::Table;
use crate::backend::format::version::StateVersion;
use crate::backend::view::cold::ColdStore;
use crate::backend::view::read_view::{Tables, View};
use crate::backend::view::segment::HotItem;

/// What the checkpoint thread owns.
#[derive(Debug)]
pub(crate) struct Checkpointer {
    pub(super) shared: Arc<Shared>,
    /// `None` until the first checkpoint of a fresh directory.
    pub(super) cold: Option<Arc<ColdStore>>,
    /// Whether `CURRENT` names our state directory.
    pub(super) is_current: bool,
    pub(super) pages: PageMap,
    pub(super) next_id: u64,
    /// A move into a new engine.
    pub(super) recycling: Option<Recycling>,
    /// What somebody ordered, beginning with collection and going on to such a move.
    pub(super) defragmentation: Option<Defragmentation>,
    /// Size of the files right after the last move, in percent of what it wrote.
    pub(super) recycled_percent: u64,
    /// No move begins by itself while this is set; the thread wakes then and clears it.
    pub(super) recycle_not_before: Option<Instant>,
    /// Set when there was no room to collect in.
    pub(super) collect_not_before: Option<Instant>,
    pub(super) scrub: Scrub,
}

/// What one checkpoint is about.
pub(super) struct Job {
    pub(super) plan: Plan,
    view: Arc<View>,
    /// The small tables of the view, and the dead marks of the plan.
    pub(super) tables: Tables,
    pub(super) changed_rows: BTreeSet<(Table, Bytes)>,
}

impl Effort {
    /// On a volume that is nearly full, small steps of repacking make room for the next ones.
    pub(super) fn within(mut self, available_bytes: u64) -> Self {
        let spare_bytes = available_bytes.saturating_sub(SPACE_RESERVE_BYTES) / 4;
        self.budget_bytes = self.budget_bytes.min(spare_bytes.max(REPACK_BYTES_MIN));
        self
    }
}

impl Checkpointer {
    /// Makes everything committed so far durable.
    ///
    /// # Errors
    ///
    /// The engine or the log failed: the backend can not go on.
    pub(super) async fn checkpoint(&mut self, effort: Effort) -> Result<Recovered, Error> {
        let available_bytes = self.make_room()?;
        let effort = effort.within(available_bytes);
        let mut job = self.begin(effort);
        if job.view.applied.is_none() {
            return Ok(job.view.position());
        }
        let cold = self.cold_store(job.tables.version())?;
        self.check_space(&mut job, effort, available_bytes)?;
        self.carry_out(&mut job, &cold).await
    }

    /// What the volume has free. If that is little, it first gets the free extents back.
    pub(super) fn make_room(&self) -> Result<u64, Error> {
        let available_bytes = self.measure_volume()?;
        let wanted_bytes = 2 * room_for(self.shared.view.load().checkpoint_bytes() as u64);
        if available_bytes >= wanted_bytes {
            return Ok(available_bytes);
        }
        self.punch_holes()?;
        self.measure_volume()
    }

    /// Gives the block file's free extents back to the volume.
    pub(super) fn punch_holes(&self) -> Result<(), Error> {
        if let Some(cold) = &self.cold {
            cold.punch_holes()?;
            self.shared.space.note_disk(cold.disk_bytes());
        }
        Ok(())
    }

    /// Whether a start would find this state.
    pub(super) fn is_on_disk(&self) -> bool {
        self.is_current && !self.shared.opener.is_volatile()
    }

    pub(super) fn has_file(&self) -> bool {
        self.cold.iter().any(|it| it.file().is_some())
    }

    /// Writes the job to `cold` and makes that what is current.
    pub(super) async fn carry_out(
        &mut self,
        job: &mut Job,
        cold: &Arc<ColdStore>,
    ) -> Result<Recovered, Error> {
        failpoint!("backend-checkpoint-before-blocks", |text| Err(
            Error::failpoint(text)
        ));
        self.shared.give_way().await;
        let mut writer = BlockWriter::new(cold, self.next_id);
        let checkpointed = pack_hot(job, &mut writer)?;
        let sum = |measure| (job.view.segments).sum(job.view.checkpointed, checkpointed, measure);
        let (memory_bytes, stored_bytes) = (sum(HotItem::memory_bytes), sum(HotItem::stored_bytes));
        for run in &mut job.plan.runs {
            if !rewrite(cold, run, &mut writer)? {
                self.collect_not_before = Some(Instant::now() + RETRY_PAUSE);
            }
        }
        failpoint!("backend-checkpoint-before-pages");
        self.pages.write(
            &job.changed_rows,
            &job.tables,
            &mut writer.next_id,
            &mut writer.changes,
        );
        for grave in &job.plan.graves {
            cold.delete_block(grave, &mut writer.changes);
        }
        failpoint!("backend-checkpoint-before-flush", |text| Err(
            Error::failpoint(text)
        ));
        writer.flush()?;
        self.next_id = writer.next_id;
        let added = writer.added;
        let added_bytes = added.iter().map(|(entry, _)| u64::from(entry.block_bytes));
        self.note_checkpointed(added_bytes.sum(), &job.plan);
        let inventory = self.inventory(&job.plan, &added);
        self.commit(cold, job, checkpointed, inventory).await?;
        failpoint!("backend-checkpoint-before-publish");
        self.publish(cold, &job.plan, added, checkpointed, stored_bytes);
        let position = job.view.position();
        *self.shared.durable.lock() = position.clone();
        self.shared
            .unwritten_bytes
            .fetch_sub(memory_bytes, Ordering::AcqRel);
        self.shared.below_hot_limit.notify_waiters();
        for grave in &job.plan.graves {
            cold.forget(grave.id);
        }
        failpoint!("backend-checkpoint-before-maintain", |text| Err(
            Error::failpoint(text)
        ));
        cold.engine()?.maintain()?;
        let space = &self.shared.space;
        if space.is_cramped() && space.is_near_quota() {
            // Free extents count against the quota now, and no rewrite will remove them.
            cold.punch_holes()?;
        }
        space.note_disk_beside_readers(cold.disk_bytes(), job.plan.held_bytes);
        space.note_pages(self.pages.bytes());
        Ok(position)
    }

    pub(super) fn begin(&self, effort: Effort) -> Job {
        self.shared.is_dirty.store(false, Ordering::SeqCst);
        let mut plan = self.shared.collector.lock().plan(effort);
        let mut unwritten = self.shared.publish.lock();
        let view = self.shared.view.load_full();
        let mut changed_rows = std::mem::take(&mut unwritten.changed_rows);
        changed_rows.append(&mut plan.changed_marks);
        let tables = view.tables.with_marks(std::mem::take(&mut plan.marks));
        Job {
            plan,
            view,
            tables,
            changed_rows,
        }
    }

    /// The engine; created by the first checkpoint, so that a fresh member need
    /// not wait for it to start.
    fn cold_store(&mut self, version: StateVersion) -> Result<Arc<ColdStore>, Error> {
        if let Some(cold) = &self.cold {
            return Ok(Arc::clone(cold));
        }
        let cold = Arc::new(self.shared.create_cold_store()?);
        cold.format_for(version)?;
        self.cold = Some(Arc::clone(&cold));
        Ok(cold)
    }

    /// Refuses to begin what the disk may not hold: sled cannot survive a full disk. What
    /// only gives space back is left for later when it would need too much first.
    fn check_space(
        &mut self,
        job: &mut Job,
        effort: Effort,
        available_bytes: u64,
    ) -> Result<(), Error> {
        let hot_bytes = job.view.checkpoint_bytes() as u64;
        let rewritten_bytes = effort.budget_bytes.min(hot_bytes + SPACE_RESERVE_BYTES);
        let needed_bytes = self.room_to_write(&job.view);
        // While a reader keeps the old blocks, repacking only takes room.
        if available_bytes < needed_bytes + 2 * rewritten_bytes + 2 * job.plan.held_bytes {
            job.plan.runs.retain(|run| !run.iter().any(Victim::is_live));
            self.collect_not_before = Some(Instant::now() + RETRY_PAUSE);
        }
        self.shared.check_space(available_bytes, needed_bytes)
    }

    /// The free space without which no checkpoint of `view` begins. Only a large delete exceeds the
    /// limit of unwritten bytes. With a block file its size on disk is known well, and twice that
    /// would stop members that have room.
    pub(super) fn room_to_write(&self, view: &View) -> u64 {
        let hot_bytes = view.checkpoint_bytes() as u64;
        let hot_bytes_max = self.shared.config.hot_bytes_max as u64;
        if hot_bytes <= hot_bytes_max || !self.has_file() {
            return room_for(hot_bytes);
        }
        let (after, to) = (view.checkpointed, view.last_revision());
        let stored_bytes = view.segments.sum(after, to, HotItem::stored_bytes) as u64;
        room_for(hot_bytes_max) + with_slack(stored_bytes.saturating_sub(hot_bytes_max))
    }

    /// What the state consists of once `plan` is carried out and these blocks are added.
    fn inventory(&self, plan: &Plan, added: &[(BlockEntry, Shape)]) -> Inventory {
        let mut blocks = self.shared.collector.lock().tally();
        for victim in plan.runs.iter().flatten() {
            blocks.remove_block(&victim.entry);
        }
        for (entry, _) in added {
            blocks.add_block(entry);
        }
        let pages = self.pages.tally();
        Inventory { blocks, pages }
    }

    async fn commit(
        &mut self,
        cold: &Arc<ColdStore>,
        job: &Job,
        checkpointed: Revision,
        inventory: Inventory,
    ) -> Result<(), Error> {
        let meta = Meta {
            identity: self.shared.config.identity,
            position: job.view.position(),
            checkpointed,
            next_id: self.next_id,
            graves: self.shared.collector.lock().graves_after(&job.plan),
            is_partial: false,
            version: job.view.tables.version(),
            has_inventory: true,
            has_block_file: cold.file().is_some(),
        };
        // An older release ignores the flag, and would take the layouts for damaged blocks.
        debug_assert!(!meta.has_block_file || meta.version == StateVersion::BlockFile);
        if let Some(applied) = job.view.applied {
            self.shared.wait_durable(applied.index).await?;
        }
        failpoint!("backend-checkpoint-before-commit", |text| Err(
            Error::failpoint(text)
        ));
        let started = Instant::now();
        inventory.commit(cold, &meta)?;
        failpoint!("backend-checkpoint-after-commit");
        self.shared
            .config
            .observe(|disk| &disk.backend_commit_duration_seconds, started);
        if !self.is_current {
            self.make_current(cold)?;
        }
        Ok(())
    }

    /// Makes `CURRENT` name this state, unless no state outlives the process.
    pub(super) fn make_current(&mut self, cold: &ColdStore) -> Result<(), Error> {
        // Before the rename: an error may come after it, when `CURRENT` names this
        // state already. What it does not name goes at the next start.
        cold.set_obsolete(false);
        if !self.shared.opener.is_volatile() {
            self.shared.state.write_current(&self.current(cold))?;
        }
        self.is_current = true;
        Ok(())
    }

    /// What `CURRENT` says when it names `cold`.
    pub(super) fn current(&self, cold: &ColdStore) -> Current {
        Current {
            engine: self.shared.opener.name().to_owned(),
            generation: cold.generation,
        }
    }

    fn publish(
        &self,
        cold: &Arc<ColdStore>,
        plan: &Plan,
        added: Vec<(BlockEntry, Shape)>,
        checkpointed: Revision,
        stored_bytes: usize,
    ) {
        let removed: BTreeSet<Revision> = plan
            .runs
            .iter()
            .flatten()
            .map(|victim| victim.entry.first)
            .collect();
        let mut entries: Vec<_> = added.iter().map(|(entry, _)| *entry).collect();
        entries.sort_by_key(|entry| entry.first);
        let mut collector = self.shared.collector.lock();
        let publishing = self.shared.publish.lock();
        let mut view = View::clone(&self.shared.view.load());
        let directory = view
            .directory
            .replaced(Some(Arc::clone(cold)), &removed, &entries);
        let directory = Arc::new(directory);
        view.directory = Arc::clone(&directory);
        view.checkpointed = checkpointed;
        view.segments = view.segments.without_checkpointed(checkpointed);
        self.shared.view.store(Arc::new(view));
        drop(publishing);
        collector.complete(Outcome {
            plan,
            added,
            checkpointed,
            directory: &directory,
        });
        // First, or a write in between would find these records charged twice, and be refused.
        (self.shared.unwritten_stored_bytes).fetch_sub(stored_bytes, Ordering::AcqRel);
        self.shared.space.note_collector(&collector);
        if collector.has_graves() || self.shared.space.is_cramped() {
            self.shared.has_garbage.store(true, Ordering::SeqCst);
        }
    }
}

/// Packs the records of the view that are not in blocks. Returns the last one's revision.
fn pack_hot(job: &Job, writer: &mut BlockWriter<'_>) -> Result<Revision, Error> {
    let mut last = job.view.checkpointed;
    let (after, mut to) = (job.view.checkpointed, job.view.last_revision());
    to.main -= i64::from(planted!("backend-checkpoint-ahead"));
    job.view.segments.for_each_after(after, to, &mut |hot| {
        last = hot.revision;
        if !job.plan.dead.contains(&hot.revision) {
            writer.push(hot.revision, hot.record_bytes(), hot.info_bytes())?;
        }
        Ok(ControlFlow::Continue(()))
    })?;
    writer.end_block()?;
    Ok(last)
}

/// Packs what lives in neighbouring blocks anew. A corrupt block stays where it is, and
/// leaves the run; answers whether there was none.
fn rewrite(
    cold: &ColdStore,
    run: &mut Vec<Victim>,
    writer: &mut BlockWriter<'_>,
) -> Result<bool, Error> {
    failpoint!("backend-collect-before-rewrite", |text| Err(
        Error::failpoint(text)
    ));
    let victims_count = run.len();
    for victim in std::mem::take(run) {
        if victim.is_live() {
            let (block, infos) = match read(cold, &victim) {
                Err(Error::Corrupt { .. }) => {
                    // Blocks do not overlap: none may hold records from both sides of it.
                    writer.end_block()?;
                    continue;
                }
                // An engine that failed to read takes no write either, and would not say why.
                found => found?,
            };
            for (at, ((revision, record), info)) in block.records().zip(&infos).enumerate() {
                if !victim.dead.contains(at) {
                    writer.push(revision, &record, info)?;
                }
            }
        }
        run.push(victim);
    }
    writer.end_block()?;
    Ok(run.len() == victims_count)
}

/// A block, and the encoded infos of its records.
fn read(cold: &ColdStore, victim: &Victim) -> Result<(Block, Vec<Bytes>), Error> {
    let block = cold.salvage_block(&victim.entry, &victim.dead)?;
    let mut infos = Vec::with_capacity(victim.entry.records_count as usize);
    cold.key_row(&victim.entry)?
        .for_each(&mut |_, bytes| infos.push(bytes))
        .map_err(|reason| cold.corrupt(EngineTable::KeyRow, victim.entry.id, reason))?;
    Ok((block, infos))
}

/// The free space without which no checkpoint of `hot_bytes` begins.
pub(crate) fn room_for(hot_bytes: u64) -> u64 {
    2 * hot_bytes + SPACE_RESERVE_BYTES
}

/// A smaller step is not worth its commit.
const REPACK_BYTES_MIN: u64 = 1 << 20;
/// Left free on the disk for others.
pub(crate) const SPACE_RESERVE_BYTES: u64 = 16 << 20;
