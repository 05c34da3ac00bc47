//! The block file: records that can be read, checked and decrypted one at a time.
//!
//! Blocks are in revision order and lists in key order, so in an aged store each key of a list is
//! in another block. An engine reads whole rows only. So the blocks are in a file beside it, and
//! the engine has their layouts. Its commit stays the one atomic step:
//!
//! 1. A block is written only to an extent that the last commit does not name.
//! 2. The file is synced before the commit that names the block.
//! 3. An extent is reused only after the commit that removes its layout. The collector removes a
//!    block only when no view has it, so no reader meets a reused extent.
//!
//! A record's checksum or seal covers its block's id and its revision. So a lost or misdirected
//! write is found even where it leaves another intact record in that place.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::{BufMut as _, Bytes};
use hashbrown::HashMap;
use parking_lot::{Mutex, RwLock};
use quoin_base::revision::Revision;
use quoin_failpoint::failpoint;
use quoin_raft::Cipher;

use super::dead_marks::DeadSet;
use super::extents::Extents;
use crate::backend::engine::block_storage::BlockStorage;
use crate::backend::format::block::Block;
use crate::backend::format::layout::{Layout, LayoutRow, SECTOR_BYTES, Slot};

/// Keeps readers apart, and the growth of one table short.
const SHARDS_COUNT: usize = 32;
const CHECKSUM_BYTES: usize = 4;

/// Damage is an error of the kind `InvalidData`, or `UnexpectedEof` if the file was cut short.
#[derive(Debug)]
pub(crate) struct BlockFile {
    storage: Box<dyn BlockStorage>,
    cipher: Option<Arc<dyn Cipher>>,
    /// What the checksum or the seal adds to a record.
    overhead_bytes: usize,
    /// By block id. The scrub's second handle shares them.
    layouts: Arc<[RwLock<HashMap<u64, Layout>>; SHARDS_COUNT]>,
    /// No reader takes it.
    writer: Mutex<Writer>,
}

#[derive(Debug, Default)]
struct Writer {
    extents: Extents,
    /// Of the blocks that the next commit removes.
    removed: Vec<Range<u64>>,
    is_dirty: bool,
}

/// Whether a read may wait for the disk. One that may not fails with `WouldBlock`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wait {
    Allowed,
    Never,
}

impl BlockFile {
    /// A file without blocks, until [`Self::load`].
    pub(super) fn new(storage: Box<dyn BlockStorage>, cipher: Option<Arc<dyn Cipher>>) -> Self {
        let seal_bytes = cipher.as_ref().map(|it| it.seal(&[], &[]).len());
        Self {
            storage,
            cipher,
            overhead_bytes: seal_bytes.unwrap_or(CHECKSUM_BYTES),
            layouts: Arc::default(),
            writer: Mutex::default(),
        }
    }

    /// Reads the same blocks through `storage`.
    pub(super) fn reader(&self, storage: Box<dyn BlockStorage>) -> Self {
        let layouts = Arc::clone(&self.layouts);
        Self {
            layouts,
            ..Self::new(storage, self.cipher.clone())
        }
    }

    /// Takes the layouts of the last commit. Nobody may be reading.
    pub(super) fn load(&self, layouts: Vec<(u64, Layout)>) -> io::Result<()> {
        let used = layouts.iter().map(|(_, it)| it.extent(self.overhead_bytes));
        let extents = Extents::around(used.collect());
        let extents = extents.ok_or_else(|| damaged("two blocks overlap"))?;
        if self.storage.len()? < extents.end() {
            return Err(damaged("the file ends before its last block"));
        }
        self.writer.lock().extents = extents;
        self.layouts.iter().for_each(|shard| shard.write().clear());
        for (id, layout) in layouts {
            self.shard(id).write().insert(id, layout);
        }
        Ok(())
    }

    /// Calls `look`, which must not block, with the layout of a block.
    pub(crate) fn with_layout<T>(&self, id: u64, look: impl FnOnce(&Layout) -> T) -> Option<T> {
        self.shard(id).read().get(&id).map(look)
    }

    pub(super) fn layout(&self, id: u64) -> io::Result<Layout> {
        let layout = self.with_layout(id, Layout::clone);
        layout.ok_or_else(|| damaged("the block has no layout"))
    }

    /// The place of `revision`, if the block has it.
    pub(super) fn slot(&self, id: u64, revision: Revision) -> Option<Slot> {
        self.with_layout(id, |it| it.slot(revision, self.overhead_bytes))?
    }

    /// As [`Self::slot`] for many, in stages whose cache misses overlap.
    pub(super) fn slots(
        &self,
        ids: impl Iterator<Item = Option<u64>>,
        revisions: &[Revision],
    ) -> Vec<Option<Slot>> {
        // A lock for each record would order the loads. Readers take the shards in one order, and
        // the writer holds one at a time, so they cannot deadlock.
        let shards = self.layouts.each_ref().map(RwLock::read);
        let layout = |id: u64| shards[id as usize % SHARDS_COUNT].get(&id);
        let layouts = Vec::from_iter(ids.map(|id| layout(id?)));
        layouts.iter().flatten().for_each(|it| it.prefetch());
        (layouts.iter().zip(revisions))
            .map(|(layout, revision)| (*layout)?.slot(*revision, self.overhead_bytes))
            .collect()
    }

    pub(super) fn record(&self, id: u64, slot: Slot, wait: Wait) -> io::Result<Bytes> {
        let mut stored = vec![0; slot.bytes + self.overhead_bytes];
        match wait {
            Wait::Allowed => retried(|| self.storage.read_scattered(slot.offset, &mut stored))?,
            Wait::Never => self.try_read(slot.offset, &mut stored)?,
        }
        self.open(id, slot, stored.into())
    }

    pub(super) fn block(&self, id: u64, wait: Wait) -> io::Result<Block> {
        let layout = self.layout(id)?;
        let extent = layout.extent(self.overhead_bytes);
        let mut stored = vec![0; (extent.end - extent.start) as usize];
        match wait {
            Wait::Allowed => retried(|| Ok(self.storage.read(extent.start, &mut stored)?))?,
            Wait::Never => self.try_read(extent.start, &mut stored)?,
        }
        let (mut rest, mut records) = (Bytes::from(stored), Vec::new());
        for slot in layout.slots(self.overhead_bytes) {
            let stored = rest.split_to(slot.bytes + self.overhead_bytes);
            records.push((slot.revision, self.open(id, slot, stored)?));
        }
        let records = records.iter().map(|(revision, it)| (*revision, &it[..]));
        Ok(Block::from_records(records))
    }

    /// The block with empty records in place of the `dead` ones, which are not read.
    pub(super) fn live_part(&self, id: u64, dead: &DeadSet) -> io::Result<Block> {
        let mut records = Vec::new();
        for (at, slot) in self.layout(id)?.slots(self.overhead_bytes).enumerate() {
            let record = (!dead.contains(at)).then(|| self.record(id, slot, Wait::Allowed));
            records.push((slot.revision, record.transpose()?.unwrap_or_default()));
        }
        let records = records.iter().map(|(revision, it)| (*revision, &it[..]));
        Ok(Block::from_records(records))
    }

    /// Writes a block, and returns the row that the next commit must have for it.
    pub(super) fn put(&self, id: u64, block: &Block) -> io::Result<Bytes> {
        let mut stored = Vec::with_capacity(block.bytes().len() + SECTOR_BYTES as usize);
        for (revision, record) in block.borrowed_records() {
            let context = context(id, revision);
            match &self.cipher {
                Some(cipher) => stored.put_slice(&cipher.seal(context.as_flattened(), record)),
                None => {
                    stored.put_slice(record);
                    stored.put_u32_le(checksum(context.as_flattened(), record));
                }
            }
        }
        stored.resize(stored.len().next_multiple_of(SECTOR_BYTES as usize), 0);
        let mut writer = self.writer.lock();
        let offset = writer.extents.allocate(stored.len() as u64);
        writer.is_dirty = true;
        failpoint!("backend-blocks-before-write", |text| Err(io::Error::other(
            text
        )));
        self.storage.write(offset, &stored)?;
        let row = LayoutRow::new(offset, block);
        let (encoded, extent) = (row.encode(), row.layout.extent(self.overhead_bytes));
        assert_eq!(extent, offset..offset + stored.len() as u64);
        let replaced = self.shard(id).write().insert(id, row.layout);
        debug_assert!(replaced.is_none(), "no id is used twice");
        Ok(encoded)
    }

    /// Forgets a block, and returns the length of the row that the next commit must remove.
    pub(super) fn remove(&self, id: u64) -> Option<u32> {
        let layout = self.shard(id).write().remove(&id)?;
        let extent = layout.extent(self.overhead_bytes);
        self.writer.lock().removed.push(extent);
        Some(layout.row_bytes())
    }

    pub(super) fn write_behind(&self) -> io::Result<()> {
        self.storage.write_behind()
    }

    /// Comes before the engine's commit.
    pub(super) fn sync(&self) -> io::Result<()> {
        let mut writer = self.writer.lock();
        if writer.is_dirty {
            failpoint!("backend-blocks-before-sync", |text| Err(io::Error::other(
                text
            )));
            self.storage.sync_data()?;
            failpoint!("backend-blocks-after-sync");
            writer.is_dirty = false;
        }
        Ok(())
    }

    /// Comes after it.
    pub(super) fn note_committed(&self) {
        let mut writer = self.writer.lock();
        debug_assert!(!writer.is_dirty);
        for extent in std::mem::take(&mut writer.removed) {
            writer.extents.free(extent);
        }
    }

    /// Gives the free extents back to the file system without moving a block.
    pub(super) fn reclaim(&self) -> io::Result<()> {
        let extents = &mut self.writer.lock().extents;
        self.storage.set_len(extents.end())?;
        extents.punch_holes(|it| self.storage.discard(it))
    }

    fn try_read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let is_read = self.storage.try_read(offset, out);
        is_read
            .then_some(())
            .ok_or(io::ErrorKind::WouldBlock.into())
    }

    fn open(&self, id: u64, slot: Slot, mut stored: Bytes) -> io::Result<Bytes> {
        let context = context(id, slot.revision);
        if let Some(cipher) = &self.cipher {
            return cipher
                .open(context.as_flattened(), &stored)
                .map_err(damaged);
        }
        let (record, written) = stored.split_at(slot.bytes);
        if written != checksum(context.as_flattened(), record).to_le_bytes() {
            return Err(damaged("checksum mismatch"));
        }
        stored.truncate(slot.bytes);
        Ok(stored)
    }

    fn shard(&self, id: u64) -> &RwLock<HashMap<u64, Layout>> {
        &self.layouts[id as usize % SHARDS_COUNT]
    }
}

/// A failed read counts as damage and quarantines the member, so one failure is not enough.
fn retried(mut read: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    read().or_else(|error| {
        read().inspect(|()| tracing::warn!(%error, "a read has failed once; check the disk"))
    })
}

fn context(id: u64, Revision { main, sub }: Revision) -> [[u8; 8]; 3] {
    [id.to_le_bytes(), main.to_le_bytes(), sub.to_le_bytes()]
}

fn checksum(context: &[u8], record: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(context);
    hasher.update(record);
    hasher.finalize()
}

fn damaged(reason: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}
