//! The results of applied commands as messages: the content of an archive's segments, and of the
//! command that applies another cluster's changes. Bytes: docs/formats/archive.md.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::backend::Table;

/// The small tables whose rows are data, and so are part of a change set.
pub const DATA_TABLES: [Table; 4] = [
    Table::Lease,
    Table::Auth,
    Table::AuthUsers,
    Table::AuthRoles,
];

/// A point in a cluster's history. The state at a position has every change at or before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, prost::Message)]
pub struct Position {
    /// The store's main revision.
    #[prost(int64, tag = "1")]
    pub revision: i64,
    /// 0 for the request that made the revision. Leases, users and the compact revision also
    /// change between two revisions; those changes are ordered by their log index.
    #[prost(uint64, tag = "2")]
    pub index: u64,
}

/// Changes in the order of their positions.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ChangeSet {
    /// At one position, records come first and in the order of their sub revisions.
    #[prost(message, repeated, tag = "1")]
    pub changes: Vec<Change>,
}

/// One effect at its position.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Change {
    /// The same on every member.
    #[prost(message, required, tag = "1")]
    pub position: Position,
    /// `None` only if the message is damaged or of a later format.
    #[prost(oneof = "Effect", tags = "2, 3, 4, 5, 6")]
    pub effect: Option<Effect>,
}

/// The kinds of [`Change`].
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum Effect {
    /// A put or a tombstone, encoded as the store keeps it.
    #[prost(bytes = "bytes", tag = "2")]
    Record(Bytes),
    /// A row of one of the [`DATA_TABLES`] was set or removed.
    #[prost(message, tag = "3")]
    Row(Row),
    /// The compact revision rose to this one, unless it was there already.
    #[prost(int64, tag = "4")]
    Compaction(i64),
    /// Empties the [`DATA_TABLES`]; all their rows follow at the same position. The source sends
    /// this when it no longer knows at which positions they changed.
    #[prost(message, tag = "5")]
    ClearRows(()),
    /// The source had reached the position at this time, in milliseconds since 1970.
    #[prost(int64, tag = "6")]
    Time(i64),
}

/// A row of a small table.
#[derive(Clone, PartialEq, Eq, prost::Message)]
#[prost(skip_debug)]
pub struct Row {
    /// The table's number on disk.
    #[prost(uint32, tag = "1")]
    pub table_number: u32,
    /// The row's key.
    #[prost(bytes = "bytes", tag = "2")]
    pub key: Bytes,
    /// `None` removes the row.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub value: Option<Bytes>,
}

impl Position {
    /// After every other position.
    pub const MAX: Self = Self {
        revision: i64::MAX,
        index: u64::MAX,
    };

    /// The position of the request that made `revision`.
    pub const fn of_revision(revision: i64) -> Self {
        Self { revision, index: 0 }
    }
}

impl Change {
    /// `effect` at `position`.
    pub fn new(position: Position, effect: Effect) -> Self {
        Self {
            position,
            effect: Some(effect),
        }
    }
}

impl Row {
    /// Sets the row `key`, or removes it.
    pub fn new(table: Table, key: Bytes, value: Option<Bytes>) -> Self {
        Self {
            table_number: table.number().into(),
            key,
            value,
        }
    }

    /// `None` unless it is one of the [`DATA_TABLES`].
    pub fn table(&self) -> Option<Table> {
        DATA_TABLES
            .into_iter()
            .find(|table| u32::from(table.number()) == self.table_number)
    }
}

/// Omits the value, which may hold a password hash.
impl std::fmt::Debug for Row {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let verb = if self.value.is_some() {
            "set"
        } else {
            "remove"
        };
        write!(out, "{verb} {:?} in table {}", self.key, self.table_number)
    }
}
