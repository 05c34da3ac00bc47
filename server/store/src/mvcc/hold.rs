//! The history hold: a replicated limit to the records that compaction may remove.
//!
//! A compaction beyond the held revision takes effect for clients at once, but its removal waits.
//! The hold is a row, so it outlasts restarts and travels in snapshots, and any member can tell
//! from a view alone which revisions it still has whole.
//!
//! The archive moves its hold by commands. The hold of a rollback to etcd follows from the mark of
//! the move.

use bytes::Bytes;
use prost::Message;

use super::{Error, ReadTransaction};
use crate::backend::{self, MOVE_ROW, Table};

/// Row of `Table::Meta`: the held revision as 8 bytes, big-endian. Absent without a hold.
pub(super) const HOLD_ROW: &[u8] = b"quoinHeldRev";

/// The newest revision at which compaction may remove records.
pub(super) fn held_revision(row: Option<Bytes>) -> i64 {
    let bytes = row.and_then(|row| row.first_chunk().copied());
    bytes.map_or(i64::MAX, i64::from_be_bytes)
}

/// Two fields of `quoin_state::moving::MoveMark`.
#[derive(Message)]
struct Rollback {
    #[prost(int64, tag = "10")]
    way_back_until: i64,
    #[prost(int64, tag = "11")]
    mirrored_revision: i64,
}

/// Like [`held_revision`], for the revisions that a rollback would replay in etcd.
pub(super) fn held_for_rollback(view: &backend::ReadTransaction) -> i64 {
    let mark = view.row(Table::Meta, MOVE_ROW).map(Rollback::decode);
    match mark {
        Some(Ok(mark)) if mark.way_back_until != 0 => mark.mirrored_revision,
        _ => i64::MAX,
    }
}

impl ReadTransaction {
    /// The revision after which the archive or a rollback needs the records; else the maximum.
    #[doc(hidden)]
    pub fn held_revision(&self) -> i64 {
        let view = self.backend();
        held_revision(view.row(Table::Meta, HOLD_ROW)).min(held_for_rollback(view))
    }

    /// The revision after which the view has every record, with those held for a rollback.
    ///
    /// # Errors
    /// The backend is damaged.
    #[doc(hidden)]
    pub fn rollback_floor(&self) -> Result<i64, Error> {
        let compacted = self.stored_compact_revision()?.unwrap_or(0);
        Ok(compacted.min(held_for_rollback(self.backend())))
    }
}
