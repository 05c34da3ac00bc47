//! The dead records of one block, and the bytes that they count for.

use quoin_base::revision::Revision;

use crate::backend::format::block::{BLOCK_BYTES_MAX, BlockEntry, Shape};
use crate::backend::view::dead_marks::DeadSet;

#[derive(Debug)]
pub(super) struct BlockLife {
    pub(super) entry: BlockEntry,
    pub(super) shape: Shape,
    pub(super) dead: DeadSet,
    /// Until the block is weighed, its live records count the same.
    pub(super) dead_bytes: u64,
}

impl BlockLife {
    pub(super) fn bytes(&self) -> u64 {
        u64::from(self.entry.block_bytes) + u64::from(self.entry.key_row_bytes)
    }

    /// Corrects `dead_bytes` by the lengths of the records: a single one may be most of a block.
    pub(super) fn weigh(&mut self, lengths: &[usize]) {
        let (mut rest, mut dead) = (self.bytes(), 0);
        for (at, bytes) in lengths.iter().enumerate() {
            rest -= *bytes as u64;
            dead += *bytes as u64 * u64::from(self.dead.contains(at));
        }
        self.dead_bytes =
            dead + rest * u64::from(self.dead.count()) / u64::from(self.entry.records_count);
    }

    pub(super) fn dead_revisions(&self) -> impl Iterator<Item = Revision> {
        let all = self.shape.revisions(&self.entry).enumerate();
        all.filter(|(at, _)| self.dead.contains(*at))
            .map(|(_, revision)| revision)
    }

    pub(super) fn live_bytes(&self) -> u64 {
        self.bytes() - self.dead_bytes
    }

    pub(super) fn is_sparse(&self, live_percent_min: u64) -> bool {
        self.live_bytes() * 100 < self.bytes() * live_percent_min
    }

    pub(super) fn is_small(&self) -> bool {
        (self.entry.block_bytes as usize) < BLOCK_BYTES_MAX / 2
    }
}
