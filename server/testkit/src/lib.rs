//! A Quoin cluster inside a test.
//!
//! [`Cluster`] starts real members in the calling process, on free loopback ports and in a
//! temporary directory, and stops, crashes, pauses and cuts off any of them. A [`Link`] disturbs
//! the traffic of a client. Each member has a thread and a runtime of its own.
//! The caller needs a tokio runtime whose clock is not paused.
//!
//! ```no_run
#![doc = include_str!("../examples/failover.rs")]
//! ```

mod link;
mod member;
mod partition;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, Instant};

use quoin_client::{Client, Config};
use tempfile::TempDir;
use tokio::sync::Barrier;

/// The client crate, in the version that [`Cluster::client`] uses.
pub use quoin_client as client;

pub use crate::link::Link;
use crate::member::{Member, State};

/// How long a method waits for the members.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// How long a failed restart is repeated. A child process that another test is spawning holds
/// copies of the member's old sockets and file locks until it execs.
const RESTART_RETRY: Duration = Duration::from_secs(2);
const MEMBERS_COUNT_MAX: usize = 9;

/// Why a cluster could not do what was asked.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

/// Members in this process, numbered from 0. Dropping it stops them and deletes their data.
///
/// Every method that takes a member's number panics if there is no such member.
#[derive(Debug)]
pub struct Cluster {
    // Declared first, so that the members stop before their directory is deleted.
    members: Vec<Member>,
    _directory: TempDir,
}

impl Cluster {
    /// Starts `count` members, usually 1 or 3, and returns when all of them serve.
    ///
    /// They have the server's defaults, but small log segments, and do not sync to disk.
    ///
    /// # Errors
    /// `count` is not between 1 and 9, or a member could not start.
    pub async fn start(count: usize) -> Result<Self, Error> {
        Self::start_with(count, &[]).await
    }

    /// As [`Cluster::start`], with more of the server's flags, such as `--max-txn-ops=8`.
    ///
    /// Names, URLs, directories and threads are the cluster's to set. Flags of the process, such
    /// as those of the log, have no effect: members log through the test's `tracing` subscriber.
    ///
    /// # Errors
    /// As [`Cluster::start`], or the server refuses a flag.
    pub async fn start_with(count: usize, flags: &[&str]) -> Result<Self, Error> {
        if !(1..=MEMBERS_COUNT_MAX).contains(&count) {
            let text = format!("a cluster has 1 to {MEMBERS_COUNT_MAX} members, not {count}");
            return Err(Error(text));
        }
        // Tests run in parallel, and each member opens dozens of files and sockets.
        quoin_server::process::raise_limit().map_err(|error| Error(error.to_string()))?;
        let directory = TempDir::with_prefix("quoin-testkit-")
            .map_err(|error| Error(format!("cannot create a temporary directory: {error}")))?;
        let mut cluster = Self {
            members: Member::configure(count, directory.path(), flags)?,
            _directory: directory,
        };
        let barrier = Arc::new(Barrier::new(count));
        for member in &mut cluster.members {
            member.start(Arc::clone(&barrier))?;
        }
        cluster.ready().await?;
        Ok(cluster)
    }

    /// The members' client URLs, by number. They stay the same across restarts.
    pub fn endpoints(&self) -> Vec<String> {
        self.members.iter().map(Member::endpoint).collect()
    }

    /// A new client of all members.
    pub fn client(&self) -> Client {
        client_of(self.endpoints())
    }

    /// A new client of one member.
    pub fn client_of(&self, member: usize) -> Client {
        client_of(vec![self.members[member].endpoint()])
    }

    /// Waits until the members that run and are not cut off are a majority and all follow one of
    /// them, and returns its number.
    ///
    /// # Errors
    /// These members are no majority, one has failed, or a minute has passed.
    pub async fn leader(&self) -> Result<usize, Error> {
        self.wait("a leader", |states| {
            let mut views = states.iter().map(|(number, state)| match state {
                State::Running { leadership, .. } => Some((*number, *leadership.borrow())),
                _ => None,
            });
            let (number, own) = views.clone().flatten().find(|(_, view)| view.is_leader)?;
            views
                .all(|view| {
                    view.is_some_and(|(_, it)| (it.leader, it.term) == (own.leader, own.term))
                })
                .then_some(number)
        })
        .await
    }

    /// Waits until every member that runs and is not cut off serves clients.
    ///
    /// # Errors
    /// As [`Cluster::leader`].
    pub async fn ready(&self) -> Result<(), Error> {
        self.wait("the members to serve", |states| {
            let serves = |(_, state): &_| matches!(state, &State::Running { serves: true, .. });
            states.iter().all(serves).then_some(())
        })
        .await?;
        // They may still follow a leader that is paused or cut off.
        self.leader().await.map(drop)
    }

    /// Stops a member without draining it or handing leadership over: calls in flight fail, and
    /// its ports refuse connections. Its data stays. Does nothing to a member that is stopped.
    pub async fn stop(&mut self, member: usize) {
        self.members[member].stop().await;
    }

    /// As [`Cluster::stop`], but without any shutdown, so a restart has to replay the log.
    pub async fn crash(&mut self, member: usize) {
        self.members[member].crash().await;
    }

    /// Freezes a running member, as SIGSTOP would: its connections stay open, and it answers
    /// neither clients nor peers. For the methods that wait, it counts as cut off.
    pub async fn pause(&mut self, member: usize) {
        self.members[member].pause().await;
    }

    /// Ends a member's pause. So do a stop, a crash and a restart.
    pub fn resume(&mut self, member: usize) {
        self.members[member].resume();
    }

    /// A new network path from a client to all members.
    ///
    /// # Errors
    /// No loopback port is free.
    pub async fn link(&self) -> Result<Link, Error> {
        let opened = Link::open(self.endpoints()).await;
        opened.map_err(|error| Error(format!("cannot listen on loopback: {error}")))
    }

    /// Starts a member again with its data and ports, stopping it first if it runs.
    ///
    /// It serves once it is part of a majority; [`Cluster::ready`] waits for that.
    ///
    /// # Errors
    /// The member could not start.
    pub async fn restart(&mut self, member: usize) -> Result<(), Error> {
        let member = &mut self.members[member];
        let began = Instant::now();
        loop {
            member.stop().await;
            member.start(Arc::new(Barrier::new(1)))?;
            let has_started = || Ok((!matches!(member.state()?, State::Starting)).then_some(()));
            let started = poll("the member to start", has_started).await;
            if started.is_ok() || began.elapsed() > RESTART_RETRY {
                return started;
            }
        }
    }

    /// Partitions a member from its peers: no byte passes either way, and no connection is
    /// closed. Clients still reach it. The partition outlasts a restart.
    pub fn cut_off(&self, member: usize) {
        self.members[member].partition.set(true);
    }

    /// Ends a member's partition.
    pub fn reconnect(&self, member: usize) {
        self.members[member].partition.set(false);
    }

    /// Polls `check` with the numbers and states of the members that run and are not cut off.
    async fn wait<T>(
        &self,
        what: &str,
        check: impl Fn(&[(usize, State)]) -> Option<T>,
    ) -> Result<T, Error> {
        poll(what, || {
            let (mut states, mut count) = (Vec::new(), self.members.len());
            for (number, member) in self.members.iter().enumerate() {
                match member.state()? {
                    State::Removed => count -= 1,
                    State::Stopped => {}
                    _ if member.partition.is_set() || member.is_paused() => {}
                    state => states.push((number, state)),
                }
            }
            if 2 * states.len() <= count {
                return Err(Error(format!(
                    "cannot wait for {what}: only {} of {count} members run and are connected; \
                     restart or reconnect one",
                    states.len()
                )));
            }
            Ok(check(&states))
        })
        .await
    }
}

async fn poll<T>(what: &str, check: impl Fn() -> Result<Option<T>, Error>) -> Result<T, Error> {
    let began = Instant::now();
    while began.elapsed() < TIMEOUT {
        if let Some(value) = check()? {
            return Ok(value);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(Error(format!("waited {TIMEOUT:?} for {what}")))
}

fn client_of(endpoints: Vec<String>) -> Client {
    Client::new(Config::new(endpoints)).expect("loopback URLs are valid endpoints")
}
