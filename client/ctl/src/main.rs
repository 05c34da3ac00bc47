//! quoinctl: etcdctl's verbs, flags, output and exit statuses, for any cluster
//! that speaks the etcd v3 API.
//!
//! The command line is read by [`verbs`] and [`flags`], run by [`command`], printed by
//! [`output`]. Everything that fails becomes one [`failure::Failure`] and ends
//! here.

mod arguments;
mod badge;
mod command;
mod connect;
mod descendants;
mod diagnosis;
mod environment;
mod failure;
mod files;
mod flags;
mod link_findings;
mod log;
mod member_name;
mod metrics;
mod one_member;
mod output;
mod password;
mod past;
mod processes;
mod program;
mod progress;
mod question;
mod request;
mod stop;
mod stream_target;
mod targets;
mod unit;
mod usage;
mod verbs;

use std::process::ExitCode;

use clap::ArgMatches;

use crate::failure::{Failure, STATUS_ERROR};
use crate::flags::Flags;
use crate::progress::complain;

fn main() -> ExitCode {
    let mut arguments = std::env::args_os();
    if arguments
        .nth(1)
        .is_some_and(|it| it == descendants::STOP_ORPHANS)
    {
        return descendants::stop_orphans(arguments)
            .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    quoin_base::contained::hide_from_hook();
    quoin_archive::storage::print_retries(complain);
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if !failure.text.is_empty() {
                complain(&format!("Error: {}", failure.text));
            }
            if !failure.diagnosis.is_empty() {
                complain(&failure.diagnosis);
            }
            ExitCode::from(failure.status)
        }
    }
}

fn run() -> Result<(), Failure> {
    #[cfg(debug_assertions)]
    if let Ok(armed) = std::env::var(quoin_failpoint::VARIABLE) {
        let armed = quoin_failpoint::arm_all(&armed);
        armed.map_err(|error| Failure::new(STATUS_ERROR, error.to_string()))?;
    }
    let Some(matches) = verbs::read(std::env::args_os())? else {
        return Ok(());
    };
    environment::warn_of_ignored();
    if command::writes_files(&matches) {
        let caught = quoin_offline::discard_unfinished_on_signal(progress::erase);
        let failed = |error| Failure::new(STATUS_ERROR, format!("cannot catch signals: {error}"));
        caught.map_err(failed)?;
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| Failure::new(STATUS_ERROR, error.to_string()))?;
    let result = runtime.block_on(run_diagnosed(&matches));
    // Reading stdin blocks a thread that cannot be interrupted.
    runtime.shutdown_background();
    result
}

/// Runs the command. If it fails because endpoints do not answer, finds out why.
async fn run_diagnosed(mut matches: &ArgMatches) -> Result<(), Failure> {
    let Err(mut failure) = command::run(matches).await else {
        return Ok(());
    };
    while let Some((_, below)) = matches.subcommand() {
        matches = below;
    }
    if let Some(suspects) = failure.suspects.take()
        && let Some(probe) = connect::probe(Flags(matches), suspects)
    {
        failure.diagnosis = probe.explain().await;
    }
    Err(failure)
}
