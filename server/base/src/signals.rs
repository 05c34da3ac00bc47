//! SIGTERM and SIGINT: caught once, and given back at the end.
//!
//! A process that was told to end by a signal ends by that signal, so that its
//! parent sees what happened; only pid 1, which cannot be killed so, exits with
//! status 0.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The two signals that mean "stop".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TerminationSignal {
    /// SIGINT, a person at a terminal.
    Interrupt,
    /// SIGTERM, a service manager.
    Terminate,
}

impl TerminationSignal {
    /// The word in the log.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Interrupt => "interrupt",
            Self::Terminate => "terminated",
        }
    }

    /// Flushes the log, and ends the process by this signal. Does not return.
    pub fn end_process(self) -> ! {
        crate::telemetry::logs::flush();
        if std::process::id() != 1 {
            let number = match self {
                Self::Interrupt => SIGINT,
                Self::Terminate => SIGTERM,
            };
            // On failure the exit below is as close as it gets.
            let _ = signal_hook::low_level::emulate_default_handler(number);
        }
        std::process::exit(0)
    }
}

/// Has either signal end the process where it stands for as long as `is_starting` is true:
/// a start reads and waits for disks on the thread that would hear of the signal.
///
/// # Errors
/// The system refuses a handler.
pub fn end_at_once_while(is_starting: &Arc<AtomicBool>) -> io::Result<()> {
    for number in [SIGINT, SIGTERM] {
        let condition = Arc::clone(is_starting);
        // As in `end_process`.
        if std::process::id() == 1 {
            flag::register_conditional_shutdown(number, 0, condition)?;
        } else {
            flag::register_conditional_default(number, condition)?;
        }
    }
    Ok(())
}

/// The caught signals.
#[derive(Debug)]
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    /// Catches both from now on. Needs a runtime.
    ///
    /// # Errors
    /// The system refuses a handler.
    pub fn listen() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
        })
    }

    /// The next signal. Cancel-safe.
    pub async fn next(&mut self) -> TerminationSignal {
        tokio::select! {
            _ = self.interrupt.recv() => TerminationSignal::Interrupt,
            _ = self.terminate.recv() => TerminationSignal::Terminate,
        }
    }
}
