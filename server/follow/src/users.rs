//! The source's users and roles, which a follower commits before the keys that they protect.
//!
//! A snapshot, or a feed that catches up, does not tell between which revisions a permission was
//! revoked. So the newest permissions come first. Otherwise a user could read at the follower what
//! was written after the revocation, for as long as the rest takes to arrive.
//!
//! New leases come with them, so that a promotion half-way finds each key's lease with its TTL.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use quoin_store::backend::{ReadTransaction, Table};
use quoin_store::mvcc::change_set::{Change, DATA_TABLES, Effect, Position, Row};
use quoin_store::mvcc::lineage::EpochId;

pub(crate) const AUTH_TABLES: [Table; 3] = [Table::Auth, Table::AuthUsers, Table::AuthRoles];

/// `FeedResponse::changes`: a change set with more fields, which earlier releases skip.
#[derive(Message)]
pub(crate) struct FeedChanges {
    #[prost(message, repeated, tag = "1")]
    pub(crate) changes: Vec<Change>,
    /// To be committed before `changes`.
    #[prost(message, optional, tag = "2")]
    pub(crate) users: Option<Users>,
    /// The source's newest epoch; `None` until its upgrade is finalized.
    #[prost(message, optional, tag = "3")]
    pub(crate) epoch: Option<EpochId>,
    /// The timeline in the source's archive; empty without one.
    #[prost(string, tag = "4")]
    pub(crate) timeline: String,
    /// See [`crate::writer::of`]; `None` before 0.12.28.
    #[prost(fixed64, optional, tag = "6")]
    pub(crate) writer: Option<u64>,
}

/// All users, roles and leases.
#[derive(Clone, Message)]
pub(crate) struct Users {
    #[prost(message, repeated, tag = "1")]
    rows: Vec<Row>,
    /// The source's revision at that time.
    #[prost(int64, tag = "2")]
    revision: i64,
}

impl Users {
    pub(crate) fn of(view: &ReadTransaction) -> Self {
        let rows_of = |table| {
            let rows = view.rows(table).into_iter();
            rows.map(move |(key, value)| Row::new(table, key, Some(value)))
        };
        Self {
            rows: DATA_TABLES.into_iter().flat_map(rows_of).collect(),
            revision: view.revision(),
        }
    }

    /// The changes that give `view` these users. At one position, they take effect together.
    pub(crate) fn changes_from(self, view: &ReadTransaction) -> Vec<Change> {
        // A feed begins before the snapshot that is loaded beside it.
        if self.revision <= view.revision() {
            return Vec::new();
        }
        let entry = |row: Row| Some(((row.table()?, row.key), row.value?));
        let wanted = self.rows.into_iter().filter_map(entry).collect();
        let position = Position::of_revision(view.revision());
        let rows = ahead_of_keys(view, &wanted).into_iter();
        rows.map(|row| Change::new(position, Effect::Row(row)))
            .collect()
    }
}

/// The rows that give `view` the `wanted` users and leases. Its other leases may still have keys.
pub(crate) fn ahead_of_keys(
    view: &ReadTransaction,
    wanted: &BTreeMap<(Table, Bytes), Bytes>,
) -> Vec<Row> {
    let mut rows = differences(view, &[Table::Lease], wanted);
    rows.retain(|row| row.value.is_some());
    rows.extend(differences(view, &AUTH_TABLES, wanted));
    rows
}

/// The rows that make the `tables` of `view` equal to the `wanted` ones.
pub(crate) fn differences(
    view: &ReadTransaction,
    tables: &[Table],
    wanted: &BTreeMap<(Table, Bytes), Bytes>,
) -> Vec<Row> {
    let mut rows = Vec::new();
    for ((table, key), value) in wanted {
        if tables.contains(table) && view.row(*table, key).as_ref() != Some(value) {
            rows.push(Row::new(*table, key.clone(), Some(value.clone())));
        }
    }
    for &table in tables {
        let keys = view.rows(table).into_iter().map(|(key, _)| (table, key));
        let gone = keys.filter(|key| !wanted.contains_key(key));
        rows.extend(gone.map(|(_, key)| Row::new(table, key, None)));
    }
    rows
}
