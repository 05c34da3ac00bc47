//! Receiving a whole state into a directory beside the current one.
//!
//! Frames are verified one by one and written to a fresh engine; nothing of the
//! current state is touched before the stream has come to its end and the new
//! directory has been read back. Then the checkpoint thread switches `CURRENT`
//! and the view. A staging that is dropped removes its directory; one that a
//! crash left behind is removed at the next start.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use bytes::{Buf, Bytes, BytesMut};
use quoin_base::error_chain::error_chain;
use quoin_base::revision::Revision;
use quoin_failpoint::failpoint;

use super::export::{
    FRAME_HEADER_BYTES, FrameKind, STREAM_VERSION_UNDIGESTED, Totals, frame_checksum,
};
use crate::backend::checkpoint::block_writer::BlockWriter;
use crate::backend::checkpoint::checkpointer::room_for;
use crate::backend::checkpoint::install::Staged;
use crate::backend::checkpoint::inventory::{Inventory, Tally};
use crate::backend::checkpoint::page::{PageMap, decode_page};
use crate::backend::checkpoint::recovery;
use crate::backend::checkpoint::shared::Shared;
use crate::backend::error::Error;
use crate::backend::format::block::{Block, KeyRow, PackedBlock};
use crate::backend::format::digest::{DIGEST_BYTES, Digest};
use crate::backend::format::level::{IMPORTED_ROW, LINEAGE_ROW};
use crate::backend::format::meta::Meta;
use crate::backend::format::position::{Applied, Recovered};
use crate::backend::format::record::RecordInfo;
use crate::backend::format::table::{MOVE_NOTE_ID, Table};
use crate::backend::format::version::StateVersion;
use crate::backend::view::cold::ColdStore;
use crate::backend::view::read_view::Tables;

/// A state being received.
#[derive(Debug)]
pub struct Staging {
    shared: Arc<Shared>,
    cold: Arc<ColdStore>,
    /// Bytes of a frame that is not complete yet.
    buffer: BytesMut,
    /// Bytes of the stream before `buffer`.
    offset: u64,
    /// Kind of the last frame; they come in order.
    last_kind: Option<FrameKind>,
    position: Recovered,
    last_record: Revision,
    next_id: u64,
    totals: Totals,
    /// Verified blocks of the current piece, which go to the engine together.
    pending: Vec<PackedBlock>,
    /// The blocks written so far.
    blocks: Tally,
    tables: Tables,
    rows: BTreeSet<(Table, Bytes)>,
    uncommitted_bytes: usize,
    /// Whether the engine has changes that a commit can still end: it did not fail.
    is_committable: bool,
    started: Instant,
}

impl Staging {
    /// Makes an empty state beside the current one.
    pub(crate) fn new(shared: Arc<Shared>) -> Result<Self, Error> {
        let cold = Arc::new(shared.create_cold_store()?);
        Ok(Self {
            shared,
            cold,
            buffer: BytesMut::new(),
            offset: 0,
            last_kind: None,
            position: Recovered::default(),
            last_record: Revision::ZERO,
            next_id: 0,
            totals: Totals::default(),
            pending: Vec::new(),
            blocks: Tally::default(),
            tables: Tables::default(),
            rows: BTreeSet::new(),
            uncommitted_bytes: 0,
            is_committable: false,
            started: Instant::now(),
        })
    }

    /// Takes the next piece of the stream, cut anywhere. Blocks on disk writes.
    ///
    /// # Errors
    ///
    /// The bytes were refused, or the engine failed: start again with a new staging.
    pub fn write(&mut self, chunk: &[u8]) -> Result<(), Error> {
        failpoint!("backend-stage-before-write", |text| Err(Error::failpoint(
            text
        )));
        self.buffer.extend_from_slice(chunk);
        while let Some((kind, payload)) = self.next_frame()? {
            let bytes = FRAME_HEADER_BYTES + payload.len();
            if kind != FrameKind::Block {
                self.write_pending()?;
                self.check_space(payload.len())?;
            }
            self.handle_frame(kind, payload)?;
            self.offset += bytes as u64;
            self.advance(bytes)?;
        }
        self.write_pending()
    }

    /// Counts a frame's bytes, and moves the received data towards the disk when a step is due.
    fn advance(&mut self, bytes: usize) -> Result<(), Error> {
        let before = self.uncommitted_bytes;
        self.uncommitted_bytes += bytes;
        let is_due = |step| before / step != (before + bytes) / step;
        if !is_due(SETTLE_BYTES) {
            return Ok(());
        }
        self.write_pending()?;
        // The room that `check_space` demands grows with what is uncommitted.
        let is_cramped = || {
            let needed_bytes = room_for((self.uncommitted_bytes + WRITE_BEHIND_BYTES) as u64);
            (self.shared.available_bytes()).is_ok_and(|bytes| bytes < needed_bytes)
        };
        if self.uncommitted_bytes >= COMMIT_BYTES || is_cramped() {
            return self.commit(None);
        }
        let was_committable = std::mem::take(&mut self.is_committable);
        self.cold.engine()?.settle()?;
        if is_due(WRITE_BEHIND_BYTES) {
            self.cold.write_behind()?;
        }
        self.is_committable = was_committable;
        Ok(())
    }

    fn write_pending(&mut self) -> Result<(), Error> {
        if self.pending.is_empty() {
            return Ok(());
        }
        // `uncommitted_bytes` includes these blocks.
        self.check_space(0)?;
        let mut blocks = std::mem::take(&mut self.pending).into_iter();
        self.with_writer(|writer| blocks.try_for_each(|block| writer.put(block)))
    }

    /// Refuses what the disk may not hold while the engine can still be closed: one that
    /// met a full disk keeps its files, and the space that they take.
    fn check_space(&self, payload_bytes: usize) -> Result<(), Error> {
        let needed_bytes = room_for((self.uncommitted_bytes + payload_bytes) as u64);
        let available_bytes = self.shared.available_bytes()?;
        self.shared.check_space(available_bytes, needed_bytes)
    }

    /// Whether the end of the stream has been received.
    pub fn is_complete(&self) -> bool {
        self.last_kind == Some(FrameKind::End) && self.buffer.is_empty()
    }

    /// Gives a completely received state another place in a log: that of a new
    /// cluster with this membership. Nothing of the sender's members stays, and none of its
    /// epochs, because the new log may reuse their terms. Its level stays.
    pub fn found(&mut self, applied: Applied, membership: Bytes) {
        self.tables.table_mut(Table::Meta).remove(LINEAGE_ROW);
        self.rows.remove(&(Table::Meta, LINEAGE_ROW.into()));
        // Only the state of a Quoin member comes with a membership.
        if self.position.membership.is_none() {
            self.put_meta(IMPORTED_ROW, applied.index.to_be_bytes().to_vec().into());
        }
        self.position.applied = Some(applied);
        self.position.membership = Some(membership);
        // Begun anew by all founders; those that were made from different streams
        // differ in the value for good, so that it can be noticed.
        self.position.digest.base = Some(applied.index);
        let is_dropped = |(table, key): &(Table, Bytes)| match table {
            // The mark of a move stays, and its notes guard against data loss and a split brain.
            Table::Members => !key.starts_with(&MOVE_NOTE_ID.to_be_bytes()[..6]),
            table => matches!(table, Table::MembersRemoved | Table::Cluster),
        };
        for (table, key) in self.rows.extract_if(.., is_dropped) {
            self.tables.table_mut(table).remove(&key);
        }
    }

    /// Sets a row that the digest of a new cluster does not cover.
    #[doc(hidden)]
    pub fn put_meta(&mut self, key: &'static [u8], value: Bytes) {
        self.tables.table_mut(Table::Meta).insert(key.into(), value);
        self.rows.insert((Table::Meta, key.into()));
    }

    /// Ends the state and reads it back.
    pub(crate) fn finish(mut self) -> Result<Staged, Error> {
        if !self.is_complete() {
            return Err(self.refused("the stream is truncated"));
        }
        if self.cold.file().is_some() && self.tables.version() != StateVersion::BlockFile {
            return Err(self.refused("the state has a lower level than its manifest"));
        }
        let cold = Arc::clone(&self.cold);
        let (mut pages, mut changes) = (PageMap::default(), Vec::new());
        pages.write(&self.rows, &self.tables, &mut self.next_id, &mut changes);
        // Rows are only in memory until now, however many there are.
        self.check_space(pages.bytes() as usize)?;
        self.is_committable = false;
        cold.engine()?.write(changes)?;
        let (blocks, pages) = (self.blocks, pages.tally());
        let syncing = Instant::now();
        self.commit(Some(Inventory { blocks, pages }))?;
        let config = &self.shared.config;
        config.observe(|disk| &disk.snap_db_fsync_duration_seconds, syncing);
        config.observe(
            |disk| &disk.snap_db_save_total_duration_seconds,
            self.started,
        );
        failpoint!("backend-stage-before-load", |text| Err(Error::failpoint(
            text
        )));
        let loaded = recovery::load(&cold)?;
        if loaded.meta.position != self.position {
            return Err(self.refused("the state read back differs"));
        }
        Ok(Staged { cold, loaded })
    }

    /// Commits the complete state with its inventory, or a part of it without one.
    fn commit(&mut self, inventory: Option<Inventory>) -> Result<(), Error> {
        let meta = Meta {
            identity: self.shared.config.identity,
            position: self.position.clone(),
            checkpointed: self.last_record,
            next_id: self.next_id,
            graves: Vec::new(),
            is_partial: inventory.is_none(),
            version: self.tables.version(),
            has_inventory: inventory.is_some(),
            has_block_file: self.cold.file().is_some(),
        };
        failpoint!("backend-stage-before-commit", |text| Err(Error::failpoint(
            text
        )));
        let engine = self.cold.engine()?;
        self.is_committable = false;
        match inventory {
            Some(inventory) => inventory.commit(&self.cold, &meta)?,
            None => self.cold.commit(&meta.encode())?,
        }
        self.uncommitted_bytes = 0;
        engine.maintain()
    }

    /// The next complete frame, verified.
    fn next_frame(&mut self) -> Result<Option<(FrameKind, Bytes)>, Error> {
        let Some(mut header) = self.buffer.get(..FRAME_HEADER_BYTES) else {
            return Ok(None);
        };
        let number = header.get_u8();
        let len = header.get_u32_le();
        let checksum = header.get_u32_le();
        let kind = FrameKind::from_number(number).ok_or_else(|| self.refused("unknown frame"))?;
        let is_in_order = match self.last_kind {
            None => kind == FrameKind::Manifest,
            Some(last) => {
                let repeats = matches!(
                    kind,
                    FrameKind::Block | FrameKind::Records | FrameKind::Rows
                );
                kind > last || (kind == last && repeats)
            }
        };
        if !is_in_order || len as usize > FRAME_BYTES_MAX {
            return Err(self.refused("frame out of order or too long"));
        }
        let frame_bytes = FRAME_HEADER_BYTES + len as usize;
        if self.buffer.len() < frame_bytes {
            return Ok(None);
        }
        let mut frame = self.buffer.split_to(frame_bytes).freeze();
        frame.advance(FRAME_HEADER_BYTES);
        if frame_checksum(number, len, &[&frame]) != checksum {
            return Err(self.refused("checksum mismatch"));
        }
        self.last_kind = Some(kind);
        Ok(Some((kind, frame)))
    }

    fn handle_frame(&mut self, kind: FrameKind, payload: Bytes) -> Result<(), Error> {
        match kind {
            FrameKind::Manifest => self.handle_manifest(payload),
            FrameKind::Block => self.handle_block(payload),
            FrameKind::Records => self.handle_records(payload),
            FrameKind::Rows => self.handle_rows(&payload),
            FrameKind::End if payload == self.totals.encode() => Ok(()),
            FrameKind::End => Err(self.refused("totals do not match what was received")),
        }
    }

    fn handle_manifest(&mut self, mut payload: Bytes) -> Result<(), Error> {
        if payload.len() < MANIFEST_HEADER_BYTES {
            return Err(self.refused("truncated manifest"));
        }
        let version = payload.get_u32_le();
        self.position.digest = match StateVersion::from_number(version) {
            None if version == STREAM_VERSION_UNDIGESTED => Digest::UNKNOWN,
            Some(_) if payload.len() < MANIFEST_REST_BYTES + 1 + DIGEST_BYTES => {
                return Err(self.refused("truncated manifest"));
            }
            Some(_) => Digest::take(payload.get_u8() != 0, &mut payload),
            None => {
                return Err(self.refused(&format!(
                    "stream version {version}; this member reads {STREAM_VERSION_UNDIGESTED} to \
                     {}: run the version of the sender here too",
                    StateVersion::LATEST
                )));
            }
        };
        self.position.revision = payload.get_i64_le();
        let has_applied = payload.get_u8() != 0;
        let applied = Applied {
            index: payload.get_u64_le(),
            term: payload.get_u64_le(),
        };
        self.position.applied = has_applied.then_some(applied);
        let has_membership = payload.get_u8() != 0;
        self.position.membership = has_membership.then_some(payload);
        match self.position.is_possible() {
            true => self
                .cold
                .format_for(StateVersion::from_number(version).unwrap_or_default()),
            false => Err(self.refused("the manifest names an impossible position")),
        }
    }

    fn handle_block(&mut self, mut payload: Bytes) -> Result<(), Error> {
        if payload.len() < 4 {
            return Err(self.refused("truncated block frame"));
        }
        let key_row_len = payload.get_u32_le() as usize;
        if payload.len() < key_row_len {
            return Err(self.refused("truncated block frame"));
        }
        let key_row = payload.split_to(key_row_len);
        let row =
            KeyRow::parse(self.next_id, key_row.clone()).map_err(|reason| self.refused(reason))?;
        row.for_each_borrowed(|_, _| {})
            .map_err(|reason| self.refused(reason))?;
        let block = Block::parse(payload, &row.entry).map_err(|reason| self.refused(reason))?;
        if row.entry.first <= self.last_record || row.entry.last.main > self.position.revision {
            return Err(self.refused("block out of order"));
        }
        self.last_record = row.entry.last;
        self.totals.blocks_count += 1;
        self.next_id += 1;
        self.pending.push(PackedBlock {
            entry: row.entry,
            block,
            key_row,
            shape: row.shape,
        });
        Ok(())
    }

    fn handle_records(&mut self, mut payload: Bytes) -> Result<(), Error> {
        let mut records = Vec::new();
        while payload.has_remaining() {
            let hot = take_record(&mut payload).ok_or_else(|| self.refused("truncated record"))?;
            let (revision, _, info) = &hot;
            RecordInfo::decode(*revision, &mut info.clone())
                .map_err(|reason| self.refused(reason))?;
            if *revision <= self.last_record || revision.main > self.position.revision {
                return Err(self.refused("record out of order"));
            }
            self.last_record = *revision;
            records.push(hot);
        }
        self.totals.records_count += records.len() as u64;
        self.with_writer(|writer| {
            for (revision, record, info) in &records {
                writer.push(*revision, record, info)?;
            }
            writer.end_block()
        })
    }

    fn handle_rows(&mut self, payload: &[u8]) -> Result<(), Error> {
        let (table, rows) = decode_page(payload).map_err(|reason| self.refused(reason))?;
        for (key, value) in rows {
            self.totals.rows_count += 1;
            self.rows.insert((table, key.clone()));
            self.tables.table_mut(table).insert(key, value);
        }
        Ok(())
    }

    fn with_writer(
        &mut self,
        f: impl FnOnce(&mut BlockWriter<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.is_committable = false;
        let mut writer = BlockWriter::new(&self.cold, self.next_id);
        f(&mut writer)?;
        writer.flush()?;
        for (entry, _) in &writer.added {
            self.blocks.add_block(entry);
        }
        self.next_id = writer.next_id.max(self.next_id);
        self.is_committable = true;
        Ok(())
    }

    fn refused(&self, reason: &str) -> Error {
        Error::SnapshotRefused {
            offset: self.offset,
            reason: reason.to_owned(),
        }
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        // An engine with uncommitted changes cannot be closed: it would keep its
        // files, deleted as they are, and its memory.
        if self.is_committable
            && let Err(error) = self.commit(None)
        {
            let path = self.cold.path().display();
            let error = error_chain(&error);
            tracing::warn!(%path, error, "cannot close a state that was received in part");
        }
    }
}

/// Takes one record off a records frame.
fn take_record(payload: &mut Bytes) -> Option<(Revision, Bytes, Bytes)> {
    if payload.len() < RECORD_HEADER_BYTES {
        return None;
    }
    let revision = Revision::new(payload.get_i64_le(), payload.get_i64_le());
    let record_len = payload.get_u32_le() as usize;
    let info_len = payload.get_u32_le() as usize;
    if payload.len() < record_len || payload.len() - record_len < info_len {
        return None;
    }
    let record = payload.split_to(record_len);
    Some((revision, record, payload.split_to(info_len)))
}

/// Version, revision, applied, whether there is a membership: version 1.
const MANIFEST_HEADER_BYTES: usize = 30;
/// The same without the version.
const MANIFEST_REST_BYTES: usize = MANIFEST_HEADER_BYTES - 4;
/// Revision, length of the record, length of its info.
const RECORD_HEADER_BYTES: usize = 24;
/// A frame is at most one record with its key row; far above any request limit.
const FRAME_BYTES_MAX: usize = 1 << 30;
/// A small part of the engine's write buffer, so that few pages leave it unsettled.
const SETTLE_BYTES: usize = 512 << 10;
/// Large enough for an efficient write, and a small part of a commit.
const WRITE_BEHIND_BYTES: usize = 8 * SETTLE_BYTES;
/// Bounds what the engine holds back while receiving.
const COMMIT_BYTES: usize = 64 * SETTLE_BYTES;
