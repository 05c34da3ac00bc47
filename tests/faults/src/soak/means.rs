//! What the cluster at hand can be put through, and why not the rest.

use std::path::PathBuf;

use quoin_tests::cluster::Options;

use super::{
    delays::Delays,
    fault::{Fault, Group},
};

/// The server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Server {
    /// That of this workspace.
    #[default]
    Quoin,
    /// The reference server.
    Etcd,
}

/// What there is to do faults with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Means {
    /// The server.
    pub server: Server,
    /// Its binary; `None` is that of this build.
    pub binary: Option<PathBuf>,
    /// Another build of it, to go over to and back.
    pub other_binary: Option<PathBuf>,
    /// Members at the start.
    pub members_count: usize,
    /// Members can be started with the library of `tests/interpose`.
    pub has_interpose: bool,
    /// The server has failpoints.
    pub has_failpoints: bool,
    /// Client and peer ports use mutual TLS.
    pub tls: bool,
    /// Members encrypt their data directories, which are searched for plain text in the end.
    pub encrypted: bool,
    /// Members write an archive, which must restore their state in the end.
    pub archive: bool,
    /// A standby follows the cluster, and must take over in the end.
    pub standby: bool,
    /// Constant delays, of which a round's seed draws one; none if it is empty.
    pub delays: Vec<Delays>,
    /// Further flags of every member.
    pub flags: Vec<String>,
    /// Environment variables of every member.
    pub variables: Vec<(String, String)>,
}

impl Default for Means {
    fn default() -> Self {
        Self {
            server: Server::Quoin,
            binary: None,
            other_binary: None,
            members_count: 3,
            has_interpose: cfg!(target_os = "linux"),
            has_failpoints: quoin_failpoint::is_built_in(),
            tls: false,
            encrypted: false,
            archive: false,
            standby: false,
            delays: Vec::new(),
            flags: Vec::new(),
            variables: Vec::new(),
        }
    }
}

impl Means {
    /// Why a kind of fault is left out; nothing if it is not.
    #[must_use]
    pub fn why_not(&self, fault: Fault) -> Option<&'static str> {
        let is_etcd = self.server == Server::Etcd;
        match fault.group() {
            Group::Disk | Group::Clock if is_etcd => {
                return Some("a static binary: there is no libc to stand in front of");
            }
            Group::Disk | Group::Clock if !self.has_interpose => {
                return Some("needs Linux and libquoin_interpose.so beside the server");
            }
            _ => {}
        }
        match fault {
            Fault::Failpoint if is_etcd => Some("etcd's releases have no failpoints"),
            Fault::Failpoint if !self.has_failpoints => {
                Some("release builds have no failpoints: build without --release")
            }
            Fault::RollingBuilds if self.other_binary.is_none() => {
                Some("needs a second build: --other-binary PATH")
            }
            Fault::Ring if self.members_count < 5 => Some("needs five members: --nodes 5"),
            Fault::Bridge | Fault::Halves if self.members_count < 3 => {
                Some("needs three members: --nodes 3")
            }
            Fault::Isolate
            | Fault::IsolateLeader
            | Fault::Deaf
            | Fault::Mute
            | Fault::OneWayDial
            | Fault::Flap
            | Fault::Loss
            | Fault::Delay
            | Fault::Throttle
            | Fault::CutFrames
            | Fault::FlipBytes
            | Fault::Discard
            | Fault::MoveLeader
            | Fault::SnapshotStorm
            | Fault::KillSending
            | Fault::Replace
            | Fault::RemoveLeader
                if self.members_count < 2 =>
            {
                Some("needs peers: --nodes 3")
            }
            Fault::FlipBytes | Fault::Discard if is_etcd => {
                Some("etcd leaves this to TCP: its peer messages carry no checksum")
            }
            Fault::RotLog | Fault::RotStore if is_etcd => {
                Some("etcd's store carries no checksums: what was flipped there is served")
            }
            Fault::RotLog | Fault::RotStore if self.members_count < 3 => {
                Some("needs copies that are whole: --nodes 3")
            }
            _ => None,
        }
    }

    /// Those of `faults` that are not left out.
    #[must_use]
    pub fn possible(&self, faults: &[Fault]) -> Vec<Fault> {
        let faults = faults.iter().copied();
        faults
            .filter(|fault| self.why_not(*fault).is_none())
            .collect()
    }

    /// How the cluster of a round is started. The seed decides how soon a member that
    /// is behind needs a snapshot.
    #[must_use]
    pub fn options(&self, seed: u64) -> Options {
        let (count, kept) = if seed.is_multiple_of(2) {
            (20, 10)
        } else {
            (100, 50)
        };
        let flags = [
            format!("--snapshot-count={count}"),
            format!("--snapshot-catchup-entries={kept}"),
        ];
        let options = Options {
            tls: self.tls,
            encrypted: self.encrypted,
            ..Options::new(self.members_count)
        };
        let options = match self.has_interpose && self.server == Server::Quoin {
            true => options.interposed(),
            false => options,
        };
        let options = options
            .wired()
            .binary(self.binary.clone())
            .flags(flags)
            .flags(&self.flags);
        let variables = self.variables.iter();
        variables.fold(options, |options, (name, value)| {
            options.variable(name, value.clone())
        })
    }
}
