//! The command line of `quoin gateway`. Names and defaults are etcd's.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, Subcommand};
use quoin_base::config::parse_duration;

/// Forward TCP connections from one address to the members of a cluster.
///
/// The gateway does not look into the bytes: TLS passes through it unchanged.
#[derive(Debug, Parser)]
#[command(name = "quoin gateway", args_override_self = true)]
pub(super) struct Arguments {
    #[command(subcommand)]
    pub(super) command: Option<Command>,

    /// Address that clients connect to.
    #[arg(long, global = true, default_value = "127.0.0.1:23790")]
    pub(super) listen_addr: String,

    /// Client addresses of the members, separated by commas; schemes are ignored.
    #[arg(
        long,
        global = true,
        value_delimiter = ',',
        default_value = "127.0.0.1:2379"
    )]
    pub(super) endpoints: Vec<String>,

    /// DNS domain whose SRV records list the members, instead of --endpoints.
    #[arg(long, global = true)]
    pub(super) discovery_srv: Option<String>,

    /// Suffix of the SRV services: _etcd-client-NAME._tcp.
    #[arg(long, global = true, default_value = "")]
    pub(super) discovery_srv_name: String,

    /// Use all SRV records, also those without TLS, and verify none.
    #[arg(long, global = true, num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "false", default_missing_value = "true", action = clap::ArgAction::Set)]
    pub(super) insecure_discovery: bool,

    /// CA bundle that verifies the members found by --discovery-srv.
    #[arg(long, global = true)]
    pub(super) trusted_ca_file: Option<PathBuf>,

    /// How long an endpoint that refused a connection is avoided.
    #[arg(long, global = true, default_value = "1m", value_parser = duration)]
    pub(super) retry_delay: Duration,
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Start the gateway.
    Start,
}

fn duration(text: &str) -> Result<Duration, String> {
    match parse_duration(text) {
        Some((false, duration)) => Ok(duration),
        _ => Err("expected a duration such as 30s or 1m".to_owned()),
    }
}
