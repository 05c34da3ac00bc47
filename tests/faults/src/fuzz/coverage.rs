//! What an input reached, in a build that counts it.
//!
//! `rustc` can have LLVM put a counter of one byte at every edge of the program and
//! tell us where they lie; no other tool is needed. [`FLAGS`] are its flags, and
//! `faults fuzz` makes such a build by itself. In any other build there are no
//! counters, [`is_counted`] is false, and inputs are made blindly.
#![allow(
    unsafe_code,
    reason = "the counters are memory of the compiler's, given to us as two addresses"
)]

use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering};

/// Flags for `rustc` of a build that counts.
pub const FLAGS: &str = "-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=3 \
                         -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
                         -Ccodegen-units=16";

static START: AtomicUsize = AtomicUsize::new(0);
static END: AtomicUsize = AtomicUsize::new(0);

/// Called by the counting program before `main`, once: all crates are linked into
/// one array.
#[unsafe(no_mangle)]
pub(super) extern "C" fn __sanitizer_cov_8bit_counters_init(start: *mut u8, end: *mut u8) {
    START.store(start as usize, Ordering::Relaxed);
    END.store(end as usize, Ordering::Relaxed);
}

/// Whether this build counts.
#[must_use]
pub fn is_counted() -> bool {
    !counters().is_empty()
}

/// The counters; other threads may count while they are read.
fn counters() -> &'static [AtomicU8] {
    let (start, end) = (START.load(Ordering::Relaxed), END.load(Ordering::Relaxed));
    let Some(length) = end.checked_sub(start).filter(|_| start != 0) else {
        return &[];
    };
    // SAFETY: the linker's array of counters, which lives as long as the process. Bytes
    // may be read and written as atomics by whoever likes.
    unsafe { std::slice::from_raw_parts(start as *const AtomicU8, length) }
}

/// The counters in words, for speed: most are zero. Unaligned ends are left out.
fn words() -> &'static [AtomicU64] {
    let bytes = counters();
    // SAFETY: every bit pattern is a number, and `align_to` keeps to whole ones.
    let (_, words, _) = unsafe { bytes.align_to() };
    words
}

/// What has been reached so far.
#[derive(Debug, Default)]
pub struct Reached {
    /// Per counter the classes of counts that were seen, one bit each.
    seen: Vec<u8>,
    /// Blocks of counters that ever counted: most of a program is never reached by one
    /// target, and need not be looked at after every input.
    active: Vec<usize>,
    inputs: u64,
    edges: usize,
}

impl Reached {
    /// Forgets what was counted since; to be called before an input. True if one of the
    /// last [`LOOK_EVERYWHERE`] inputs reached a part of the program that none had
    /// before: which one shows when they are run again.
    pub fn begin(&mut self) -> bool {
        let words = words();
        self.seen.resize(words.len() * 8, 0);
        let known = self.active.len();
        if self.inputs.is_multiple_of(LOOK_EVERYWHERE) {
            let is_active = |block: &usize| {
                let counts = |word: &AtomicU64| word.load(Ordering::Relaxed) != 0;
                self.active.binary_search(block).is_ok()
                    || block_of(words, *block).iter().any(counts)
            };
            self.active = (0..words.len().div_ceil(BLOCK_WORDS))
                .filter(is_active)
                .collect();
        }
        self.inputs += 1;
        for block in &self.active {
            for word in block_of(words, *block) {
                word.store(0, Ordering::Relaxed);
            }
        }
        self.active.len() > known
    }

    /// Takes what was counted; true if there is something new.
    pub fn end(&mut self) -> bool {
        let words = words();
        let mut is_new = false;
        for block in &self.active {
            let first = block * BLOCK_WORDS * 8;
            let seen = self.seen.get_mut(first..).unwrap_or_default();
            for (word, seen) in block_of(words, *block).iter().zip(seen.chunks_exact_mut(8)) {
                let word = word.load(Ordering::Relaxed);
                if word == 0 {
                    continue;
                }
                for (count, seen) in word.to_ne_bytes().into_iter().zip(seen) {
                    let class = class(count);
                    if class & !*seen != 0 {
                        self.edges += usize::from(*seen == 0);
                        *seen |= class;
                        is_new = true;
                    }
                }
            }
        }
        is_new
    }

    /// Edges reached.
    #[must_use]
    pub fn edges(&self) -> usize {
        self.edges
    }
}

fn block_of(words: &[AtomicU64], block: usize) -> &[AtomicU64] {
    let first = (block * BLOCK_WORDS).min(words.len());
    &words[first..words.len().min(first + BLOCK_WORDS)]
}

/// Counters looked at together: 1 KiB of them.
const BLOCK_WORDS: usize = 128;
/// Inputs after which all counters are looked at for what has begun to count.
pub const LOOK_EVERYWHERE: u64 = 32;

/// A count as one bit: 1, 2, 3, 4, 8, 16, 32, 128 and more.
fn class(count: u8) -> u8 {
    match count {
        0 => 0,
        1 => 1,
        2 => 2,
        3 => 4,
        4..=7 => 8,
        8..=15 => 16,
        16..=31 => 32,
        32..=127 => 64,
        128.. => 128,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_fall_into_eight_classes() {
        let mut classes: Vec<_> = (0..=u8::MAX).map(class).collect();
        assert!(classes.is_sorted());
        classes.dedup();
        assert_eq!(classes, [0, 1, 2, 4, 8, 16, 32, 64, 128]);
    }
}
