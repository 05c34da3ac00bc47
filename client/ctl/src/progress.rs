//! A progress bar on the last line of stderr, if that is a terminal.
//!
//! A thread redraws it, so it also moves while the work blocks. Everything else that is printed
//! goes through [`without_bar`], which erases the bar first.

use std::io::{IsTerminal, Write};
use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::time::{Duration, Instant};

use crate::output::size;

/// Shows the bar until it is dropped. There is one at a time.
#[derive(Debug)]
#[must_use]
pub(crate) struct Progress(());

/// What a bar counts.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Unit {
    Bytes,
    Keys,
}

#[derive(Debug)]
struct Bar {
    label: &'static str,
    started: Instant,
    /// Done and total; `None` for work of unknown extent.
    amounts: Option<(u64, u64, Unit)>,
}

static BAR: Mutex<Option<Bar>> = Mutex::new(None);

impl Progress {
    pub(crate) fn start(label: &'static str) -> Self {
        static DRAWING: Once = Once::new();
        let is_dumb = std::env::var_os("TERM").is_some_and(|name| name == "dumb");
        if std::io::stderr().is_terminal() && !is_dumb {
            *bar() = Some(Bar {
                label,
                started: Instant::now(),
                amounts: None,
            });
            DRAWING.call_once(|| drop(std::thread::spawn(keep_drawing)));
        }
        Self(())
    }

    pub(crate) fn set(&self, done: u64, total: u64, unit: Unit) {
        if let Some(bar) = &mut *bar() {
            bar.amounts = Some((done, total, unit));
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        erase();
    }
}

/// Removes the bar, if there is one.
pub(crate) fn erase() {
    if bar().take().is_some() {
        draw("");
    }
}

/// Runs `print` while the bar's line is empty.
pub(crate) fn without_bar<T>(print: impl FnOnce() -> T) -> T {
    let bar = bar();
    if bar.is_some() {
        draw("");
    }
    print()
}

impl Bar {
    fn line(&self, elapsed: Duration) -> String {
        let (cells, amount) = match self.amounts {
            Some((done, total, unit)) => {
                let filled = (done.min(total) * WIDTH as u64).checked_div(total);
                let filled = filled.and_then(|filled| usize::try_from(filled).ok());
                let amount = match unit {
                    Unit::Bytes => format!("{} of {}, ", size(done), size(total)),
                    Unit::Keys => format!("{done} of {total} keys, "),
                };
                ("=".repeat(filled.unwrap_or(WIDTH)), amount)
            }
            None => {
                let step = elapsed.as_millis() / REDRAW_PAUSE.as_millis();
                let offset = usize::try_from(step).unwrap_or(0) % (WIDTH - 2);
                (" ".repeat(offset) + "===", String::new())
            }
        };
        let seconds = elapsed.as_secs();
        format!("{} [{cells:WIDTH$}] {amount}{seconds}s", self.label)
    }
}

fn keep_drawing() {
    loop {
        std::thread::sleep(REDRAW_PAUSE);
        if let Some(bar) = &*bar() {
            draw(&bar.line(bar.started.elapsed()));
        }
    }
}

/// Replaces the current line of the terminal.
fn draw(line: &str) {
    // A terminal that is gone needs no bar.
    let _ = std::io::stderr().write_all(format!("\r{line}\x1b[K").as_bytes());
}

fn bar() -> MutexGuard<'static, Option<Bar>> {
    BAR.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Cells of the bar; with the text around it, a line fits 80 columns.
const WIDTH: usize = 24;
const REDRAW_PAUSE: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bar_is_filled_by_its_share_and_never_overflows() {
        let line = |amounts| {
            let (label, started) = ("saving", Instant::now());
            Bar {
                label,
                started,
                amounts,
            }
            .line(Duration::from_secs(2))
        };
        let quarter = "saving [======                  ] 25 of 100 keys, 2s";
        assert_eq!(line(Some((25, 100, Unit::Keys))), quarter);
        for amounts in [None, Some((0, 0, Unit::Keys)), Some((9, 1, Unit::Bytes))] {
            assert_eq!(line(amounts).find(']'), quarter.find(']'));
        }
    }
}
