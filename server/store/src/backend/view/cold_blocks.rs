//! Reads and writes the blocks of a cold store, in its block file or else in its engine.

use std::io;

use bytes::Bytes;

use super::block_file::{BlockFile, Wait};
use super::cold::{ColdStore, delete_blob, put_blob};
use super::dead_marks::DeadSet;
use crate::backend::engine::{Change, EngineTable, RowKey, block_storage::Access};
use crate::backend::error::Error;
use crate::backend::format::block::{BLOCK_BYTES_MAX, Block, BlockEntry, Shape};
use crate::backend::format::layout::{Layout, LayoutRow, Slot};
use crate::backend::format::meta::Grave;

impl ColdStore {
    /// Opens the block file, and checks that it has a place for each of `blocks`.
    pub(crate) fn load_file(&self, blocks: &[(BlockEntry, Shape)]) -> Result<(), Error> {
        let (file, mut layouts) = (self.open_file(Access::Open)?, Vec::new());
        self.for_each_blob(EngineTable::Block, &mut |id, bytes| {
            layouts.push((
                id,
                LayoutRow::decode(&bytes)
                    .map_err(self.bad_block(id))?
                    .layout,
            ));
            Ok(())
        })?;
        file.load(layouts).map_err(self.read_failed("any"))?;
        for (entry, shape) in blocks {
            let matches = |layout: &Layout| layout.matches(entry, shape.revisions(entry));
            if file.with_layout(entry.id, matches) != Some(true) {
                return Err(self.bad_block(entry.id)("no layout matches its key row"));
            }
        }
        Ok(())
    }

    /// Fetches a block that is not in the cache, and puts it there.
    pub(super) fn fetch_block(&self, entry: &BlockEntry, wait: Wait) -> Result<Block, Error> {
        let block = match wait {
            Wait::Allowed => self.block_uncached(entry)?,
            Wait::Never => self.try_read_block(entry).ok_or(Error::NotInMemory)?,
        };
        self.cache.insert(entry.id, block.clone());
        Ok(block)
    }

    /// Damage is left to `block_uncached` to report.
    fn try_read_block(&self, entry: &BlockEntry) -> Option<Block> {
        let (id, part) = (entry.id, 0);
        match self.file() {
            Some(file) => file.block(id, Wait::Never).ok(),
            None if entry.block_bytes as usize > BLOCK_BYTES_MAX => None,
            None => {
                let bytes = self.engine().ok()?.try_read_block(RowKey { id, part })?;
                Block::parse(bytes, entry).ok()
            }
        }
    }

    /// Reads and verifies a block, and leaves the cache alone.
    pub(crate) fn block_uncached(&self, entry: &BlockEntry) -> Result<Block, Error> {
        let id = entry.id;
        if let Some(file) = self.file() {
            let read = self.reads.time(|| {
                quoin_failpoint::failpoint!("backend-blocks-before-read");
                file.block(id, Wait::Allowed)
            });
            return read.map_err(self.read_failed(id));
        }
        let bytes = self.blob(EngineTable::Block, id, entry.block_bytes)?;
        Block::parse(bytes, entry).map_err(self.bad_block(id))
    }

    /// As [`Self::block_uncached`], but damage in `dead` records is only noted. All of those are
    /// empty then.
    pub(crate) fn salvage_block(&self, entry: &BlockEntry, dead: &DeadSet) -> Result<Block, Error> {
        self.block_uncached(entry).or_else(|error| {
            let salvaged = self.file().and_then(|it| it.live_part(entry.id, dead).ok());
            salvaged.ok_or(error)
        })
    }

    /// Reads and verifies one record of the block `id`.
    pub(super) fn fetch_record(
        &self,
        file: &BlockFile,
        id: u64,
        slot: Slot,
        wait: Wait,
    ) -> Result<Bytes, Error> {
        let read = || file.record(id, slot, wait).map_err(self.read_failed(id));
        match wait {
            Wait::Allowed => self.reads.time(read),
            Wait::Never => read(),
        }
    }

    /// Reads and verifies the stored layout of a block; `None` without a block file.
    pub(crate) fn layout_row(&self, id: u64) -> Result<Option<LayoutRow>, Error> {
        let Some(file) = self.file() else {
            return Ok(None);
        };
        let known = file.layout(id).map_err(self.read_failed(id))?;
        let bytes = self.blob(EngineTable::Block, id, known.row_bytes())?;
        let row = LayoutRow::decode(&bytes).map_err(self.bad_block(id))?;
        if row.layout != known {
            return Err(self.bad_block(id)(
                "the layout is not the one that was written",
            ));
        }
        Ok(Some(row))
    }

    /// Stores a block, once the changes in `out` are committed.
    pub(crate) fn put_block(
        &self,
        id: u64,
        block: &Block,
        key_row: &Bytes,
        out: &mut Vec<Change>,
    ) -> Result<(), Error> {
        let row = match self.file() {
            Some(file) => file.put(id, block).map_err(self.file_failed("write"))?,
            None => block.bytes().clone(),
        };
        put_blob(EngineTable::Block, id, &row, out);
        put_blob(EngineTable::KeyRow, id, key_row, out);
        Ok(())
    }

    /// Removes a block that no view has. The next commit must have the changes in `out`.
    pub(crate) fn delete_block(&self, grave: &Grave, out: &mut Vec<Change>) {
        let row_bytes = match self.file() {
            Some(file) => file.remove(grave.id),
            None => Some(grave.block_bytes),
        };
        if let Some(bytes) = row_bytes {
            delete_blob(EngineTable::Block, grave.id, bytes, out);
        }
        delete_blob(EngineTable::KeyRow, grave.id, grave.key_row_bytes, out);
    }

    fn bad_block(&self, id: u64) -> impl FnOnce(&str) -> Error {
        move |reason| self.corrupt(EngineTable::Block, id, reason)
    }

    /// A sector that the disk cannot read counts as damage too: the rest of the file stays usable.
    fn read_failed(&self, key: impl ToString) -> impl FnOnce(io::Error) -> Error {
        move |error| match error.kind() {
            io::ErrorKind::WouldBlock => Error::NotInMemory,
            _ => self.damaged_file(key, &error),
        }
    }
}
