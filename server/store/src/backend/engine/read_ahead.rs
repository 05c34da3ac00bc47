//! Keeps the disk busy during long reads of a redb file that is not in the page cache.
//!
//! redb reads one page at a time. Blocks lie roughly in order, but the small pages between them
//! interrupt the kernel's read-ahead. Those small pages hold the key rows, which a start scans.

use std::cell::Cell;
use std::ops::Range;
use std::thread;

use parking_lot::Mutex;
use redb::{ReadOnlyTable, ReadableTable, ReadableTableMetadata};

use super::RowKey;
use super::redb_nowait::alone;
use crate::backend::format::block::BLOCK_BYTES_MAX;

/// A smaller read is no block's.
const BLOCK_BYTES_MIN: usize = 16 << 10;
/// Reads within this distance of the last one continue a run.
const GAP_BYTES_MAX: u64 = 1 << 20;
/// Reads in a run before any read-ahead; clients' point reads seldom get there.
const RUN_READS_MIN: u32 = 32;
/// How far the read-ahead leads the reader.
const AHEAD_BYTES: u64 = 4 << 20;
/// Requested at once. Linux cuts a longer request to the device's limit, which may be this low.
const STEP_BYTES: u64 = 128 << 10;
/// Reads in flight during a scan.
const SCANNERS_COUNT: u64 = 8;
/// A smaller table is read in a tenth of a second anyway.
const SCANNED_ROWS_MIN: u64 = if cfg!(test) { 64 } else { 4096 };

/// A block's page. redb's buddy allocator aligns these, so the small pages between them come in
/// groups of this size.
const EXTENT_BYTES: u64 = BLOCK_BYTES_MAX.next_power_of_two() as u64;
/// The file's header, which precedes the first extent.
const HEADER_BYTES: u64 = 4096;

thread_local! {
    /// During a scan, the start of the extent that this thread requested last; at first 0.
    static SCANNED_EXTENT: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Detects a reader that moves forward through the file.
#[derive(Debug, Default)]
pub(super) struct ReadAhead(Mutex<Run>);

#[derive(Debug, Default)]
struct Run {
    offset: u64,
    reads_count: u32,
    requested_to: u64,
}

impl ReadAhead {
    /// Notes a read, and returns the bytes to ask the kernel for.
    pub(super) fn after(&self, offset: u64, bytes: usize) -> Option<Range<u64>> {
        if bytes < BLOCK_BYTES_MIN {
            return extent_to_scan(offset);
        }
        let mut run = self.0.try_lock()?;
        if offset.abs_diff(run.offset) > GAP_BYTES_MAX {
            *run = Run::default();
        }
        (run.offset, run.reads_count) = (offset, run.reads_count.saturating_add(1));
        let start = run.requested_to.max(offset);
        if run.reads_count < RUN_READS_MIN || start - offset >= AHEAD_BYTES {
            return None;
        }
        run.requested_to = start.saturating_add(STEP_BYTES);
        Some(start..run.requested_to)
    }
}

/// The extent of a small page, if a scan has just entered it. Left alone, the kernel would take its
/// pages for a sequential read, and fetch four times as many bytes of the blocks behind them.
fn extent_to_scan(offset: u64) -> Option<Range<u64>> {
    let start = offset - offset.checked_sub(HEADER_BYTES)? % EXTENT_BYTES;
    (SCANNED_EXTENT.get()? != start).then(|| {
        SCANNED_EXTENT.set(Some(start));
        start..start.saturating_add(EXTENT_BYTES)
    })
}

/// Runs `scan` with [`extent_to_scan`] enabled on this thread.
fn by_extents<T>(scan: impl FnOnce() -> T) -> T {
    SCANNED_EXTENT.set(Some(0));
    let result = scan();
    SCANNED_EXTENT.set(None);
    result
}

/// Runs `scan` while other threads bring the later parts of `table` into the page cache. They
/// ignore every failure, which `scan` meets again.
pub(super) fn beside_scan<T>(
    table: &ReadOnlyTable<&'static [u8], &'static [u8]>,
    scan: impl FnOnce() -> T,
) -> T {
    let ids = || {
        table
            .len()
            .ok()
            .filter(|count| *count >= SCANNED_ROWS_MIN)?;
        let (first, last) = (table.first().ok()??.0, table.last().ok()??.0);
        Some(RowKey::from_bytes(first.value())?.id..RowKey::from_bytes(last.value())?.id)
    };
    let Ok(Some(ids)) = alone(ids) else {
        return scan();
    };
    let share = ids.end.saturating_sub(ids.start) / SCANNERS_COUNT;
    let bound = |number| {
        RowKey {
            id: ids.start + share * number,
            part: 0,
        }
        .to_bytes()
    };
    thread::scope(|scope| {
        for number in 1..SCANNERS_COUNT {
            let (from, to) = (bound(number), bound(number + 1));
            let touch = move || {
                let rows = table.range(from.as_slice()..to.as_slice());
                rows.map_or(0, |rows| rows.map_while(Result::ok).count())
            };
            let thread = thread::Builder::new().name("read-ahead".to_owned());
            drop(thread.spawn_scoped(scope, move || drop(by_extents(|| alone(touch)))));
        }
        by_extents(scan)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_scan_requests_the_extents_of_small_pages_each_once() {
        let ahead = ReadAhead::default();
        let requests = || Vec::from_iter((3..12).filter_map(|page| ahead.after(page << 12, 4096)));
        assert_eq!(by_extents(requests), [4096..36_864, 36_864..69_632]);
        assert_eq!(requests(), []);
    }

    #[test]
    fn only_a_run_of_blocks_is_read_ahead_and_no_byte_twice() {
        let requests = |stride: u64| {
            let ahead = ReadAhead::default();
            let read = |number| {
                ahead
                    .after(0, 4096)
                    .or(ahead.after(number * stride, 32 << 10))
            };
            Vec::from_iter((0..1000).filter_map(read))
        };
        assert_eq!(requests(2 * GAP_BYTES_MAX), []);
        let requests = requests(36 << 10);
        assert!(requests.windows(2).all(|pair| pair[0].end == pair[1].start));
        let lead = requests.last().unwrap().end - 999 * (36 << 10);
        assert!(lead.abs_diff(AHEAD_BYTES) <= STEP_BYTES, "{lead}");
    }
}
