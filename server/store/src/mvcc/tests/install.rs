//! Readers beside the installation of a snapshot.

use std::sync::Arc;

use bytes::Bytes;
use quoin_base::key_range::KeyRange;
use tempfile::TempDir;

use crate::backend::{Backend, Config, EngineKind, Identity, Staging, Unlogged};
use crate::mvcc::{CompactionProgress, Previous, RangeQuery, ReadTransaction, Store};

/// A store in which "a" was put `puts` times, once per entry.
fn member(puts: u64) -> (TempDir, Backend, Store) {
    let directory = TempDir::new().unwrap();
    let identity = Identity {
        cluster_id: 1,
        member_id: 2,
    };
    let config = Config::new(directory.path(), EngineKind::Redb, identity);
    let backend = Backend::open(config, Arc::new(Unlogged)).unwrap();
    let store = Store::open(backend.clone()).unwrap();
    for index in 1..=puts {
        put(&store, "a", index);
    }
    (directory, backend, store)
}

fn put(store: &Store, key: &'static str, index: u64) {
    let mut writer = store.write();
    let (key, value) = (Bytes::from_static(key.as_bytes()), index.to_string());
    writer
        .put(key, value.as_bytes(), 0, Previous::Skip)
        .unwrap();
    writer.end();
    writer.commit((index, 1));
}

fn compact(store: &Store, revision: i64, index: u64) {
    let mut writer = store.write();
    writer.compact(revision).unwrap();
    writer.commit((index, 1));
}

fn stage(from: &Backend, to: &Backend) -> Staging {
    let (mut snapshot, mut staging) = (from.snapshot(), to.stage().unwrap());
    while let Some(chunk) = snapshot.next_chunk().unwrap() {
        staging.write(&chunk).unwrap();
    }
    staging
}

fn values(read: &ReadTransaction) -> (i64, usize) {
    let result = read.range(&RangeQuery::new(KeyRange::all())).unwrap();
    (result.revision, result.kvs.len())
}

#[tokio::test]
async fn a_read_beside_an_installation_sees_the_state_before_or_after_it() {
    let (_sender_directory, sender, ahead) = member(9);
    compact(&ahead, 10, 10);
    while !matches!(ahead.compaction_step(100), CompactionProgress::Idle) {}
    // What the compaction removed is no longer in the snapshot.
    sender.defragment().await.unwrap();
    let (_directory, backend, store) = member(3);
    let staging = stage(&sender, &backend);
    let before = store.read();
    store.hold_readers();
    backend.install(staging).unwrap();
    assert_eq!(
        values(&store.read()),
        (4, 1),
        "the index is still the old one"
    );
    store.reload().unwrap();
    assert_eq!(values(&store.read()), (10, 1));
    assert_eq!(values(&before), (4, 1));
}

/// A repaired member had other records under the same revisions.
#[test]
fn a_compaction_of_the_old_state_takes_nothing_from_the_new_one() {
    let (_right_directory, right, leader) = member(0);
    for (index, key) in [(1, "x"), (2, "a"), (3, "a")] {
        put(&leader, key, index);
    }
    let (_directory, backend, store) = member(3);
    compact(&store, 4, 4);
    let staging = stage(&right, &backend);
    store.hold_readers();
    backend.install(staging).unwrap();
    let held_up = store.compaction_step(100);
    assert!(matches!(held_up, CompactionProgress::Waiting));
    store.reload().unwrap();
    assert_eq!(values(&store.read()), (4, 2));
}
