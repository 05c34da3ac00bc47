//! The history hold: a replicated limit to the records that compaction may remove.
//!
//! A compaction beyond the held revision takes effect for clients at once, but its removal waits.
//! The hold is a row, so it outlasts restarts and travels in snapshots, and any member can tell
//! from a view alone which revisions it still has whole.

use bytes::Bytes;

/// Row of `Table::Meta`: the held revision as 8 bytes, big-endian. Absent without a hold.
pub(super) const HOLD_ROW: &[u8] = b"quoinHeldRev";

/// The newest revision at which compaction may remove records.
pub(super) fn held_revision(row: Option<Bytes>) -> i64 {
    let bytes = row.and_then(|row| row.first_chunk().copied());
    bytes.map_or(i64::MAX, i64::from_be_bytes)
}
