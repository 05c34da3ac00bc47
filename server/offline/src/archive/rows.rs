//! Applies the rows and compactions of segments to a base's, up to one position.
//!
//! A leader whose journal was too short sends whole tables at the end of its segment. Inside such
//! a segment the rows stay those of its start, plus the leases that its puts name, so that every
//! restored key with a lease can expire.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use quoin_proto::quoinpb::LeaseRecord;
use quoin_store::mvcc::change_set::{Effect, Position, Row};
use quoin_store::{backend::Table, etcd_file::Image, mvcc::record::Record};

/// Seconds to live of a lease that a key names and whose row the archive never saw.
const UNKNOWN_LEASE_TTL: i64 = 60;

type Tables = BTreeMap<(Table, Bytes), Bytes>;

pub(super) struct Rows {
    pub(super) image: Image,
    /// The first stamp at or after `end`.
    pub(super) time: Option<i64>,
    /// The end of the previous object. A segment may repeat changes up to here.
    reached: Position,
    end: Position,
    /// The leases of the current segment's puts up to `end`.
    named_leases: BTreeSet<i64>,
    /// Whole tables that come after `end`.
    later_tables: Option<Tables>,
}

impl Rows {
    pub(super) fn new(image: Image, start: Position, end: Position) -> Self {
        Self {
            image,
            time: None,
            reached: start,
            end,
            named_leases: BTreeSet::new(),
            later_tables: None,
        }
    }

    pub(super) fn take(&mut self, position: Position, effect: Effect) {
        if position <= self.reached {
            return;
        }
        match (effect, position <= self.end) {
            (Effect::Time(time), _) if position >= self.end => self.time = self.time.or(Some(time)),
            (Effect::Record(encoded), true) => {
                let lease = Record::decode(encoded).map_or(0, |record| record.lease());
                self.named_leases.extend((lease != 0).then_some(lease));
            }
            (Effect::Compaction(revision), true) => {
                self.image.compact_revision = self.image.compact_revision.max(Some(revision));
            }
            (Effect::ClearRows(()), true) => self.image.rows.clear(),
            (Effect::ClearRows(()), false) => self.later_tables = Some(Tables::new()),
            (Effect::Row(row), true) => apply(&row, &mut self.image.rows),
            (Effect::Row(row), false) => {
                if let Some(tables) = &mut self.later_tables {
                    apply(&row, tables);
                }
            }
            (Effect::Time(_) | Effect::Record(_) | Effect::Compaction(_), _) => {}
        }
    }

    /// Returns the revision that the rows are from, if they are not exact.
    pub(super) fn end_segment(&mut self, segment_end: Position) -> Option<i64> {
        let start = std::mem::replace(&mut self.reached, segment_end);
        let named_leases = std::mem::take(&mut self.named_leases);
        let mut later = self.later_tables.take()?;
        if segment_end.revision == self.end.revision {
            self.image.rows = later;
            return Some(segment_end.revision);
        }
        for id in named_leases {
            let key = (Table::Lease, Bytes::copy_from_slice(&id.to_be_bytes()));
            let unknown = LeaseRecord {
                id,
                ttl: UNKNOWN_LEASE_TTL,
                remaining_ttl: 0,
            };
            let row = later
                .remove(&key)
                .unwrap_or_else(|| unknown.encode_to_vec().into());
            self.image.rows.entry(key).or_insert(row);
        }
        Some(start.revision)
    }
}

/// Copies the bytes, because a slice would keep its whole block in memory.
fn apply(row: &Row, tables: &mut Tables) {
    let Some(table) = row.table() else { return };
    let key = (table, Bytes::copy_from_slice(&row.key));
    match &row.value {
        Some(value) => tables.insert(key, Bytes::copy_from_slice(value)),
        None => tables.remove(&key),
    };
}
