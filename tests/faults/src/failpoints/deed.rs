//! What is done at a failpoint, and the proof that it was.

use std::{fmt, str::FromStr};

use quoin_failpoint::Listed;
use quoin_tests::{cluster::Cluster, http};

use crate::{Error, Result};

/// What a failpoint is armed with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Deed {
    /// The process kills itself.
    Kill,
    /// The place returns an error.
    Error,
    /// The place takes its time: longer than a heartbeat, shorter than an election.
    Delay,
}

impl Deed {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Kill, Self::Error, Self::Delay];

    /// Those that a place can do.
    #[must_use]
    pub fn of(point: &Listed) -> Vec<Self> {
        let all = Self::ALL.into_iter();
        all.filter(|deed| *deed != Self::Error || point.can_fail)
            .collect()
    }

    /// As the process is told.
    #[must_use]
    pub fn actions(self) -> &'static str {
        match self {
            Self::Kill => "1*kill",
            Self::Error => "1*error(told to fail)",
            Self::Delay => "1*sleep(400)",
        }
    }

    /// Its name on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Error => "error",
            Self::Delay => "delay",
        }
    }
}

impl fmt::Display for Deed {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl FromStr for Deed {
    type Err = String;

    fn from_str(name: &str) -> std::result::Result<Self, String> {
        let found = Self::ALL.into_iter().find(|deed| deed.name() == name);
        found.ok_or_else(|| format!("{name:?} is none of kill, error, delay"))
    }
}

/// A place and what is done there.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    /// The place.
    pub point: &'static Listed,
    /// What is done.
    pub deed: Deed,
}

impl Case {
    /// As [`quoin_failpoint::VARIABLE`] wants it.
    #[must_use]
    pub fn variable(&self) -> String {
        format!("{}={}", self.point.name, self.deed.actions())
    }

    /// Whether a process that does it must end: killed, or stopped because nothing that
    /// failed in the log is tried again.
    #[must_use]
    pub fn ends_process(&self) -> bool {
        match self.deed {
            Deed::Kill => true,
            Deed::Error => self.point.name.starts_with("wal-"),
            Deed::Delay => false,
        }
    }

    /// The line that the process writes when it does it.
    #[must_use]
    pub fn proof(&self) -> String {
        format!("failpoint {}: ", self.point.name)
    }
}

impl fmt::Display for Case {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.point.name, self.deed)
    }
}

/// Arms a place of a running member.
///
/// # Errors
/// It does not answer, or refuses.
pub(crate) async fn arm(cluster: &Cluster, member: usize, name: &str, actions: &str) -> Result<()> {
    let path = format!("/debug/failpoints/{name}");
    match http::send_to(cluster.member(member)?, "PUT", &path, actions).await? {
        (204, _) => Ok(()),
        (404, _) => Err(Error::malformed(
            path,
            "the server has no failpoints: build it without --release, or with --profile faults",
        )),
        (status, text) => Err(Error::malformed(path, format!("{status}: {text}"))),
    }
}

/// Disarms a place of a member, if it runs and is armed.
pub(crate) async fn disarm(cluster: &Cluster, member: usize, name: &str) {
    let path = format!("/debug/failpoints/{name}");
    if let Ok(member) = cluster.member(member) {
        // One that does not run any more has nothing armed.
        let _ = http::send_to(member, "DELETE", &path, "").await;
    }
}
