//! The source's users and roles, which a follower commits before the keys that they protect.
//!
//! A snapshot, or a feed that catches up, does not tell between which revisions a permission was
//! revoked. So the newest permissions come first. Otherwise a user could read at the follower what
//! was written after the revocation, for as long as the rest takes to arrive.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use quoin_store::backend::{ReadTransaction, Table};
use quoin_store::mvcc::change_set::{Change, Effect, Position, Row};

pub(crate) const AUTH_TABLES: [Table; 3] = [Table::Auth, Table::AuthUsers, Table::AuthRoles];

/// `FeedResponse::changes`: a change set with one more field, which releases before 0.10.4 skip.
#[derive(Message)]
pub(crate) struct FeedChanges {
    #[prost(message, repeated, tag = "1")]
    pub(crate) changes: Vec<Change>,
    /// To be committed before `changes`.
    #[prost(message, optional, tag = "2")]
    pub(crate) users: Option<Users>,
}

/// All rows of the [`AUTH_TABLES`].
#[derive(Clone, Message)]
pub(crate) struct Users {
    #[prost(message, repeated, tag = "1")]
    rows: Vec<Row>,
}

impl Users {
    pub(crate) fn of(view: &ReadTransaction) -> Self {
        let rows_of = |table| {
            let rows = view.rows(table).into_iter();
            rows.map(move |(key, value)| Row::new(table, key, Some(value)))
        };
        let rows = AUTH_TABLES.into_iter().flat_map(rows_of).collect();
        Self { rows }
    }

    /// The changes that give `view` these users. At one position, they take effect together.
    pub(crate) fn changes_from(self, view: &ReadTransaction) -> Vec<Change> {
        let entry = |row: Row| Some(((row.table()?, row.key), row.value?));
        let wanted = self.rows.into_iter().filter_map(entry).collect();
        let position = Position::of_revision(view.revision());
        let rows = differences(view, &AUTH_TABLES, &wanted).into_iter();
        rows.map(|row| Change::new(position, Effect::Row(row)))
            .collect()
    }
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
