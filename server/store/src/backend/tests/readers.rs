//! A reader that keeps an old version costs disk space, but no quota.

use quoin_base::revision::Revision;

use super::space::{RECORDS_PER_ENTRY, commit};
use super::{Place, wait};
use crate::backend::EngineKind;
use crate::backend::engine::state_directory::disk_bytes;

/// Replaces 8 MB of records by as many, in steps. Returns the size for the quota and that on disk.
fn sizes_after_turnover(has_reader: bool) -> (u64, u64) {
    const ENTRIES: u64 = 16;
    let place = Place::new(EngineKind::Redb);
    let backend = place.open();
    (1..=ENTRIES).for_each(|index| commit(&backend, index));
    wait(backend.checkpoint()).unwrap();
    let reader = has_reader.then(|| backend.read());
    assert_eq!(backend.bytes_kept_by(&backend.read()), 0);
    for index in 1..=ENTRIES {
        let first = (index as i64 - 1) * RECORDS_PER_ENTRY + 2;
        let dead = (first..first + RECORDS_PER_ENTRY).map(|main| Revision::new(main, 0));
        backend.discard(&dead.collect::<Vec<_>>());
        commit(&backend, ENTRIES + index);
        wait(backend.checkpoint()).unwrap();
    }
    if let Some(reader) = reader {
        let kept_bytes = backend.bytes_kept_by(&reader);
        assert!((7_900_000..9_000_000).contains(&kept_bytes), "{kept_bytes}");
    }
    // The files keep their length when the reader is gone.
    wait(backend.checkpoint()).unwrap();
    let on_disk = disk_bytes(place.directory.path());
    (backend.sizes().allocated_bytes, on_disk)
}

#[test]
fn blocks_that_only_a_reader_keeps_take_no_quota() {
    let (alone, beside) = (sizes_after_turnover(false), sizes_after_turnover(true));
    assert!(beside.1 > alone.1 + 5_000_000, "{alone:?} {beside:?}");
    assert!(beside.0 < alone.0 + 1_000_000, "{alone:?} {beside:?}");
}
