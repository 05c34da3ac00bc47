//! What kind of cluster a harness starts: binary, members, flags, and what stands
//! between them and their network, their disks and their clocks.

use std::path::{Path, PathBuf};

/// What to start.
#[derive(Clone, Debug)]
pub struct Options {
    /// The server binary; `None` is Quoin, built first if necessary.
    pub binary: Option<PathBuf>,
    /// Number of members.
    pub members_count: usize,
    /// Further flags, the same for every member.
    pub flags: Vec<String>,
    /// Environment variables added for every member.
    pub environment: Vec<(String, String)>,
    /// Members reach each other through wires that can be cut.
    pub wired: bool,
    /// The domain below which members find each other, if not by a list.
    pub discovery: Option<String>,
    /// Members have disks and clocks that can be made to fail.
    pub interposed: bool,
    /// Where the folder of the cluster is made, if not in the system's.
    pub place: Option<PathBuf>,
    /// What members do to their files is recorded; see [`crate::cluster::Cluster::recorder`].
    pub recorded: bool,
    /// Client and peer ports use mutual TLS.
    pub tls: bool,
    /// Members encrypt their data directories with one shared key file.
    pub encrypted: bool,
}

impl Options {
    /// `members_count` members of Quoin.
    #[must_use]
    pub fn new(members_count: usize) -> Self {
        Self {
            binary: None,
            members_count,
            flags: Vec::new(),
            environment: Vec::new(),
            wired: false,
            discovery: None,
            interposed: false,
            place: None,
            recorded: false,
            tls: false,
            encrypted: false,
        }
    }

    /// Uses mutual TLS on client and peer ports. The cluster's channels present a certificate;
    /// other clients find the files in [`crate::cluster::Cluster::tls`].
    #[must_use]
    pub fn tls(mut self) -> Self {
        self.tls = true;
        self
    }

    /// Gives every member the same key file: see [`crate::cluster::Cluster::key_file`].
    #[must_use]
    pub fn encrypted(mut self) -> Self {
        self.encrypted = true;
        self
    }

    /// Lets disks and clocks fail: see [`crate::cluster::Cluster::control`].
    #[must_use]
    pub fn interposed(mut self) -> Self {
        self.interposed = true;
        self
    }

    /// Records what members do to their files, and lets them fail too.
    #[must_use]
    pub fn recorded(mut self) -> Self {
        self.recorded = true;
        self.interposed()
    }

    /// Makes the folder of the cluster below `place`.
    #[must_use]
    pub fn place(mut self, place: &Path) -> Self {
        self.place = Some(place.to_owned());
        self
    }

    /// Lets the members find each other by the SRV records of a domain.
    #[must_use]
    pub fn discovery(mut self, domain: &str) -> Self {
        self.discovery = Some(domain.to_owned());
        self
    }

    /// Puts wires between the members: see [`crate::cluster::Cluster::wires`].
    #[must_use]
    pub fn wired(mut self) -> Self {
        self.wired = true;
        self
    }

    /// Adds an environment variable.
    #[must_use]
    pub fn variable(mut self, name: &str, value: impl Into<String>) -> Self {
        self.environment.push((name.to_owned(), value.into()));
        self
    }

    /// Runs another server than Quoin.
    #[must_use]
    pub fn binary(mut self, binary: Option<PathBuf>) -> Self {
        self.binary = binary;
        self
    }

    /// Adds flags.
    #[must_use]
    pub fn flags<S: AsRef<str>>(mut self, flags: impl IntoIterator<Item = S>) -> Self {
        self.flags
            .extend(flags.into_iter().map(|flag| flag.as_ref().to_owned()));
        self
    }
}
