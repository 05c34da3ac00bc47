//! Reads of blocks that are not cached, and the memory of records that wait for a checkpoint.

use std::fs::File;

use quoin_base::revision::Revision;

use super::Place;
use super::limits::commit;
use crate::backend::{Backend, EngineKind, Error};

/// A reopened backend with one block for each revision from 2 to 41, and redb's file.
fn with_cold_blocks(place: &Place) -> (Backend, File) {
    let backend = place.open();
    (1..=40).for_each(|index| commit(&backend, index, 20 << 10));
    backend.close().unwrap();
    drop(backend);
    let file = File::open(place.directory.path().join("state-1/state.redb"));
    (place.open(), file.unwrap())
}

#[cfg(target_os = "linux")]
#[test]
fn a_read_that_must_not_wait_takes_a_few_blocks_from_the_page_cache() {
    use rustix::io::{ReadWriteFlags, preadv2};
    let place = Place::new(EngineKind::Redb);
    let (backend, mut file) = with_cold_blocks(&place);
    std::io::copy(&mut file, &mut std::io::sink()).unwrap();
    let mut byte = [0];
    let buffers = &mut [std::io::IoSliceMut::new(&mut byte)];
    let is_supported = preadv2(&file, buffers, 0, ReadWriteFlags::NOWAIT).is_ok();
    let view = backend.read().in_memory();
    let read = |main| view.record(Revision::new(main, 0)).ok();
    let found: Vec<_> = (2..=41).map_while(read).flatten().collect();
    assert_eq!(found.len(), if is_supported { 8 } else { 0 });
    for (record, index) in found.iter().zip(1..) {
        assert_eq!(*record, vec![index; 20 << 10]);
    }
}

#[cfg(target_os = "linux")]
#[test]
fn the_engine_goes_on_after_reads_that_would_have_waited() {
    let place = Place::new(EngineKind::Redb);
    let (backend, file) = with_cold_blocks(&place);
    for main in 2..=41 {
        rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
        let revision = Revision::new(main, 0);
        let expected = vec![main as u8 - 1; 20 << 10];
        // The system may keep the pages all the same.
        match backend.read().in_memory().record(revision) {
            Ok(record) => assert_eq!(record.unwrap(), expected),
            Err(error) => assert!(matches!(error, Error::NotInMemory), "{error}"),
        }
        assert_eq!(backend.read().record(revision).unwrap().unwrap(), expected);
    }
    assert!(backend.damage().is_none());
    commit(&backend, 41, 10);
    backend.close().unwrap();
}

#[test]
fn the_size_of_a_checkpoint_follows_the_state_and_the_hot_limit() {
    let due_bytes = |hot_bytes_max, pages_bytes| {
        let place = Place::new(EngineKind::Memory);
        let mut config = place.config();
        (config.checkpoint_bytes_min, config.hot_bytes_max) = (4 << 20, hot_bytes_max);
        let backend = place.try_open(config).unwrap();
        backend.shared().space.note_pages(pages_bytes);
        backend.shared().checkpoint_due_bytes()
    };
    assert_eq!(due_bytes(128 << 20, 0), 4 << 20);
    assert_eq!(due_bytes(128 << 20, 3 << 20), 12 << 20);
    assert_eq!(due_bytes(128 << 20, 1 << 30), 32 << 20);
    assert_eq!(due_bytes(32 << 20, 1 << 30), 16 << 20);
}
