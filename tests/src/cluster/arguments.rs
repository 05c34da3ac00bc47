//! The command line of a member.

use std::ffi::OsString;

use super::Cluster;

/// Gives the members different `--rpc-threads`, whatever the machine. By default, requests and Raft
/// share a thread on up to two processors, and never on more.
#[derive(Clone, Copy, Debug)]
pub(super) struct Threads {
    first: usize,
}

impl Threads {
    const COUNTS: [usize; 3] = [2, 0, 1];

    /// The name of the test decides, so that a failure can be repeated.
    pub(super) fn of_this_test() -> Self {
        let thread = std::thread::current();
        let name = thread.name().unwrap_or_default().bytes();
        Self {
            first: name.map(usize::from).sum(),
        }
    }

    fn flag(self, position: usize) -> String {
        let count = Self::COUNTS[(self.first + position) % Self::COUNTS.len()];
        format!("--rpc-threads={count}")
    }
}

impl Cluster {
    pub(super) fn arguments(&self, position: usize) -> Vec<OsString> {
        let Some(member) = self.members.get(position) else {
            return Vec::new();
        };
        let client = member.client_url();
        let peer = member.peer_url();
        let listen = format!("{}://{}:{}", member.scheme, member.host, member.peer_port);
        let first = self.members.iter().filter(|other| other.joins.is_none());
        let first = first.map(|other| format!("{}={}", other.name, other.peer_url()));
        let peers = match &member.joins {
            Some(peers) => peers.clone(),
            None => first.collect::<Vec<_>>().join(","),
        };
        let state = member.joins.as_ref().map_or("new", |_| "existing");
        let mut arguments: Vec<OsString> = vec![
            format!("--name={}", member.name).into(),
            format!("--data-dir={}", member.data.display()).into(),
            format!("--listen-client-urls={client}").into(),
            format!("--advertise-client-urls={client}").into(),
            format!("--listen-peer-urls={listen}").into(),
            format!("--initial-advertise-peer-urls={peer}").into(),
            match &self.discovery {
                Some(domain) if member.joins.is_none() => format!("--discovery-srv={domain}"),
                _ => format!("--initial-cluster={peers}"),
            }
            .into(),
            format!("--initial-cluster-state={state}").into(),
        ];
        let threads = self.threads.filter(|_| member.binary.is_none());
        // Before the test's own flags, because the last value of a flag counts.
        arguments.extend(threads.map(|it| it.flag(position).into()));
        let own = member.flags.iter();
        arguments.extend(self.flags.iter().chain(own).map(OsString::from));
        arguments
    }
}
