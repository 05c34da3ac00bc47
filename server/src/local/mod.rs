//! `quoin local`: a whole cluster on one machine, to see it work.
//!
//! Members are real processes of this same binary, below one directory, with
//! their log lines in files there. They cannot outlive the command: each asks
//! the kernel to be told when its parent goes. A short demonstration writes on
//! one member, reads on another and watches on a third. Starting again with the
//! same directory continues with its data. When a member ends the others go on,
//! and SIGUSR1 starts it again.

mod arguments;
mod cluster;
mod console_relay;
mod demonstration;
mod member;
mod next_steps;
mod paint;
mod settings;

use std::ffi::OsString;
use std::io::{self, IsTerminal as _, Write as _};
use std::process::ExitCode;

use clap::Parser as _;
use futures_util::future::OptionFuture;
use quoin_base::signals::Signals;
use tokio::signal::unix::{Signal, SignalKind, signal};

use self::arguments::Arguments;
use self::cluster::Cluster;
use self::console_relay::ConsoleRelay;
use self::paint::Paint;
use crate::process::TerminationSignal;

pub use member::prepare_member;

/// The word on the command line.
pub const COMMAND: &str = "local";
/// The word by which the command starts its members.
pub const MEMBER_COMMAND: &str = "local-member";

/// Why the cluster could not be had or kept; the text is for people.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct LocalError(pub(crate) String);

/// Runs the command with the arguments after its word.
pub fn run(arguments: &[String]) -> ExitCode {
    let words = std::iter::once(format!("quoin {COMMAND}")).chain(arguments.iter().cloned());
    let arguments = match Arguments::try_parse_from(words.map(OsString::from)) {
        Ok(arguments) => arguments,
        Err(error) => {
            let _ = error.print();
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(1));
        }
    };
    // Members are bound to the life of the thread that starts them, so that
    // everything runs on this one.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let result = match runtime {
        Ok(runtime) => runtime.block_on(run_until_stopped(&arguments)),
        Err(error) => Err(LocalError(format!("cannot start a runtime: {error}"))),
    };
    match result {
        Ok(None) => ExitCode::SUCCESS,
        Ok(Some(signal)) => signal.end_process(),
        Err(error) => {
            let paint = Paint::new(io::stderr().is_terminal());
            let _ = writeln!(io::stderr(), "\n  {} {error}\n", paint.red("error"));
            ExitCode::FAILURE
        }
    }
}

async fn run_until_stopped(arguments: &Arguments) -> Result<Option<TerminationSignal>, LocalError> {
    let failed = |error| LocalError(format!("cannot catch signals: {error}"));
    let mut signals = Signals::listen().map_err(failed)?;
    let restarts = signal(SignalKind::user_defined1()).map_err(failed)?;
    let paint = Paint::new(io::stdout().is_terminal());
    let (mut plan, _lock) = settings::claim(arguments)?;
    let relay = ConsoleRelay::bind(&plan).await?;
    for member in &mut plan.members {
        member.console_origin = relay.as_ref().map(ConsoleRelay::origin);
    }
    let console = relay.as_ref().map(ConsoleRelay::address);
    let mut cluster = Cluster::new(plan, paint)?;
    let result = tokio::select! {
        signal = signals.next() => Ok(Some(signal)),
        result = show_and_stay(&mut cluster, arguments, paint, restarts, console) => {
            result.map(|()| None)
        }
        Some(()) = OptionFuture::from(relay.as_ref().map(ConsoleRelay::serve)) => Ok(None),
    };
    if arguments.exit_after_demo || result.is_err() || matches!(result, Ok(Some(_))) {
        say(&format!("\n  {}\n", paint.dim("stopping all members")));
    }
    cluster.stop().await;
    result
}

async fn show_and_stay(
    cluster: &mut Cluster,
    arguments: &Arguments,
    paint: Paint,
    mut restarts: Signal,
    console: Option<String>,
) -> Result<(), LocalError> {
    let environment = next_steps::write_environment(cluster.plan())?;
    say(&demonstration::starting_text(
        cluster.plan(),
        arguments,
        paint,
    ));
    cluster.start_missing();
    cluster.wait_ready().await?;
    let running: Vec<_> = cluster.running().iter().map(|it| it.plan.clone()).collect();
    demonstration::show(&running, paint, &mut |line| say(line)).await?;
    if arguments.exit_after_demo {
        return match cluster.down().first() {
            Some(member) => Err(LocalError(format!("{} is down; see above", member.name))),
            None => Ok(()),
        };
    }
    say(&next_steps::next_text(
        cluster,
        &environment,
        console,
        paint,
    ));
    loop {
        cluster.advise();
        tokio::select! {
            result = cluster.report_next_end() => result?,
            _ = restarts.recv() => cluster.restart(),
        }
    }
}

/// Writes to the terminal; a reader that went away is not our error.
fn say(text: &str) {
    let mut stdout = io::stdout().lock();
    let _ = stdout
        .write_all(text.as_bytes())
        .and_then(|()| stdout.flush());
}
