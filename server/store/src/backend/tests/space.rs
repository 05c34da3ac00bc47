//! Files shrink by themselves, online, and nothing is lost on the way.

use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quoin_base::revision::Revision;

use super::{Place, wait};
use crate::backend::engine::state_directory::disk_bytes;
use crate::backend::{Backend, Config, EngineKind, LEVEL_ROW, RELEASE_LEVEL, RecordInfo, Table};

/// Bytes of one record: about thirty fill a block.
const VALUE_BYTES: usize = 1000;
/// Records of one entry.
pub(super) const RECORDS_PER_ENTRY: i64 = 500;
/// Longest wait for what must come.
const LIMIT: Duration = Duration::from_secs(120);

/// What cannot be compressed, a function of the revision.
pub(super) fn value(main: i64) -> Vec<u8> {
    // Indexing alone: unoptimised, an iterator or a library's generator is much slower.
    let (mut value, mut at) = ([[0; 8]; VALUE_BYTES / 8], 0);
    let mut state = (main as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    while at < VALUE_BYTES / 8 {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        value[at] = state.to_le_bytes();
        at += 1;
    }
    value.as_flattened().to_vec()
}

/// Commits entry `index`, with a row that tells it.
pub(super) fn commit(backend: &Backend, index: u64) {
    commit_at_level(backend, index, RELEASE_LEVEL);
}

pub(super) fn commit_at_level(backend: &Backend, index: u64, level: u32) {
    let mut batch = backend.batch();
    batch.put_row(Table::Meta, LEVEL_ROW, &level.to_be_bytes());
    for main in revisions_of(index) {
        let info = RecordInfo {
            revision: Revision::new(main, 0),
            key: Bytes::from(format!("key-{}", main % 977)),
            create_revision: main,
            version: 1,
            lease: 0,
            tombstone: false,
        };
        batch.append(&info, &value(main));
    }
    batch.put_row(Table::Lease, b"entry", index.to_string().as_bytes());
    batch.commit((index, 1), revisions_of(index).end - 1);
}

/// Collects and moves at full speed, as soon as there is reason to.
pub(super) fn eager(place: &Place) -> Config {
    let mut config = place.config();
    config.checkpoint_interval = Duration::from_millis(50);
    config.collect_interval = Duration::from_millis(20);
    config.checkpoint_bytes = 4 << 20;
    config.space_bytes_per_second = 1 << 30;
    config
}

/// Compaction: keeps every fourth record below `end`.
pub(super) fn discard_most(backend: &Backend, end: i64) {
    let dead = (2..end).filter(|main| main % 4 != 0);
    let dead: Vec<_> = dead.map(|main| Revision::new(main, 0)).collect();
    backend.discard(&dead);
}

pub(super) fn check_kept(backend: &Backend, entries: u64) {
    check_entries(backend, &Vec::from_iter(1..=entries));
}

/// Checks every fourth record of `entries`, and that the last of them is the latest entry.
fn check_entries(backend: &Backend, entries: &[u64]) {
    let read = backend.read();
    let mains = entries.iter().flat_map(|index| revisions_of(*index));
    for main in mains.filter(|main| main % 4 == 0) {
        let found = read.record(Revision::new(main, 0)).unwrap();
        assert_eq!(found.as_deref(), Some(&value(main)[..]), "{main}");
    }
    let row = read.row(Table::Lease, b"entry");
    let latest = entries.last().unwrap().to_string();
    assert_eq!(row.as_deref(), Some(latest.as_bytes()));
}

/// The main revisions of the records of entry `index`.
fn revisions_of(index: u64) -> Range<i64> {
    let first = (index as i64 - 1) * RECORDS_PER_ENTRY + 2;
    first..first + RECORDS_PER_ENTRY
}

/// The number of the current state directory.
fn generation(directory: &Path) -> String {
    std::fs::read_to_string(directory.join("CURRENT")).unwrap()
}

#[test]
fn the_files_shrink_by_themselves_while_writes_go_on() {
    for kind in [EngineKind::Redb, EngineKind::Sled] {
        let place = Place::new(kind);
        let backend = place.try_open(eager(&place)).unwrap();
        let mut entries = 0;
        while entries < 120 {
            entries += 1;
            commit(&backend, entries);
        }
        wait(backend.checkpoint()).unwrap();
        let full = disk_bytes(place.directory.path());
        assert!(full > 60_000_000, "{kind:?} {full}");
        let before = generation(place.directory.path());
        let pinned = backend.read();
        discard_most(&backend, entries as i64 * RECORDS_PER_ENTRY + 2);
        let deadline = Instant::now() + LIMIT;
        loop {
            // Every new record lives: it has to be moved too.
            if entries < 140 {
                entries += 1;
                commit(&backend, entries);
            }
            let sizes = backend.sizes();
            let is_small = sizes.allocated_bytes < 2 * sizes.in_use_bytes;
            if is_small && generation(place.directory.path()) != before {
                break;
            }
            assert!(Instant::now() < deadline, "{kind:?} {sizes:?} of {full}");
            std::thread::sleep(Duration::from_millis(5));
        }
        // A reader of before still has what is gone for all others.
        let old = pinned.record(Revision::new(3, 0)).unwrap();
        assert_eq!(old.as_deref(), Some(&value(3)[..]));
        drop(pinned);
        let directory = place.directory.path();
        while disk_bytes(directory) >= 2 * backend.sizes().in_use_bytes {
            let (now, sizes) = (disk_bytes(directory), backend.sizes());
            assert!(Instant::now() < deadline, "{kind:?} {now} {sizes:?}");
            std::thread::sleep(Duration::from_millis(5));
        }
        check_kept(&backend, entries);
        wait(backend.checkpoint()).unwrap();
        drop(backend);
        check_kept(&place.open(), entries);
    }
}

/// Opens the backend with this rate for collecting and moving; 0 turns moves off.
fn open_at_rate(place: &Place, bytes_per_second: u64) -> Backend {
    let mut config = eager(place);
    config.space_bytes_per_second = bytes_per_second;
    place.try_open(config).unwrap()
}

/// Reopens the backend, makes 12 MB of waste and appends one entry to `kept`.
///
/// The waste of an earlier call cannot be relied on: sled shrinks its files by itself.
fn reopen_with_waste(place: &Place, backend: Backend, kept: &mut Vec<u64>) -> Backend {
    drop(backend);
    // Moves are off during the writes, because writes speed a move up.
    let backend = open_at_rate(place, 0);
    check_entries(&backend, kept);
    let first = kept.last().unwrap() + 1;
    let wasted = first..first + 24;
    (first..=wasted.end).for_each(|index| commit(&backend, index));
    kept.push(wasted.end);
    wait(backend.checkpoint()).unwrap();
    drop(backend);
    // One step in a fraction of a second: a move is under way, never done.
    let backend = open_at_rate(place, 2 << 20);
    let dead = wasted.flat_map(revisions_of);
    backend.discard(&Vec::from_iter(dead.map(|main| Revision::new(main, 0))));
    backend
}

/// Whether a move begins once the collector has removed the discarded records.
fn begins_to_move(place: &Place, backend: &Backend, deadline: Instant) -> bool {
    let is_moving = || {
        let entries = std::fs::read_dir(place.directory.path()).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name());
        let states = names.filter(|name| name.to_string_lossy().starts_with("state-"));
        states.count() >= 2
    };
    // The checkpoint thread decides about a move after each checkpoint.
    let mut settled_checkpoints = 0;
    while settled_checkpoints < 3 {
        assert!(Instant::now() < deadline, "no move begins");
        wait(backend.checkpoint()).unwrap();
        if is_moving() {
            return true;
        }
        settled_checkpoints += u32::from(!backend.shared().collector.lock().is_littered());
    }
    false
}

#[test]
fn a_move_cut_off_at_any_step_leaves_the_old_state() {
    for kind in [EngineKind::Redb, EngineKind::Sled] {
        let place = Place::new(kind);
        let mut backend = open_at_rate(&place, 0);
        let mut kept = Vec::from_iter(1..=8);
        kept.iter().for_each(|index| commit(&backend, *index));
        wait(backend.checkpoint()).unwrap();
        for round in 0..6 {
            let deadline = Instant::now() + LIMIT;
            loop {
                backend = reopen_with_waste(&place, backend, &mut kept);
                if begins_to_move(&place, &backend, deadline) {
                    break;
                }
            }
            // Each round ends at another step.
            std::thread::sleep(Duration::from_millis(40 * round));
            check_entries(&backend, &kept);
        }
        // An installation and an order to defragment end what is under way.
        let stream: Vec<_> = {
            let mut snapshot = backend.snapshot();
            std::iter::from_fn(|| snapshot.next_chunk().unwrap()).collect()
        };
        let mut staging = backend.stage().unwrap();
        stream
            .iter()
            .for_each(|chunk| staging.write(chunk).unwrap());
        backend.install(staging).unwrap();
        check_entries(&backend, &kept);
        wait(backend.defragment()).unwrap();
        check_entries(&backend, &kept);
        drop(backend);
        check_entries(&place.open(), &kept);
    }
}

#[test]
fn a_state_that_has_no_engine_to_move_to_stays_in_use() {
    for kind in [EngineKind::Redb, EngineKind::Sled] {
        let place = Place::new(kind);
        let backend = place.open();
        commit(&backend, 1);
        wait(backend.checkpoint()).unwrap();
        let before = generation(place.directory.path());
        // In the way of the files of the next engine, whichever it is.
        let next = backend.shared().state.path(2);
        std::fs::create_dir_all(next.join("state.redb")).unwrap();
        std::fs::write(next.join("metadata"), "").unwrap();
        wait(backend.defragment()).unwrap();
        assert_eq!(generation(place.directory.path()), before, "{kind:?}");
        assert!(!next.exists(), "{kind:?}: the attempt leaves something");
        commit(&backend, 2);
        wait(backend.checkpoint()).unwrap();
        wait(backend.defragment()).unwrap();
        assert_ne!(generation(place.directory.path()), before, "{kind:?}");
        drop(backend);
        check_kept(&place.open(), 2);
    }
}

#[test]
fn a_snapshot_being_sent_survives_collection_and_a_move() {
    for kind in [EngineKind::Memory, EngineKind::Redb, EngineKind::Sled] {
        let place = Place::new(kind);
        let backend = place.open();
        for index in 1..=8 {
            commit(&backend, index);
        }
        wait(backend.checkpoint()).unwrap();
        commit(&backend, 9);
        let mut snapshot = backend.snapshot();
        let receiver_place = Place::new(kind);
        let receiver = receiver_place.open();
        commit(&receiver, 1);
        wait(receiver.checkpoint()).unwrap();
        let mut staging = receiver.stage().unwrap();
        let mut pieces = 0;
        while let Some(chunk) = snapshot.next_chunk().unwrap() {
            staging.write(&chunk).unwrap();
            pieces += 1;
            // Source: etcd issue 20271, a defragmentation during a snapshot.
            if pieces == 1 {
                // Not in the snapshot, and not held up by it.
                commit(&backend, 10);
                discard_most(&backend, 9 * RECORDS_PER_ENTRY + 2);
                wait(backend.defragment()).unwrap();
            }
            if pieces == 2 {
                commit(&receiver, 2);
                wait(receiver.defragment()).unwrap();
                wait(backend.defragment()).unwrap();
            }
        }
        assert!(pieces > 3, "{pieces}");
        check_kept(&backend, 10);
        receiver.install(staging).unwrap();
        check_kept(&receiver, 9);
        assert_eq!(receiver.recovered().applied.unwrap().index, 9);
        wait(receiver.defragment()).unwrap();
        check_kept(&receiver, 9);
    }
}

#[test]
fn a_reader_of_the_old_files_keeps_no_block_in_the_new_ones() {
    for kind in [EngineKind::Redb, EngineKind::Sled] {
        let place = Place::new(kind);
        let backend = place.open();
        for index in 1..=8 {
            commit(&backend, index);
        }
        wait(backend.checkpoint()).unwrap();
        let before = generation(place.directory.path());
        let reader = backend.read();
        wait(backend.defragment()).unwrap();
        assert_ne!(generation(place.directory.path()), before);
        discard_most(&backend, 8 * RECORDS_PER_ENTRY + 2);
        for _ in 0..10 {
            wait(backend.checkpoint()).unwrap();
        }
        let has_graves = backend.shared().collector.lock().has_graves();
        assert!(!has_graves, "{kind:?}: blocks wait for a reader");
        let old = reader.record(Revision::new(3, 0)).unwrap();
        assert_eq!(old.as_deref(), Some(&value(3)[..]));
        check_kept(&backend, 8);
    }
}

/// A snapshot may be sent for an hour, in which everything is written anew many times.
#[test]
fn a_reader_keeps_no_block_that_was_made_after_it() {
    let place = Place::new(EngineKind::Redb);
    let backend = place.open();
    commit(&backend, 1);
    let reader = backend.read();
    wait(backend.checkpoint()).unwrap();
    commit(&backend, 2);
    discard_most(&backend, RECORDS_PER_ENTRY + 2);
    for _ in 0..10 {
        wait(backend.checkpoint()).unwrap();
    }
    let has_graves = backend.shared().collector.lock().has_graves();
    assert!(!has_graves, "blocks wait for a reader");
    let old = reader.record(Revision::new(3, 0)).unwrap();
    assert_eq!(old.as_deref(), Some(&value(3)[..]));
    check_kept(&backend, 2);
}
