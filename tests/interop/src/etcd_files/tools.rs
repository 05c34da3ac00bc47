//! The command-line tools of both, run to their end.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use quoin_tests::binaries;

use super::fill::ROOT_PASSWORD;
use crate::{Error, Result};

/// Where the tools are.
#[derive(Clone, Debug)]
pub(crate) struct Tools {
    etcdctl: PathBuf,
    etcdutl: PathBuf,
    quoinctl: PathBuf,
    /// Given to each run of etcdctl.
    pub(crate) ctl_flags: Vec<String>,
}

impl Tools {
    pub(super) fn new(etcdctl: &Path, etcdutl: &Path) -> Result<Self> {
        Ok(Self {
            etcdctl: etcdctl.to_owned(),
            etcdutl: etcdutl.to_owned(),
            quoinctl: binaries::quoinctl()?,
            ctl_flags: Vec::new(),
        })
    }

    /// What etcdctl prints. It signs in as root, which servers without
    /// authentication ignore.
    pub(crate) fn ctl(&self, endpoints: &[String], line: &[&str]) -> Result<String> {
        let endpoints = format!("--endpoints={}", endpoints.join(","));
        let mut arguments = vec![
            endpoints.as_str(),
            "--dial-timeout=30s",
            "--command-timeout=30s",
        ];
        arguments.extend(self.ctl_flags.iter().map(String::as_str));
        arguments.extend(line);
        let open = run(&self.etcdctl, &arguments);
        if open.is_ok() {
            return open;
        }
        let user = format!("--user=root:{ROOT_PASSWORD}");
        arguments.insert(0, &user);
        run(&self.etcdctl, &arguments)
    }

    pub(crate) fn utl(&self, line: &[&str]) -> Result<String> {
        run(&self.etcdutl, line)
    }

    pub(super) fn quoinctl(&self, line: &[&str]) -> Result<String> {
        run(&self.quoinctl, line)
    }

    /// [`Self::users_and_roles`] and the auth revision, which 3.4 does not tell.
    pub(super) fn auth(&self, endpoints: &[String]) -> Result<String> {
        Ok(self.users_and_roles(endpoints)? + &self.ctl(endpoints, &["auth", "status"])?)
    }

    /// Users with their roles, and roles with their permissions, as text.
    pub(crate) fn users_and_roles(&self, endpoints: &[String]) -> Result<String> {
        let mut text = String::new();
        for (list, get) in [("user", "user"), ("role", "role")] {
            let names = self.ctl(endpoints, &[list, "list"])?;
            // Releases differ in whether they list permissions for the role root.
            for name in names
                .lines()
                .filter(|name| (list, *name) != ("role", "root"))
            {
                text.push_str(&self.ctl(endpoints, &[get, "get", name])?);
            }
        }
        Ok(text)
    }
}

fn run(tool: &Path, arguments: &[&str]) -> Result<String> {
    let output = Command::new(tool).args(arguments).output();
    let output = output.map_err(Error::io(tool.display().to_string()))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() {
        return Ok(text(&output.stdout));
    }
    let problem = format!(
        "{}: {}{}",
        arguments.join(" "),
        output.status,
        text(&output.stderr)
    );
    Err(Error::malformed(tool, problem))
}

/// Compares two texts.
pub(super) fn same(what: &str, expected: &str, found: &str) -> Result<()> {
    if expected == found {
        return Ok(());
    }
    let problem = format!("differs\n--- expected\n{expected}\n--- found\n{found}");
    Err(Error::malformed(what, problem))
}
