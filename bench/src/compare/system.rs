//! The two systems and where their binaries are.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

use crate::{Error, Result, binaries, flags::CompareFlags};

/// Where the reference server's build puts it, under the user's cache folder.
const CACHED_ETCD: &str = "quoin-peer/bin/etcd";

/// Name of the reference server in reports.
const ETCD: &str = "etcd";

/// One of the systems compared.
#[derive(Clone, Debug)]
pub struct System {
    /// Its name in the report.
    pub name: &'static str,
    /// Its own version, such as 3.7.3.
    pub version: String,
    /// Its server binary.
    pub binary: PathBuf,
    /// True if this run has built it from the checkout.
    pub is_built_here: bool,
}

impl System {
    /// etcd or the baseline, and Quoin, in this order.
    ///
    /// # Errors
    /// A binary is not there or does not run.
    pub fn both(flags: &CompareFlags) -> Result<[Self; 2]> {
        let other = match &flags.baseline {
            Some(path) => Self::baseline(path.clone())?,
            None => Self::etcd(flags.etcd.clone())?,
        };
        Ok([other, Self::quoin(flags.quoin.clone())?])
    }

    /// etcd: this binary, or the one that is installed.
    ///
    /// # Errors
    /// The binary is not there or does not run.
    pub fn etcd(binary: Option<PathBuf>) -> Result<Self> {
        Self::new(ETCD, binary.map_or_else(find_etcd, Ok)?)
    }

    /// Another build of Quoin to compare with.
    ///
    /// # Errors
    /// The binary is not there or does not run.
    pub fn baseline(binary: PathBuf) -> Result<Self> {
        Self::new("baseline", binary)
    }

    /// False for Quoin and for a baseline, which take Quoin's own flags.
    #[must_use]
    pub fn is_etcd(&self) -> bool {
        self.name == ETCD
    }

    /// Quoin: this binary, or the one that is built here.
    ///
    /// # Errors
    /// The binary is not there or does not run.
    pub fn quoin(binary: Option<PathBuf>) -> Result<Self> {
        Ok(Self {
            is_built_here: binary.is_none() && !binaries::is_overridden(),
            ..Self::new("Quoin", binary.map_or_else(binaries::quoin, Ok)?)?
        })
    }

    /// Its name and version, for a legend.
    pub(crate) fn label(&self) -> String {
        format!("{} {}", self.name, self.version)
    }

    fn new(name: &'static str, binary: PathBuf) -> Result<Self> {
        let what = format!("{} --version", binary.display());
        let output = Command::new(&binary).arg("--version").output();
        let output = output.map_err(Error::io(what))?;
        let text = String::from_utf8_lossy(&output.stdout);
        Ok(Self {
            name,
            version: version(&text).to_owned(),
            binary,
            is_built_here: false,
        })
    }
}

/// Quoin's first line has the version of etcd's API, and its second line its own.
fn version(output: &str) -> &str {
    let after = |prefix: &str| output.lines().find_map(|line| line.strip_prefix(prefix));
    after("Git SHA: quoin ")
        .or_else(|| after("etcd Version: "))
        .unwrap_or("unknown")
}

/// The etcd in PATH, or else the cached build.
fn find_etcd() -> Result<PathBuf> {
    let folders = env::var_os("PATH").unwrap_or_default();
    let installed = env::split_paths(&folders).map(|folder| folder.join("etcd"));
    let home = || env::var_os("HOME").map(|home| Path::new(&home).join(".cache"));
    let cache = env::var_os("XDG_CACHE_HOME")
        .map(PathBuf::from)
        .or_else(home);
    let cached = cache.map(|cache| cache.join(CACHED_ETCD));
    let found = installed.chain(cached).find(|path| path.is_file());
    found.ok_or_else(|| Error::Flags("no etcd found; name one with --etcd PATH".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_system_has_its_own_version() {
        assert_eq!(version("etcd Version: 3.6.1\nGit SHA: abc\n"), "3.6.1");
        let output = quoin_server::config::version_text();
        assert_eq!(version(&output), env!("CARGO_PKG_VERSION"));
    }
}
