//! The operator's steps in a move: configure the members, run `quoinctl`, and keep the logs.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use quoin_tests::{
    cluster::{Cluster, Options},
    wait,
};
use tempfile::TempDir;

use crate::{
    Error, Result,
    programs::{STEP_DEADLINE, Tell, output},
};

/// An election fails calls, so a loaded machine must not cause one.
pub(super) const SLOW_ELECTIONS: [&str; 2] =
    ["--heartbeat-interval=500", "--election-timeout=5000"];

/// `quoinctl` with the endpoints and credentials of one cluster.
#[derive(Clone)]
pub(crate) struct Operator {
    pub(crate) quoinctl: PathBuf,
    pub(crate) flags: Vec<String>,
}

impl Operator {
    pub(crate) fn run(&self, line: &str) -> Result<String> {
        output(
            Command::new(&self.quoinctl)
                .args(&self.flags)
                .args(line.split(' ')),
        )
    }

    /// Runs a command that must succeed, and prints it with its output.
    pub(crate) fn show(&self, line: &str, tell: Tell<'_>) -> Result<()> {
        tell(&format!("$ quoinctl {line}"));
        self.run(line)?
            .lines()
            .for_each(|line| tell(&format!("  {line}")));
        Ok(())
    }

    /// Waits until the members listen and have seeded themselves.
    pub(super) async fn wait_following(&self) -> Result<()> {
        let follows = async || self.run("move status --wait").map(drop);
        wait::until("Quoin to follow", STEP_DEADLINE, follows).await
    }

    /// Fails unless a rehearsal fails and names clients of etcd.
    pub(super) fn expect_clients(&self) -> Result<()> {
        match self.run("move rehearse") {
            Err(error) if error.to_string().contains("still has clients") => Ok(()),
            other => Err(Error::malformed(
                "the rehearsal missed etcd's clients",
                format!("{other:?}"),
            )),
        }
    }
}

/// Runs `case` in a temporary folder, which stays if the case fails.
pub(crate) async fn in_folder<T>(case: impl AsyncFnOnce(&Path) -> Result<T>) -> Result<T> {
    let folder = TempDir::new().map_err(Error::io("temporary folder"))?;
    let result = case(folder.path()).await;
    result.map_err(|error| {
        Error::malformed(
            format!("logs are in {}", folder.keep().display()),
            error.to_string(),
        )
    })
}

/// Prepares a cluster whose files last as long as `folder`.
pub(super) fn prepare(options: Options, folder: &Path) -> Result<Cluster> {
    let mut cluster = Cluster::prepare(options.flags(SLOW_ELECTIONS).place(folder))?;
    cluster.keep();
    Ok(cluster)
}
