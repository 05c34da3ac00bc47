//! The arguments of `quoin local`.

use std::path::{Path, PathBuf};

use clap::Parser;

/// Start a cluster of several members on this machine and show it working.
///
/// Members are separate processes; their data and logs stay below the
/// directory. Ctrl-C stops all of them; starting again continues with the data,
/// the members and the ports. SIGUSR1 starts the members that are down.
#[derive(Clone, Debug, Parser)]
#[command(name = "quoin local", version)]
pub(crate) struct Arguments {
    /// How many members [default: 3]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=9))]
    pub(crate) members: Option<u16>,

    /// Where data and logs go [default: quoin-local, or quoin-local-tls with --tls]
    #[arg(long)]
    pub(crate) directory: Option<PathBuf>,

    /// First port: member n takes base + 10 (n - 1) for clients, the next for
    /// peers [default: the first of 2379, 2479, ... with free ports]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=65000))]
    pub(crate) base_port: Option<u16>,

    /// Create a CA and certificates, and require them on client and peer ports.
    #[arg(long)]
    pub(crate) tls: bool,

    /// Stop everything after the demonstration instead of staying.
    #[arg(long)]
    pub(crate) exit_after_demo: bool,
}

impl Arguments {
    /// A cluster keeps its scheme, so each scheme has a default directory of its own.
    pub(crate) fn directory(&self) -> &Path {
        let default = match self.tls {
            true => "quoin-local-tls",
            false => "quoin-local",
        };
        self.directory.as_deref().unwrap_or(Path::new(default))
    }
}
