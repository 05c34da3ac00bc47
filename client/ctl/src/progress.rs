//! A progress bar on the last line of stderr, if that is a terminal.
//!
//! A thread redraws it, so it also moves while the work blocks. Everything else that is printed
//! goes through [`without_bar`], which erases the bar first. Without a terminal, the same thread
//! logs the bar of [`Progress::start_logged`] as a line every few seconds.

use std::io::{IsTerminal, Write};
use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::time::{Duration, Instant};

use crate::unit::size;

/// Shows the bar until it is dropped. There is one at a time.
#[derive(Debug)]
#[must_use]
pub(crate) struct Progress(());

/// What a bar counts.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Unit {
    Bytes,
    Keys,
    /// Things whose total is unknown, by their name.
    Counted(&'static str),
}

#[derive(Debug)]
struct Bar {
    label: String,
    /// When to print the next line; `None` on a terminal.
    next_line: Option<Instant>,
    started: Instant,
    /// Done and total; `None` for work of unknown extent.
    amounts: Option<(u64, u64, Unit)>,
}

static BAR: Mutex<Option<Bar>> = Mutex::new(None);

impl Progress {
    pub(crate) fn start(label: &'static str) -> Self {
        if is_terminal() {
            Self::start_logged(label)
        } else {
            Self(())
        }
    }

    /// For work that may take hours in a job, whose log must show that it moves.
    pub(crate) fn start_logged(label: &'static str) -> Self {
        static DRAWING: Once = Once::new();
        let started = Instant::now();
        *bar() = Some(Bar {
            label: label.to_owned(),
            next_line: (!is_terminal()).then(|| started + LINE_PAUSE),
            started,
            amounts: None,
        });
        DRAWING.call_once(|| drop(std::thread::spawn(keep_drawing)));
        Self(())
    }

    /// Shows a step of offline work.
    pub(crate) fn show(&self, step: &quoin_offline::Progress) {
        if let Some(bar) = &mut *bar() {
            bar.label.clone_from(&step.step);
            let unit = match (step.unit, step.total) {
                ("bytes", 1..) => Unit::Bytes,
                (name, _) => Unit::Counted(name),
            };
            // A base is hashed after its last byte has arrived, or in place with no count at all.
            let is_counting = step.done > 0 && step.done != step.total;
            bar.amounts = is_counting.then_some((step.done, step.total, unit));
        }
    }

    /// Shows work whose amounts are part of its description.
    pub(crate) fn say(&self, text: &str) {
        if let Some(bar) = &mut *bar() {
            text.clone_into(&mut bar.label);
        }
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
    if bar().take().is_some_and(|bar| bar.next_line.is_none()) {
        draw("");
    }
}

/// Runs `print` while the bar's line is empty.
pub(crate) fn without_bar<T>(print: impl FnOnce() -> T) -> T {
    let bar = bar();
    if bar.as_ref().is_some_and(|bar| bar.next_line.is_none()) {
        draw("");
    }
    print()
}

impl Bar {
    fn line(&self, elapsed: Duration) -> String {
        let amount = match self.amounts {
            Some((done, total, Unit::Bytes)) => format!("{} of {}, ", size(done), size(total)),
            Some((done, total, Unit::Keys)) => format!("{done} of {total} keys, "),
            Some((done, _, Unit::Counted(name))) => format!("{done} {name}, "),
            None => String::new(),
        };
        let seconds = elapsed.as_secs();
        if self.next_line.is_some() {
            return format!("{}: {amount}{seconds}s", self.label);
        }
        let cells = match self.amounts {
            Some((done, total, Unit::Bytes | Unit::Keys)) => {
                let filled = (done.min(total) * WIDTH as u64).checked_div(total);
                let filled = filled.and_then(|filled| usize::try_from(filled).ok());
                "=".repeat(filled.unwrap_or(WIDTH))
            }
            _ => {
                let step = elapsed.as_millis() / REDRAW_PAUSE.as_millis();
                let offset = usize::try_from(step).unwrap_or(0) % (WIDTH - 2);
                " ".repeat(offset) + "==="
            }
        };
        // A revision in the label would make the line wrap.
        let label = self.label.split(" at revision").next().unwrap_or_default();
        if label.len() + WIDTH > TEXT_WIDTH && amount.is_empty() {
            return format!("{label:.TEXT_WIDTH$}: {seconds}s");
        }
        format!("{label} [{cells:WIDTH$}] {amount}{seconds}s")
    }
}

fn keep_drawing() {
    loop {
        std::thread::sleep(REDRAW_PAUSE);
        if let Some(bar) = &mut *bar() {
            let (line, now) = (bar.line(bar.started.elapsed()), Instant::now());
            match bar.next_line {
                None => draw(&line),
                Some(due) if due <= now => {
                    bar.next_line = Some(now + LINE_PAUSE);
                    // A closed stderr must not end the work.
                    let _ = writeln!(std::io::stderr(), "{line}");
                }
                Some(_) => {}
            }
        }
    }
}

fn is_terminal() -> bool {
    std::io::stderr().is_terminal() && std::env::var_os("TERM").is_none_or(|name| name != "dumb")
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
/// Columns for the label and the cells. A long label leaves no room for cells.
const TEXT_WIDTH: usize = 70;
const REDRAW_PAUSE: Duration = Duration::from_millis(100);
const LINE_PAUSE: Duration = Duration::from_secs(2);

/// One line on stderr.
pub(crate) fn complain(line: &str) {
    // Nobody is left to tell if stderr is closed.
    let _ = without_bar(|| writeln!(std::io::stderr(), "{line}"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bar_is_filled_by_its_share_and_never_overflows() {
        let line = |amounts| {
            let (label, started) = ("saving".to_owned(), Instant::now());
            Bar {
                label,
                next_line: None,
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
