//! The sizes that a member reports follow its data, on every engine.

use super::space::{commit, discard_most};
use super::{KINDS, Place, wait};
use crate::backend::Backend;

fn assert_defragment_does_not_raise(backend: &Backend) {
    let before = backend.sizes();
    wait(backend.defragment()).unwrap();
    let after = backend.sizes();
    let is_in_order = after.in_use_bytes <= after.allocated_bytes;
    assert!(
        is_in_order && after.allocated_bytes <= before.allocated_bytes,
        "{before:?}, then {after:?}"
    );
}

#[test]
fn a_defragmentation_never_raises_the_size() {
    for kind in KINDS {
        let place = Place::new(kind);
        let backend = place.open();
        let fresh = backend.sizes();
        assert_eq!((fresh.allocated_bytes, fresh.in_use_bytes), (20480, 16384));
        backend.batch().commit((1, 1), 1);
        assert_defragment_does_not_raise(&backend);
        // All in memory, and enough for the engine's overhead to show.
        (2..=41).for_each(|index| commit(&backend, index));
        assert_defragment_does_not_raise(&backend);
        let full = backend.sizes().allocated_bytes;
        assert!(full > 20_000_000, "{kind:?}: {full}");
        discard_most(&backend, 20_502);
        assert_defragment_does_not_raise(&backend);
        assert!(backend.sizes().allocated_bytes < full / 3, "{kind:?}");
    }
}

#[test]
fn checkpoints_of_little_data_stay_within_a_small_quota() {
    for kind in KINDS {
        let place = Place::new(kind);
        let backend = place.open();
        for index in 1..=20 {
            let mut batch = backend.batch();
            batch.put_row(crate::backend::Table::Lease, &[index], &[index; 1000]);
            batch.commit((index.into(), 1), 1);
            wait(backend.checkpoint()).unwrap();
            let sizes = backend.sizes();
            assert!(sizes.allocated_bytes < 53_248, "{kind:?}: {sizes:?}");
        }
    }
}

impl Backend {
    /// The memory that counts towards the hot limit.
    pub(crate) fn hot_memory_bytes(&self) -> usize {
        let bytes = &self.shared().unwritten_bytes;
        bytes.load(std::sync::atomic::Ordering::Acquire)
    }
}
