//! Packed runs of changes in the order of key and revision, and their merge.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::ops::Range;

use bytes::Bytes;
use memmap2::MmapMut;

use super::generation::Change;
use super::key_sort;
use crate::backend::packed_keys::{KeyCursor, KeyPacker};

/// Changes for each sampled key.
const SAMPLE_INTERVAL: usize = if cfg!(test) { 2 } else { 1024 };

/// Collects the changes of one run.
#[derive(Default)]
pub(super) struct Batch {
    /// Each with the place of its key in `keys`.
    changes: Vec<(Range<usize>, Change)>,
    keys: Vec<u8>,
}

/// Changes in the order of key and revision.
pub(super) struct Run {
    keys: Bytes,
    changes: Bytes,
    samples: Vec<Box<[u8]>>,
}

/// The keys from `start` on and below `end`.
pub(super) struct Partition<'a> {
    start: &'a [u8],
    end: Option<&'a [u8]>,
}

/// The next change of a run. Ordered in reverse, because [`BinaryHeap`] is a max-heap.
struct Head<'a> {
    keys: KeyCursor<'a>,
    change: Change,
    later_changes: &'a [u8],
}

impl Batch {
    /// Adds a change newer than all others.
    pub(super) fn push(&mut self, key: &[u8], change: Change) {
        let start = self.keys.len();
        self.keys.extend_from_slice(key);
        self.changes.push((start..self.keys.len(), change));
    }

    pub(super) fn sort(self) -> Run {
        let key_of = |number: u32| &self.keys[self.changes[number as usize].0.clone()];
        let (mut keys, mut changes, mut samples) = (KeyPacker::default(), Vec::new(), Vec::new());
        for (at, number) in key_sort::order(self.changes.len() as u32, key_of).enumerate() {
            keys.push(key_of(number));
            self.changes[number as usize].1.pack(&mut changes);
            if at % SAMPLE_INTERVAL == SAMPLE_INTERVAL / 2 {
                samples.push(keys.last().into());
            }
        }
        Run {
            keys: mapped(keys.bytes()),
            changes: mapped(&changes),
            samples,
        }
    }
}

/// A copy outside the heap, if possible. The runs are half as large as the index, and the allocator
/// would keep their memory for as long as the member is idle.
fn mapped(bytes: &[u8]) -> Bytes {
    let Ok(mut map) = MmapMut::map_anon(bytes.len()) else {
        return Bytes::copy_from_slice(bytes);
    };
    map.copy_from_slice(bytes);
    Bytes::from_owner(map)
}

/// Divides all keys into at most `count` ranges, in order, that have about as many changes each.
pub(super) fn partition(runs: &[Run], count: usize) -> Vec<Partition<'_>> {
    let mut samples = Vec::from_iter(runs.iter().flat_map(|run| &run.samples).map(Box::as_ref));
    samples.sort_unstable();
    let cuts = (1..count).filter_map(|number| samples.get(number * samples.len() / count).copied());
    let starts = [&[][..]].into_iter().chain(cuts.clone());
    let bounds = starts.zip(cuts.map(Some).chain([None]));
    bounds
        .map(|(start, end)| Partition { start, end })
        .collect()
}

/// Calls `visit` with the changes of all runs in `partition`, in the order of key and revision.
pub(super) fn merge(runs: &[Run], partition: &Partition<'_>, mut visit: impl FnMut(&[u8], Change)) {
    // Boxed, because the heap moves its elements for every change.
    let seek = |run| Head::seek(run, partition.start).map(Box::new);
    let mut heads = BinaryHeap::from_iter(runs.iter().filter_map(seek));
    while let Some(mut head) = heads.peek_mut()
        && partition.end.is_none_or(|end| head.keys.key() < end)
    {
        visit(head.keys.key(), head.change);
        if head.advance().is_none() {
            PeekMut::pop(head);
        }
    }
}

impl<'a> Head<'a> {
    /// The first change whose key is not below `start`.
    fn seek(run: &'a Run, start: &[u8]) -> Option<Self> {
        let (mut keys, mut later_changes) = (KeyCursor::new(&run.keys), &run.changes[..]);
        let mut change = Change::unpack(&mut later_changes)?;
        while keys.advance()? < start {
            change = Change::unpack(&mut later_changes)?;
        }
        Some(Self {
            keys,
            change,
            later_changes,
        })
    }

    /// `None` at the end of the run.
    fn advance(&mut self) -> Option<()> {
        self.keys.advance()?;
        self.change = Change::unpack(&mut self.later_changes)?;
        Some(())
    }
}

impl Ord for Head<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        let by_key = other.keys.key().cmp(self.keys.key());
        by_key.then_with(|| other.change.revision().cmp(&self.change.revision()))
    }
}

impl PartialOrd for Head<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Head<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Head<'_> {}
