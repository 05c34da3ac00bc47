//! The state of one cluster of a pair, as far as the two are compared at every entry.
//!
//! It is read from memory, so the faults of a disk do not reach it.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use quoin_proto::quoinpb::LeaseRecord;
use quoin_state::moving::MoveMark;
use quoin_store::backend::{MOVE_ROW, Table};
use quoin_store::mvcc::{ReadTransaction, Store};

#[derive(Clone, Debug, Default)]
pub(super) struct Side {
    pub(super) mark: MoveMark,
    pub(super) revision: i64,
    /// The only alarm of a run is the fence of an etcd.
    pub(super) has_alarm: bool,
    /// Users, roles, and the granted TTLs of leases.
    pub(super) rows: BTreeMap<(Table, Bytes), Bytes>,
}

impl Side {
    pub(super) fn read(store: &Store) -> Self {
        let (view, mut rows) = (store.read(), BTreeMap::new());
        for table in [Table::Lease, Table::AuthUsers, Table::AuthRoles] {
            for (key, mut value) in view.backend().rows(table) {
                if table == Table::Lease
                    && let Ok(lease) = LeaseRecord::decode(value.clone())
                {
                    value = lease.ttl.to_string().into();
                }
                rows.insert((table, key), value);
            }
        }
        Self {
            mark: mark_of(&view),
            revision: view.revision(),
            has_alarm: !view.backend().rows(Table::Alarm).is_empty(),
            rows,
        }
    }
}

pub(super) fn mark_of(view: &ReadTransaction) -> MoveMark {
    let row = view.backend().row(Table::Meta, MOVE_ROW);
    MoveMark::decode(row.unwrap_or_default()).unwrap_or_default()
}
