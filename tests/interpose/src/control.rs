//! The control file in memory: which faults are on, and how often they were felt.

use std::ffi::CStr;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::layout::{CONTROL_BYTES, word};
use crate::raw;

/// A mapping of the control file, for as long as the process lives.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Control(&'static [AtomicU64]);

impl Control {
    /// Maps the file; `None` if that is not possible.
    pub(crate) fn open(path: &CStr) -> Option<Self> {
        let (read_write, shared) = (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_SHARED);
        // SAFETY: the path ends, and a new mapping is asked for, at no place of ours.
        let address = unsafe {
            let flags = (libc::O_RDWR | libc::O_CLOEXEC) as usize;
            let arguments = [
                libc::AT_FDCWD as usize,
                path.as_ptr() as usize,
                flags,
                0,
                0,
                0,
            ];
            let file = raw::call(libc::SYS_openat, arguments).value()?;
            let arguments = [
                0,
                CONTROL_BYTES,
                read_write as usize,
                shared as usize,
                file,
                0,
            ];
            let address = raw::call(libc::SYS_mmap, arguments).value()?;
            let _closed = raw::call(libc::SYS_close, [file, 0, 0, 0, 0, 0]);
            address
        };
        // SAFETY: the mapping is as long, aligned to pages, and never undone.
        let words = unsafe {
            std::slice::from_raw_parts(address as *const AtomicU64, CONTROL_BYTES / WORD_BYTES)
        };
        Some(Self(words))
    }

    /// A word as it is now.
    pub(crate) fn read(self, position: usize) -> u64 {
        self.word(position).load(Ordering::Acquire)
    }

    pub(crate) fn write(self, position: usize, value: u64) {
        self.word(position).store(value, Ordering::Release);
    }

    /// Counts something that was felt.
    pub(crate) fn count(self, position: usize) {
        self.word(position).fetch_add(1, Ordering::AcqRel);
    }

    pub(crate) fn uncount(self, position: usize) {
        self.word(position).fetch_sub(1, Ordering::AcqRel);
    }

    /// Whether a sync is to fail; one that fails once uses that up.
    pub(crate) fn takes_sync_failure(self) -> bool {
        let failure = self.word(word::SYNC_FAILURE);
        let before = failure.try_update(Ordering::AcqRel, Ordering::Acquire, |it| match it {
            0 | 2 => None,
            1 => Some(0),
            3 => Some(1),
            _ => Some(it - 1),
        });
        matches!(before, Ok(1) | Err(2))
    }

    /// Takes room for up to `wanted` bytes; returns for how many there was some.
    pub(crate) fn take_space(self, wanted: u64) -> u64 {
        let space = self.word(word::SPACE_BYTES);
        let mut granted = wanted;
        let taken = space.try_update(Ordering::AcqRel, Ordering::Acquire, |left| {
            granted = wanted.min(left);
            (left != u64::MAX).then(|| left - granted)
        });
        if taken.is_ok() { granted } else { wanted }
    }

    /// Counts a call; kills the process if it was to be the last.
    pub(crate) fn end_call(self) {
        self.count(word::CALLS);
        let left = self.word(word::CALLS_LEFT);
        let counted = left.try_update(Ordering::AcqRel, Ordering::Acquire, |left| {
            left.checked_sub(1)
        });
        if counted == Ok(1) {
            raw::kill_self();
        }
    }

    fn word(self, position: usize) -> &'static AtomicU64 {
        static NONE: AtomicU64 = AtomicU64::new(0);
        self.0.get(position).unwrap_or(&NONE)
    }
}

/// Bytes of a word.
const WORD_BYTES: usize = size_of::<u64>();
