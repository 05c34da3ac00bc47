//! The block file: what a read costs, damage, power loss, and the space that records count for.

use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, atomic::Ordering};

use quoin_base::revision::Revision;
use quoin_raft::storage::{FaultyStorage, Loss};

use super::space::{check_kept, commit, commit_at_level, discard_most, value};
use super::{Place, hooked::hooked, limits, pumped::Log, wait};
use crate::backend::{
    Backend, Config, EngineKind, Error, FileCheck, SimulatedDisk, SimulatedEngine,
};
use crate::encryption::{KeyFile, Keyring, create_key_file, rotate_key_file};

/// A closed state with the revisions 2 to 501, its settings, and its block file.
fn written(place: &Place, is_sealed: bool) -> (Config, PathBuf) {
    let mut config = place.config();
    if is_sealed {
        config.cipher = Some(Arc::new(Keyring::new(&KeyFile::ephemeral())));
    }
    let backend = place.try_open(config.clone()).unwrap();
    commit(&backend, 1);
    backend.close().unwrap();
    (config, place.directory.path().join("state-1/blocks"))
}

/// Checks the others against what was written.
fn unreadable(backend: &Backend) -> Vec<i64> {
    let fails = |main: &i64| {
        let read = backend.read().record(Revision::new(*main, 0));
        read.map(|it| assert_eq!(it.unwrap(), value(*main)))
            .is_err()
    };
    (2..502).filter(fails).collect()
}

#[cfg(target_os = "linux")]
#[test]
fn a_scattered_record_is_read_alone_and_a_run_of_them_by_blocks() {
    let counters = || {
        let text = fs::read_to_string("/proc/thread-self/io").unwrap();
        let numbers = Vec::from_iter(
            text.split_whitespace()
                .filter_map(|it| it.parse::<u64>().ok()),
        );
        (numbers[0], numbers[2])
    };
    for is_sealed in [false, true] {
        let place = Place::new(EngineKind::Redb);
        let backend = place.try_open(written(&place, is_sealed).0).unwrap();
        let (bytes, calls) = counters();
        for main in (2..502).step_by(25) {
            let record = backend.read().record(Revision::new(main, 0));
            assert_eq!(record.unwrap().unwrap(), value(main));
        }
        assert!(counters().0 - bytes < 2 * 20 * 1000);
        assert_eq!(unreadable(&backend), [0; 0]);
        assert!(counters().1 - calls < 150);
    }
}

#[test]
fn scattered_records_that_are_found_in_groups_are_the_ones_asked_for() {
    for is_sealed in [false, true] {
        let place = Place::new(EngineKind::Redb);
        let mut config = written(&place, is_sealed).0;
        config.block_cache_bytes_max = 0;
        let backend = place.try_open(config).unwrap();
        commit(&backend, 2);
        // In the block file, in memory, and beyond either end; then a run past the view's end.
        let mains = (0..1009).map(|at| at * 97 % 1009).chain(490..1009);
        let revisions = Vec::from_iter(mains.map(|main| Revision::new(main, 0)));
        let expected = |it: &Revision| (2..1002).contains(&it.main).then(|| value(it.main).into());
        let read = backend.read();
        commit(&backend, 3);
        let records = read.each_record(revisions.iter().copied());
        assert!(
            records
                .map(Result::unwrap)
                .eq(revisions.iter().map(expected))
        );
        let places = read.places(&revisions);
        assert!(places.iter().flatten().count() >= 500);
    }
}

#[test]
fn a_changed_or_misplaced_record_is_refused_alone_and_a_short_file_at_the_start() {
    for (is_sealed, stored_bytes) in [(false, 1004), (true, 1044)] {
        let place = Place::new(EngineKind::Redb);
        let (config, path) = written(&place, is_sealed);
        let mut bytes = fs::read(&path).unwrap();
        assert_eq!(
            bytes.windows(1000).take(100).any(|it| it == value(2)),
            !is_sealed
        );
        bytes[stored_bytes + 500] ^= 1;
        bytes.copy_within(..stored_bytes, 5 * stored_bytes);
        fs::write(&path, &bytes).unwrap();
        let offline = Config {
            verifies_files: true,
            ..config.clone()
        };
        assert!(place.try_open(offline).unwrap_err().is_damage());
        let backend = place.try_open(config.clone()).unwrap();
        assert_eq!(unreadable(&backend), [3, 7]);
        assert!(backend.damage().unwrap().is_damage());
        backend.discard(&[Revision::new(3, 0)]);
        assert!(wait(backend.defragment()).unwrap_err().is_damage());
        assert_eq!(unreadable(&backend), [3, 7]);
        discard_most(&backend, 502);
        // Both are dead now, so a defragmentation leaves the damage behind.
        wait(backend.defragment()).unwrap();
        assert!(backend.damage().is_none());
        check_kept(&backend, 1);
        let cold = backend.read().view.directory.cold.clone().unwrap();
        let path = cold.path().join("blocks");
        drop((cold, backend));

        let bytes = fs::read(&path).unwrap();
        fs::write(&path, &bytes[..bytes.len() - 1]).unwrap();
        assert!(place.try_open(config.clone()).unwrap_err().is_damage());
        fs::remove_file(&path).unwrap();
        assert!(place.try_open(config).unwrap_err().is_damage());
    }
}

/// Converts a state, and then repacks it so that checkpoints reuse extents, and punch holes.
async fn convert_and_reuse(backend: &Backend, storage: &FaultyStorage) -> Result<(), Error> {
    for index in 1..=5 {
        commit_at_level(backend, index, index.min(2) as u32);
        if index > 2 {
            discard_most(backend, backend.read().revision());
        }
        backend.checkpoint().await?;
        if index == 2 {
            backend.defragment().await?;
        } else if index == 3 {
            storage.limit_bytes(Some(24 << 20));
        }
    }
    backend.defragment().await
}

#[tokio::test(start_paused = true)]
async fn a_power_loss_in_the_conversion_or_the_reuse_of_extents_leaves_the_last_checkpoint() {
    let log = Log::default();
    log.durable.store(u64::MAX, Ordering::Relaxed);
    for operation in 0.. {
        let storage = FaultyStorage::new(operation);
        let disk = SimulatedDisk::new(SimulatedEngine::Memory, storage.clone());
        let backend = log.open(&disk);
        storage.die_at(storage.operations_count() + operation);
        let ended = convert_and_reuse(&backend, &storage).await;
        let acknowledged = backend.recovered().applied.map(|it| it.index);
        drop(backend);
        let backend = log.open(&disk.after_crash(storage.after_crash(Loss::Mix)));
        let found = backend.recovered().applied.map(|it| it.index);
        assert!(found >= acknowledged, "operation {operation}");
        found.inspect(|index| check_kept(&backend, *index));
        if ended.is_ok() {
            assert!(operation > 50 && backend.read().has_block_file());
            let has_hole = |bytes: &[u8]| bytes.chunks(8192).any(|it| it == [0; 8192]);
            let mut files = storage.files().into_iter();
            assert!(files.any(|(path, bytes)| path.ends_with("blocks") && has_hole(&bytes)));
            break;
        }
    }
}

#[test]
fn a_conversion_that_the_writes_outrun_ends_with_small_files() {
    let place = Place::new(EngineKind::Redb);
    let mut config = place.config();
    config.space_bytes_per_second = 1 << 30;
    let backend = place.try_open(config).unwrap();
    let mut end = 2;
    // Each round replaces all 2 MB, of which a step copies half.
    let round = (0..60).find(|round| {
        (1..=4).for_each(|at| commit_at_level(&backend, 4 * round + at, 1 + u32::from(*round > 0)));
        backend.discard(&Vec::from_iter(
            ((end - 2000).max(2)..end).map(|main| Revision::new(main, 0)),
        ));
        end += 2000;
        wait(backend.checkpoint()).unwrap();
        backend.read().has_block_file()
    });
    assert!(round.is_some());
    assert!(backend.sizes().allocated_bytes < 10 << 20);
}

#[test]
fn one_large_dead_record_among_small_ones_counts_with_its_length() {
    let place = Place::new(EngineKind::Redb);
    let backend = place.try_open(written(&place, false).0).unwrap();
    let before = backend.charged_bytes();
    let large = (510..900).step_by(10);
    for index in 510..900 {
        limits::commit(&backend, index, if index % 10 == 0 { 25_000 } else { 10 });
    }
    wait(backend.checkpoint()).unwrap();
    backend.discard(&Vec::from_iter(
        large.map(|index| Revision::new(index + 1, 0)),
    ));
    backend.weigh_discarded();
    assert!(backend.charged_bytes() < before + 25_000);
}

#[test]
fn slack_counts_against_the_quota_only_on_a_volume_without_room_for_a_rewrite() {
    let (place, opener) = hooked(EngineKind::Redb);
    let backend = place.open();
    (1..=40).for_each(|index| commit(&backend, index));
    wait(backend.checkpoint()).unwrap();
    discard_most(&backend, 20_000);
    wait(backend.checkpoint()).unwrap();
    assert!(backend.charged_bytes() * 3 < backend.sizes().allocated_bytes);
    opener.free_bytes.store(20 << 20, Ordering::Relaxed);
    commit(&backend, 41);
    wait(backend.checkpoint()).unwrap();
    assert_eq!(backend.charged_bytes(), backend.sizes().allocated_bytes);
}

#[tokio::test(start_paused = true)]
async fn a_read_that_fails_once_is_no_damage_unlike_one_that_goes_on_failing() {
    let log = Log::default();
    log.durable.store(u64::MAX, Ordering::Relaxed);
    let storage = FaultyStorage::new(1);
    let disk = SimulatedDisk::new(SimulatedEngine::Memory, storage.clone());
    let backend = log.open(&disk);
    commit(&backend, 1);
    backend.checkpoint().await.unwrap();
    drop(backend);
    let backend = log.open(&disk);
    let read = |main| backend.read().record(Revision::new(main, 0));
    storage.fail_at(storage.operations_count());
    assert_eq!(read(2).unwrap().unwrap(), value(2));
    assert!(backend.damage().is_none());
    storage.die_at(storage.operations_count());
    assert!(read(400).is_err() && backend.damage().is_some());
}

#[test]
fn a_defragmentation_without_room_to_repack_says_so() {
    let (place, opener) = hooked(EngineKind::Redb);
    let backend = place.open();
    commit(&backend, 1);
    wait(backend.checkpoint()).unwrap();
    discard_most(&backend, 502);
    opener.free_bytes.store(17 << 20, Ordering::Relaxed);
    assert!(matches!(
        wait(backend.defragment()),
        Err(Error::NoSpace { .. })
    ));
    opener.free_bytes.store(24 << 20, Ordering::Relaxed);
    wait(backend.defragment()).unwrap();
    check_kept(&backend, 1);
}

#[test]
fn a_defragmentation_without_room_to_convert_or_to_encrypt_anew_says_so() {
    for (level, is_rotated, undone) in [(1, false, "convert"), (2, true, "newest key")] {
        let (place, opener) = hooked(EngineKind::Redb);
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        let keyring = Arc::new(Keyring::new(&create_key_file(&path).unwrap()));
        let mut config = place.config();
        config.cipher = Some(keyring.clone());
        opener.free_bytes.store(24 << 20, Ordering::Relaxed);
        let backend = place.try_open(config.clone()).unwrap();
        commit_at_level(&backend, 1, level);
        wait(backend.defragment()).unwrap();
        commit(&backend, 2);
        if is_rotated {
            let file = rotate_key_file(&path).unwrap();
            assert!(keyring.rotate(folder.path(), &file).unwrap());
        }
        let told = wait(backend.defragment()).unwrap_err().to_string();
        assert!(told.contains(undone), "{told}");
        opener.free_bytes.store(1 << 30, Ordering::Relaxed);
        // More room would not help against another cause.
        opener.fails_creation.store(true, Ordering::Relaxed);
        let told = wait(backend.defragment()).unwrap_err().to_string();
        assert!(told.contains("create") && !told.contains("room"), "{told}");
        opener.fails_creation.store(false, Ordering::Relaxed);
        wait(backend.defragment()).unwrap();
        // Nothing is owed any more, which also holds after a restart.
        drop(backend);
        opener.free_bytes.store(24 << 20, Ordering::Relaxed);
        let backend = place.try_open(config).unwrap();
        wait(backend.defragment()).unwrap();
    }
}

#[test]
fn a_defragmentation_in_place_ends_the_report_of_damage_once_none_is_left() {
    let (place, opener) = hooked(EngineKind::Redb);
    let (config, path) = written(&place, false);
    let mut bytes = fs::read(&path).unwrap();
    bytes[1500] ^= 1;
    bytes[300_000] ^= 1;
    fs::write(&path, &bytes).unwrap();
    opener.free_bytes.store(24 << 20, Ordering::Relaxed);
    let backend = place.try_open(config).unwrap();
    // No read has met the damage yet.
    assert!(wait(backend.defragment()).unwrap_err().is_damage());
    let damaged = unreadable(&backend);
    assert_eq!(damaged.len(), 2);
    for main in damaged {
        assert!(wait(backend.defragment()).unwrap_err().is_damage());
        assert!(backend.damage().is_some() && !backend.is_verified());
        backend.discard(&[Revision::new(main, 0)]);
    }
    wait(backend.defragment()).unwrap();
    assert!(backend.damage().is_none() && backend.is_verified() && path.exists());
}

#[test]
fn a_file_that_is_deleted_before_the_first_check_fails_the_backend() {
    for name in ["blocks", "state.redb"] {
        let place = Place::new(EngineKind::Redb);
        let (config, path) = written(&place, false);
        let backend = place.try_open(config).unwrap();
        fs::remove_file(path.with_file_name(name)).unwrap();
        FileCheck::new(backend.clone()).run();
        assert!(matches!(backend.failure(), Some(Error::Displaced { .. })));
    }
}

#[test]
fn a_view_that_bypasses_the_cache_finds_the_damage_below_it() {
    let place = Place::new(EngineKind::Redb);
    let (config, path) = written(&place, false);
    let backend = place.try_open(config).unwrap();
    assert_eq!(unreadable(&backend), [0; 0]);
    let mut bytes = fs::read(&path).unwrap();
    bytes[1500] ^= 1;
    fs::write(&path, &bytes).unwrap();
    let (mut view, revision) = (backend.read(), Revision::new(3, 0));
    assert_eq!(view.record(revision).unwrap().unwrap(), value(3));
    view.bypasses_cache = true;
    assert!(view.record(revision).unwrap_err().is_damage());
}

#[cfg(target_os = "linux")]
#[test]
fn a_volume_needs_room_for_the_log_only_if_that_is_on_it() {
    let (place, opener) = hooked(EngineKind::Redb);
    let backend = place.open();
    (1..=40).for_each(|index| commit(&backend, index));
    wait(backend.checkpoint()).unwrap();
    discard_most(&backend, 20_000);
    opener.free_bytes.store(38 << 20, Ordering::Relaxed);
    for (index, log, is_short) in [
        (41, place.directory.path(), true),
        (42, "/proc".as_ref(), false),
    ] {
        backend.note_log_directory(log);
        commit(&backend, index);
        wait(backend.checkpoint()).unwrap();
        assert_eq!(
            backend.charged_bytes() == backend.sizes().allocated_bytes,
            is_short
        );
    }
}
