//! Flipped bits anywhere in an engine's files.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

use quoin_base::revision::Revision;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::space::{RECORDS_PER_ENTRY, commit, value};
use super::{Place, wait};
use crate::backend::engine::{Change, EngineTable, RowKey};
use crate::backend::{EngineKind, Error, Table};

const ENTRIES_COUNT: u64 = 6;
/// Damaged copies of each engine's files.
const COPIES_COUNT: u64 = 24;
/// Longest time for all that is done with one of them.
const LIMIT: Duration = Duration::from_secs(60);

/// Copies a directory; the copies of its files are added to `files`.
fn copy(from: &Path, to: &Path, files: &mut Vec<PathBuf>) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        let target = to.join(path.file_name().unwrap());
        if path.is_dir() {
            copy(&path, &target, files);
        } else if fs::copy(&path, &target).unwrap() > 0 {
            files.push(target);
        }
    }
}

/// Two bits of one file change. Every other time one of sled's logs is hit, of which a
/// member reads little and believes all.
fn damage(mut files: Vec<PathBuf>, seed: u64) {
    files.sort();
    let is_log = |path: &PathBuf| path.to_string_lossy().contains("/log_");
    if seed.is_multiple_of(2) && files.iter().any(is_log) {
        files.retain(is_log);
    }
    let mut random = SmallRng::seed_from_u64(seed);
    let path = &files[random.random_range(0..files.len())];
    let mut bytes = fs::read(path).unwrap();
    for _ in 0..2 {
        let place = random.random_range(0..bytes.len());
        bytes[place] ^= 1 << random.random_range(0..8);
    }
    fs::write(path, bytes).unwrap();
}

/// The state is refused as damaged, or is exactly that of one of its checkpoints: a
/// start replays the log from there, or refuses if the log no longer reaches back.
fn read_all(place: &Place) {
    let backend = match place.try_open(place.config()) {
        Ok(backend) => backend,
        Err(error) => {
            let is_explained = matches!(error, Error::UnsupportedFormat { .. });
            assert!(error.is_damage() || is_explained, "wrong data: {error:?}");
            return;
        }
    };
    let index = backend.recovered().applied.map_or(0, |at| at.index);
    let row = backend.read().row(Table::Lease, b"entry");
    assert_eq!(row, Some(index.to_string().into()), "wrong data in a row");
    let (records_count, mut keys_count) = (index as i64 * RECORDS_PER_ENTRY, 0);
    if backend
        .for_each_record_info(&mut |_| keys_count += 1)
        .is_ok()
    {
        assert_eq!(keys_count, records_count, "wrong data: keys are lost");
    }
    for main in (2..records_count + 2).step_by(10) {
        match backend.read().record(Revision::new(main, 0)) {
            Ok(found) => assert_eq!(found, Some(value(main).into()), "wrong data at {main}"),
            Err(_) => assert!(backend.damage().is_some(), "wrong data: {main} unnoted"),
        }
    }
}

fn written(kind: EngineKind, entries_count: u64) -> Place {
    let whole = Place::new(kind);
    let backend = whole.open();
    for index in 1..=entries_count {
        commit(&backend, index);
        wait(backend.checkpoint()).unwrap();
    }
    whole
}

/// Damages a copy of `whole` and reads it; returns what was wrong.
fn try_damaged(whole: &Place, damage: impl FnOnce(Vec<PathBuf>)) -> Option<String> {
    let (place, mut files) = (Place::new(whole.kind), Vec::new());
    copy(whole.directory.path(), place.directory.path(), &mut files);
    damage(files);
    let (told, hear) = mpsc::channel();
    // An engine may panic, which ends a member, and may not spin.
    std::thread::spawn(move || {
        let read = catch_unwind(AssertUnwindSafe(|| read_all(&place)));
        let text = read.err().and_then(|panic| panic.downcast::<String>().ok());
        let _ = told.send(text.filter(|text| text.contains("wrong data")));
    });
    hear.recv_timeout(LIMIT).unwrap().map(|text| *text)
}

#[test]
fn flipped_bits_give_no_wrong_data_and_hold_nothing_up() {
    for kind in [EngineKind::Sled, EngineKind::Redb] {
        let whole = written(kind, ENTRIES_COUNT);
        for seed in 0..COPIES_COUNT {
            let found = try_damaged(&whole, |files| damage(files, seed));
            assert_eq!(found, None, "{kind:?}, seed {seed}");
        }
    }
}

/// Random flips nearly always hit values. These hit what redb navigates by and does not
/// verify: the choice of the commit, and the row counts and offsets of its small tree nodes.
#[test]
fn flipped_bits_in_the_structure_of_redb_lose_no_row() {
    let whole = written(EngineKind::Redb, 2);
    let bytes = fs::read(whole.directory.path().join("state-1/state.redb")).unwrap();
    let has = |page: &[u8], text: &[u8]| page.windows(text.len()).any(|part| part == text);
    let mut flips = vec![(9, 1), (9, 2), (9, 4)];
    for (number, page) in bytes.chunks(4096).enumerate() {
        // Byte 0 is the kind of node, bytes 2 and 3 count its rows. Values are left out.
        let is_leaf = page[0] == 1 && (has(page, b"key-") || has(page, b"entry"));
        if (is_leaf || page[0] == 2) && page[3] == 0 {
            // The lowest bit that is set in the count, and one of the first offset.
            let count_bit = page[2] & page[2].wrapping_neg();
            flips.extend([(number * 4096 + 2, count_bit), (number * 4096 + 4, 1)]);
        }
    }
    assert!(flips.len() > 10, "the layout has changed");
    for (place, bit) in flips {
        let found = try_damaged(&whole, |files| {
            let file = files.iter().find(|file| file.ends_with("state.redb"));
            let mut bytes = bytes.clone();
            bytes[place] ^= bit;
            fs::write(file.unwrap(), bytes).unwrap();
        });
        assert_eq!(found, None, "byte {place}, bit {bit}");
    }
}

/// sled aborts the process if its own last flush reads a sound leaf and then a damaged one.
#[test]
fn closing_sled_reports_a_damaged_leaf_that_it_would_move() {
    let place = Place::new(EngineKind::Sled);
    let whole = place.directory.path().join("whole");
    let engine = place.opener.create(&whole).unwrap();
    let mut random = SmallRng::seed_from_u64(0);
    // The second commit vacates the first half of the file of leaves.
    for _ in 0..2 {
        let rows = (0..100).map(|id| {
            let value = (0..1000).map(|_| random.random::<u8>()).collect();
            Change::Put(EngineTable::Block, RowKey { id, part: 0 }, value)
        });
        engine.write(rows.collect()).unwrap();
        engine.commit(b"meta").unwrap();
    }
    let open_damaged = |name: &str| {
        let (directory, mut files) = (place.directory.path().join(name), Vec::new());
        copy(&whole, &directory, &mut files);
        let largest = files
            .iter()
            .max_by_key(|file| file.metadata().unwrap().len())
            .unwrap();
        let mut bytes = fs::read(largest).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        fs::write(largest, bytes).unwrap();
        place.opener.open(&directory).unwrap()
    };
    let error = open_damaged("recycled").drop_caches().unwrap_err();
    assert!(error.is_damage(), "{error:?}");
    drop(open_damaged("dropped"));
}
