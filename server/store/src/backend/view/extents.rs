//! The free space of a block file. It is not stored: a start derives it from the layouts.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A best-fit allocator. No two free extents touch each other, and none touches `end`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Extents {
    /// The ends of the free extents, by their starts.
    by_start: BTreeMap<u64, u64>,
    /// Their lengths and starts.
    by_length: BTreeSet<(u64, u64)>,
    /// The starts of those that [`Self::punch_holes`] has not punched in their present size.
    unpunched: BTreeSet<u64>,
    /// Everything from here on is free.
    end: u64,
}

impl Extents {
    /// The space that `used` leaves; `None` if two of those overlap.
    pub(super) fn around(mut used: Vec<Range<u64>>) -> Option<Self> {
        used.sort_unstable_by_key(|extent| extent.start);
        let mut extents = Self::default();
        for extent in used {
            if extent.start < extents.end {
                return None;
            }
            extents.insert(extents.end..extent.start);
            extents.end = extent.end;
        }
        Some(extents)
    }

    /// Returns the start of an extent of this length.
    pub(super) fn allocate(&mut self, bytes: u64) -> u64 {
        let Some(&(length, start)) = self.by_length.range((bytes, 0)..).next() else {
            self.end += bytes;
            return self.end - bytes;
        };
        self.remove(start);
        self.insert(start + bytes..start + length);
        start
    }

    pub(super) fn free(&mut self, Range { mut start, end }: Range<u64>) {
        assert!(end <= self.end, "an extent is freed once");
        if let Some((&before, &before_end)) = self.by_start.range(..end).next_back() {
            assert!(before_end <= start, "an extent is freed once");
            if before_end == start {
                self.remove(before);
                start = before;
            }
        }
        match self.remove(end).unwrap_or(end) {
            end if end == self.end => self.end = start,
            end => self.insert(start..end),
        }
    }

    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// Passes `punch` the free extents before [`Self::end`] for which it has not succeeded yet.
    pub(super) fn punch_holes<E>(
        &mut self,
        mut punch: impl FnMut(Range<u64>) -> Result<(), E>,
    ) -> Result<(), E> {
        while let Some(&start) = self.unpunched.first() {
            punch(start..self.by_start[&start])?;
            self.unpunched.remove(&start);
        }
        Ok(())
    }

    fn insert(&mut self, Range { start, end }: Range<u64>) {
        if start < end {
            self.by_start.insert(start, end);
            self.unpunched.insert(start);
            self.by_length.insert((end - start, start));
        }
    }

    /// Returns the end of the free extent at `start`, if there was one.
    fn remove(&mut self, start: u64) -> Option<u64> {
        let end = self.by_start.remove(&start)?;
        self.unpunched.remove(&start);
        self.by_length.remove(&(end - start, start));
        Some(end)
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng, rngs::SmallRng};

    use super::*;

    #[test]
    fn a_hole_is_punched_again_only_after_it_was_used() {
        let mut extents = Extents::around(vec![0..1, 3..4, 9..10]).unwrap();
        assert_eq!(extents.punch_holes(Err), Err(1..3));
        let only_first = |it| if it == (1..3) { Ok(()) } else { Err(it) };
        assert_eq!(extents.punch_holes(only_first), Err(4..9));
        extents.punch_holes(|_| Ok::<_, ()>(())).unwrap();
        assert_eq!(extents.allocate(2), 1);
        assert_eq!(extents.punch_holes(Err), Ok(()));
        extents.free(1..3);
        assert_eq!(extents.punch_holes(Err), Err(1..3));
    }

    #[test]
    fn extents_never_overlap_and_a_start_finds_the_same_free_space() {
        let (mut extents, mut used) = (Extents::default(), Vec::new());
        let mut random = SmallRng::seed_from_u64(1);
        for _ in 0..3000 {
            let bytes = random.random_range(1..=8);
            let start = extents.allocate(bytes);
            used.push(start..start + bytes);
            if used.len() > 100 {
                extents.free(used.swap_remove(random.random_range(0..100)));
            }
            assert_eq!(Extents::around(used.clone()).as_ref(), Some(&extents));
        }
        assert!(extents.end() < 650, "{}", extents.end());
        used.into_iter().for_each(|extent| extents.free(extent));
        assert_eq!(extents, Extents::default());
        assert_eq!(Extents::around(vec![0..2, 1..3]), None);
    }
}
