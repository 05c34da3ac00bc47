//! A Misra-Gries sketch of the names with the most calls and the most bytes.
//!
//! When it is full, it subtracts the 65th highest counter of each measure from all counters of
//! that measure, and drops the names that have neither left. So it keeps every name with more
//! than a 65th of either total.

use std::collections::HashMap;

/// Longer names count under their beginning.
pub const NAME_BYTES_MAX: usize = 256;
const NAMES_MAX: usize = 256;
/// Names that survive a purge for each measure.
const KEPT_COUNT: usize = 64;

/// The heaviest names of a stream, in fixed memory.
#[derive(Debug, Default)]
pub struct Sketch {
    rows: HashMap<Box<[u8]>, Row>,
}

#[derive(Debug, Default)]
struct Row {
    /// The counters of the algorithm, for calls and bytes.
    credit: [u64; 2],
    seen: Totals,
}

/// What a name has had since it entered the sketch.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    pub calls: u64,
    pub bytes: u64,
    /// Additions that the two sums rest on.
    pub(crate) samples: u64,
}

impl Sketch {
    /// Counts calls and bytes for `name`.
    pub fn add(&mut self, name: &[u8], calls: u64, bytes: u64) {
        let name = name.get(..NAME_BYTES_MAX).unwrap_or(name);
        let row = match self.rows.get_mut(name) {
            Some(row) => row,
            None => {
                if self.rows.len() == NAMES_MAX {
                    self.purge();
                }
                self.rows.entry(name.into()).or_default()
            }
        };
        row.credit = [row.credit[0] + calls, row.credit[1] + bytes];
        row.seen.add(Totals {
            calls,
            bytes,
            samples: 1,
        });
    }

    /// The tracked names and their totals.
    pub fn rows(&self) -> impl Iterator<Item = (&[u8], Totals)> {
        self.rows.iter().map(|(name, row)| (&**name, row.seen))
    }

    fn purge(&mut self) {
        let floors = [0, 1].map(|measure| {
            let credits = self.rows.values().map(|row| row.credit[measure]);
            let mut credits: Vec<_> = credits.collect();
            *credits.select_nth_unstable(NAMES_MAX - KEPT_COUNT - 1).1
        });
        self.rows.retain(|_, row| {
            row.credit = [0, 1].map(|measure| row.credit[measure].saturating_sub(floors[measure]));
            row.credit != [0, 0]
        });
    }
}

impl Totals {
    pub(super) fn add(&mut self, other: Self) {
        self.calls += other.calls;
        self.bytes += other.bytes;
        self.samples += other.samples;
    }
}

/// Keeps the `count` highest rows by each of two measures, descending by the first. Equal rows
/// stay in their order.
pub fn keep_highest<T>(rows: &mut Vec<T>, count: usize, measures: fn(&T) -> [f64; 2]) {
    rows.sort_by(|one, other| measures(other)[1].total_cmp(&measures(one)[1]));
    let mut kept: Vec<_> = std::mem::take(rows).into_iter().enumerate().collect();
    kept.sort_by(|one, other| measures(&other.1)[0].total_cmp(&measures(&one.1)[0]));
    let ranked = kept.into_iter().enumerate();
    let ranked = ranked.filter(|(first, (second, _))| *first < count || *second < count);
    rows.extend(ranked.map(|(_, (_, row))| row));
}
