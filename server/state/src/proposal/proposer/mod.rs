//! Admission and coalescing of proposals.
//!
//! One task drains the queue, paced only on a long link (`window`): an idle request becomes an
//! entry at once, and under load everything that arrived while the entries
//! in flight were replicated shares the next one. Before an entry is packed
//! every connection that has requests at hand gets its turn, so that requests
//! that arrived together share it: an entry costs about as much as 100 of its
//! requests. The queue is fair between clients, and a client that has its share
//! of it is refused. Large commands have a queue of their own, and never take the last
//! place in flight, so that a small one waits for a few of them at most.

use std::{future::Future, pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, stream::FuturesUnordered};
use prost::Message;
use quoin_base::budget::{Budget, Client};
use quoin_proto::quoinpb::command::Request;
use quoin_raft::EntryPool;
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::Instant,
};

use super::{
    Envelope,
    fair_queue::FairQueue,
    frame::{BatchId, FrameBuilder, LENGTH_BYTES},
    outcome::{ApplyError, Outcome, Reply},
    registry::{Registry, Waiter},
    stages::Times,
    window::{DelayFn, Window},
};
use crate::auth::Identity;

/// Requests on their way to the coalescer; further ones wait for it.
const CHANNEL_COUNT_MAX: usize = 16 * 1024;
/// What a waiting command costs beside its bytes: in the `proposals` budget, and in the queue's
/// order.
const COMMAND_COST_BYTES: usize = 1024;
/// Commands in one entry.
const BATCH_COUNT_MAX: usize = 512;
/// Bytes of commands in one entry, unless a single command is larger.
const BATCH_BYTES_MAX: usize = 512 * 1024;
/// Bytes of commands that arrive between two purges of those that gave up.
const PURGE_BYTES: usize = 8 << 20;
/// Entries in flight on a fast link. One halves the throughput of 64
/// clients, more than four gain nothing.
const IN_FLIGHT_COUNT_MAX: usize = 4;
/// Bytes in flight from which on a long link gets no further entries.
const IN_FLIGHT_BYTES_MAX: usize = 2 * BATCH_BYTES_MAX;
/// A command above this size is a large one.
const SMALL_COMMAND_BYTES_MAX: usize = 16 * 1024;
/// Pause before a batch that no leader took is offered again.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// Room that etcd adds to a request for its own header when it compares the
/// size with `--max-request-bytes`.
const REQUEST_HEADER_BYTES: usize = 16;

/// Offers one entry to Raft.
pub type ProposeFn =
    Arc<dyn Fn(Bytes) -> Pin<Box<dyn Future<Output = Result<(), Refusal>> + Send>> + Send + Sync>;

/// Why Raft did not say that an entry is committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The entry is certainly not in the log.
    NotAppended,
    /// The entry may or may not be in the log.
    Unknown,
    /// The member is stopping.
    Stopped,
}

/// Who leads, as far as a request that timed out needs to know.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LeaderView {
    /// The leader known to this member.
    pub leader: Option<u64>,
    /// The term this member is in.
    pub term: u64,
    /// When that was last different; `None` since the start.
    pub changed: Option<std::time::Instant>,
}

/// Why a request has no outcome, or a bad one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposalError {
    /// The encoded command is larger than the configured maximum.
    #[error("request of {bytes} bytes is larger than {bytes_max}")]
    TooLarge {
        /// Encoded size.
        bytes: usize,
        /// `--max-request-bytes`.
        bytes_max: usize,
    },
    /// The queue is full.
    #[error("proposal queue is full")]
    TooMany,
    /// Applied without effect.
    #[error(transparent)]
    Apply(#[from] ApplyError),
    /// No leader was known in time: the request is in no entry, and never will be.
    #[error("no leader took the proposal in time")]
    NoLeader,
    /// Not applied in time; the outcome is unknown.
    #[error("not applied in time")]
    TimedOut {
        /// A new leader was elected shortly before or during the wait.
        leader_changed: bool,
    },
    /// The member is stopping.
    #[error("the member is stopping")]
    Stopped,
}

/// Limits of a [`Proposer`].
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Largest encoded command, bytes.
    pub request_bytes_max: usize,
    /// How long a request waits for its outcome.
    pub timeout: Duration,
    /// `--election-timeout`.
    pub election_timeout: Duration,
}

/// Takes commands in. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Proposer {
    queue: mpsc::Sender<Pending>,
    registry: Registry,
    leader: watch::Receiver<LeaderView>,
    limits: Limits,
    /// Bounds the commands that wait for their outcome.
    budget: Budget,
}

/// A command on its way into an entry.
#[derive(Debug)]
struct Pending {
    client: Client,
    command: Envelope,
    encoded_bytes: usize,
    waiter: Waiter,
    /// When the request was made.
    started: std::time::Instant,
}

impl Pending {
    /// Bytes of the command in a frame, its length prefix included.
    fn frame_bytes(&self) -> usize {
        self.encoded_bytes + LENGTH_BYTES
    }
}

impl Proposer {
    /// A proposer and the task that packs and proposes; the task ends when
    /// every clone of the proposer is gone.
    pub fn new(
        registry: Registry,
        pool: EntryPool,
        propose: ProposeFn,
        leader: watch::Receiver<LeaderView>,
        limits: Limits,
    ) -> (Self, impl Future<Output = ()> + Send) {
        Self::paced(
            registry,
            pool,
            propose,
            leader,
            limits,
            Arc::new(Duration::default),
        )
    }

    /// The same, with more entries in flight where `delay` is long.
    pub fn paced(
        registry: Registry,
        pool: EntryPool,
        propose: ProposeFn,
        leader: watch::Receiver<LeaderView>,
        limits: Limits,
        delay: DelayFn,
    ) -> (Self, impl Future<Output = ()> + Send) {
        let (queue, pending) = mpsc::channel(CHANNEL_COUNT_MAX);
        let coalescer = Coalescer {
            pending,
            registry: registry.clone(),
            pool,
            propose,
            sweep: limits.timeout,
            queues: [FairQueue::new(), FairQueue::new()],
            unpurged_bytes: 0,
        };
        (
            Self {
                queue,
                registry,
                leader,
                limits,
                budget: Budget::new(usize::MAX),
            },
            coalescer.run(delay),
        )
    }

    /// The same proposer, refusing the commands of a client that has its share of `budget`.
    pub fn with_budget(self, budget: Budget) -> Self {
        Self { budget, ..self }
    }

    /// How long a request may wait for its outcome.
    pub fn timeout(&self) -> Duration {
        self.limits.timeout
    }

    /// Proposes a command of this member's own, such as a lease expiry, and waits until this
    /// member has applied it. A client's command goes through [`Self::propose_as`].
    ///
    /// # Errors
    /// See [`ProposalError`]; only `TooLarge`, `TooMany` and `NoLeader` mean that
    /// the request certainly has no effect.
    ///
    /// # Cancel safety
    /// A dropped call may still take effect.
    pub async fn propose(&self, request: Request) -> Result<Outcome, ProposalError> {
        let (reply, _times) = self
            .submit(Client::INTERNAL, Envelope::internal(request))
            .await?;
        Ok(reply?)
    }

    /// Proposes a client's command, whose permissions apply checks, and also returns where the
    /// time went if its entry was slow. `None` is the anonymous client.
    ///
    /// # Errors
    /// As [`Self::propose`], less what apply said.
    ///
    /// # Cancel safety
    /// As [`Self::propose`].
    pub fn propose_as(
        &self,
        client: Client,
        identity: Option<&Identity>,
        request: Request,
    ) -> impl Future<Output = Result<(Reply, Times), ProposalError>> + Send + use<'_> {
        self.submit(client, Envelope::client(identity, request))
    }

    /// Proposes any command. Results, errors and cancel safety are those of [`Self::propose_as`].
    pub async fn submit(
        &self,
        client: Client,
        command: Envelope,
    ) -> Result<(Reply, Times), ProposalError> {
        let encoded_bytes = command.encoded_len();
        let bytes_max = match command.revert {
            Some(_) => super::REVERT_MESSAGE_BYTES_MAX,
            None if command.changes.is_some() || command.moving.is_some() => {
                super::CHANGES_MESSAGE_BYTES_MAX
            }
            None => self.limits.request_bytes_max,
        };
        if encoded_bytes + REQUEST_HEADER_BYTES > bytes_max {
            return Err(ProposalError::TooLarge {
                bytes: encoded_bytes,
                bytes_max,
            });
        }
        let started = std::time::Instant::now();
        let deadline = Instant::now() + self.limits.timeout;
        let _charge = match client {
            // The member's own tasks bound their commands themselves.
            Client::INTERNAL => None,
            _ => {
                let charge = self.budget.try_acquire(client, COMMAND_COST_BYTES);
                Some(charge.ok_or(ProposalError::TooMany)?)
            }
        };
        let undecided = self.registry.begin_request();
        self.led(deadline).await?;
        let (waiter, reply) = oneshot::channel();
        // `reserve` also yields for tokio's cooperative budget, which would split a batch.
        let place = match self.queue.try_reserve() {
            Ok(place) => Ok(place),
            Err(_) => Box::pin(self.queue.reserve()).await,
        };
        place.map_err(|_| ProposalError::Stopped)?.send(Pending {
            client,
            command,
            encoded_bytes,
            waiter,
            started,
        });
        match tokio::time::timeout_at(deadline, reply).await {
            Ok(Ok(Some(answer))) => {
                undecided.decided();
                if let (true, Some(times)) = (answer.is_last, &answer.times) {
                    let stages = self.registry.stages();
                    stages.reply.observe(times.applied.elapsed());
                }
                Ok((answer.reply, answer.times))
            }
            Ok(Ok(None)) => Err(ProposalError::TimedOut {
                leader_changed: true,
            }),
            Ok(Err(_dropped)) => Err(ProposalError::Stopped),
            Err(_elapsed) => Err(self.timed_out(started)),
        }
    }

    /// Waits until a leader is known. Before that a request must not get into an entry,
    /// which may be committed after the request has given up: clients that are told that
    /// there was no leader send writes again. Source: clientv3 3.7.
    async fn led(&self, deadline: Instant) -> Result<(), ProposalError> {
        if self.leader.borrow().leader.is_some() {
            return Ok(());
        }
        let mut leader = self.leader.clone();
        let known = leader.wait_for(|view| view.leader.is_some());
        let known = tokio::time::timeout_at(deadline, known).await;
        match known {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(ProposalError::Stopped),
            Err(_) => Err(ProposalError::NoLeader),
        }
    }

    /// Source: etcd 3.7, which tells three reasons of a timeout apart.
    fn timed_out(&self, started: std::time::Instant) -> ProposalError {
        let view = *self.leader.borrow();
        let recent = |at: std::time::Instant| at + 2 * self.limits.election_timeout > started;
        ProposalError::TimedOut {
            leader_changed: view.leader.is_some() && view.changed.is_some_and(recent),
        }
    }
}

/// Packs what waits into entries and keeps a bounded number of them going.
struct Coalescer {
    pending: mpsc::Receiver<Pending>,
    registry: Registry,
    pool: EntryPool,
    propose: ProposeFn,
    /// How often batches whose requests have all given up are forgotten.
    sweep: Duration,
    /// Small commands, then large ones.
    queues: [FairQueue<Pending>; 2],
    /// Bytes queued since the commands that gave up were last taken out.
    unpurged_bytes: usize,
}

/// Resolves with whether its entry was one of large commands, and with its bytes.
type Flight = Pin<Box<dyn Future<Output = (bool, usize)> + Send>>;

impl Coalescer {
    async fn run(mut self, delay: DelayFn) {
        let mut window = Window::new(delay);
        let mut in_flight: FuturesUnordered<Flight> = FuturesUnordered::new();
        let mut batch: Vec<Pending> = Vec::with_capacity(BATCH_COUNT_MAX);
        let mut sweep = tokio::time::interval_at(Instant::now() + self.sweep, self.sweep);
        let (mut large_count, mut was_large, mut bytes) = (0, false, 0);
        loop {
            let [has_small, has_large] = self.queues.each_ref().map(|queue| !queue.is_empty());
            let has_room = bytes < IN_FLIGHT_BYTES_MAX;
            let has_place = large_count + 1 < IN_FLIGHT_COUNT_MAX;
            let has_turn = (has_room || in_flight.len() < IN_FLIGHT_COUNT_MAX)
                && (has_small || (has_large && (has_place || has_room)));
            // Large commands that have their share of the fixed places wait for a further one.
            let fixed = IN_FLIGHT_COUNT_MAX - usize::from(!has_small && !has_place);
            let has_large = has_large && (has_place || in_flight.len() >= fixed);
            let open = window.open(in_flight.len(), fixed);
            tokio::select! {
                biased;
                Some((is_large, done_bytes)) = in_flight.next(), if !in_flight.is_empty() => {
                    large_count -= usize::from(is_large);
                    bytes -= done_bytes;
                }
                _ = sweep.tick() => self.registry.sweep(),
                () = open, if has_turn => {
                    tokio::task::yield_now().await;
                    self.enqueue_arrived();
                    // The two queues take turns.
                    was_large = has_large && !(was_large && has_small);
                    self.take_batch(&mut batch, was_large);
                    if !batch.is_empty() {
                        large_count += usize::from(was_large);
                        bytes += batch.iter().map(Pending::frame_bytes).sum::<usize>();
                        window.note_batch(batch.len());
                        in_flight.push(self.pack(&mut batch, was_large));
                    }
                }
                next = self.pending.recv() => {
                    let Some(next) = next else { return };
                    self.enqueue(next);
                    self.enqueue_arrived();
                }
            }
        }
    }

    fn enqueue_arrived(&mut self) {
        for _ in 0..CHANNEL_COUNT_MAX {
            let Ok(next) = self.pending.try_recv() else {
                break;
            };
            self.enqueue(next);
        }
    }

    /// A call that gave up has returned its charges, so its command must not stay for long.
    fn enqueue(&mut self, pending: Pending) {
        let cost = pending.encoded_bytes + COMMAND_COST_BYTES;
        self.unpurged_bytes += cost;
        if self.unpurged_bytes > PURGE_BYTES {
            self.unpurged_bytes = 0;
            for queue in &mut self.queues {
                queue.retain(|pending| !pending.waiter.is_closed());
            }
        }
        let is_large = pending.encoded_bytes > SMALL_COMMAND_BYTES_MAX;
        self.queues[usize::from(is_large)].push(pending.client, cost, pending);
    }

    /// Takes the commands of one entry off the queue.
    fn take_batch(&mut self, batch: &mut Vec<Pending>, is_large: bool) {
        let queue = &mut self.queues[usize::from(is_large)];
        let mut bytes = 0;
        while batch.len() < BATCH_COUNT_MAX
            && let Some(next) =
                queue.pop_if(|next| bytes == 0 || bytes + next.frame_bytes() <= BATCH_BYTES_MAX)
        {
            // Those that gave up must not take effect much later.
            if !next.waiter.is_closed() {
                bytes += next.frame_bytes();
                batch.push(next);
            }
        }
    }

    /// Packs `batch` into one entry, leaving it empty, and proposes it.
    fn pack(&self, batch: &mut Vec<Pending>, is_large: bool) -> Flight {
        let id = self.registry.next_id();
        let bytes = batch.iter().map(Pending::frame_bytes).sum();
        let mut frame = FrameBuilder::new(&self.pool, id, bytes);
        let mut waiters = Vec::with_capacity(batch.len());
        let first = batch.iter().map(|pending| pending.started).min();
        for next in batch.drain(..) {
            frame.push(&next.command, next.encoded_bytes);
            waiters.push(next.waiter);
        }
        let started = first.unwrap_or_else(std::time::Instant::now);
        self.registry.register(id, waiters, started);
        let (registry, propose) = (self.registry.clone(), Arc::clone(&self.propose));
        let frame = frame.finish();
        let patience = self.sweep;
        Box::pin(async move {
            tokio::select! {
                () = offer(&registry, propose, id, frame) => {}
                () = abandoned(&registry, id, patience) => drop(registry.withdraw(id)),
            }
            (is_large, bytes)
        })
    }
}

/// Resolves when nobody waits for a batch any more; looks every `patience`.
async fn abandoned(registry: &Registry, id: BatchId, patience: Duration) {
    loop {
        tokio::time::sleep(patience).await;
        if !registry.has_live_waiters(id) {
            return;
        }
    }
}

/// Offers an entry until it is committed, may be, or nobody waits any more.
async fn offer(registry: &Registry, propose: ProposeFn, id: BatchId, frame: Bytes) {
    loop {
        match propose(frame.clone()).await {
            // Committed: the waiters are woken when this member applies it.
            Ok(()) => return,
            // It may still be applied; the waiters time out otherwise.
            Err(Refusal::Unknown) => return,
            Err(Refusal::Stopped) => {
                registry.withdraw(id);
                return;
            }
            Err(Refusal::NotAppended) => {
                if !registry.has_live_waiters(id) {
                    registry.withdraw(id);
                    return;
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

#[cfg(test)]
mod tests;
