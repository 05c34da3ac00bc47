//! Reads records that lie in as many blocks, as those of a list in an aged store do.
//!
//! Finding one record takes a chain of about six loads, and the copies of the record before it
//! have pushed them all out of the processor's cache. So a group of records is found one link at a
//! time, and the processor waits for the group's misses together.

use std::collections::VecDeque;

use bytes::Bytes;
use quoin_base::revision::Revision;

use super::read_transaction::ReadTransaction;
use crate::backend::error::Error;
use crate::backend::format::{block::BlockEntry, layout::Slot};

/// Enough to overlap the misses, and little work lost if the reader stops.
const GROUP_RECORDS: usize = 64;

/// Where the block file has a record.
pub(crate) type RecordPlace<'a> = (&'a BlockEntry, Slot);

impl ReadTransaction {
    /// As [`Self::record`] for each of `revisions`, when the caller asks for it.
    pub(crate) fn each_record(
        &self,
        mut revisions: impl Iterator<Item = Revision> + Clone,
    ) -> impl Iterator<Item = Result<Option<Bytes>, Error>> {
        let (mut ahead, mut missed_before) = (Vec::new().into_iter(), None);
        let mut run = VecDeque::new();
        std::iter::from_fn(move || {
            let (revision, place) = (revisions.next()?, ahead.next().flatten());
            let hot = run.pop_front().or_else(|| {
                let next = revisions.clone().take(GROUP_RECORDS);
                let segment = self.view.segments.segment_of(revision)?;
                segment.record_and_run(revision, next, &mut run)
            });
            let read = match hot {
                _ if revision.main > self.view.revision => Ok((None, None)),
                None => self.record_at(revision, place),
                hot => Ok((hot, None)),
            };
            let missed = read.as_ref().ok().and_then(|(_, missed)| *missed);
            // Records in memory, and runs within one block, need no places.
            let is_scattered = missed.zip(missed_before).is_some_and(|(a, b)| a != b);
            if is_scattered && ahead.as_slice().is_empty() {
                let group = Vec::from_iter(revisions.clone().take(GROUP_RECORDS));
                ahead = self.places(&group).into_iter();
            }
            missed_before = missed;
            Some(read.map(|(record, _)| record))
        })
    }

    /// The place of each of `revisions`, if the block file has it.
    pub(crate) fn places(&self, revisions: &[Revision]) -> Vec<Option<RecordPlace<'_>>> {
        let directory = &self.view.directory;
        let Some(file) = directory.cold.as_ref().and_then(|it| it.file()) else {
            return vec![None; revisions.len()];
        };
        let entries = directory.blocks_of(revisions);
        let ids = entries.iter().map(|it| it.map(|it| it.id));
        let slots = file.slots(ids, revisions);
        (entries.into_iter().zip(slots))
            .map(|(entry, slot)| entry.zip(slot))
            .collect()
    }
}
