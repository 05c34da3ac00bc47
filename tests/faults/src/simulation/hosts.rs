//! Which members clients can reach, and how a call gets to one and back.
//!
//! A call runs on the runtime of the member that is asked, as it does in a process:
//! a crash takes it along, and whoever waits for it learns nothing but that.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message;
use quoin_server::bootstrap::SimulatedMember as Running;
use quoin_server::service::Loopback;
use tokio::runtime::Handle;
use tonic::{Code, Status};

use super::random::Random;

/// The members that run. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct Hosts(Arc<Mutex<BTreeMap<u64, Host>>>);

/// One of them.
#[derive(Clone, Debug)]
pub(super) struct Host {
    pub(super) id: u64,
    pub(super) runtime: Handle,
    pub(super) member: Arc<Running>,
    /// Newest revision that it has told clients since it started.
    pub(super) told: Arc<AtomicI64>,
    /// It belongs to an etcd that clients have left at a cut.
    pub(super) is_retired: Arc<AtomicBool>,
}

/// How a call ended.
#[derive(Debug)]
pub(super) enum Ended<T> {
    Answered(T),
    /// It has had no effect, for this reason.
    Refused(Status),
    /// It may have had one, or may have one yet.
    Open,
}

impl<T> Ended<T> {
    fn of(result: Result<T, Status>) -> Self {
        match result {
            Ok(answer) => Self::Answered(answer),
            // These say nothing about the request: a client asks again, or asks another member.
            Err(status) if RETRYABLE.contains(&status.message()) => Self::Open,
            Err(status) => match status.code() {
                Code::FailedPrecondition
                | Code::InvalidArgument
                | Code::OutOfRange
                | Code::PermissionDenied
                | Code::Unauthenticated
                | Code::NotFound => Self::Refused(status),
                _ => Self::Open,
            },
        }
    }
}

impl Hosts {
    pub(super) fn arrive(&self, host: Host) {
        self.0.lock().insert(host.id, host);
    }

    pub(super) fn leave(&self, id: u64) {
        // Dropped outside of the lock.
        let host = self.0.lock().remove(&id);
        drop(host);
    }

    pub(super) fn replace(&self, hosts: impl Iterator<Item = Host>) {
        *self.0.lock() = hosts.map(|host| (host.id, host)).collect();
    }

    pub(super) fn set_retired(&self, is_retired: bool) {
        for host in self.0.lock().values() {
            host.is_retired.store(is_retired, Ordering::Relaxed);
        }
    }

    pub(super) fn all(&self) -> Vec<Host> {
        self.0.lock().values().cloned().collect()
    }

    /// Any of them.
    pub(super) fn pick(&self, random: &mut Random) -> Option<Host> {
        let hosts = self.0.lock();
        let ids: Vec<_> = hosts.keys().copied().collect();
        hosts.get(&random.pick(&ids)?).cloned()
    }
}

impl Host {
    /// A client with a certificate of the user `root`.
    pub(super) fn root(&self) -> Loopback {
        self.member.client(Some("root"))
    }

    /// Calls the method at `path` as `root`.
    pub(super) async fn call<Q, R>(self, path: &'static str, request: Q) -> Ended<R>
    where
        Q: Message + 'static,
        R: Message + Default + 'static,
    {
        let client = self.root();
        self.call_as(client, path, request).await
    }

    /// Calls through `client`, and waits for the answer as long as a real client would.
    pub(super) async fn call_as<Q, R>(
        self,
        client: Loopback,
        path: &'static str,
        request: Q,
    ) -> Ended<R>
    where
        Q: Message + 'static,
        R: Message + Default + 'static,
    {
        let answer = async move { client.unary(path, request).await };
        let answer = self.runtime.spawn(answer);
        drop(self);
        match tokio::time::timeout(LIMIT, answer).await {
            Ok(Ok(result)) => Ended::of(result),
            // Out of time, or the member is gone.
            Err(_) | Ok(Err(_)) => Ended::Open,
        }
    }
}

/// Whether a call was refused only because it went to a standby. The second text comes from a
/// member that replays its log, and has not reached the first standby's announcement.
pub(super) fn is_of_standby(status: &Status) -> bool {
    ["quoin: this standby", "quoin: make this change at"]
        .iter()
        .any(|start| status.message().starts_with(start))
}

/// Refusals that depend on the member and the moment. The last two come from a member that
/// identified the caller before it had applied a change of the auth state.
const RETRYABLE: [&str; 3] = [
    "etcdserver: rpc not supported for learner",
    "etcdserver: revision of auth store is old",
    "etcdserver: user name is empty",
];

/// How long a client waits for an answer: longer than an election.
const LIMIT: Duration = Duration::from_secs(3);
