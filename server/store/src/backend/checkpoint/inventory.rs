//! The inventory: which blobs a commit consists of, as counts and checksums.
//!
//! Each blob carries its own checksum, which cannot show that a whole blob is
//! missing or that a removed one is back. The writer therefore stores a tally of
//! the blocks and one of the pages with each commit, and recovery compares them
//! with what it has read. This needs nothing from the engine.
//!
//! The inventory is a row beside the meta row, announced by a flag in it. Older
//! releases ignore both and commit without the flag, so an inventory that they
//! leave behind is never used. Bytes: "Inventory" in docs/formats/backend.md.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

use crate::backend::engine::{Change, EngineTable, RowKey};
use crate::backend::error::Error;
use crate::backend::format::block::{BlockEntry, VERSION, open, seal};
use crate::backend::format::meta::Meta;
use crate::backend::view::cold::ColdStore;

/// The blobs of one commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Inventory {
    /// Blocks with their key rows, without graves.
    pub(crate) blocks: Tally,
    pub(crate) pages: Tally,
}

/// Count and order-independent checksum of a set of blobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Tally {
    count: u64,
    /// Wrapping sum of the blobs' fingerprints.
    sum: u64,
}

impl Inventory {
    /// Commits the engine's pending changes with `meta` and this inventory.
    ///
    /// # Errors
    ///
    /// The engine failed.
    pub(crate) fn commit(&self, cold: &ColdStore, meta: &Meta) -> Result<(), Error> {
        debug_assert!(meta.has_inventory);
        let meta = meta.encode();
        let mut row = BytesMut::with_capacity(ROW_BYTES);
        row.put_u32_le(0);
        row.put_u32_le(VERSION);
        row.put_u64_le(xxh3_64(&meta));
        for tally in [self.blocks, self.pages] {
            row.put_u64_le(tally.count);
            row.put_u64_le(tally.sum);
        }
        cold.engine()?
            .write(vec![Change::Put(EngineTable::Inventory, KEY, seal(row))])?;
        cold.commit(&meta)
    }

    /// Compares these blobs with the ones that were committed with the encoded `meta` row.
    ///
    /// # Errors
    ///
    /// They differ, or the stored inventory cannot be read.
    pub(super) fn check(&self, cold: &ColdStore, meta: &[u8]) -> Result<(), Error> {
        let row = cold.engine()?.read(EngineTable::Inventory, KEY)?;
        let written = Self::decode(row, meta)
            .map_err(|reason| cold.corrupt(EngineTable::Inventory, KEY.id, reason))?;
        let tables = [
            (EngineTable::KeyRow, self.blocks, written.blocks),
            (EngineTable::Page, self.pages, written.pages),
        ];
        for (table, found, written) in tables {
            if found != written {
                return Err(Error::Corrupt {
                    path: cold.path().clone(),
                    table: table.name(),
                    key: "any".to_owned(),
                    reason: format!(
                        "the {} rows found are not the {} that the last checkpoint wrote",
                        found.count, written.count
                    ),
                });
            }
        }
        Ok(())
    }

    fn decode(row: Option<Bytes>, meta: &[u8]) -> Result<Self, &'static str> {
        let row = row.ok_or("the row is missing")?;
        let mut rest = open(&row, ROW_BYTES)?;
        if rest.get_u64_le() != xxh3_64(meta) {
            return Err("it is of another checkpoint than the meta row");
        }
        let mut tally = || Tally {
            count: rest.get_u64_le(),
            sum: rest.get_u64_le(),
        };
        Ok(Self {
            blocks: tally(),
            pages: tally(),
        })
    }
}

impl Tally {
    /// Adds a block.
    pub(crate) fn add_block(&mut self, entry: &BlockEntry) {
        self.add(block_fingerprint(entry));
    }

    /// Removes a block that was added.
    pub(super) fn remove_block(&mut self, entry: &BlockEntry) {
        self.count -= 1;
        self.sum = self.sum.wrapping_sub(block_fingerprint(entry));
    }

    /// Adds a page.
    pub(super) fn add_page(&mut self, id: u64, bytes: u32, checksum: u32) {
        self.add(fingerprint(&[id, bytes.into(), checksum.into()]));
    }

    fn add(&mut self, fingerprint: u64) {
        self.count += 1;
        self.sum = self.sum.wrapping_add(fingerprint);
    }
}

fn block_fingerprint(entry: &BlockEntry) -> u64 {
    fingerprint(&[
        entry.id,
        entry.first.main.cast_unsigned(),
        entry.first.sub.cast_unsigned(),
        entry.last.main.cast_unsigned(),
        entry.last.sub.cast_unsigned(),
        entry.records_count.into(),
        entry.block_bytes.into(),
        entry.key_row_bytes.into(),
    ])
}

fn fingerprint(numbers: &[u64]) -> u64 {
    let mut hasher = Xxh3Default::new();
    for number in numbers {
        hasher.update(&number.to_le_bytes());
    }
    hasher.digest()
}

/// The only row of its table.
const KEY: RowKey = RowKey { id: 0, part: 0 };
/// Checksum, version, hash of the meta row, two tallies.
const ROW_BYTES: usize = 48;
