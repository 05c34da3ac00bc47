//! What a terminal shows: colours, and a line about what is under way.

use std::{
    io::{IsTerminal as _, Write as _, stderr, stdout},
    time::Duration,
};

use quoin_faults::soak::live::Live;
use tokio::{sync::Mutex, task::JoinHandle};

/// Between two lines about progress.
const EVERY: Duration = Duration::from_millis(250);

/// Good news in green, bad news in red, if somebody looks.
pub(crate) fn verdict(is_good: bool) -> &'static str {
    let is_coloured = stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    match (is_good, is_coloured) {
        (true, true) => "\x1b[32mok\x1b[0m",
        (true, false) => "ok",
        (false, true) => "\x1b[1;31mVIOLATION\x1b[0m",
        (false, false) => "VIOLATION",
    }
}

/// Takes the line about progress away, to make room for other lines.
pub(crate) fn clear() {
    if stderr().is_terminal() {
        let _ = write!(stderr(), "\r\x1b[K");
    }
}

/// A line that is rewritten while it lives; of several, one is shown. Nothing where nobody
/// looks.
#[derive(Debug)]
pub(crate) struct Progress(Option<JoinHandle<()>>);

impl Progress {
    /// Shows `live`, with `what` in front.
    pub(crate) fn show(what: String, live: Live) -> Self {
        if !stderr().is_terminal() {
            return Self(None);
        }
        Self(Some(tokio::spawn(async move {
            static LINE: Mutex<()> = Mutex::const_new(());
            let _line = LINE.lock().await;
            loop {
                if let Some(line) = live.line() {
                    let _ = write!(stderr(), "\r\x1b[K{what} {line}");
                }
                tokio::time::sleep(EVERY).await;
            }
        })))
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some(task) = self.0.take() {
            task.abort();
            clear();
        }
    }
}
