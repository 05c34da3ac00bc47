//! What an input may cost and how it may end: panics, memory, time.
//!
//! A binary that fuzzes has [`Counted`] as its allocator. Panics on any thread
//! are remembered; what an input takes at the height is measured; a thread looks at the
//! processor time and ends the process when an input has used up its own.
#![allow(
    unsafe_code,
    reason = "an allocator cannot be written without, and it only counts"
)]

use std::alloc::{GlobalAlloc, Layout};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;
use std::sync::atomic::{AtomicBool, AtomicIsize, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use mimalloc::MiMalloc;
use parking_lot::Mutex;

use super::{Target, Verdict};
use crate::simulation::process::cpu_time;

/// The server's allocator, with a count of what is held.
#[derive(Debug)]
pub struct Counted;

/// Bytes taken less bytes given back, since the input began.
static HELD: AtomicIsize = AtomicIsize::new(0);
static HELD_MAX: AtomicIsize = AtomicIsize::new(0);
static PANIC: Mutex<Option<String>> = Mutex::new(None);
/// Processor time at which the input that runs began, in milliseconds; 0 between inputs.
static BEGAN: AtomicU64 = AtomicU64::new(0);
static IS_WATCHED: AtomicBool = AtomicBool::new(false);

// SAFETY: everything is mimalloc's; only numbers are added up beside it.
unsafe impl GlobalAlloc for Counted {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size().cast_signed());
        // SAFETY: as the caller promises.
        unsafe { MiMalloc.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size().cast_signed());
        // SAFETY: as the caller promises.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, place: *mut u8, layout: Layout) {
        count(-layout.size().cast_signed());
        // SAFETY: as the caller promises.
        unsafe { MiMalloc.dealloc(place, layout) }
    }

    unsafe fn realloc(&self, place: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size.cast_signed());
        count(-layout.size().cast_signed());
        // SAFETY: as the caller promises.
        unsafe { MiMalloc.realloc(place, layout, size) }
    }
}

/// Only while an input runs: simulations have the same allocator, and no use for the count.
fn count(bytes: isize) {
    if BEGAN.load(Ordering::Relaxed) == 0 {
        return;
    }
    let held = HELD
        .fetch_add(bytes, Ordering::Relaxed)
        .saturating_add(bytes);
    HELD_MAX.fetch_max(held, Ordering::Relaxed);
}

/// Something an input did that it must not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// What happened, without what differs from one input to the next: findings with
    /// the same signature are one.
    pub signature: String,
    /// What happened, in full.
    pub text: String,
}

impl Finding {
    /// A finding of a kind.
    #[must_use]
    pub fn new(kind: &str, text: &str) -> Self {
        // Numbers are what differs; the place of a panic stays, for it has a colon before.
        let line = text.lines().next().unwrap_or_default();
        let mut signature = format!("{kind}: ");
        let mut before = ' ';
        let mut is_skipped = false;
        for sign in line.chars().take(200) {
            is_skipped = sign.is_ascii_digit() && (is_skipped || before != ':');
            if !is_skipped {
                signature.push(sign);
            }
            before = if sign.is_ascii_digit() { before } else { sign };
        }
        Self {
            signature,
            text: format!("{kind}: {text}"),
        }
    }
}

/// Runs one input; what it did wrong, if it did. The process ends if it takes too
/// long, see [`watch_over`].
///
/// # Errors
/// The finding.
pub fn observe(target: &Target, input: &[u8]) -> Result<(), Finding> {
    remember_panics();
    PANIC.lock().take();
    HELD.store(0, Ordering::Relaxed);
    HELD_MAX.store(0, Ordering::Relaxed);
    BEGAN.store(processor_time().max(1), Ordering::Relaxed);
    let verdict: Result<Verdict, _> = catch_unwind(AssertUnwindSafe(|| (target.run)(input)));
    let took = processor_time().saturating_sub(BEGAN.swap(0, Ordering::Relaxed));
    let held = HELD_MAX.load(Ordering::Relaxed).unsigned_abs();
    if let Some(panic) = PANIC.lock().take() {
        return Err(Finding::new("panic", &panic));
    }
    match verdict {
        Err(_) => return Err(Finding::new("panic", "whose place is not known")),
        Ok(Err(text)) => return Err(Finding::new("broken promise", &text)),
        Ok(Ok(())) => {}
    }
    let held_max = HELD_BYTES_MAX + input.len() * HELD_PER_BYTE_MAX;
    if held > held_max {
        let text = format!("{held} bytes held for an input of {} bytes", input.len());
        return Err(Finding::new("memory", &text));
    }
    if took > TIME_MAX.as_millis() as u64 {
        let text = format!("{took} ms of processor time for one input");
        return Err(Finding::new("time", &text));
    }
    Ok(())
}

fn remember_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let usual = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if BEGAN.load(Ordering::Relaxed) == 0 {
                usual(panic);
            }
            let place = panic.location().map_or_else(
                || "somewhere".to_owned(),
                |place| format!("{}:{}", place.file(), place.line()),
            );
            let payload = panic.payload_as_str().unwrap_or("no text");
            let mut first = PANIC.lock();
            if first.is_none() {
                *first = Some(format!("at {place}: {payload}"));
            }
        }));
    });
}

/// Ends the process with [`HUNG`] when an input runs for much too long.
pub fn watch_over() {
    if IS_WATCHED.swap(true, Ordering::Relaxed) {
        return;
    }
    std::thread::spawn(|| {
        let (mut looked_at, mut since) = (0, Instant::now());
        loop {
            std::thread::sleep(Duration::from_millis(100));
            let began = BEGAN.load(Ordering::Relaxed);
            if began == 0 || began != looked_at {
                (looked_at, since) = (began, Instant::now());
                continue;
            }
            let used = processor_time().saturating_sub(began);
            // Without processor time it waits for something; others may use the machine.
            if used > HANG_MAX.as_millis() as u64 || since.elapsed() > WAIT_MAX {
                std::process::exit(HUNG);
            }
        }
    });
}

/// Processor time of this process in milliseconds.
fn processor_time() -> u64 {
    cpu_time().as_millis() as u64
}

/// Exit status of a process in which an input hung.
pub const HUNG: i32 = 87;
/// What any input may take, and what each of its bytes may.
const HELD_BYTES_MAX: usize = 256 << 20;
const HELD_PER_BYTE_MAX: usize = 1 << 10;
/// Processor time of one input.
const TIME_MAX: Duration = Duration::from_secs(3);
/// The same, after which it is not waited for.
const HANG_MAX: Duration = Duration::from_secs(20);
/// Time of one input that waits.
const WAIT_MAX: Duration = Duration::from_secs(120);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_that_differ_in_numbers_are_one_and_places_tell_them_apart() {
        let at = |place: &str, number: u64| {
            Finding::new("panic", &format!("at {place}: {number} is odd"))
        };
        assert_eq!(at("a.rs:7", 1).signature, at("a.rs:7", 23).signature);
        assert_ne!(at("a.rs:7", 1).signature, at("a.rs:8", 1).signature);
        assert_ne!(at("a.rs:7", 1).text, at("a.rs:7", 23).text);
    }
}
