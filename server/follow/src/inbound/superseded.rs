//! Finds the keys whose deletions the source compacted before this cluster saw them.
//!
//! Each gets a tombstone below the source's compact revision, which the compaction at the end of
//! the seed removes again. So a follower that fell behind a compaction, or whose seed was
//! interrupted, keeps its records and loads only the later ones.

use std::{collections::HashMap, ops::ControlFlow};

use quoin_store::mvcc::change_set::{Change, Effect, Position};
use quoin_store::mvcc::{ReadTransaction, record};
use xxhash_rust::xxh3::xxh3_128;

use super::snapshot::Snapshot;
use crate::error::{Error, Result};

/// Above the sub revision of any real record.
const FIRST_SUB: u64 = 1 << 31;
/// Tombstones in one revision, while there are revisions left.
const REVISION_BYTES: usize = 4 << 20;

/// The tombstones in order, with sub revisions as their indexes. Blocks on disk reads.
pub(super) fn tombstones(view: &ReadTransaction, snapshot: &Snapshot) -> Result<Vec<Change>> {
    let (own, compacted) = (
        view.revision(),
        snapshot.image.compact_revision.unwrap_or(0),
    );
    if own == 1 || own >= compacted || quoin_failpoint::planted!("move-seed-keeps-deleted") {
        return Ok(Vec::new());
    }
    // The last revision of each key up to the compaction, by the key's hash.
    let mut newest = HashMap::new();
    let _ = snapshot.file.for_each_record(&mut |revision, encoded| {
        if revision.main > compacted {
            return ControlFlow::Break(());
        }
        let hash = xxh3_128(record::key_of(encoded)).to_le_bytes();
        match record::is_tombstone(encoded) && revision.main <= own {
            true => newest.remove(&hash),
            false => newest.insert(hash, revision.main),
        };
        ControlFlow::Continue(())
    })?;
    let mut unmatched_count = newest.values().filter(|revision| **revision <= own).count();
    // A watch from the compact revision would get the tombstones in that revision.
    let last = (compacted - 1).max(own + 1);
    let (mut tombstones, mut bytes) = (Vec::new(), 0);
    view.for_each_live_key(
        |key, own_revision| match newest.get(&xxh3_128(key).to_le_bytes()) {
            Some(revision) => unmatched_count -= usize::from(*revision == own_revision),
            None => {
                let mod_revision = last.min(own + 1 + (bytes / REVISION_BYTES) as i64);
                let mut encoded = Vec::new();
                record::Fields {
                    key,
                    mod_revision,
                    ..Default::default()
                }
                .encode(&mut encoded);
                bytes += encoded.len();
                let position = Position {
                    revision: mod_revision,
                    index: FIRST_SUB + tombstones.len() as u64,
                };
                tombstones.push(Change::new(position, Effect::Record(encoded.into())));
            }
        },
    );
    match unmatched_count {
        0 => Ok(tombstones),
        _ => Err(Error::Diverged(format!(
            "{unmatched_count} keys differ at revision {own}"
        ))),
    }
}
