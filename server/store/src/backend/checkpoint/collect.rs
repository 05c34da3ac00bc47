//! Giving space back: which records are dead, which blocks to rewrite.
//!
//! Compaction says which records are dead; here they are marked in a bitmap per
//! block, and for the next start in rows that checkpoints write (`dead_marks`). A checkpoint asks
//! for a plan: blocks with no live record go, runs of sparse or small neighbours
//! are packed anew, within a budget. A block that left the newest directory is a
//! grave: its rows are removed once no view is left whose directory has it.
//! Marks that arrive while a plan is carried out are carried over to the new
//! blocks. Owned by a mutex; every call is short except over very large runs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use quoin_base::revision::Revision;

use super::block_life::BlockLife;
use super::inventory::Tally;
use super::runs::Runs;
use crate::backend::format::block::{BlockEntry, Shape};
use crate::backend::format::meta::Grave;
use crate::backend::format::table::Table;
use crate::backend::view::dead_marks::{DeadMarks, DeadRecords, DeadSet, block_key};
use crate::backend::view::directory::Directory;
use crate::backend::view::row_table::RowTable;
use crate::backend::view::segment_list::SegmentList;

/// What is dead, and what may be removed.
#[derive(Debug, Default)]
pub(crate) struct Collector {
    /// Every block of the newest directory, by its first revision. Boxed, because ascending
    /// inserts leave the map's nodes half empty.
    blocks: BTreeMap<Revision, Box<BlockLife>>,
    /// First revisions of blocks that are sparse or small.
    candidates: BTreeSet<Revision>,
    /// Dead records that are not in a block yet.
    pending: BTreeSet<Revision>,
    /// What they count for in memory. It leaves out those that a running checkpoint has missed.
    pub(super) pending_bytes: u64,
    /// Records up to here are in blocks or gone.
    checkpointed: Revision,
    /// Blocks to remove, with the number of the first directory without them.
    graves: VecDeque<(u64, Grave)>,
    /// Directories that views may still hold, oldest first, the newest last.
    directories: VecDeque<Known>,
    /// Above the ids of all blocks so far.
    next_id: u64,
    /// Bytes of all blocks, and the part of them that is dead.
    total_bytes: u64,
    dead_bytes: u64,
    /// The part of `total_bytes` that is in key rows.
    key_row_bytes: u64,
    /// The most that a record took in a key row, on the average of any block so far.
    key_bytes_max: u64,
    /// Records in all blocks, dead ones too.
    pub(super) records_count: u64,
    /// Count and checksum of `blocks`.
    tally: Tally,
    /// The marks as rows; up to date but for `changed_blocks`.
    marks: DeadMarks,
    /// First revisions of blocks whose row is out of date.
    changed_blocks: BTreeSet<Revision>,
    /// First revisions of blocks with new dead records, whose lengths no layout tells.
    unweighed: BTreeSet<Revision>,
    /// Where the next plan's sweep over all blocks begins. Were it always the oldest block, that
    /// would be copied for each quarter that dies, while emptier ones behind it waited.
    sweep_from: Revision,
}

/// A directory that views may still hold.
#[derive(Debug)]
struct Known {
    number: u64,
    /// Blocks from this id on were made after it.
    next_id: u64,
    held: Weak<Directory>,
}

/// How much a checkpoint may do for space.
#[derive(Debug, Clone, Copy)]
pub(super) struct Effort {
    /// Bytes of blocks to rewrite at most.
    pub(super) budget_bytes: u64,
    /// Blocks with a smaller part of live records than this are packed anew.
    pub(super) live_percent_min: u64,
}

impl Effort {
    /// Nothing but what costs nothing.
    pub(super) fn none() -> Self {
        Self {
            budget_bytes: 0,
            live_percent_min: CANDIDATE_PERCENT,
        }
    }

    /// Whether blocks count that are too full to be among the collector's candidates.
    fn sweeps(self) -> bool {
        self.live_percent_min > CANDIDATE_PERCENT
    }

    /// Whether any two small neighbours are merged.
    pub(super) fn is_full(self) -> bool {
        self.live_percent_min >= FULL_PERCENT
    }
}

/// What one checkpoint does for space, as of the moment it was made.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Records in memory that need not be written.
    pub(super) dead: BTreeSet<Revision>,
    /// Neighbouring blocks to pack anew, each run in order.
    pub(super) runs: Vec<Vec<Victim>>,
    /// Rows to remove.
    pub(super) graves: Vec<Grave>,
    /// Bytes of obsolete blocks that stay because a reader's view has them.
    pub(super) held_bytes: u64,
    /// Dead marks as of the plan: what it drops may rely on them.
    pub(super) marks: RowTable,
    /// Rows of `marks` that are not in the engine yet.
    pub(super) changed_marks: BTreeSet<(Table, Bytes)>,
}

/// A block that is replaced.
#[derive(Debug, Clone)]
pub(super) struct Victim {
    pub(super) entry: BlockEntry,
    pub(super) dead: DeadSet,
}

/// What a checkpoint has made true.
#[derive(Debug)]
pub(super) struct Outcome<'a> {
    pub(super) plan: &'a Plan,
    pub(super) added: Vec<(BlockEntry, Shape)>,
    pub(super) checkpointed: Revision,
    /// The directory that was published with it.
    pub(super) directory: &'a Arc<Directory>,
}

impl Victim {
    fn live_records_count(&self) -> u32 {
        self.entry.records_count - self.dead.count()
    }

    /// Whether the block must be read: something in it lives.
    pub(super) fn is_live(&self) -> bool {
        self.live_records_count() > 0
    }

    /// The removal this leads to.
    pub(super) fn grave(&self) -> Grave {
        Grave {
            id: self.entry.id,
            block_bytes: self.entry.block_bytes,
            key_row_bytes: self.entry.key_row_bytes,
        }
    }
}

impl Collector {
    /// As found at start, with the directory the first view holds.
    pub(super) fn recovered(
        blocks: Vec<(BlockEntry, Shape)>,
        graves: Vec<Grave>,
        checkpointed: Revision,
        directory: &Arc<Directory>,
        (marks, dead): (RowTable, Vec<Revision>),
    ) -> Self {
        let mut collector = Self {
            checkpointed,
            ..Self::default()
        };
        collector.graves = graves.into_iter().map(|grave| (0, grave)).collect();
        for (entry, shape) in blocks {
            collector.insert(entry, shape);
        }
        // A map that is built at once has full nodes.
        collector.blocks = std::mem::take(&mut collector.blocks).into_iter().collect();
        collector.add_directory(0, directory);
        collector.marks = DeadMarks::recovered(marks);
        // Rows of blocks that are gone are to go too.
        collector.changed_blocks.extend(collector.marks.blocks());
        for revision in dead {
            collector.discard(revision);
        }
        collector.refresh();
        collector
    }

    /// The marks as rows, up to date.
    pub(crate) fn marks(&mut self) -> RowTable {
        self.refresh();
        self.marks.rows()
    }

    /// Brings the marks and the dead bytes of the changed blocks up to date.
    pub(crate) fn refresh(&mut self) {
        let directory = self.directories.back().and_then(|it| it.held.upgrade());
        let file = directory.as_ref().and_then(|it| it.cold.as_ref()?.file());
        for first in std::mem::take(&mut self.changed_blocks) {
            let id = self.blocks.get(&first).map(|life| life.entry.id);
            let lengths = file.zip(id).and_then(|(file, id)| {
                file.with_layout(id, |it| Vec::from_iter(it.slots(0).map(|slot| slot.bytes)))
            });
            match lengths {
                Some(lengths) => self.weigh(first, &lengths),
                None => self.unweighed.extend(id.and(Some(first))),
            }
            let life = self.blocks.get(&first);
            let dead = life.into_iter().flat_map(|life| life.dead_revisions());
            self.marks.set(block_key(first), dead);
        }
    }

    /// A block that the caller has to read for [`Self::weigh`].
    pub(super) fn take_unweighed(&mut self) -> Option<BlockEntry> {
        Some(self.blocks.get(&self.unweighed.pop_last()?)?.entry)
    }

    /// Counts the dead records of the block that begins at `first` with their `lengths`.
    pub(super) fn weigh(&mut self, first: Revision, lengths: &[usize]) {
        let Some(life) = self.blocks.get_mut(&first) else {
            return;
        };
        debug_assert_eq!(lengths.len(), life.entry.records_count as usize);
        self.dead_bytes -= life.dead_bytes;
        life.weigh(lengths);
        self.dead_bytes += life.dead_bytes;
        match life.is_small() || life.is_sparse(CANDIDATE_PERCENT) {
            true => self.candidates.insert(first),
            false => self.candidates.remove(&first),
        };
    }

    /// The records that are marked dead now.
    pub(crate) fn dead_records(&self) -> DeadRecords {
        let marked = self.blocks.values().filter(|life| life.dead.count() > 0);
        DeadRecords {
            in_blocks: marked
                .map(|life| (life.entry.id, life.dead.clone()))
                .collect(),
            in_memory: self.pending.clone(),
        }
    }

    /// Marks records dead. `hot` has those that are not in a block yet.
    pub(crate) fn discard_all(&mut self, dead: &[Revision], hot: &SegmentList) {
        for revision in dead {
            let pending_count = self.pending.len();
            self.discard(*revision);
            if self.pending.len() > pending_count {
                self.pending_bytes += hot.stored_bytes_at(*revision) as u64;
            }
        }
    }

    /// Marks a record dead, wherever it is now.
    fn discard(&mut self, revision: Revision) {
        if revision > self.checkpointed {
            self.pending.insert(revision);
            return;
        }
        let Some((first, life)) = self.blocks.range_mut(..=revision).next_back() else {
            return;
        };
        let Some(ordinal) = life.shape.ordinal(&life.entry, revision) else {
            return;
        };
        let live_count = life.entry.records_count - life.dead.count();
        if life.dead.insert(ordinal, life.entry.records_count) {
            let bytes = life.live_bytes() / u64::from(live_count);
            life.dead_bytes += bytes;
            self.dead_bytes += bytes;
            self.changed_blocks.insert(*first);
            if life.is_sparse(CANDIDATE_PERCENT) {
                self.candidates.insert(*first);
            }
        }
    }

    /// What to do in the next checkpoint.
    pub(super) fn plan(&mut self, effort: Effort) -> Plan {
        // An engine reads each block that it removes, and what is in memory waits for that:
        // behind a long snapshot there are very many.
        let graves_max = if effort.is_full() {
            usize::MAX
        } else {
            VICTIMS_MAX
        };
        let graves = self.free_graves(graves_max);
        let marks = self.marks();
        let runs = self.runs(effort);
        if effort.sweeps() && !effort.is_full() {
            self.sweep_from = runs.left_out.unwrap_or(self.sweep_from);
        }
        Plan {
            marks,
            changed_marks: self.marks.take_unwritten(),
            dead: self.pending.clone(),
            runs: runs.done,
            held_bytes: self.held_bytes(),
            graves,
        }
    }

    /// Whether a plan would do anything for blocks that exist.
    pub(super) fn has_work(&mut self, effort: Effort) -> bool {
        !self.free_graves(1).is_empty() || !self.runs(effort).done.is_empty()
    }

    /// Graves that remain once a plan is carried out.
    pub(super) fn graves_after(&self, plan: &Plan) -> Vec<Grave> {
        let dug: BTreeSet<u64> = plan.graves.iter().map(|grave| grave.id).collect();
        let kept = self.graves.iter().map(|(_, grave)| *grave);
        let new = plan.runs.iter().flatten().map(Victim::grave);
        kept.filter(|grave| !dug.contains(&grave.id))
            .chain(new)
            .collect()
    }

    /// Takes over what a checkpoint did.
    pub(super) fn complete(&mut self, outcome: Outcome<'_>) {
        let newest = self.directories.back();
        let number = newest.map_or(0, |newest| newest.number + 1);
        let dug: BTreeSet<u64> = outcome.plan.graves.iter().map(|grave| grave.id).collect();
        self.graves.retain(|(_, grave)| !dug.contains(&grave.id));
        let mut marks = Vec::new();
        for victim in outcome.plan.runs.iter().flatten() {
            self.graves.push_back((number, victim.grave()));
            let Some(life) = self.remove(victim.entry.first) else {
                continue;
            };
            let ordinals = life.shape.revisions(&life.entry).enumerate();
            let late =
                ordinals.filter(|(at, _)| life.dead.contains(*at) && !victim.dead.contains(*at));
            marks.extend(late.map(|(_, revision)| revision));
        }
        for (entry, shape) in outcome.added {
            self.insert(entry, shape);
        }
        self.add_directory(number, outcome.directory);
        (self.checkpointed, self.pending_bytes) = (outcome.checkpointed, 0);
        let later = Revision::new(outcome.checkpointed.main, outcome.checkpointed.sub + 1);
        let still_pending = self.pending.split_off(&later);
        marks.extend(std::mem::replace(&mut self.pending, still_pending));
        for revision in marks {
            self.discard(revision);
        }
    }

    /// Bytes of the records that live, blocks and key rows.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.total_bytes.saturating_sub(self.dead_bytes)
    }

    /// About the part of `live_bytes` that etcd would not store: the second copy of long keys.
    pub(super) fn repeated_bytes(&self) -> u64 {
        let repeated = self
            .key_row_bytes
            .saturating_sub(self.records_count * ETCD_RECORD_BYTES);
        let live = u128::from(repeated) * u128::from(self.live_bytes());
        (live / u128::from(self.total_bytes.max(1))) as u64
    }

    /// About the most that tombstones take, which have their keys twice too: one of them, and one
    /// for each live record. An average would be that of the history, whose keys may be short.
    pub(super) fn tombstone_bytes_max(&self) -> (u64, u64) {
        let live = u128::from(2 * self.key_row_bytes) * u128::from(self.live_bytes());
        let all_bytes = (live / u128::from(self.total_bytes.max(1))) as u64;
        (2 * self.key_bytes_max, all_bytes)
    }

    /// Bytes of all blocks and key rows.
    pub(super) fn total_bytes(&self) -> u64 {
        self.total_bytes
    }

    /// Count and checksum of all blocks.
    pub(super) fn tally(&self) -> Tally {
        self.tally
    }

    /// Whether so much is dead that blocks which are half full do not pay.
    pub(crate) fn is_littered(&self) -> bool {
        self.dead_bytes * 4 > self.total_bytes && self.dead_bytes > LITTER_BYTES_MIN
    }

    /// Forgets blocks that are gone with their engine, and the directories of that
    /// engine: whoever holds one reads the old files.
    pub(super) fn forget_engine(&mut self) {
        self.graves.clear();
        self.directories.clear();
    }

    /// Whether removed blocks wait for views that still know them.
    pub(crate) fn has_graves(&self) -> bool {
        !self.graves.is_empty()
    }

    fn insert(&mut self, entry: BlockEntry, shape: Shape) {
        let life = BlockLife {
            entry,
            shape: shape.shrunk(&entry),
            dead: DeadSet::default(),
            dead_bytes: 0,
        };
        self.key_row_bytes += u64::from(entry.key_row_bytes);
        self.records_count += u64::from(entry.records_count);
        let key_bytes = entry.key_row_bytes / entry.records_count.max(1);
        self.key_bytes_max = self.key_bytes_max.max(key_bytes.into());
        self.total_bytes += life.bytes();
        self.tally.add_block(&entry);
        self.next_id = self.next_id.max(entry.id + 1);
        if life.is_small() {
            self.candidates.insert(entry.first);
        }
        self.blocks.insert(entry.first, Box::new(life));
    }

    fn remove(&mut self, first: Revision) -> Option<BlockLife> {
        let life = self.blocks.remove(&first)?;
        self.candidates.remove(&first);
        self.unweighed.remove(&first);
        self.changed_blocks.insert(first);
        self.total_bytes -= life.bytes();
        self.tally.remove_block(&life.entry);
        self.dead_bytes -= life.dead_bytes;
        self.key_row_bytes -= u64::from(life.entry.key_row_bytes);
        self.records_count -= u64::from(life.entry.records_count);
        Some(*life)
    }

    fn add_directory(&mut self, number: u64, directory: &Arc<Directory>) {
        self.directories.push_back(Known {
            number,
            next_id: self.next_id,
            held: Arc::downgrade(directory),
        });
    }

    /// Up to so many graves of blocks that no view knows. However long a view is held, it
    /// keeps nothing that was made after it: else the files would grow for as long.
    fn free_graves(&mut self, graves_max: usize) -> Vec<Grave> {
        let newest = self.directories.back().map(|newest| newest.number);
        let is_used = |one: &Known| one.held.strong_count() > 0 || Some(one.number) == newest;
        self.directories.retain(is_used);
        let free = self.graves.iter().filter(|grave| !self.is_held(grave));
        free.map(|(_, grave)| *grave).take(graves_max).collect()
    }

    fn is_held(&self, (left, grave): &(u64, Grave)) -> bool {
        let mut directories = self.directories.iter();
        directories.any(|known| known.number < *left && grave.id < known.next_id)
    }

    fn held_bytes(&self) -> u64 {
        let held = self.graves.iter().filter(|grave| self.is_held(grave));
        held.map(|(_, grave)| u64::from(grave.block_bytes) + u64::from(grave.key_row_bytes))
            .sum()
    }

    /// Runs of neighbours that are worth packing anew.
    fn runs(&self, effort: Effort) -> Runs {
        let mut runs = Runs::new(effort);
        if effort.sweeps() {
            // No run spans the sweep's start, and a full effort must merge all small neighbours.
            let from = match effort.is_full() {
                true => Revision::ZERO,
                false => self.sweep_from,
            };
            for part in [self.blocks.range(from..), self.blocks.range(..from)] {
                for (_, life) in part {
                    let is_candidate = life.is_small() || life.is_sparse(effort.live_percent_min);
                    runs.visit(is_candidate.then_some(life.as_ref()));
                }
                runs.visit(None);
            }
        } else {
            let mut before = None;
            for first in &self.candidates {
                let is_next = before.is_some_and(|before| self.is_neighbour(before, *first));
                if !is_next {
                    runs.visit(None);
                }
                before = Some(*first);
                runs.visit(self.blocks.get(first).map(Box::as_ref));
            }
        }
        runs.visit(None);
        runs
    }

    fn is_neighbour(&self, first: Revision, second: Revision) -> bool {
        let after = (Bound::Excluded(first), Bound::Unbounded);
        self.blocks
            .range(after)
            .next()
            .is_some_and(|(next, _)| *next == second)
    }
}

/// What a block has to fall below to be looked at in the usual course.
pub(super) const CANDIDATE_PERCENT: u64 = 50;
/// The same while much is dead: what lives then takes at most a third more.
pub(super) const LITTERED_PERCENT: u64 = 75;
/// The same while the files are near the quota.
pub(super) const TIGHT_PERCENT: u64 = 85;
/// The same when everything is to be collected: a single dead record may be most of a block.
pub(super) const FULL_PERCENT: u64 = 100;
/// What bbolt's key and leaf element take beyond an entry in a block's table.
const ETCD_RECORD_BYTES: u64 = 21;
/// Less is not worth a walk over all blocks.
const LITTER_BYTES_MIN: u64 = 1 << 20;
/// Blocks replaced per checkpoint at most: bounds the meta row to 128 KB. Removed are as
/// many, unless somebody waits.
pub(super) const VICTIMS_MAX: usize = 8192;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_goes_on_where_the_budget_ended_and_wraps_around() {
        let blocks = (0..5).map(|id| BlockEntry {
            id,
            first: Revision::new(id.cast_signed() * 10 + 1, 0),
            last: Revision::new(id.cast_signed() * 10 + 10, 0),
            records_count: 10,
            block_bytes: 30_000,
            key_row_bytes: 0,
        });
        let blocks = blocks.map(|it| (it, Shape::default())).collect();
        let dead = (1..=50).filter(|main| main % 10 < 4);
        let marks = (
            RowTable::default(),
            dead.map(|main| Revision::new(main, 0)).collect(),
        );
        let (last, newest) = (Revision::new(50, 0), Arc::default());
        let mut collector = Collector::recovered(blocks, vec![], last, &newest, marks);
        let mut next_runs = |live_percent_min| {
            let runs = collector.plan(Effort {
                budget_bytes: 40_000,
                live_percent_min,
            });
            let ids = |run: &Vec<Victim>| Vec::from_iter(run.iter().map(|it| it.entry.id));
            Vec::from_iter(runs.runs.iter().map(ids))
        };
        assert_eq!(next_runs(LITTERED_PERCENT), [[0, 1]]);
        assert_eq!(next_runs(LITTERED_PERCENT), [[2, 3]]);
        assert_eq!(next_runs(LITTERED_PERCENT), [[4], [0]]);
        assert_eq!(next_runs(FULL_PERCENT), [[0, 1]]);
        assert_eq!(next_runs(LITTERED_PERCENT), [[1, 2]]);
    }

    #[test]
    fn a_checkpoint_removes_only_so_many_blocks_unless_somebody_waits() {
        let graves = (0..=VICTIMS_MAX as u64).map(|id| Grave {
            id,
            block_bytes: 1,
            key_row_bytes: 1,
        });
        let newest = Arc::default();
        let (graves, marks) = (graves.collect(), Default::default());
        let mut collector = Collector::recovered(vec![], graves, Revision::ZERO, &newest, marks);
        assert_eq!(collector.plan(Effort::none()).graves.len(), VICTIMS_MAX);
        let full = Effort {
            live_percent_min: FULL_PERCENT,
            ..Effort::none()
        };
        assert_eq!(collector.plan(full).graves.len(), VICTIMS_MAX + 1);
    }
}
