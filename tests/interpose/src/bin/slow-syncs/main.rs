//! Runs a program whose every `fsync` and `fdatasync` is delayed.
//!
//! Unlike the preloaded library, this also works for static programs such as etcd. The process
//! becomes `$SLOW_SYNCS_PROGRAM`, with the same arguments and process id, so a harness can start
//! it in place of a server. `$SLOW_SYNCS_MICROS` is the delay. Without a program, it syncs its
//! working directory repeatedly and prints the median time in microseconds.

#[cfg(target_os = "linux")]
mod seccomp;

use std::{
    env,
    fs::File,
    io,
    os::unix::process::CommandExt,
    process::{Command, ExitCode},
    time::{Duration, Instant},
};

#[cfg(target_os = "linux")]
use seccomp::delay_syncs;

/// Syncs that are timed when there is no program.
const PROBES_COUNT: usize = 15;

fn main() -> ExitCode {
    let result = run().inspect_err(|error| eprintln!("slow-syncs: {error}"));
    result.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn run() -> io::Result<()> {
    let micros = env::var("SLOW_SYNCS_MICROS").unwrap_or_default().parse();
    let micros = micros.map_err(|_| io::Error::other("SLOW_SYNCS_MICROS must be a number"))?;
    delay_syncs(Duration::from_micros(micros)).map_err(|error| {
        io::Error::other(format!(
            "delaying syncs needs the seccomp user notification of Linux 5.19 or later: {error}"
        ))
    })?;
    if let Some(program) = env::var_os("SLOW_SYNCS_PROGRAM") {
        let error = Command::new(&program).args(env::args_os().skip(1)).exec();
        return Err(io::Error::other(format!("{}: {error}", program.display())));
    }
    let folder = File::open(".")?;
    let mut times = [Duration::ZERO; PROBES_COUNT];
    for time in &mut times {
        let started = Instant::now();
        folder.sync_data()?;
        *time = started.elapsed();
    }
    times.sort();
    println!("{}", times[PROBES_COUNT / 2].as_micros());
    Ok(())
}

#[cfg(not(target_os = "linux"))]
fn delay_syncs(_delay: Duration) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
