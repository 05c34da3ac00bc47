//! Where finished lines go.
//!
//! Each target has its own queue and thread (`queue`), so one that blocks delays no other. A line
//! is one write, so that lines never mix.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;

use super::journal::Journal;
use super::queue::Queue;
use super::rotation::RotatingFile;
use crate::config::{LogFormat, LogOutput};

/// All targets of log lines.
#[derive(Debug)]
pub(super) struct Outputs {
    queues: Vec<Queue>,
}

#[derive(Debug)]
enum Target {
    Stderr,
    Stdout,
    File(File),
    RotatedFile(RotatingFile),
    Journal(Journal),
}

impl Outputs {
    /// Opens every target; files are appended to.
    pub(super) fn open(outputs: &[LogOutput], format: LogFormat) -> io::Result<Self> {
        let open = |output| {
            let mut target = Target::open(output)?;
            Queue::spawn(format, move |line| target.write(line))
        };
        Ok(Self {
            queues: outputs.iter().map(open).collect::<io::Result<_>>()?,
        })
    }

    #[cfg(test)]
    pub(super) fn memory() -> (Self, Arc<parking_lot::Mutex<Vec<u8>>>) {
        let bytes = Arc::<parking_lot::Mutex<Vec<u8>>>::default();
        let own = Arc::clone(&bytes);
        let queue = Queue::spawn(LogFormat::Json, move |line| own.lock().write_all(line));
        let queues = vec![queue.unwrap()];
        (Self { queues }, bytes)
    }

    /// Queues one line, newline included, for every target.
    pub(super) fn write(&self, line: String, is_fatal: bool) {
        let line = Arc::from(line);
        for queue in &self.queues {
            queue.push(&line, is_fatal);
        }
    }
}

impl Target {
    fn open(output: &LogOutput) -> io::Result<Self> {
        match output {
            LogOutput::Stderr => Ok(Self::Stderr),
            LogOutput::Stdout => Ok(Self::Stdout),
            LogOutput::File(path) => {
                let file = OpenOptions::new().create(true).append(true).open(path);
                file.map(Self::File).map_err(naming(path))
            }
            LogOutput::RotatedFile(path, rules) => {
                let file = RotatingFile::open(path, *rules);
                file.map(Self::RotatedFile).map_err(naming(path))
            }
            LogOutput::Journal(path) => {
                Journal::open(path).map(Self::Journal).map_err(naming(path))
            }
        }
    }

    fn write(&mut self, line: &[u8]) -> io::Result<()> {
        match self {
            Self::Stderr => io::stderr().lock().write_all(line),
            Self::Stdout => {
                let mut stdout = io::stdout().lock();
                stdout.write_all(line).and_then(|()| stdout.flush())
            }
            Self::File(file) => file.write_all(line),
            Self::RotatedFile(file) => file.write(line),
            // systemd usually connects standard error to the journal too.
            Self::Journal(journal) => journal
                .send(line)
                .or_else(|_| io::stderr().lock().write_all(line)),
        }
    }
}

/// Puts the path into an error's text.
fn naming(path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}
