//! Lets a caller see and end the time that a storage spends waiting for its server.
//!
//! Calls block, so a supervisor belongs to the calling thread. It thus covers every timeline,
//! upload and reader that the thread uses, wherever they were created.

use std::{cell::RefCell, io, rc::Rc, sync::OnceLock};

/// The owner of a thread's calls to a storage.
pub trait Supervisor {
    /// Called several times a second while a call waits, and before each retry.
    ///
    /// # Errors
    /// The reason to give up, with which the call then fails.
    fn check(&self) -> io::Result<()>;

    /// Called with each warning that a call keeps failing and is retried.
    fn note_failure(&self);
}

thread_local! {
    static SUPERVISOR: RefCell<Option<Rc<dyn Supervisor>>> = const { RefCell::new(None) };
}

static PRINTER: OnceLock<fn(&str)> = OnceLock::new();

/// Puts the outer supervisor back, also after a panic.
struct Scope(Option<Rc<dyn Supervisor>>);

/// Runs `work` with `supervisor` in place of this thread's present one.
pub fn supervised<T>(supervisor: Rc<dyn Supervisor>, work: impl FnOnce() -> T) -> T {
    let _scope = Scope(SUPERVISOR.replace(Some(supervisor)));
    work()
}

/// Passes the warnings about retries to `print`. For a program that has no log.
pub fn print_retries(print: fn(&str)) {
    PRINTER.get_or_init(|| print);
}

#[cfg(feature = "s3")]
pub(super) fn check() -> io::Result<()> {
    SUPERVISOR.with_borrow(|supervisor| supervisor.as_ref().map_or(Ok(()), |it| it.check()))
}

#[cfg(feature = "s3")]
pub(super) fn warn(error: &str, seconds_left: u64) {
    SUPERVISOR.with_borrow(|supervisor| supervisor.iter().for_each(|it| it.note_failure()));
    match PRINTER.get() {
        Some(print) => print(&format!(
            "Warning: retrying for up to {seconds_left}s: {error}"
        )),
        None => tracing::warn!(error, seconds_left, "retrying a request to the archive"),
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        SUPERVISOR.set(self.0.take());
    }
}
