//! The scrub finds rot that no read has met, and none where there is none.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use quoin_base::revision::Revision;

use super::space::{check_kept, commit, discard_most, value};
use super::{Place, wait};
use crate::backend::{Backend, Config, EngineKind, Error, Table};

const ON_DISK: [EngineKind; 2] = [EngineKind::Redb, EngineKind::Sled];

fn scrubbing(place: &Place) -> Config {
    let mut config = place.config();
    config.scrub_interval = Duration::from_millis(20);
    config.scrub_bytes_per_second = 1 << 30;
    config
}

fn until(what: &str, is_done: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !is_done() {
        assert!(Instant::now() < deadline, "waited in vain for {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn passes(backend: &Backend) -> u64 {
    backend.scrub_counters().passes.load(Ordering::Relaxed)
}

/// Waits for the end of a pass, which must find nothing.
fn pass(backend: &Backend) {
    let before = passes(backend);
    until("a pass", || {
        passes(backend) > before || backend.damage().is_some()
    });
    assert!(backend.damage().is_none(), "{:?}", backend.damage());
}

/// Flips a bit of every copy of `content` below `directory`, in place; returns how many.
fn rot(directory: &Path, content: &[u8]) -> usize {
    let mut count = 0;
    for path in fs::read_dir(directory).unwrap() {
        let path = path.unwrap().path();
        if path.is_dir() {
            count += rot(&path, content);
            continue;
        }
        // sled replaces files of its metadata whenever it is reopened.
        let bytes = fs::read(&path).unwrap_or_default();
        for (at, window) in bytes.windows(content.len()).enumerate() {
            if window == content {
                let file = File::options().write(true).open(&path).unwrap();
                file.write_all_at(&[window[0] ^ 1], at as u64).unwrap();
                count += 1;
            }
        }
    }
    count
}

#[test]
fn rot_is_found_on_disk_while_every_cache_has_the_good_bytes() {
    let (record, row) = (value(100), value(-1));
    let cases = [
        (EngineKind::Redb, &record[..16]),
        (EngineKind::Redb, &b"key-377"[..]),
        (EngineKind::Redb, &row[..16]),
        (EngineKind::Sled, &record[..16]),
    ];
    for (kind, content) in cases {
        let place = Place::new(kind);
        let backend = place.try_open(scrubbing(&place)).unwrap();
        commit(&backend, 1);
        let mut batch = backend.batch();
        batch.put_row(Table::AuthUsers, b"user", &row);
        batch.commit((2, 1), 501);
        wait(backend.checkpoint()).unwrap();
        pass(&backend);
        let read = || backend.read().record(Revision::new(100, 0)).unwrap();
        assert_eq!(read().unwrap(), record);

        assert!(rot(place.directory.path(), content) > 0, "{kind:?}");
        until("the damage to be found", || backend.damage().is_some());
        // The member must live to hand over and to be repaired.
        backend.batch().commit((3, 1), 501);
        wait(backend.checkpoint()).unwrap();
    }
}

#[test]
fn rot_all_over_the_engines_file_is_not_hidden_by_its_cache() {
    for step in [100, 1500] {
        let place = Place::new(EngineKind::Redb);
        let backend = place.try_open(scrubbing(&place)).unwrap();
        commit(&backend, 1);
        wait(backend.checkpoint()).unwrap();
        backend.batch().commit((2, 1), 501);
        wait(backend.checkpoint()).unwrap();
        pass(&backend);
        let path = place.directory.path().join("state-1/state.redb");
        let file = File::options().write(true).open(path).unwrap();
        for at in (5000..file.metadata().unwrap().len() - 4).step_by(step) {
            file.write_all_at(b"rot!", at).unwrap();
        }
        until("the damage to be found", || backend.damage().is_some());
    }
}

#[test]
fn a_flipped_bit_in_the_record_of_free_pages_is_found_and_repaired_by_a_start() {
    for is_running in [true, false] {
        let place = Place::new(EngineKind::Redb);
        let path = place.directory.path().join("state-1/state.redb");
        // Only the allocator's bitmaps have such runs, for pages that are in use.
        let flip = || {
            let file = File::options().write(true).open(&path).unwrap();
            for (number, page) in fs::read(&path).unwrap().chunks(4096).enumerate() {
                if let Some(at) = page.windows(8).position(|it| it == [0xff; 8]) {
                    let offset = (number * 4096 + at) as u64;
                    file.write_all_at(&[0xfe], offset).unwrap();
                }
            }
        };
        let backend = place.try_open(scrubbing(&place)).unwrap();
        commit(&backend, 1);
        wait(backend.checkpoint()).unwrap();
        pass(&backend);
        if is_running {
            flip();
            until("the damage to be found", || backend.damage().is_some());
            let damage = backend.damage().unwrap().to_string();
            assert!(damage.contains("free pages"), "{damage}");
        }
        backend.close().unwrap();
        drop(backend);
        flip();
        let backend = place.try_open(scrubbing(&place)).unwrap();
        for index in 2..=4 {
            commit(&backend, index);
            wait(backend.checkpoint()).unwrap();
            pass(&backend);
        }
        check_kept(&backend, 4);
    }
}

#[test]
fn what_a_member_starts_on_and_scrubs_opens_for_the_offline_tools() {
    let place = Place::new(EngineKind::Redb);
    let backend = place.open();
    for index in 1..=3 {
        commit(&backend, index);
        wait(backend.checkpoint()).unwrap();
    }
    backend.close().unwrap();
    drop(backend);
    let path = place.directory.path().join("state-1/state.redb");
    let sound = fs::read(&path).unwrap();
    let mut config = scrubbing(&place);
    config.verifies_files = true;
    let mut refused_count = 0;
    // redb's branch pages, in which the first child's checksum begins at byte 8.
    for start in (0..sound.len()).step_by(4096).filter(|at| sound[*at] == 2) {
        let (mut bytes, copy) = (sound.clone(), tempfile::NamedTempFile::new().unwrap());
        bytes[start + 8] ^= 1;
        fs::write(&copy, &bytes).unwrap();
        let mut redb = redb::Builder::new();
        refused_count += u32::from(redb.set_check_integrity_on_open(true).open(&copy).is_err());
        fs::write(&path, &bytes).unwrap();
        let backend = place.try_open(config.clone()).unwrap();
        pass(&backend);
        check_kept(&backend, 3);
        backend.close().unwrap();
    }
    assert!(refused_count > 1, "a branch of each tree");
    fs::write(&path, sound).unwrap();
    assert!(rot(place.directory.path(), b"key-377") > 0);
    assert!(place.try_open(config).unwrap_err().is_damage());
}

#[test]
fn a_clean_pass_clears_a_refused_read_but_not_rot() {
    let place = Place::new(EngineKind::Redb);
    let backend = place.try_open(scrubbing(&place)).unwrap();
    commit(&backend, 1);
    wait(backend.checkpoint()).unwrap();
    let cold = backend.shared().view.load().directory.cold.clone().unwrap();
    let refused = || Error::engine("redb", "read")(io::Error::from_raw_os_error(5));
    cold.unreadable(refused());
    until("a clean pass", || backend.damage().is_none());
    let bad_sector = cold.damaged_file(1, &io::Error::from_raw_os_error(5));
    assert!(bad_sector.is_proven_damage());
    until("another", || backend.damage().is_none());

    assert!(rot(place.directory.path(), &value(100)[..16]) > 0);
    cold.unreadable(refused());
    until("the rot to replace the refusal", || {
        backend.damage().is_some_and(|it| it.is_damage())
    });
}

#[test]
fn rot_in_current_is_repaired() {
    let place = Place::new(EngineKind::Redb);
    let backend = place.try_open(scrubbing(&place)).unwrap();
    commit(&backend, 1);
    wait(backend.checkpoint()).unwrap();
    let path = place.directory.path().join("CURRENT");
    let whole = fs::read_to_string(&path).unwrap();
    for (sound, rotten) in [("crc32", "brc32"), ("backend 1", "backend 3")] {
        assert!(whole.contains(sound));
        fs::write(&path, whole.replace(sound, rotten)).unwrap();
        until("the repair", || fs::read_to_string(&path).unwrap() == whole);
        pass(&backend);
    }
}

#[test]
fn a_file_that_cannot_be_read_is_reported_until_it_can() {
    let place = Place::new(EngineKind::Redb);
    let backend = place.try_open(scrubbing(&place)).unwrap();
    commit(&backend, 1);
    wait(backend.checkpoint()).unwrap();
    let [current, aside, link] =
        ["CURRENT", "aside", "link"].map(|it| place.directory.path().join(it));
    fs::copy(&current, &aside).unwrap();
    // Every read of a link to itself fails.
    std::os::unix::fs::symlink(&current, &link).unwrap();
    fs::rename(&link, &current).unwrap();
    until("the report", || backend.damage().is_some());
    fs::rename(&aside, &current).unwrap();
    until("its end", || backend.damage().is_none());
}

#[test]
fn checkpoints_collection_and_moves_beside_it_are_no_damage() {
    for kind in ON_DISK {
        let place = Place::new(kind);
        let backend = place.try_open(scrubbing(&place)).unwrap();
        for index in 1..=5 {
            commit(&backend, index);
            wait(backend.checkpoint()).unwrap();
        }
        pass(&backend);
        discard_most(&backend, 2502);
        wait(backend.defragment()).unwrap();
        pass(&backend);
        backend.close().unwrap();
        drop(backend);
        let mut config = scrubbing(&place);
        config.verifies_files = true;
        let backend = place.try_open(config).unwrap();
        pass(&backend);
        check_kept(&backend, 5);
    }
}

#[test]
fn a_pass_reads_everything_and_no_faster_than_its_rate() {
    let place = Place::new(EngineKind::Memory);
    let backend = place.open();
    (1..=7).for_each(|index| commit(&backend, index));
    backend.close().unwrap();
    drop(backend);
    let mut config = scrubbing(&place);
    config.scrub_bytes_per_second = 10 << 20;
    let began = Instant::now();
    let backend = place.try_open(config).unwrap();
    pass(&backend);
    // Three steps of a megabyte, each with its pause, and a last one.
    assert!(began.elapsed() >= Duration::from_millis(300));
    assert!(backend.scrub_counters().bytes.load(Ordering::Relaxed) > 3_500_000);
}

#[test]
fn new_files_are_read_back_past_the_caches_although_the_scrub_is_off() {
    for kind in ON_DISK {
        let place = Place::new(kind);
        let mut config = place.config();
        config.scrub_interval = Duration::ZERO;
        let backend = place.try_open(config).unwrap();
        commit(&backend, 1);
        wait(backend.defragment()).unwrap();
        let read_bytes = backend.scrub_counters().bytes.load(Ordering::Relaxed);
        assert!(read_bytes >= 500 * value(100).len() as u64, "{kind:?}");

        wait(backend.read_back()).unwrap();
        let read = backend.read().record(Revision::new(100, 0)).unwrap();
        assert!(rot(place.directory.path(), &read.unwrap()[..16]) > 0);
        assert!(wait(backend.read_back()).is_err(), "{kind:?}");
        assert!(backend.damage().is_some(), "{kind:?}");
    }
}

#[test]
fn a_report_of_damage_outlasts_new_files_until_they_are_read_back() {
    let place = Place::new(EngineKind::Redb);
    let mut config = place.config();
    (config.scrub_interval, config.space_bytes_per_second) = (Duration::ZERO, 1 << 30);
    let backend = place.try_open(config).unwrap();
    (1..=40).for_each(|index| commit(&backend, index));
    wait(backend.checkpoint()).unwrap();
    let cold = || backend.shared().view.load().directory.cold.clone().unwrap();
    cold().corrupt(
        crate::backend::engine::EngineTable::Block,
        1,
        "a read has failed",
    );
    discard_most(&backend, 40 * 500 + 2);
    wait(backend.checkpoint()).unwrap();
    until("the end of the report", || backend.damage().is_none());
    assert!(cold().generation > 1, "the state has not moved by itself");
    assert!(backend.scrub_counters().bytes.load(Ordering::Relaxed) > 0);
}

#[test]
fn a_pass_that_began_on_other_files_does_not_vouch_for_the_new_ones() {
    let place = Place::new(EngineKind::Redb);
    let backend = place.open();
    (1..=7).for_each(|index| commit(&backend, index));
    backend.close().unwrap();
    drop(backend);
    let mut config = scrubbing(&place);
    config.scrub_interval = Duration::from_millis(500);
    config.scrub_bytes_per_second = 1 << 20;
    let backend = place.try_open(config).unwrap();
    let refuse_a_read = || {
        let cold = backend.shared().view.load().directory.cold.clone().unwrap();
        cold.unreadable(Error::engine("redb", "read")(io::Error::from_raw_os_error(
            5,
        )));
    };
    refuse_a_read();
    let read_bytes = &backend.scrub_counters().bytes;
    until("a step", || read_bytes.load(Ordering::Relaxed) > 0);
    wait(backend.defragment()).unwrap();
    assert!(rot(place.directory.path(), &value(100)[..16]) > 0);
    refuse_a_read();
    until("the rot", || {
        backend.damage().expect("a report").is_damage()
    });
}

#[test]
fn the_scrub_ends_a_report_that_is_only_inherited() {
    let place = Place::new(EngineKind::Redb);
    let backend = place.try_open(scrubbing(&place)).unwrap();
    commit(&backend, 1);
    wait(backend.checkpoint()).unwrap();
    let cold = || backend.shared().view.load().directory.cold.clone().unwrap();
    let old = cold();
    wait(backend.defragment()).unwrap();
    old.corrupt(crate::backend::engine::EngineTable::Block, 1, "rot");
    // As a read-back leaves it that could not open a file.
    cold().inherit_damage(&old);
    until("the end of the report", || backend.damage().is_none());
}

#[test]
fn an_older_block_file_of_the_same_length_is_found_without_a_pass() {
    let place = Place::new(EngineKind::Redb);
    let mut config = scrubbing(&place);
    config.scrub_interval = Duration::from_secs(3600);
    let path = place.directory.path().join("state-1/blocks");
    let [older, newer] = [1, 2].map(|index| {
        let backend = place.try_open(config.clone()).unwrap();
        commit(&backend, index);
        wait(backend.checkpoint()).unwrap();
        backend.close().unwrap();
        fs::read(&path).unwrap()
    });
    fs::write(&path, &older).unwrap();
    let file = File::options().write(true).open(&path).unwrap();
    file.set_len(newer.len() as u64).unwrap();
    let backend = place.try_open(config).unwrap();
    until("the damage to be found", || backend.damage().is_some());
    assert_eq!(backend.scrub_counters().bytes.load(Ordering::Relaxed), 0);
}
