//! Where the cold records of a view are: its blocks in revision order.
//!
//! Immutable; a checkpoint makes a new one that shares the chunks it did not
//! touch. Views hold directories by reference, and that is also the pin: blocks
//! dropped from newer directories stay in the engine while one that has them lives
//! (see `collect`).

use std::collections::BTreeSet;
use std::sync::Arc;

use quoin_base::revision::Revision;

use super::cold::ColdStore;
use crate::backend::format::block::BlockEntry;

/// The blocks of one version, and the store that holds them.
#[derive(Debug, Default)]
pub(crate) struct Directory {
    /// `None` while there is no engine: no block exists.
    pub(crate) cold: Option<Arc<ColdStore>>,
    chunks: Vec<Arc<Chunk>>,
    /// The last revision of each chunk.
    ends: Vec<Revision>,
}

/// Never empty.
#[derive(Debug)]
struct Chunk {
    blocks: Vec<BlockEntry>,
    /// The main revision at which the first block ends.
    base: i64,
    /// The [`distance`] of each block's end from `base`. Eight share a cache line, so their
    /// bisection misses the processor's cache less often than one of `blocks`.
    ends: Vec<u64>,
}

impl Chunk {
    fn shared(blocks: &[BlockEntry]) -> Arc<Self> {
        let base = blocks[0].last.main;
        Arc::new(Self {
            blocks: blocks.to_vec(),
            base,
            ends: blocks.iter().map(|it| distance(base, it.last)).collect(),
        })
    }

    /// The place of the first block that ends at or after `revision`, which the chunk must have.
    fn find(&self, revision: Revision) -> usize {
        let wanted = distance(self.base, revision);
        self.settle(self.ends.partition_point(|end| *end < wanted), revision)
    }

    /// Corrects the result of a search in `ends`, where equal distances have left it too low.
    fn settle(&self, at: usize, revision: Revision) -> usize {
        match self.blocks[at].last < revision {
            true => self.blocks.partition_point(|it| it.last < revision),
            false => at,
        }
    }
}

/// Keeps the order of revisions, but makes those before `base` equal, and those far beyond it.
/// A large transaction fills several blocks, so `sub` counts too.
fn distance(base: i64, Revision { main, sub }: Revision) -> u64 {
    let sub = u64::from(sub.clamp(0, u32::MAX.into()) as u32);
    match u32::try_from(main.saturating_sub(base)) {
        Ok(mains) => u64::from(mains) << u32::BITS | sub,
        Err(_) if main < base => 0,
        Err(_) => u64::MAX,
    }
}

impl Directory {
    /// A directory of blocks in revision order.
    pub(crate) fn new(cold: Option<Arc<ColdStore>>, blocks: &[BlockEntry]) -> Self {
        let chunks = blocks.chunks(CHUNK_BLOCKS).map(Chunk::shared).collect();
        Self::of_chunks(cold, chunks)
    }

    fn of_chunks(cold: Option<Arc<ColdStore>>, chunks: Vec<Arc<Chunk>>) -> Self {
        let lasts = chunks.iter().filter_map(|it| it.blocks.last());
        let ends = lasts.map(|it| it.last).collect();
        Self { cold, chunks, ends }
    }

    /// The block that would hold `revision`.
    pub(crate) fn block_of(&self, revision: Revision) -> Option<&BlockEntry> {
        let (chunks, at) = self.find(revision);
        chunks
            .first()?
            .blocks
            .get(at)
            .filter(|it| it.first <= revision)
    }

    /// As [`Self::block_of`] for each of `revisions`. The bisections advance in step, so that their
    /// cache misses overlap.
    pub(super) fn blocks_of(&self, revisions: &[Revision]) -> Vec<Option<&BlockEntry>> {
        let start = |revision: &Revision| {
            let at = self.ends.partition_point(|end| end < revision);
            let chunk = self.chunks.get(at)?;
            Some((&**chunk, distance(chunk.base, *revision), 0))
        };
        let mut searches = Vec::from_iter(revisions.iter().map(start));
        for step in (0..CHUNK_BLOCKS.ilog2()).rev().map(|bit| 1 << bit) {
            for (chunk, wanted, at) in searches.iter_mut().flatten() {
                let end = chunk.ends[(*at + step).min(chunk.ends.len()) - 1];
                *at += step * usize::from(end < *wanted);
            }
        }
        let found = searches.iter().zip(revisions).map(|(search, revision)| {
            let (chunk, _, at) = (*search)?;
            let block = &chunk.blocks[chunk.settle(at, *revision)];
            Some(block).filter(|it| it.first <= *revision)
        });
        found.collect()
    }

    /// The blocks that end at or after `revision`, in order.
    pub(crate) fn blocks_from(&self, revision: Revision) -> impl Iterator<Item = &BlockEntry> {
        let (chunks, skipped) = self.find(revision);
        chunks
            .iter()
            .flat_map(|chunk| chunk.blocks.iter())
            .skip(skipped)
    }

    /// The chunks that have such blocks, and the place of the first one in the first chunk.
    fn find(&self, revision: Revision) -> (&[Arc<Chunk>], usize) {
        let chunks = &self.chunks[self.ends.partition_point(|end| *end < revision)..];
        (chunks, chunks.first().map_or(0, |it| it.find(revision)))
    }

    /// All blocks in order.
    pub(crate) fn blocks(&self) -> impl Iterator<Item = &BlockEntry> {
        self.chunks.iter().flat_map(|chunk| chunk.blocks.iter())
    }

    /// The directory without the blocks that begin at `removed`, and with `added` (in order).
    pub(crate) fn replaced(
        &self,
        cold: Option<Arc<ColdStore>>,
        removed: &BTreeSet<Revision>,
        added: &[BlockEntry],
    ) -> Self {
        let mut chunks = Vec::with_capacity(self.chunks.len() + added.len() / CHUNK_BLOCKS + 1);
        let mut added = added;
        for (at, chunk) in self.chunks.iter().enumerate() {
            let next_first = self.chunks.get(at + 1).and_then(|next| next.blocks.first());
            let here = next_first.map_or(added.len(), |next| {
                added.partition_point(|block| block.first < next.first)
            });
            let (mine, rest) = added.split_at(here);
            added = rest;
            let firsts = chunk.blocks[0].first..=chunk.blocks[chunk.blocks.len() - 1].first;
            if mine.is_empty() && removed.range(firsts).next().is_none() {
                chunks.push(Arc::clone(chunk));
                continue;
            }
            let kept = chunk
                .blocks
                .iter()
                .filter(|block| !removed.contains(&block.first));
            let mut blocks: Vec<_> = kept.chain(mine).copied().collect();
            blocks.sort_by_key(|block| block.first);
            chunks.extend(blocks.chunks(CHUNK_BLOCKS).map(Chunk::shared));
        }
        chunks.extend(added.chunks(CHUNK_BLOCKS).map(Chunk::shared));
        debug_assert!(
            chunks
                .iter()
                .flat_map(|chunk| chunk.blocks.iter())
                .is_sorted_by(|a, b| a.last < b.first)
        );
        Self::of_chunks(cold, chunks)
    }
}

/// Copied as a whole when one of its blocks changes: 28 KB.
const CHUNK_BLOCKS: usize = 512;
const _: () = assert!(CHUNK_BLOCKS.is_power_of_two(), "for `blocks_of`");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_is_found_within_a_transaction_and_across_any_gap() {
        let mains = [5, 6, 1 << 31, 1 << 33, 1 << 34];
        let subs = [0, 10, 20, 1 << 33, 1 << 34];
        let firsts = mains.iter().flat_map(|main| subs.map(|sub| (*main, sub)));
        let blocks = Vec::from_iter((0..).zip(firsts).map(|(id, (main, sub))| BlockEntry {
            id,
            first: Revision::new(main, sub),
            last: Revision::new(main, sub + 4),
            records_count: 5,
            block_bytes: 1,
            key_row_bytes: 1,
        }));
        let directory = Directory::new(None, &blocks);
        for block in &blocks {
            let found = |step| Revision::new(block.first.main, block.first.sub + step);
            let ids = [0, 2, 4, 5].map(|step| directory.block_of(found(step)).map(|it| it.id));
            assert_eq!(ids, [Some(block.id), Some(block.id), Some(block.id), None]);
        }
        assert!(directory.block_of(Revision::new(4, 3)).is_none());
        assert_found_alike(&directory, blocks.iter().flat_map(|it| [it.first, it.last]));
    }

    #[test]
    fn a_group_finds_the_blocks_that_single_searches_find() {
        for count in [0, 1, 2, 3, 511, 512, 513, 1300] {
            let blocks = Vec::from_iter((0..count).map(|id: u64| BlockEntry {
                id,
                first: Revision::new(id.cast_signed() * 3 + 2, 0),
                last: Revision::new(id.cast_signed() * 3 + 3, 0),
                records_count: 2,
                block_bytes: 1,
                key_row_bytes: 1,
            }));
            let mains = (0..count.cast_signed() * 3 + 5).rev();
            let directory = Directory::new(None, &blocks);
            assert_found_alike(&directory, mains.map(|main| Revision::new(main, 0)));
        }
    }

    fn assert_found_alike(directory: &Directory, revisions: impl Iterator<Item = Revision>) {
        let revisions = Vec::from_iter(revisions);
        let alone = Vec::from_iter(revisions.iter().map(|it| directory.block_of(*it)));
        assert_eq!(directory.blocks_of(&revisions), alone);
    }
}
