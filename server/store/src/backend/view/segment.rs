//! Records in memory: the arenas they are written to and the lists that hold them.
//!
//! The one writer encodes each record, followed by its info, into a 1 MiB arena
//! and takes a shared slice of it; nothing is copied again until a reply or a
//! block is built. A segment is a list of such slices in revision order. Only
//! the last segment of a list grows; readers take its lock for a binary search.
//!
//! An arena is reused once no slice of it is left. A slice held for long (a slow
//! watcher) pins its 1 MiB, which is why arenas are not larger.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use parking_lot::RwLock;
use quoin_base::revision::Revision;

use super::tombstone_run::TombstoneRun;
use crate::backend::format::record::RecordInfo;

/// One record and its info, sharing one slice of an arena.
#[derive(Debug, Clone)]
pub(crate) struct HotRecord {
    pub(crate) revision: Revision,
    /// Length of the record; the rest of `data` is the info.
    record_len: usize,
    data: Bytes,
}

impl HotRecord {
    /// The encoded record.
    pub(crate) fn record(&self) -> Bytes {
        self.data.slice(..self.record_len)
    }

    /// The byte form of the record's info.
    pub(super) fn info(&self) -> Bytes {
        self.data.slice(self.record_len..)
    }

    /// The encoded record, borrowed.
    pub(crate) fn record_bytes(&self) -> &[u8] {
        &self.data[..self.record_len]
    }

    /// The byte form of the record's info, borrowed.
    pub(crate) fn info_bytes(&self) -> &[u8] {
        &self.data[self.record_len..]
    }
}

/// An element of a segment.
#[derive(Debug, Clone)]
pub(crate) enum HotItem {
    Record(HotRecord),
    Tombstones(Arc<TombstoneRun>),
}

impl HotItem {
    /// The record named `revision` among `items`, which are in revision order.
    pub(crate) fn find(items: &[Self], revision: Revision) -> Option<Bytes> {
        let at = items.partition_point(|item| item.last() < revision);
        match items.get(at).filter(|item| item.first() <= revision)? {
            Self::Record(hot) => Some(hot.record()),
            Self::Tombstones(run) => run.record(revision),
        }
    }

    /// Revision of the first record.
    pub(crate) fn first(&self) -> Revision {
        match self {
            Self::Record(hot) => hot.revision,
            Self::Tombstones(run) => run.first,
        }
    }

    /// Revision of the last record.
    pub(crate) fn last(&self) -> Revision {
        match self {
            Self::Record(hot) => hot.revision,
            Self::Tombstones(run) => run.last,
        }
    }

    /// Memory taken, bookkeeping included.
    pub(crate) fn memory_bytes(&self) -> usize {
        match self {
            Self::Record(hot) => size_of::<Self>() + hot.data.len(),
            Self::Tombstones(run) => size_of::<Self>() + run.memory_bytes(),
        }
    }

    /// An upper bound on the records' size in full blocks and key rows; tight for tombstones.
    pub(crate) fn stored_bytes(&self) -> usize {
        /// A record's entries in the offset table and in the shape.
        const ENTRIES_BYTES: usize = 18;
        match self {
            Self::Record(_) => self.memory_bytes(),
            Self::Tombstones(run) => run.count() * ENTRIES_BYTES + run.encoded_bytes,
        }
    }

    /// Memory that the records take one by one, which exceeds their size in a full block.
    pub(crate) fn expanded_bytes(&self) -> usize {
        match self {
            Self::Record(_) => self.memory_bytes(),
            Self::Tombstones(run) => run.count() * size_of::<Self>() + run.encoded_bytes,
        }
    }
}

/// Records in revision order; grows only while it is the last of its list.
#[derive(Debug)]
pub(crate) struct Segment {
    /// Revision of the first record.
    first: Revision,
    records: RwLock<Records>,
}

#[derive(Debug, Default)]
struct Records {
    list: Vec<HotItem>,
    /// Sum of `expanded_bytes` of the list.
    bytes: usize,
}

impl Segment {
    /// A segment whose first record will be `first`.
    pub(crate) fn new(first: Revision) -> Self {
        Self {
            first,
            records: RwLock::default(),
        }
    }

    /// Appends records that follow all present ones.
    pub(crate) fn append(&self, mut records: Vec<HotItem>) {
        let bytes: usize = records.iter().map(HotItem::expanded_bytes).sum();
        let mut guard = self.records.write();
        let revisions = guard.list.last().into_iter().chain(&records);
        debug_assert!(revisions.is_sorted_by(|one, next| one.last() < next.first()));
        guard.bytes += bytes;
        match guard.list.is_empty() {
            // The list of a large entry is not copied.
            true => guard.list = records,
            false => guard.list.append(&mut records),
        }
    }

    /// Revision of the first record.
    pub(super) fn first(&self) -> Revision {
        self.first
    }

    /// Revision of the last record so far.
    pub(super) fn last(&self) -> Option<Revision> {
        self.records.read().list.last().map(HotItem::last)
    }

    /// Expanded size of all records so far.
    pub(crate) fn bytes(&self) -> usize {
        self.records.read().bytes
    }

    /// The record named `revision`.
    pub(super) fn record(&self, revision: Revision) -> Option<Bytes> {
        HotItem::find(&self.records.read().list, revision)
    }

    /// As [`Self::record`]. Also adds the records of `next` to `run` while they follow it here,
    /// which saves a lock and a bisection for each of the keys that were written in order.
    pub(super) fn record_and_run(
        &self,
        revision: Revision,
        next: impl Iterator<Item = Revision>,
        run: &mut VecDeque<Bytes>,
    ) -> Option<Bytes> {
        let list = &self.records.read().list;
        let at = list.partition_point(|item| item.last() < revision);
        let record = HotItem::find(list.get(at..=at)?, revision)?;
        run.extend(
            next.zip(&list[at + 1..])
                .map_while(|(wanted, item)| match item {
                    HotItem::Record(hot) if hot.revision == wanted => Some(hot.record()),
                    _ => None,
                }),
        );
        Some(record)
    }

    /// Sums `measure` over the items that end after `after` and not after `to`.
    pub(super) fn sum(
        &self,
        after: Revision,
        to: Revision,
        measure: fn(&HotItem) -> usize,
    ) -> usize {
        let guard = self.records.read();
        let items = guard.after(after).iter();
        items
            .take_while(|item| item.last() <= to)
            .map(measure)
            .sum()
    }

    /// Copies the next records after `after` and not after `to` to `out`: up to `count_max`
    /// single ones, or those of one run.
    ///
    /// The copy costs one reference each; the lock is not held while they are used.
    pub(super) fn records_after(
        &self,
        after: Revision,
        to: Revision,
        count_max: usize,
        out: &mut Vec<HotRecord>,
    ) {
        let guard = self.records.read();
        let rest = guard.after(after);
        if let Some(HotItem::Tombstones(run)) = rest.first() {
            let run = Arc::clone(run);
            drop(guard);
            return run.expand(|revision, record_len, data| {
                if after < revision && revision <= to {
                    out.push(HotRecord {
                        revision,
                        record_len,
                        data,
                    });
                }
            });
        }
        out.extend(rest.iter().take(count_max).map_while(|item| match item {
            HotItem::Record(hot) if hot.revision <= to => Some(hot.clone()),
            _ => None,
        }));
    }
}

impl Records {
    /// The items that have a record after `revision`.
    fn after(&self, revision: Revision) -> &[HotItem] {
        &self.list[self.list.partition_point(|item| item.last() <= revision)..]
    }
}

/// Where the writer encodes records; reuses arenas that nobody reads any more.
#[derive(Debug, Default)]
pub(crate) struct Arena {
    current: BytesMut,
    /// Tails of full arenas, oldest first, kept to get their memory back.
    retired: VecDeque<BytesMut>,
}

impl Arena {
    /// Lets `encode` write a record of exactly `record_len` bytes and appends its info.
    pub(crate) fn write(
        &mut self,
        info: &RecordInfo,
        record_len: usize,
        encode: impl FnOnce(&mut BytesMut),
    ) -> HotRecord {
        let needed = record_len + info.encoded_len();
        let data = if needed > ARENA_BYTES / 4 {
            let mut own = BytesMut::with_capacity(needed);
            Self::fill(&mut own, info, encode)
        } else {
            if self.current.capacity() < needed {
                self.replace_current();
            }
            Self::fill(&mut self.current, info, encode)
        };
        debug_assert_eq!(data.len(), needed);
        HotRecord {
            revision: info.revision,
            record_len,
            data,
        }
    }

    fn fill(buffer: &mut BytesMut, info: &RecordInfo, encode: impl FnOnce(&mut BytesMut)) -> Bytes {
        encode(buffer);
        info.encode(buffer);
        buffer.split().freeze()
    }

    fn replace_current(&mut self) {
        let reclaimed = self
            .retired
            .front_mut()
            .is_some_and(|oldest| oldest.try_reclaim(ARENA_BYTES));
        let reclaimed = if reclaimed {
            self.retired.pop_front()
        } else {
            None
        };
        let mut next = reclaimed.unwrap_or_else(|| BytesMut::with_capacity(ARENA_BYTES));
        std::mem::swap(&mut self.current, &mut next);
        if self.retired.len() == RETIRED_ARENAS_MAX {
            self.retired.pop_front();
        }
        self.retired.push_back(next);
    }
}

/// Size of an arena: see the file header.
const ARENA_BYTES: usize = 1 << 20;
/// The arenas of two small checkpoints, so that steady load allocates none.
const RETIRED_ARENAS_MAX: usize = 8;
/// A segment is full at this size; it can go when all of it is checkpointed.
pub(crate) const SEGMENT_BYTES: usize = 1 << 20;
