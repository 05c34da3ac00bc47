//! A start notices rows that an engine has lost, or has kept although they were removed.

use std::sync::Arc;

use bytes::Bytes;

use super::space::{commit_at_level, discard_most};
use super::{KINDS, Place, wait};
use crate::backend::engine::{Change, Engine, EngineTable, RowKey};
use crate::backend::format::meta::Meta;
use crate::backend::{Backend, EngineKind, Error, Table};

/// Two checkpoints, with a row in every small table.
fn filled(kind: EngineKind, level: u32) -> Place {
    let place = Place::new(kind);
    let backend = place.open();
    commit_at_level(&backend, 1, level);
    wait(backend.checkpoint()).unwrap();
    discard_most(&backend, 100);
    put_rows(&backend, 2);
    backend.close().unwrap();
    place
}

fn put_rows(backend: &Backend, index: u64) {
    let revision = backend.read().revision();
    let mut batch = backend.batch();
    for table in Table::ALL.into_iter().filter(|table| *table != Table::Dead) {
        batch.put_row(table, b"row", &index.to_le_bytes());
    }
    batch.commit((index, 1), revision);
}

fn engine(place: &Place) -> Arc<dyn Engine> {
    let path = place.directory.path().join("state-1");
    place.opener.open(&path).unwrap()
}

fn rows(place: &Place, table: EngineTable) -> Vec<(RowKey, Bytes)> {
    let mut rows = Vec::new();
    let mut keep = |key, row: &[u8]| {
        rows.push((key, Bytes::copy_from_slice(row)));
        Ok(())
    };
    engine(place).scan(table, &mut keep).unwrap();
    rows
}

/// Changes rows behind the backend's back; `edit` may change the meta row too.
fn tamper(place: &Place, changes: Vec<Change>, edit: impl FnOnce(&mut Meta)) {
    let engine = engine(place);
    let mut meta = Meta::decode(&engine.meta().unwrap().unwrap()).unwrap();
    edit(&mut meta);
    engine.write(changes).unwrap();
    engine.commit(&meta.encode()).unwrap();
}

fn assert_refused(place: &Place, of: EngineTable) {
    let error = place.try_open(place.config()).unwrap_err();
    let is_named = matches!(error, Error::Corrupt { table, .. } if table == of.name());
    assert!(is_named && error.is_damage(), "{:?}: {error}", place.kind);
}

#[test]
fn a_lost_row_of_any_table_is_refused() {
    for kind in KINDS {
        let place = filled(kind, 2);
        let layouts = (kind == EngineKind::Redb).then_some(EngineTable::Block);
        for table in layouts
            .into_iter()
            .chain([EngineTable::KeyRow, EngineTable::Page])
        {
            // The newest: older key rows may be graves.
            let tried = if kind == EngineKind::Memory { 10 } else { 1 };
            for (key, row) in rows(&place, table).into_iter().rev().take(tried) {
                tamper(&place, vec![Change::Delete(table, key)], |_| {});
                assert_refused(&place, table);
                tamper(&place, vec![Change::Put(table, key, row)], |_| {});
            }
        }
        assert_eq!(place.open().read().rows_count(Table::Members), 1);
        let lost = Change::Delete(EngineTable::Inventory, RowKey { id: 0, part: 0 });
        tamper(&place, vec![lost], |_| {});
        assert_refused(&place, EngineTable::Inventory);
    }
}

#[test]
fn rows_of_an_earlier_checkpoint_are_refused() {
    let place = filled(EngineKind::Memory, 2);
    let old = rows(&place, EngineTable::Page);
    let backend = place.open();
    put_rows(&backend, 3);
    backend.close().unwrap();
    drop(backend);
    let new = rows(&place, EngineTable::Page);
    let (key, row) = new.last().unwrap().clone();
    // Byte 8 of a page names its table.
    let (_, stale) = old.iter().rfind(|(_, old)| old[8] == row[8]).unwrap();
    let put = |row: &Bytes| vec![Change::Put(EngineTable::Page, key, row.clone())];
    tamper(&place, put(stale), |_| {});
    assert_refused(&place, EngineTable::Page);
    tamper(&place, put(&row), |meta| {
        meta.position.applied = Some((2, 1).into());
    });
    assert_refused(&place, EngineTable::Inventory);
}

/// An older release commits without the flag and leaves the inventory as it was.
#[test]
fn an_inventory_that_an_older_release_has_outdated_is_ignored_and_then_replaced() {
    for kind in KINDS {
        let place = filled(kind, 0);
        let mut pages = rows(&place, EngineTable::Page);
        let mut remove_a_page = || vec![Change::Delete(EngineTable::Page, pages.remove(0).0)];
        tamper(&place, remove_a_page(), |meta| meta.has_inventory = false);
        let backend = place.open();
        let revision = backend.read().revision();
        backend.batch().commit((3, 1), revision);
        backend.close().unwrap();
        drop(backend);
        tamper(&place, remove_a_page(), |_| {});
        assert_refused(&place, EngineTable::Page);
    }
}

#[test]
fn without_an_inventory_redb_verifies_its_file() {
    let place = filled(EngineKind::Redb, 0);
    let (_, page) = rows(&place, EngineTable::Page).remove(0);
    tamper(&place, Vec::new(), |meta| meta.has_inventory = false);
    let path = place.directory.path().join("state-1/state.redb");
    let mut bytes = std::fs::read(&path).unwrap();
    for leaf in bytes.chunks_mut(4096) {
        if leaf.windows(page.len()).any(|window| window == page) {
            // The number of rows in a leaf.
            leaf[2] = 0;
        }
    }
    std::fs::write(path, bytes).unwrap();
    assert!(place.try_open(place.config()).unwrap_err().is_damage());
}
