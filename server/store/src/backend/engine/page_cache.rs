//! Asks the system's page cache what it has, and tells it what is needed next. Linux only.

use std::fs::File;
use std::io;
use std::ops::Range;

/// Whether [`read_cached`] may succeed at another time.
pub(super) fn is_miss(error: &io::Error) -> bool {
    use io::ErrorKind::{Interrupted, OutOfMemory, WouldBlock};
    matches!(error.kind(), WouldBlock | Interrupted | OutOfMemory)
}

/// Advice only: the read itself reports a failure.
#[cfg(target_os = "linux")]
pub(super) fn will_need(file: &File, range: Range<u64>) {
    let length = std::num::NonZero::new(range.end - range.start);
    let _ = rustix::fs::fadvise(file, range.start, length, rustix::fs::Advice::WillNeed);
}

#[cfg(not(target_os = "linux"))]
pub(super) fn will_need(_: &File, _: Range<u64>) {}

#[cfg(target_os = "linux")]
pub(super) fn read_cached(file: &File, offset: u64, out: &mut [u8]) -> io::Result<usize> {
    use rustix::io::{ReadWriteFlags, preadv2};
    let buffers = &mut [io::IoSliceMut::new(out)];
    Ok(preadv2(file, buffers, offset, ReadWriteFlags::NOWAIT)?)
}

#[cfg(not(target_os = "linux"))]
pub(super) fn read_cached(_: &File, _: u64, _: &mut [u8]) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}
