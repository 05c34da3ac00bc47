//! Node: one member of the cluster, as the server sees it.
//!
//! A handle to the raft thread. Calls cross to it over bounded channels and
//! come back over one-shot ones; status is read from what the thread
//! publishes. Dropping the last handle stops the member without waiting.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use openraft::Instant;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use crate::conditions::Links;
use crate::config::{Config, Placement};
use crate::core::DataMetrics;
use crate::error::{
    Error, ForwardError, MembershipError, ProposeError, ReadIndexError, ReplaceError, StopReason,
    TransferError,
};
use crate::leader_handler::LeaderHandler;
use crate::leader_view::ReadRequest;
use crate::log_store::LogStore;
use crate::member::{Member, MembershipChange};
use crate::metrics::Metrics;
use crate::protocol::conversions::members_of;
use crate::protocol::entry_pool::EntryPool;
use crate::requests::forward::{Command, Proposal};
use crate::run::{Handles, Queues, Start, run};
use crate::shared::{Leadership, Shared};
use crate::stages::Trace;
use crate::state_machine::{LogId, StateMachine};
use crate::transport::Transport;

/// A cheap view of the member. Indexes start at 1; 0 means none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// This member.
    pub member_id: u64,
    /// The leader.
    pub leader: Option<u64>,
    /// Current term.
    pub term: u64,
    /// Last entry in the local log.
    pub last_log_index: u64,
    /// Last entry known to be committed.
    pub committed_index: u64,
    /// Last entry applied.
    pub applied_index: u64,
    /// True while this member is to stay without a vote. One that was added as a
    /// voter and is still catching up is no learner, though it has no vote yet.
    pub is_learner: bool,
    /// False once the member has stopped.
    pub running: bool,
}

/// One running member. Clones share it.
#[derive(Clone)]
pub struct Node {
    inner: Arc<Inner>,
}

impl Node {
    /// Starts the member where [`Placement`] says and accepts peers on `transport`.
    ///
    /// # Errors
    /// The configuration, the log or the sockets cannot be used.
    pub async fn start_on(
        config: Config,
        log_store: LogStore,
        state_machine: impl StateMachine,
        transport: Arc<dyn Transport>,
        handler: Arc<dyn LeaderHandler>,
    ) -> Result<Self, Error> {
        let metrics = Arc::clone(log_store.metrics());
        let removed = state_machine.removed_members();
        let refused = config.refused_members.iter().copied().collect();
        let shared = Shared::new(config.member_id, metrics, removed, config.stands, refused);
        let shared = Arc::new(shared);
        let (proposals, proposals_queue) = mpsc::channel(PROPOSALS_QUEUE_MAX);
        let (reads, reads_queue) = mpsc::channel(READS_QUEUE_MAX);
        let (commands, commands_queue) = mpsc::channel(COMMANDS_QUEUE_MAX);
        let (shutdown, shutdown_requested) = watch::channel(false);
        let (ready, started) = oneshot::channel();
        let (store, priority) = (log_store.clone(), config.leader_priority);
        let origin = config.origin.fingerprint;
        let start = Start {
            config,
            log_store,
            state_machine,
            transport,
            handler,
            shared: Arc::clone(&shared),
            queues: Queues {
                proposals: proposals_queue,
                reads: reads_queue,
                own_reads: reads.clone(),
                commands: commands_queue,
            },
            shutdown: shutdown_requested,
            ready,
        };
        let runtime = spawn(start, store.clone())?;
        let stopped = || Error::Raft("the consensus thread ended at start".into());
        let Handles { data } = started.await.map_err(|_| stopped())??;
        let pending = Arc::new(Semaphore::new(PROPOSALS_PENDING_MAX));
        let inner = Inner {
            shared,
            proposals,
            reads,
            commands,
            pending,
            shutdown,
            data: Mutex::new(data),
            runtime,
            store,
            priority,
            origin,
        };
        Ok(Self {
            inner: Arc::new(inner),
        })
    }

    /// Appends one entry and waits until it is committed and applied by the
    /// leader. A follower forwards it. Waits while there is no leader: bound
    /// it by a timeout; dropping the future leaves the outcome open.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn propose(&self, payload: Bytes) -> Result<(), ProposeError> {
        let inner = &self.inner;
        inner.shared.metrics.proposals.add(1);
        let trace = Trace::start();
        let permit = Arc::clone(&inner.pending).acquire_owned().await;
        let permit = permit.map_err(|_| ProposeError::Stopped)?;
        let _pending = Pending::new(&inner.shared.metrics);
        let (reply, result) = oneshot::channel();
        let proposal = Proposal {
            payload,
            trace,
            reply,
            permit,
        };
        inner
            .proposals
            .send(proposal)
            .await
            .map_err(|_| ProposeError::Stopped)?;
        let lost = || ProposeError::Unknown("the member stopped".into());
        let result = answer(&inner.proposals, result).await;
        result.unwrap_or_else(|| Err(lost()))
    }

    /// The position for `readers_count` linearizable reads that wait together. They may be served
    /// once this member has applied its index, or an entry of a later term: the entry at the
    /// position need not be committed yet, and may never be. Waits while there is no leader.
    ///
    /// # Errors
    /// See [`ReadIndexError`].
    pub async fn read_index(&self, readers_count: u32) -> Result<LogId, ReadIndexError> {
        let (reply, index) = oneshot::channel();
        let request = ReadRequest {
            reply,
            readers_count,
        };
        let index = ask(&self.inner.reads, request, index).await;
        index.ok_or(ReadIndexError::Stopped)
    }

    /// Runs the [`LeaderHandler`] of the leader, here or remotely. Waits while
    /// there is no leader.
    ///
    /// # Errors
    /// See [`ForwardError`].
    pub async fn request_leader(&self, payload: Bytes) -> Result<Bytes, ForwardError> {
        self.request(None, payload).await
    }

    /// Runs the [`LeaderHandler`] of another member, once; see
    /// [`LeaderHandler::is_for_any_member`].
    ///
    /// # Errors
    /// See [`ForwardError`].
    pub async fn request_member(&self, member: u64, payload: Bytes) -> Result<Bytes, ForwardError> {
        self.request(Some(member), payload).await
    }

    async fn request(&self, member: Option<u64>, payload: Bytes) -> Result<Bytes, ForwardError> {
        let (reply, result) = oneshot::channel();
        let command = Command::Request {
            member,
            payload,
            reply,
        };
        let result = ask(&self.inner.commands, command, result).await;
        result.unwrap_or(Err(ForwardError::Stopped))
    }

    /// Changes the membership; only on the leader. Goes on when the caller
    /// stops waiting.
    ///
    /// # Errors
    /// See [`MembershipError`].
    pub async fn change_membership(&self, change: MembershipChange) -> Result<(), MembershipError> {
        let (reply, result) = oneshot::channel();
        let command = Command::Membership { change, reply };
        let result = ask(&self.inner.commands, command, result).await;
        result.unwrap_or(Err(MembershipError::Stopped))
    }

    /// Moves leadership to `target`, or to the best voter.
    ///
    /// # Errors
    /// See [`TransferError`].
    pub async fn transfer_leadership(
        &self,
        target: Option<u64>,
        timeout: Duration,
    ) -> Result<(), TransferError> {
        let (reply, result) = oneshot::channel();
        let command = Command::Transfer {
            target,
            timeout,
            reply,
        };
        let result = ask(&self.inner.commands, command, result).await;
        result.unwrap_or(Err(TransferError::Stopped))
    }

    /// Whether this member stands for election from now on. One that does not
    /// still votes, gives its state to nobody, and leads on if it does: hand over as
    /// well. After ten election timeouts without a leader it stands all the same, for
    /// its log may be the only complete one that is left.
    pub fn set_standing(&self, stands: bool) {
        self.inner.shared.set_standing(stands);
    }

    /// Whether this member, when it leads, hands over to no voter of a higher priority.
    pub fn keep_leadership(&self, keeps: bool) {
        (self.inner.shared.keeps_leadership).store(keeps, Ordering::Relaxed);
    }

    /// Replaces the state of this member by the leader's and keeps its log and its
    /// vote. Apply stands still meanwhile. Answers the index up to which the new
    /// state goes. Goes on when the caller stops waiting.
    ///
    /// # Errors
    /// See [`ReplaceError`].
    pub async fn replace_state(&self) -> Result<u64, ReplaceError> {
        let (reply, result) = oneshot::channel();
        let command = Command::Replace { reply };
        let result = ask(&self.inner.commands, command, result).await;
        result.unwrap_or(Err(ReplaceError::Stopped))
    }

    /// Makes a round trip to the raft thread. False if this member has stopped, or leads a quorum
    /// that cannot send it requests.
    pub async fn takes_requests(&self) -> bool {
        let (reply, answer) = oneshot::channel();
        ask(&self.inner.commands, Command::Ping { reply }, answer).await == Some(true)
    }

    /// Withdraws the last word of a raft thread that stands still, until it runs again.
    pub fn forget_leader(&self) {
        self.inner.shared.leadership.send_if_modified(|known| {
            known.is_leader = false;
            known.leader.take().is_some()
        });
    }

    /// For how long the log's present write, or its oldest read, has been under way.
    pub fn log_busy_for(&self) -> Duration {
        let store = &self.inner.store;
        store.writing_for().max(store.reading_for())
    }

    /// The state of the member; cheap.
    pub fn status(&self) -> Status {
        let shared = &self.inner.shared;
        let leadership = *shared.leadership.borrow();
        let (last, committed) = {
            let data = self.inner.data.lock();
            let data = data.borrow_watched();
            (data.last_log, data.local_committed)
        };
        let shown = |id: Option<crate::protocol::types::LogId>| id.map_or(0, |id| id.index + 1);
        let applied_index = shared.applied.load(Ordering::Acquire);
        Status {
            member_id: shared.member_id,
            leader: leadership.leader,
            term: leadership.term,
            last_log_index: shown(last),
            committed_index: shown(committed).max(applied_index),
            applied_index,
            is_learner: self.is_learner(),
            running: shared.stop.borrow().is_none(),
        }
    }

    /// The fingerprint of the cluster's [`crate::Origin`].
    pub fn origin(&self) -> u64 {
        self.inner.origin
    }

    /// The peers that this process has found to have another history, ascending by id.
    pub fn forked_peers(&self) -> Vec<u64> {
        let membership = Arc::clone(&self.inner.shared.membership.read());
        self.inner
            .shared
            .forks
            .peers(|id| membership.get_node(&id).is_some())
    }

    /// The forked peers, and then the removed members.
    pub fn refused_peers(&self) -> impl Iterator<Item = u64> {
        self.forked_peers()
            .into_iter()
            .chain(self.inner.shared.removed())
    }

    /// What this member has measured of its disk and its links.
    pub fn links(&self) -> Links {
        Links {
            priority: self.inner.priority,
            sync: Some(self.inner.store.sync_time()).filter(|time| !time.is_zero()),
            peers: self.inner.shared.conditions.links(),
        }
    }

    /// Whether this member has failed to open a connection for its proposals to the leader. Its
    /// reads may go on over an older one.
    pub fn cannot_forward(&self) -> bool {
        let shared = &self.inner.shared;
        let leader = shared.leadership.borrow().leader;
        leader.is_some_and(|id| shared.conditions.refuses_proposals(id))
    }

    /// How long the leader's commits wait for its quorum; cheap.
    pub fn commit_wait(&self) -> Duration {
        let shared = &self.inner.shared;
        let leader = shared.leadership.borrow().leader;
        match leader.and_then(|id| shared.conditions.report(id)) {
            Some(report) if !report.commit_wait.is_zero() => report.commit_wait,
            _ => shared.conditions.own.lock().commit_wait,
        }
    }

    /// The round trip to the farthest voter plus one sync, both without queueing; cheap.
    pub fn commit_delay(&self) -> Duration {
        self.inner.shared.conditions.delay()
    }

    /// Follows changes of the leader.
    pub fn watch_leader(&self) -> watch::Receiver<Leadership> {
        self.inner.shared.leadership.subscribe()
    }

    /// This member is to stay without a vote; cheaper than [`Self::status`].
    pub fn is_learner(&self) -> bool {
        self.inner.shared.is_learner.load(Ordering::Relaxed)
    }

    /// Who votes by the membership that is applied here. A member that was added does not
    /// until it has caught up, also if it is no learner.
    pub fn voters(&self) -> BTreeSet<u64> {
        let membership = Arc::clone(&self.inner.shared.applied_membership.read());
        membership.voter_ids().collect()
    }

    /// The voters of the newest membership in the log, committed or not: two sets during a change.
    pub fn voters_in_log(&self) -> Vec<BTreeSet<u64>> {
        let membership = self.inner.shared.membership.read();
        membership.get_joint_config().clone()
    }

    /// The members of the membership that is applied here, ascending by id.
    pub fn membership(&self) -> Vec<Member> {
        let membership = Arc::clone(&self.inner.shared.applied_membership.read());
        members_of(&membership)
    }

    /// Members that were part of an applied membership and no longer are.
    pub fn is_removed(&self, member: u64) -> bool {
        self.inner.shared.is_removed(member)
    }

    /// As leader: the members that answered within `silence_max` beyond what links and disks
    /// take, itself among them. Empty on other members.
    pub fn members_heard(&self, silence_max: Duration) -> Vec<u64> {
        let silence_max = silence_max + self.commit_delay() * 3;
        let data = self.inner.data.lock();
        let data = data.borrow_watched();
        let Some(heard) = &data.heartbeat else {
            return Vec::new();
        };
        let own = self.inner.shared.member_id;
        let answered = heard.iter().filter(|(id, at)| {
            **id == own || at.as_ref().is_some_and(|at| at.elapsed() < silence_max)
        });
        let mut members: BTreeSet<u64> = answered.map(|(id, _)| *id).collect();
        members.insert(own);
        members.into_iter().collect()
    }

    /// Resolves when the member has stopped; unless by [`Node::shutdown`],
    /// the process must exit.
    pub async fn stopped(&self) -> StopReason {
        let mut stop = self.inner.shared.stop.subscribe();
        match stop.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or(StopReason::Panicked),
            Err(_) => StopReason::Panicked,
        }
    }

    /// Stops the member and waits until it has ended and the log is synced. On
    /// the caller's runtime, tasks that only wait for peers end with that.
    pub async fn shutdown(&self) {
        self.inner.shutdown.send_replace(true);
        self.inner.pending.close();
        let mut ended = self.inner.shared.ended.subscribe();
        // The sender lives as long as this handle.
        let _ = ended.wait_for(|ended| *ended).await;
    }

    /// Buffers for payloads: fill one, freeze it, propose it, and it is used
    /// again once the entry has left memory.
    pub fn entry_pool(&self) -> &EntryPool {
        self.inner.store.entry_pool()
    }

    /// The counters of this member.
    pub fn metrics(&self) -> &Arc<Metrics> {
        &self.inner.shared.metrics
    }

    /// Tasks that live on the raft thread, those of the caller included where they
    /// share it.
    pub fn tasks_count(&self) -> usize {
        self.inner.runtime.metrics().num_alive_tasks()
    }

    /// The counters of the write-ahead log.
    pub fn wal_metrics(&self) -> &quoin_wal::Metrics {
        self.inner.store.wal_metrics()
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Node {:x}", self.inner.shared.member_id)
    }
}

/// Sends `request` to the raft thread, and waits for its `reply`; `None` if the member stops.
async fn ask<T, R>(queue: &mpsc::Sender<T>, request: T, reply: oneshot::Receiver<R>) -> Option<R> {
    queue.send(request).await.ok()?;
    answer(queue, reply).await
}

/// A request that enters `queue` just as the raft thread ends can stay there with `reply` open.
async fn answer<T, R>(queue: &mpsc::Sender<T>, mut reply: oneshot::Receiver<R>) -> Option<R> {
    tokio::select! {
        biased;
        answer = &mut reply => answer.ok(),
        () = queue.closed() => reply.try_recv().ok(),
    }
}

struct Inner {
    shared: Arc<Shared>,
    proposals: mpsc::Sender<Proposal>,
    reads: mpsc::Sender<ReadRequest>,
    commands: mpsc::Sender<Command>,
    pending: Arc<Semaphore>,
    shutdown: watch::Sender<bool>,
    data: Mutex<DataMetrics>,
    /// Of the raft thread; to count its tasks.
    runtime: tokio::runtime::Handle,
    store: LogStore,
    priority: u8,
    origin: u64,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.shutdown.send_replace(true);
    }
}

/// Counts a proposal as pending while it lives.
struct Pending<'a>(&'a Metrics);

impl<'a> Pending<'a> {
    fn new(metrics: &'a Metrics) -> Self {
        metrics.proposals_pending.add(1);
        Self(metrics)
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.0.proposals_pending.sub(1);
    }
}

/// Marks the member as stopped however it ends.
struct MemberEnd {
    shared: Arc<Shared>,
    store: LogStore,
}

impl Drop for MemberEnd {
    fn drop(&mut self) {
        if let Err(error) = self.store.close() {
            tracing::error!(%error, "the log was not closed cleanly");
        }
        self.shared.set_stopped(if std::thread::panicking() {
            StopReason::Panicked
        } else {
            StopReason::Shutdown
        });
        self.shared.ended.send_replace(true);
    }
}

/// Runs the member where its configuration says; the handle of that runtime.
fn spawn<S: StateMachine>(
    start: Start<S>,
    store: LogStore,
) -> Result<tokio::runtime::Handle, Error> {
    let placement = start.config.placement;
    let blocking = start.config.blocking.clone();
    let shared = Arc::clone(&start.shared);
    let name = format!("raft-{:x}", shared.member_id);
    let end = MemberEnd { shared, store };
    if placement == Placement::CallersRuntime {
        let runtime = tokio::runtime::Handle::current();
        runtime.spawn(async move {
            let end = end;
            run(start).await;
            // Waits for the disk. Of use to nobody if it fails: the runtime ends.
            let _ = blocking.run(move || drop(end)).await;
        });
        return Ok(runtime);
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let handle = runtime.handle().clone();
    let body = move || {
        let _end = end;
        runtime.block_on(run(start));
        // Blocking reads in flight are bounded; do not wait for a stuck disk.
        runtime.shutdown_timeout(SHUTDOWN_WAIT);
    };
    std::thread::Builder::new().name(name).spawn(body)?;
    Ok(handle)
}

/// Proposals between the server and the raft thread; callers wait above it.
const PROPOSALS_QUEUE_MAX: usize = 1024;
/// Proposals whose outcome is open; callers wait above it.
const PROPOSALS_PENDING_MAX: usize = 8192;
/// Reads between the server and the raft thread; callers wait above it.
const READS_QUEUE_MAX: usize = 4096;
/// Rare requests between the server and the raft thread.
const COMMANDS_QUEUE_MAX: usize = 1024;
/// Wait for blocking work at the end of the thread.
const SHUTDOWN_WAIT: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reply_that_outlives_the_raft_thread_keeps_nobody_waiting() {
        let (queue, _) = mpsc::channel::<()>(1);
        let (_stranded, reply) = oneshot::channel::<u8>();
        assert_eq!(
            crate::tests::harness::within(answer(&queue, reply)).await,
            None
        );
    }
}
