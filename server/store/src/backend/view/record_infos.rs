//! The infos of a view's records: a single one, or parts that several threads can read at once.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use quoin_base::revision::Revision;

use super::dead_marks::DeadRecords;
use super::read_transaction::ReadTransaction;
use super::read_view::View;
use crate::backend::engine::EngineTable;
use crate::backend::error::Error;
use crate::backend::format::record::RecordInfo;

/// The records of `view` that are not `dead`.
#[derive(Debug)]
pub(crate) struct RecordInfos {
    pub(in crate::backend) view: Arc<View>,
    pub(in crate::backend) dead: DeadRecords,
}

/// Consecutive records.
#[derive(Debug)]
pub(crate) enum Part {
    /// Those of `count` blocks.
    Blocks { first: Revision, count: usize },
    /// Those that no checkpoint has written.
    Hot,
}

impl ReadTransaction {
    /// The info of a record in a block. It is in the key row, so it outlasts damage to the block.
    pub(crate) fn cold_info(&self, revision: Revision) -> Result<Option<RecordInfo>, Error> {
        let Some((cold, entry)) = self.cold_block_of(revision) else {
            return Ok(None);
        };
        if self.in_memory {
            return Err(Error::NotInMemory);
        }
        let (row, mut found) = (cold.key_row(entry)?, None);
        row.for_each_borrowed(|info, _| {
            if info.revision == revision {
                found = Some(info.shared_with(row.bytes()));
            }
        })
        .map_err(|reason| cold.corrupt(EngineTable::KeyRow, entry.id, reason))?;
        Ok(found)
    }
}

impl RecordInfos {
    /// All parts in revision order. One ends when its key rows have `part_bytes`.
    pub(crate) fn parts(&self, part_bytes: usize) -> Vec<Part> {
        let (mut parts, mut bytes) = (Vec::new(), 0);
        for entry in self.view.directory.blocks() {
            match parts.last_mut() {
                Some(Part::Blocks { count, .. }) if bytes < part_bytes => *count += 1,
                _ => {
                    let first = entry.first;
                    parts.push(Part::Blocks { first, count: 1 });
                    bytes = 0;
                }
            }
            bytes += entry.key_row_bytes as usize;
        }
        parts.push(Part::Hot);
        parts
    }

    /// Calls `visit` with each info of `part` and the buffer of its key, in revision order.
    ///
    /// # Errors
    /// A key row could not be read or is corrupt.
    pub(crate) fn read(
        &self,
        part: &Part,
        mut visit: impl FnMut(RecordInfo<&[u8]>, &Bytes),
    ) -> Result<(), Error> {
        let Part::Blocks { first, count } = *part else {
            return self.read_hot(visit);
        };
        let cold = self.view.directory.cold.as_ref().ok_or(Error::Closed)?;
        for entry in self.view.directory.blocks_from(first).take(count) {
            let (row, dead) = (cold.key_row(entry)?, self.dead.in_blocks.get(&entry.id));
            let mut ordinal = 0;
            row.for_each_borrowed(|info, _| {
                if !dead.is_some_and(|dead| dead.contains(ordinal)) {
                    visit(info, row.bytes());
                }
                ordinal += 1;
            })
            .map_err(|reason| cold.corrupt(EngineTable::KeyRow, entry.id, reason))?;
        }
        Ok(())
    }

    fn read_hot(&self, mut visit: impl FnMut(RecordInfo<&[u8]>, &Bytes)) -> Result<(), Error> {
        let (after, to) = (self.view.checkpointed, self.view.last_revision());
        self.view.segments.for_each_after(after, to, &mut |hot| {
            // This process encoded the bytes, so decoding them cannot fail.
            let bytes = hot.info();
            if !self.dead.in_memory.contains(&hot.revision)
                && let Ok(info) = RecordInfo::decode_borrowed(hot.revision, &mut &bytes[..])
            {
                visit(info, &bytes);
            }
            Ok(ControlFlow::Continue(()))
        })
    }
}
