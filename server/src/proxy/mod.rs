//! The subcommands that stand between clients and a cluster.
//!
//! `quoin gateway start` is etcd's TCP gateway: it forwards connections to the members without
//! reading them. It has nothing to do with the JSON gateway. `quoin grpc-proxy` only explains
//! how to run etcd's own proxy.

mod arguments;
mod balancer;
mod forward;
mod targets;

use std::io::{self, Write as _};
use std::process::ExitCode;

use clap::error::{ContextKind, ErrorKind};
use clap::{CommandFactory as _, Parser as _};
use quoin_base::signals::Signals;
use quoin_base::telemetry::logs;
use tokio::net::TcpListener;

use self::arguments::Arguments;
use self::balancer::Balancer;
use crate::process::{self, TerminationSignal};

/// The gateway's word on the command line.
pub const GATEWAY_COMMAND: &str = "gateway";
/// The word of etcd's gRPC proxy.
pub const GRPC_PROXY_COMMAND: &str = "grpc-proxy";

/// Runs `quoin gateway` with the arguments after its word.
pub fn gateway(words: &[String], notify_socket: &str) -> ExitCode {
    let line = std::iter::once(GATEWAY_COMMAND).chain(words.iter().map(String::as_str));
    let command = Arguments::try_parse_from(line);
    let arguments = match command {
        Ok(arguments) => arguments,
        Err(error) => return refuse(&error),
    };
    if arguments.command.is_none() {
        // A reader that went away is not an error.
        let _ = Arguments::command().print_long_help();
        return ExitCode::SUCCESS;
    }
    // Nothing was installed before, so this cannot fail.
    let _ = logs::init_default();
    let command_line: Vec<String> = std::env::args().collect();
    tracing::info!(args = ?logs::json(&command_line), "Running: ");
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| format!("cannot start a runtime: {error}"));
    match runtime.and_then(|runtime| runtime.block_on(serve(&arguments, notify_socket))) {
        Ok(signal) => signal.end_process(),
        Err(text) => fail(&text),
    }
}

async fn serve(arguments: &Arguments, notify_socket: &str) -> Result<TerminationSignal, String> {
    process::raise_limit().map_err(|error| error.to_string())?;
    let targets = targets::find(arguments).await?;
    let address = &arguments.listen_addr;
    let listen = targets::listen_addresses(address).await?;
    targets::refuse_loop(&targets, &listen, address).await?;
    let listener = TcpListener::bind(listen.as_slice()).await;
    let listener = listener.map_err(|error| format!("listen tcp {address}: {error}"))?;
    let mut signals = Signals::listen().map_err(|error| error.to_string())?;
    let endpoints: Vec<&str> = targets
        .iter()
        .map(|target| target.address.as_str())
        .collect();
    tracing::info!(endpoints = ?logs::json(&endpoints), "ready to proxy client requests");
    process::notify_ready(notify_socket);
    let balancer = Balancer::new(targets, arguments.retry_delay);
    tokio::select! {
        signal = signals.next() => Ok(signal),
        never = forward::serve(listener, balancer) => match never {},
    }
}

/// Prints help, or an error with etcd's exit status.
fn refuse(error: &clap::Error) -> ExitCode {
    match (error.kind(), error.get(ContextKind::InvalidArg)) {
        (ErrorKind::UnknownArgument, Some(flag)) => fail(&format!(
            "Error: unknown flag: {flag}\n`quoin gateway --help` lists the flags."
        )),
        _ => {
            let _ = error.print();
            ExitCode::from(u8::from(error.use_stderr()))
        }
    }
}

/// Runs `quoin grpc-proxy`. `start` fails, so that a service manager notices that no proxy runs.
pub fn grpc_proxy(words: &[String]) -> ExitCode {
    if words
        .iter()
        .all(|word| ["-h", "--help", "help"].contains(&word.as_str()))
    {
        let _ = writeln!(io::stdout(), "{GRPC_PROXY_TEXT}");
        return ExitCode::SUCCESS;
    }
    fail(GRPC_PROXY_TEXT)
}

fn fail(text: &str) -> ExitCode {
    logs::flush();
    // A reader that went away is not an error.
    let _ = writeln!(io::stderr(), "{text}");
    ExitCode::FAILURE
}

const GRPC_PROXY_TEXT: &str = "\
quoin has no gRPC proxy of its own. etcd's grpc-proxy works in front of Quoin.
Start it with the etcd binary, and give it the client addresses of the members:

  etcd grpc-proxy start --endpoints=HOST1:2379,HOST2:2379 --listen-addr=127.0.0.1:23790

To forward connections without coalescing watches or caching, use `quoin gateway start`.";
