//! Turns a panic of a library that reads damaged files into an error.
//!
//! A program calls [`hide_from_hook`], so that its panic hook sees only the other panics.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};
use std::sync::OnceLock;

/// Runs before the process ends for a panic of a storage engine that was not contained.
pub static ON_ENGINE_PANIC: OnceLock<Box<dyn Fn() + Send + Sync>> = OnceLock::new();

thread_local! {
    static IS_ACTIVE: Cell<bool> = const { Cell::new(false) };
}

/// Runs `read`, which must not change anything that outlives it.
///
/// # Errors
/// The message of its panic.
pub fn run<T>(read: impl FnOnce() -> T) -> Result<T, String> {
    let was_active = IS_ACTIVE.replace(true);
    let result = catch_unwind(AssertUnwindSafe(read));
    IS_ACTIVE.set(was_active);
    result.map_err(|payload| {
        let literal = payload.downcast_ref::<&str>().copied();
        let text = literal.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
        text.unwrap_or("no message").to_owned()
    })
}

/// Keeps contained panics from the process's present panic hook.
pub fn hide_from_hook() {
    let report = take_hook();
    set_hook(Box::new(move |info| {
        if !IS_ACTIVE.get() {
            report(info);
        }
    }));
}
