//! Decides when a miss of the page cache fetches the whole region around it.
//!
//! A list of a cold store would otherwise make one request to the disk for each key. But if the
//! page cache cannot keep the regions, fetching them only wastes the disk's bandwidth. So a region
//! is fetched early once, and then rarely, until a run of hits shows that the cache has room.

use std::ops::Range;
use std::sync::atomic::{AtomicU8, AtomicU32, Ordering::Relaxed};

/// Cloud volumes count a read of up to this size as one operation.
const REGION_BYTES: u64 = 256 << 10;
/// Regions that are 16 GiB apart share their count of misses.
const REGIONS_COUNT: usize = 64 << 10;
/// A region is fetched whole once single reads of it have cost about as much.
const REGION_MISSES_MIN: u8 = 3;
/// Afterwards, one miss in this many fetches it again.
const REGION_MISSES_PERIOD: u8 = 32;
/// Scattered reads hit this often in a row only if the cache has nearly all that they ask for.
const HITS_TO_FORGET: u32 = 4096;

/// The misses of one file. Readers race for the counts, which can only shift a fetch.
#[derive(Debug)]
pub(super) struct ReadAround {
    /// By region.
    misses: Box<[AtomicU8]>,
    /// Until `misses` is cleared. It then stays at 0, so readers of a warm file write nothing.
    hits_left: AtomicU32,
}

impl ReadAround {
    pub(super) fn new() -> Self {
        Self {
            misses: (0..REGIONS_COUNT).map(|_| AtomicU8::new(0)).collect(),
            hits_left: AtomicU32::new(0),
        }
    }

    pub(super) fn note_hit(&self) {
        if (self.hits_left).try_update(Relaxed, Relaxed, |left| left.checked_sub(1)) == Ok(1) {
            self.misses.iter().for_each(|it| it.store(0, Relaxed));
        }
    }

    /// Returns the region around `offset` if the reader should fetch it.
    pub(super) fn note_miss(&self, offset: u64) -> Option<Range<u64>> {
        self.hits_left.store(HITS_TO_FORGET, Relaxed);
        let region = offset / REGION_BYTES;
        let before = self.misses[region as usize % REGIONS_COUNT].fetch_add(1, Relaxed);
        (before % REGION_MISSES_PERIOD + 1 == REGION_MISSES_MIN)
            .then(|| region * REGION_BYTES..(region + 1) * REGION_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn misses_until_fetch(around: &ReadAround, hits_between: u32) -> Option<u32> {
        (1..100).find(|_| {
            (0..hits_between).for_each(|_| around.note_hit());
            around.note_miss(300_000) == Some(262_144..524_288)
        })
    }

    #[test]
    fn a_store_that_was_warm_is_fetched_as_early_as_a_new_one() {
        let around = ReadAround::new();
        for _ in 0..3 {
            assert_eq!(misses_until_fetch(&around, 0), Some(3));
            (0..HITS_TO_FORGET).for_each(|_| around.note_hit());
        }
    }

    #[test]
    fn a_cache_that_keeps_missing_gets_a_region_rarely() {
        let around = ReadAround::new();
        let counts = [(); 3].map(|()| misses_until_fetch(&around, 1000));
        assert_eq!(counts, [Some(3), Some(32), Some(32)]);
    }
}
