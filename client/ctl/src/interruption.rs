//! Removes working copies and partial files when SIGINT or SIGTERM ends a verb.

use quoin_server::offline::discard_unfinished;
use quoin_server::process::Signals;

use crate::failure::{Failure, STATUS_ERROR};
use crate::progress;

/// Catches both signals from here on. The process still ends by the signal that it got.
pub(crate) fn clean_up_on_signal() -> Result<(), Failure> {
    let failed = |error| Failure::new(STATUS_ERROR, format!("cannot catch signals: {error}"));
    // The verb may block the main runtime, so the signals get a runtime and a thread of their own.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build();
    let runtime = runtime.map_err(failed)?;
    let mut signals = {
        let _context = runtime.enter();
        Signals::listen().map_err(failed)?
    };
    let wait = move || {
        let signal = runtime.block_on(signals.next());
        discard_unfinished(|| progress::without_bar(|| signal.end_process()));
    };
    let thread = std::thread::Builder::new().spawn(wait);
    thread.map(drop).map_err(failed)
}
