//! What is in one file: what a sync made durable, and what came after it.

use std::collections::{BTreeMap, VecDeque};

use super::loss::{Loss, What};
use crate::simulation::random::Random;

/// A file on a disk that may lose what was not synced.
#[derive(Clone, Debug, Default)]
pub(super) struct Content {
    /// As of the last sync.
    durable: Vec<u8>,
    /// Since then, in order.
    pending: VecDeque<Change>,
    /// Changes that have become durable so far.
    synced_count: u64,
}

/// One change of a file.
#[derive(Clone, Debug)]
pub(super) enum Change {
    /// Data from an offset on.
    Write(usize, Vec<u8>),
    /// Another length.
    Truncate(usize),
}

impl Content {
    pub(super) fn change(&mut self, change: Change) {
        self.pending.push_back(change);
    }

    /// How many changes there were so far: what a sync that begins now covers.
    pub(super) fn mark(&self) -> u64 {
        self.synced_count + self.pending.len() as u64
    }

    /// A sync that began at `mark` has returned.
    pub(super) fn synced(&mut self, mark: u64) {
        while self.synced_count < mark {
            let Some(change) = self.pending.pop_front() else {
                return;
            };
            change.carry_out(&mut self.durable);
            self.synced_count += 1;
        }
    }

    /// The file as the member sees it.
    pub(super) fn whole(&self) -> Vec<u8> {
        let mut whole = self.durable.clone();
        self.pending
            .iter()
            .for_each(|change| change.carry_out(&mut whole));
        whole
    }

    /// The file after power was lost.
    pub(super) fn after(&self, loss: &Loss, random: &mut Random) -> Vec<u8> {
        match loss.what {
            What::Drop => self.durable.clone(),
            What::Keep => self.whole(),
            What::Mix => self.mixed(loss.unit_bytes, random),
        }
    }

    /// Each page has the content of some moment since the sync, and so has the length.
    fn mixed(&self, unit: usize, random: &mut Random) -> Vec<u8> {
        let mut extent = self.durable.len();
        let mut length = extent;
        let kept = random.below(self.pending.len() as u64 + 1);
        let mut touched: BTreeMap<usize, Vec<&Change>> = BTreeMap::new();
        for (change, number) in self.pending.iter().zip(1..) {
            let (start, end) = change.range(extent);
            extent = extent.max(end);
            for page in start / unit..end.div_ceil(unit) {
                touched.entry(page).or_default().push(change);
            }
            if number <= kept {
                length = change.length(length);
            }
        }
        let mut mixed = self.durable.clone();
        mixed.resize(extent, 0);
        for (page, changes) in touched {
            let count = match random.below(3) {
                0 => 0,
                1 => changes.len(),
                _ => usize::try_from(random.below(changes.len() as u64 + 1)).unwrap_or(0),
            };
            let (start, end) = (page * unit, ((page + 1) * unit).min(extent));
            for change in changes.iter().take(count) {
                change.carry_out_within(&mut mixed, start..end);
            }
        }
        mixed.resize(length, 0);
        mixed
    }
}

impl Change {
    fn carry_out(&self, content: &mut Vec<u8>) {
        content.resize(self.length(content.len()), 0);
        if let Self::Write(offset, data) = self
            && let Some(place) = content.get_mut(*offset..offset + data.len())
        {
            place.copy_from_slice(data);
        }
    }

    /// As [`Self::carry_out`], but for bytes elsewhere, and without the length.
    fn carry_out_within(&self, content: &mut [u8], within: std::ops::Range<usize>) {
        match self {
            Self::Write(offset, data) => {
                let start = within.start.max(*offset);
                let end = within.end.min(offset + data.len());
                let from = data.get(start.saturating_sub(*offset)..end.saturating_sub(*offset));
                if let (Some(from), Some(to)) = (from, content.get_mut(start..end)) {
                    to.copy_from_slice(from);
                }
            }
            Self::Truncate(length) => {
                let start = within.start.max(*length);
                if let Some(gone) = content.get_mut(start..within.end) {
                    gone.fill(0);
                }
            }
        }
    }

    /// The bytes that it changes in a file that has reached `extent`.
    fn range(&self, extent: usize) -> (usize, usize) {
        match self {
            Self::Write(offset, data) => (*offset, offset + data.len()),
            Self::Truncate(length) => (*length, extent.max(*length)),
        }
    }

    fn length(&self, before: usize) -> usize {
        match self {
            Self::Write(offset, data) => before.max(offset + data.len()),
            Self::Truncate(length) => *length,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loss(what: What) -> Loss {
        Loss {
            what,
            ..Loss::choose(&mut Random::new(1))
        }
    }

    #[test]
    fn what_was_synced_stays_and_the_rest_is_there_by_page_or_not() {
        let mut random = Random::new(7);
        let mut content = Content::default();
        content.change(Change::Write(0, vec![1; 8192]));
        let mark = content.mark();
        content.change(Change::Write(4096, vec![2; 8192]));
        assert!(content.after(&loss(What::Drop), &mut random).is_empty());
        content.synced(mark);
        assert_eq!(content.after(&loss(What::Drop), &mut random), [1; 8192]);
        let whole = [[1; 4096], [2; 4096], [2; 4096]].concat();
        assert_eq!(content.after(&loss(What::Keep), &mut random), whole);
        let mut seen = std::collections::BTreeSet::new();
        for _ in 0..200 {
            let mixed = content.mixed(4096, &mut random);
            assert!([8192, 12288].contains(&mixed.len()));
            for page in mixed.chunks(4096) {
                assert!(page.iter().all(|byte| Some(byte) == page.first()));
            }
            assert_eq!(mixed.first(), Some(&1));
            seen.insert((mixed.get(4096).copied(), mixed.get(8192).copied()));
        }
        // Old or new, and: cut, not written, written.
        assert_eq!(seen.len(), 6, "{seen:?}");
        content.change(Change::Truncate(10));
        assert_eq!(content.whole(), [1; 10]);
    }
}
