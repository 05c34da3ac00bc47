//! Compacted records and slack leave the quota without a defragmentation.

use std::sync::atomic::Ordering;

use quoin_base::revision::Revision;

use super::space::{commit, discard_most};
use super::{Place, hooked::hooked, limits, wait};
use crate::backend::EngineKind;

#[test]
fn records_that_are_discarded_in_memory_are_credited_once() {
    let place = Place::new(EngineKind::Redb);
    let backend = place.open();
    commit(&backend, 1);
    assert!(backend.charged_bytes() > 500_000);
    for _ in 0..2 {
        discard_most(&backend, 502);
        assert!((125_000..200_000).contains(&backend.charged_bytes()));
    }
    wait(backend.checkpoint()).unwrap();
    commit(&backend, 2);
    assert!(backend.charged_bytes() > 625_000);
}

#[test]
fn without_layouts_large_dead_records_are_collected_near_the_quota() {
    let place = Place::new(EngineKind::Redb);
    let backend = place.open();
    backend.keep_below(1 << 20);
    for index in 1..400 {
        limits::commit(&backend, index, if index % 10 == 0 { 25_000 } else { 10 });
    }
    wait(backend.checkpoint()).unwrap();
    assert!(!backend.read().has_block_file());
    let large = (10..400)
        .step_by(10)
        .map(|index| Revision::new(index + 1, 0));
    backend.discard(&Vec::from_iter(large));
    backend.weigh_discarded();
    wait(backend.checkpoint()).unwrap();
    assert!(backend.charged_bytes() < 100_000);
}

#[cfg(target_os = "linux")]
#[test]
fn a_short_volume_gets_its_free_extents_back_near_the_quota() {
    let (place, opener) = hooked(EngineKind::Redb);
    let backend = place.open();
    backend.keep_below(40 << 20);
    (1..=80).for_each(|index| commit(&backend, index));
    wait(backend.checkpoint()).unwrap();
    opener.free_bytes.store(48 << 20, Ordering::Relaxed);
    backend.discard(&Vec::from_iter((2..20_000).map(|it| Revision::new(it, 0))));
    (0..2).for_each(|_| _ = wait(backend.checkpoint()).unwrap());
    assert_eq!(backend.charged_bytes(), backend.sizes().allocated_bytes);
    assert!(backend.charged_bytes() < 25 << 20);
}
