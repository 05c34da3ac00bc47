//! HashKV: one number for everything stored up to a revision.
//!
//! CRC-32C over "key" and then, in revision order, storage key and value of
//! every record, in the byte form of etcd's own file, so that the number equals
//! etcd's for the same history. It must not depend on how far removal of
//! compacted records has come: what compaction keeps is taken from the index.
//! Source: etcd 3.7 observed; golden values in the tests.

use std::ops::ControlFlow;

use quoin_base::{key_range::KeyRange, revision::Revision};

use super::{Error, ReadTransaction, crc::Crc, record, tree_index::for_each_alive};
use crate::backend::{TIME_MARK_ID, Table};

/// Answer to HashKV.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct HashKv {
    /// The hash.
    pub hash: u32,
    /// Compact revision of the store when the hash was taken.
    pub compact_revision: i64,
    /// Revision up to which records are in the hash.
    pub hash_revision: i64,
}

/// Hashes the records up to `revision`, which was checked.
pub(super) fn run(view: &ReadTransaction, revision: i64) -> Result<HashKv, Error> {
    compacted(view, revision, view.compact_revision(), &[])
}

/// The hash after a compaction at `compact_revision`, which is not below the view's. etcd takes the
/// empty rows at `bumps` for the puts of one more key.
pub(super) fn compacted(
    view: &ReadTransaction,
    revision: i64,
    compact_revision: i64,
    bumps: &[i64],
) -> Result<HashKv, Error> {
    let bumps = &bumps[..bumps.partition_point(|it| *it <= revision)];
    let mut kept = live_revisions(view, revision, compact_revision);
    if kept.is_empty() && bumps.is_empty() && !has_live_key(view, revision) {
        // etcd does not filter here; what it has on disk once compaction is
        // through is what was alive at the compact revision.
        kept = live_revisions(view, compact_revision, compact_revision);
    }
    let is_kept = |bump: &&i64| **bump > compact_revision || Some(*bump) == bumps.last();
    let mut rows = bumps
        .iter()
        .filter(is_kept)
        .map(|it| Revision::new(*it, 0))
        .peekable();
    let mut hash = empty();
    view.records.scan(0..=revision, &mut |revision, encoded| {
        while let Some(row) = rows.next_if(|it| *it < revision) {
            hash = append(hash, row, &[], false);
        }
        let is_tombstone = record::is_tombstone(encoded);
        let is_skipped = if revision.main > compact_revision {
            false
        } else {
            is_tombstone || kept.binary_search(&revision).is_err()
        };
        if !is_skipped {
            hash = append(hash, revision, encoded, is_tombstone);
        }
        ControlFlow::Continue(())
    })?;
    Ok(HashKv {
        hash: rows
            .fold(hash, |hash, row| append(hash, row, &[], false))
            .value,
        compact_revision,
        hash_revision: revision,
    })
}

/// What members agree on besides records. Not among them: how far removal of
/// compacted records has come.
const AGREED: [Table; 8] = [
    Table::Lease,
    Table::Auth,
    Table::AuthUsers,
    Table::AuthRoles,
    Table::Alarm,
    Table::Members,
    Table::MembersRemoved,
    Table::Cluster,
];

/// Hashes the newest records and the small tables: equal on members that have
/// applied the same entries.
pub(super) fn of_everything(view: &ReadTransaction) -> Result<u32, Error> {
    let mut hash = run(view, view.revision())?.hash;
    for table in AGREED {
        hash = crc32c::crc32c_append(hash, &[table.number()]);
        for (key, value) in view.records.rows(table) {
            // A mark follows a write by up to a second, and would change the hash of an idle store.
            if table == Table::Members && key.starts_with(&TIME_MARK_ID.to_be_bytes()[..6]) {
                continue;
            }
            hash = crc32c::crc32c_append(hash, &key);
            hash = crc32c::crc32c_append(hash, &value);
        }
    }
    Ok(hash)
}

/// The hash of no records.
pub(super) fn empty() -> Crc {
    Crc::default().append(b"key")
}

/// Adds one record in etcd's byte form.
pub(super) fn append(hash: Crc, revision: Revision, encoded: &[u8], is_tombstone: bool) -> Crc {
    let hash = hash.append(&revision.to_key());
    if is_tombstone {
        hash.append(b"t")
            .append(record::tombstone_key_part(encoded))
    } else {
        hash.append(encoded)
    }
}

/// The checksum of a tombstone in that form.
pub(super) fn of_tombstone(revision: Revision, key: &[u8]) -> Crc {
    let mut encoded = bytes::BytesMut::new();
    record::Fields {
        key,
        ..Default::default()
    }
    .encode(&mut encoded);
    append(Crc::default(), revision, &encoded, true)
}

/// Revisions, ascending and up to `main_max`, of the puts alive at `main`.
fn live_revisions(view: &ReadTransaction, main: i64, main_max: i64) -> Vec<Revision> {
    let mut revisions = Vec::new();
    for_each_alive(view.index(), &KeyRange::all(), main, |_, change| {
        if change.main() <= main_max {
            revisions.push(change.revision());
        }
        ControlFlow::Continue(())
    });
    revisions.sort_unstable();
    revisions
}

fn has_live_key(view: &ReadTransaction, main: i64) -> bool {
    let mut has = false;
    for_each_alive(view.index(), &KeyRange::all(), main, |_, _| {
        has = true;
        ControlFlow::Break(())
    });
    has
}
