//! A cluster that needs no operator: it notices stalls, makes room, and repairs its members.

mod progress;
mod revert;
mod self_repair;
mod space;
mod start;

use quoin_tests::cluster::Cluster;

use crate::client_tls::{command, finish};

/// Runs quoinctl at the first running member; its output and errors, as an error if it fails.
fn ctl(cluster: &Cluster, line: &str) -> Result<String, String> {
    let url = cluster.url(cluster.running()[0]);
    let line = format!("--endpoints={url} --dial-timeout=60s --command-timeout=60s {line}");
    match finish(&mut command(&line), "") {
        (0, output, errors) => Ok(output + &errors),
        (_, output, errors) => Err(output + &errors),
    }
}
