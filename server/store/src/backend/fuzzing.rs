//! For fuzzing: rows of an engine, read as a start reads them.
//!
//! Engines are private, and so is what they keep. Not for any other use.

use bytes::Bytes;
use quoin_base::revision::Revision;

use super::checkpoint::page::{decode_page, encode_page};
use super::engine::state_directory::current_again;
use super::format::block::{Block, KeyRow};
use super::format::meta::Meta;
use super::format::record::RecordInfo;
use super::view::dead_marks;

/// The row of the meta table, decoded and encoded again; `None` if it is refused.
pub fn meta_again(bytes: &[u8]) -> Option<Bytes> {
    Some(Meta::decode(bytes).ok()?.encode())
}

/// A page of a small table, decoded and encoded again; `None` if it is refused.
pub fn page_again(bytes: &[u8]) -> Option<Bytes> {
    let (table, rows) = decode_page(bytes).ok()?;
    Some(encode_page(table, &rows))
}

/// The text of `CURRENT`, parsed and written again; `None` if it is refused.
pub fn text_of_current_again(text: &str) -> Option<String> {
    current_again(text)
}

/// Reads a key row, and the block that it belongs to, to the last record: how many
/// both have. `None` if either is refused.
pub fn block_records(key_row: Bytes, block: Bytes) -> Option<usize> {
    let row = KeyRow::parse(1, key_row).ok()?;
    let mut revisions: Vec<Revision> = Vec::new();
    row.for_each(&mut |info: RecordInfo, _| revisions.push(info.revision))
        .ok()?;
    let block = Block::parse(block, &row.entry).ok()?;
    let records = block.records().count();
    let found = revisions
        .iter()
        .filter_map(|revision| block.record(*revision));
    (found.count() == records).then_some(records)
}

/// A layout, decoded and encoded again; `None` if it is refused.
pub fn layout_again(bytes: &[u8]) -> Option<Bytes> {
    let row = super::format::layout::LayoutRow::decode(bytes).ok()?;
    (!row.layout.extent(1).is_empty()).then(|| row.encode())
}

/// Reads marks of dead records: how many; `None` if they are refused.
pub fn dead_marks_count(bytes: &[u8]) -> Option<usize> {
    Some(dead_marks::decode(bytes).ok()?.len())
}
