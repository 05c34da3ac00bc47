//! The CRC-32C of stored records, from their layouts and without their values.

use quoin_base::revision::Revision;

use super::read_transaction::ReadTransaction;
use crate::backend::{engine::EngineTable, error::Error, format::record::RecordInfo};

impl ReadTransaction {
    /// Calls `visit` with the info, checksum and length of each record of the first block that ends
    /// behind `after`. Does nothing without a block file.
    pub(crate) fn next_checksums(
        &self,
        after: Revision,
        mut visit: impl FnMut(RecordInfo<&[u8]>, u32, usize),
    ) -> Result<(), Error> {
        let directory = &self.view.directory;
        let next = directory.blocks_from(after).find(|it| it.last > after);
        let Some((cold, entry)) = directory.cold.as_ref().zip(next) else {
            return Ok(());
        };
        let Some(row) = cold.layout_row(entry.id)? else {
            return Ok(());
        };
        let mut stored = row.layout.slots(0).zip(&row.checksums);
        let visited = cold.key_row(entry)?.for_each_borrowed(|info, _| {
            if let Some((slot, checksum)) = stored.next() {
                debug_assert_eq!(slot.revision, info.revision);
                visit(info, *checksum, slot.bytes);
            }
        });
        visited.map_err(|reason| cold.corrupt(EngineTable::KeyRow, entry.id, reason))
    }
}
