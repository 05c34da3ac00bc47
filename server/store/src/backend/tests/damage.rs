//! A corrupt block costs its own records, and nothing else.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use quoin_base::revision::Revision;

use super::hooked::hooked;
use super::space::{commit, commit_at_level, discard_most, value};
use super::{KINDS, Place, wait};
use crate::backend::engine::{Change, EngineTable};
use crate::backend::{Backend, EngineKind, Error};

/// Changes the engine's row that holds `content`; the backend is closed for it.
fn damage(place: &Place, backend: Backend, content: &[u8]) {
    let cold = backend.shared().view.load().directory.cold.clone().unwrap();
    let path = cold.path().clone();
    drop((cold, backend));
    let engine = place.opener.open(&path).unwrap();
    let mut damaged = None;
    let mut look = |key, part: &[u8]| {
        if let Some(place) = part.windows(content.len()).position(|part| part == content) {
            let mut part = part.to_vec();
            part[place] ^= 1;
            damaged = Some(Change::Put(EngineTable::Block, key, Bytes::from(part)));
        }
        Ok(())
    };
    engine.scan(EngineTable::Block, &mut look).unwrap();
    let meta = engine.meta().unwrap().unwrap();
    engine.write(vec![damaged.unwrap()]).unwrap();
    engine.commit(&meta).unwrap();
}

#[test]
fn what_cannot_be_read_is_noted_and_left_where_it_is() {
    for kind in KINDS {
        let place = Place::new(kind);
        let backend = place.open();
        (1..=4).for_each(|index| commit_at_level(&backend, index, 1));
        wait(backend.checkpoint()).unwrap();
        let (lost, kept) = (Revision::new(1000, 0), Revision::new(4, 0));
        damage(&place, backend, &value(lost.main));

        let backend = place.open();
        assert!(backend.damage().is_none());
        assert!(backend.read().record(kept).unwrap().is_some());
        let refused = backend.read().record(lost).unwrap_err();
        assert!(matches!(refused, Error::Corrupt { .. }), "{refused}");
        assert_eq!(backend.damage().unwrap().to_string(), refused.to_string());

        // Space comes back on both sides of the block, which is still refused.
        let before_bytes = backend.sizes().in_use_bytes;
        discard_most(&backend, 2002);
        let told = wait(backend.defragment()).unwrap_err();
        assert!(matches!(told, Error::Corrupt { .. }), "{told}");
        assert!(backend.sizes().in_use_bytes * 2 < before_bytes, "{kind:?}");
        assert!(backend.read().record(kept).unwrap().is_some());
        assert!(backend.read().record(lost).is_err());
        assert!(backend.failure().is_none());
    }
}

#[test]
fn a_conversion_gives_damaged_records_no_new_checksums() {
    let place = Place::new(EngineKind::Redb);
    let backend = place.open();
    commit_at_level(&backend, 1, 1);
    wait(backend.checkpoint()).unwrap();
    damage(&place, backend, &value(400));
    let backend = place.open();
    commit_at_level(&backend, 2, 2);
    assert!(wait(backend.defragment()).unwrap_err().is_damage());
    let view = backend.read();
    assert!(!view.has_block_file());
    assert!(view.record(Revision::new(400, 0)).unwrap_err().is_damage());
    assert_eq!(view.record(Revision::new(4, 0)).unwrap().unwrap(), value(4));
}

/// redb says of each later call only that there was an error before.
#[test]
fn an_engine_that_fails_to_read_what_is_collected_ends_the_backend_with_the_cause() {
    let (place, opener) = hooked(EngineKind::Memory);
    let backend = place.open();
    (1..=4).for_each(|index| commit(&backend, index));
    wait(backend.checkpoint()).unwrap();
    discard_most(&backend, 2002);
    opener.fails_reads.store(true, Ordering::Relaxed);
    let told = wait(backend.defragment()).unwrap_err().to_string();
    assert_eq!(told, "engine hooked cannot read");
    assert_eq!(wait(backend.failed()).to_string(), told);
}

#[test]
fn a_state_that_is_open_elsewhere_is_not_called_damaged() {
    let place = Place::new(EngineKind::Redb);
    let backend = place.open();
    commit(&backend, 1);
    wait(backend.checkpoint()).unwrap();
    let path = backend.shared().view.load().directory.cold.clone().unwrap();
    let error = place.opener.open(path.path()).unwrap_err();
    assert!(!error.is_damage());
    let text = quoin_base::error_chain::error_chain(&error.with_advice(path.path()));
    assert!(
        text.contains("another process has the state open"),
        "{text}"
    );
}

#[test]
fn a_crash_after_a_defragmentation_in_place_needs_no_sound_values_to_start() {
    let (place, opener) = hooked(EngineKind::Redb);
    opener.free_bytes.store(24 << 20, Ordering::Relaxed);
    let backend = place.open();
    commit_at_level(&backend, 1, 1);
    wait(backend.defragment()).unwrap();
    let path = place.directory.path().join("state-1/state.redb");
    let mut crashed = std::fs::read(&path).unwrap();
    drop(backend);
    let lost = value(400);
    for at in 0..crashed.len() {
        crashed[at] ^= u8::from(crashed[at..].starts_with(&lost));
    }
    std::fs::write(&path, crashed).unwrap();
    let backend = place.open();
    let read = |main| backend.read().record(Revision::new(main, 0));
    assert!(read(400).unwrap_err().is_damage());
    assert_eq!(read(4).unwrap().unwrap(), value(4));
}
