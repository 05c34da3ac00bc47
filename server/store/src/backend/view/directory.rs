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
}

/// Never empty.
#[derive(Debug)]
struct Chunk {
    blocks: Vec<BlockEntry>,
    /// The last revision of each group of blocks. During a list these stay in the processor's
    /// cache, whereas a bisection of `blocks` would miss it at most steps.
    ends: Vec<Revision>,
}

impl Chunk {
    fn shared(blocks: &[BlockEntry]) -> Arc<Self> {
        let lasts = blocks.chunks(GROUP_BLOCKS).filter_map(<[_]>::last);
        Arc::new(Self {
            blocks: blocks.to_vec(),
            ends: lasts.map(|it| it.last).collect(),
        })
    }
}

impl Directory {
    /// A directory of blocks in revision order.
    pub(crate) fn new(cold: Option<Arc<ColdStore>>, blocks: &[BlockEntry]) -> Self {
        let chunks = blocks.chunks(CHUNK_BLOCKS).map(Chunk::shared).collect();
        Self { cold, chunks }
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
        let is_before = |chunk: &Arc<Chunk>| chunk.ends.last().is_some_and(|it| *it < revision);
        let chunks = &self.chunks[self.chunks.partition_point(is_before)..];
        let at = chunks.first().map_or(0, |chunk| {
            let start = GROUP_BLOCKS * chunk.ends.partition_point(|end| *end < revision);
            let group = chunk.blocks[start..].iter();
            start + group.take_while(|block| block.last < revision).count()
        });
        (chunks, at)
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
        Self { cold, chunks }
    }
}

/// Copied as a whole when one of its blocks changes: 28 KB.
const CHUNK_BLOCKS: usize = 512;
const GROUP_BLOCKS: usize = 8;
