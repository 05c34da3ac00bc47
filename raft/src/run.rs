//! The raft thread: everything of openraft and the peers of one member on one
//! current-thread runtime.
//!
//! Only batches cross to it: proposals, reads and commands arrive over bounded
//! channels and are drained many at a time. Tasks live until the runtime ends: with
//! `run` on a thread of its own, else with the caller's. The watchdog turns
//! openraft's own end (a storage error, a panic of its core, issue #2116) into a
//! stop of the member, because openraft itself would only answer every call with
//! an error.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::type_config::TypeConfigExt;
use openraft::{Raft, SnapshotPolicy};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::config::Config;
use crate::core::applier::{Applier, ApplierControl, CheckpointPace};
use crate::core::contact::Contact;
use crate::core::purge::purge_loop;
use crate::core::repair::Repair;
use crate::core::{Core, DataMetrics, ServerMetrics, membership, presence};
use crate::error::{Error, StopReason};
use crate::history::History;
use crate::leader_handler::LeaderHandler;
use crate::leader_view::ReadRequest;
use crate::leadership::{announce, election, heartbeats, priority, probes, progress, rivals};
use crate::log_store::LogStore;
use crate::protocol::conversions::is_learner;
use crate::protocol::quorum::reached_by_quorum;
use crate::protocol::types::{LogId, PeerNode, TypeConfig, hidden, shown};
use crate::replication::followers::Followers;
use crate::replication::network::Network;
use crate::requests::forward::{Command, Proposal};
use crate::requests::incoming::Incoming;
use crate::shared::{Leadership, Shared};
use crate::snapshot::{Pins, Stages, Transfers};
use crate::state_machine::StateMachine;
use crate::transport::{self, Identity, Peers, Presence, Transport};

/// Everything the thread starts from.
pub(crate) struct Start<S> {
    pub(crate) config: Config,
    pub(crate) log_store: LogStore,
    pub(crate) state_machine: S,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) handler: Arc<dyn LeaderHandler>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) queues: Queues,
    pub(crate) shutdown: watch::Receiver<bool>,
    /// Told once the member runs, or why it does not.
    pub(crate) ready: oneshot::Sender<Result<Handles, Error>>,
}

/// The thread's ends of the channels.
pub(crate) struct Queues {
    pub(crate) proposals: mpsc::Receiver<Proposal>,
    pub(crate) reads: mpsc::Receiver<ReadRequest>,
    /// For the reads that the thread makes itself.
    pub(crate) own_reads: mpsc::Sender<ReadRequest>,
    pub(crate) commands: mpsc::Receiver<Command>,
}

/// What the handles need of openraft.
pub(crate) struct Handles {
    pub(crate) data: DataMetrics,
}

/// Body of the thread: runs the member until it is told to stop or stops by
/// itself.
pub(crate) async fn run<S: StateMachine>(start: Start<S>) {
    let Start {
        config,
        log_store,
        state_machine,
        transport,
        handler,
        shared,
        queues,
        shutdown,
        ready,
    } = start;
    let history = history(&config, &log_store, &shared, &queues);
    let peers = connect_peers(&config, &log_store, transport, &shared, &handler, &history);
    let control = Arc::new(ApplierControl::default());
    let applied = state_machine.applied().log_id.as_ref().and_then(hidden);
    let pins = Arc::new(Pins::new(log_store.clone()));
    let applier = Applier::new(
        state_machine,
        Arc::clone(&shared),
        Arc::clone(&control),
        log_store.clone(),
        Arc::clone(&pins),
        checkpoint_pace(&config),
        config.blocking.clone(),
    );
    let transfers = Arc::new(Transfers::new(
        config.snapshots_at_once,
        config.snapshot_kept,
        Arc::clone(&shared.metrics),
        config.blocking.clone(),
    ));
    let followers = Arc::new(Followers::new(config.election_timeout));
    let network = Network::new(
        log_store.clone(),
        peers.clone(),
        Arc::clone(&transfers),
        Arc::clone(&shared),
        Arc::clone(&followers),
    );
    let raft = match start_raft(&config, &log_store, network, applier, applied).await {
        Ok(raft) => raft,
        Err(error) => {
            let _ = ready.send(Err(error));
            return;
        }
    };
    let terms = Arc::clone(&shared.applied_terms);
    let recalled = raft.with_raft_state(move |state| terms.recall(|at| state.log_ids.get(at)));
    // If openraft has ended already, `bootstrap` reports it.
    let _ = recalled.await;
    control.running.store(true, Ordering::Release);
    let data = raft.data_metrics();
    let server = watch::Sender::new(raft.server_metrics().borrow_watched().clone());
    let core = Arc::new(Core {
        server: server.subscribe(),
        raft,
        shared: Arc::clone(&shared),
        peers,
        log_store,
        history,
        handler,
        contact: Contact::new(config.election_timeout),
        heartbeat_slot: Arc::new(Semaphore::new(1)),
        followers,
        stages: Stages::new(config.snapshot_kept, config.blocking.clone()),
        transfers,
        pins,
        config,
        repair: Repair::default(),
    });
    tokio::spawn(watch_server(Arc::clone(&core), server));
    core.spawn_tasks(queues, control);
    let _ = ready.send(match core.bootstrap().await {
        Ok(()) => Ok(Handles { data }),
        Err(error) => Err(error),
    });
    await_stop(&core, shutdown).await;
}

/// Shuts openraft down once that is requested, or the member has stopped by itself.
async fn await_stop<S: StateMachine>(core: &Core<S>, mut shutdown: watch::Receiver<bool>) {
    let shared = &core.shared;
    let mut stop = shared.stop.subscribe();
    tokio::select! {
        _ = shutdown.wait_for(|requested| *requested) => shared.set_stopped(StopReason::Shutdown),
        _ = stop.wait_for(Option::is_some) => {}
    }
    if let Err(error) = core.raft.shutdown().await {
        tracing::error!(%error, "consensus did not stop cleanly");
    }
}

/// Starts openraft on a log that agrees with what is applied.
async fn start_raft<S: StateMachine>(
    config: &Config,
    log_store: &LogStore,
    network: Network,
    applier: Applier<S>,
    applied: Option<LogId>,
) -> Result<Raft<TypeConfig, Applier<S>>, Error> {
    log_store.check_fits(config, applied.as_ref().map(shown))?;
    if let Some(applied) = applied {
        log_store.agree_with(applied)?;
    }
    let settings = Arc::new(raft_config(config)?);
    Raft::new(
        config.member_id,
        settings,
        network,
        log_store.clone(),
        applier,
    )
    .await
    .map_err(|error| Error::Raft(error.to_string()))
}

impl<S: StateMachine> Core<S> {
    /// Starts everything that lives as long as the runtime.
    fn spawn_tasks(self: &Arc<Self>, queues: Queues, control: Arc<ApplierControl>) {
        tokio::spawn(transport::accept_loop(
            Arc::clone(self.peers.shared()),
            Incoming::new(Arc::clone(self)),
        ));
        tokio::spawn(Arc::clone(self).propose_loop(queues.proposals));
        tokio::spawn(Arc::clone(self).read_loop(queues.reads));
        tokio::spawn(Arc::clone(self).command_loop(queues.commands));
        tokio::spawn(checkpoint_loop(Arc::clone(self), control));
        tokio::spawn(purge_loop(Arc::clone(self)));
        tokio::spawn(progress::run(Arc::clone(self)));
        tokio::spawn(heartbeats::send(Arc::clone(self)));
        tokio::spawn(probes::run(Arc::clone(self)));
        tokio::spawn(announce::leaders(Arc::clone(&self.shared)));
        tokio::spawn(expire_loop(Arc::clone(self)));
        tokio::spawn(priority::run(Arc::clone(self)));
        tokio::spawn(announce_syncs(Arc::clone(self)));
        tokio::spawn(membership::upkeep_loop(Arc::clone(self)));
        tokio::spawn(rivals::run(Arc::clone(self)));
        tokio::spawn(membership::leave(Arc::clone(self)));
        tokio::spawn(membership::ask_around(Arc::clone(self)));
    }

    /// Writes the first membership on a new log and starts an election where
    /// waiting for the timeout would gain nothing.
    async fn bootstrap(self: &Arc<Self>) -> Result<(), Error> {
        let fatal = |error: &dyn std::fmt::Display| Error::Raft(error.to_string());
        let own = self.config.member_id;
        if self.log_store.is_new() && !self.config.members.is_empty() {
            let member = |member: &crate::member::Member| {
                let node = PeerNode {
                    is_learner: false,
                    ..PeerNode::from(member.clone())
                };
                (member.id, node)
            };
            let members: BTreeMap<u64, PeerNode> = self.config.members.iter().map(member).collect();
            match self.raft.initialize(members).await {
                // A peer was faster: its vote is in our log already.
                Err(error) if error.api_error().is_some_and(is_not_allowed) => {}
                Err(error) => return Err(fatal(&error)),
                Ok(()) => {}
            }
        }
        tokio::spawn(presence::establish(Arc::clone(self)));
        let voters = self.voters().await?;
        if voters == [own] {
            self.raft
                .trigger()
                .elect(false)
                .await
                .map_err(|error| fatal(&error))?;
        }
        let is_first_founder = self.log_store.is_new() && voters.len() > 1 && voters[0] == own;
        tokio::spawn(election::run(Arc::clone(self), is_first_founder));
        Ok(())
    }

    /// The voters of the newest membership, ascending.
    async fn voters(&self) -> Result<Vec<u64>, Error> {
        let voters = self.raft.with_raft_state(|state| {
            let voters = state.membership_state.effective().voter_ids();
            voters.collect::<std::collections::BTreeSet<_>>()
        });
        let voters = voters
            .await
            .map_err(|error| Error::Raft(error.to_string()))?;
        Ok(voters.into_iter().collect())
    }

    /// The leader of `term` was heard of, or answered by a quorum if this member leads.
    fn in_contact(&self, leader: u64, term: u64) -> bool {
        if leader != self.shared.member_id {
            return self.contact.is_recent(leader);
        }
        // An answer counts from when it was asked for, so the newest is a round trip old.
        let (now, trip) = (Instant::now(), self.round_trip());
        let answered = reached_by_quorum(self.membership().membership(), |id| match id == leader {
            true => Some(now),
            false => Some(self.followers.answered(id, term)? + trip),
        });
        self.contact.is_followed(term, answered)
    }

    fn publish(&self, server: &ServerMetrics) {
        let term = server.vote.leader_id.term;
        let leader = server.current_leader;
        let leader = leader.filter(|id| self.in_contact(*id, term));
        let leadership = Leadership {
            leader,
            term,
            is_leader: server.state.is_leader() && leader == Some(server.id),
        };
        let membership = server.membership_config.membership();
        let changed = **self.shared.membership.read() != *membership;
        if changed {
            *self.shared.membership.write() = Arc::new(membership.clone());
            let urls = membership
                .nodes()
                .map(|(id, _)| (*id, self.shared.urls_of(*id)));
            self.peers.follow(urls.collect());
            let is_learner = is_learner(membership, server.id);
            self.shared.is_learner.store(is_learner, Ordering::Relaxed);
        }
        self.shared.leadership.send_if_modified(|current| {
            let is_new = *current != leadership;
            // Losing a leader is not a change; learning of the next one is. Source: etcd 3.7.
            if leadership.leader.is_some() && current.leader != leadership.leader {
                self.metrics().leader_changes.add(1);
            }
            *current = leadership;
            is_new
        });
    }
}

fn checkpoint_pace(config: &Config) -> CheckpointPace {
    CheckpointPace {
        entries: config.snapshot_count,
        bytes: (config.kept_bytes_max / CHECKPOINTS_PER_KEPT_BYTES).max(CHECKPOINT_BYTES_MIN),
    }
}

fn is_not_allowed(error: &openraft::errors::InitializeError<TypeConfig>) -> bool {
    matches!(error, openraft::errors::InitializeError::NotAllowed(_))
}

fn history(
    config: &Config,
    log_store: &LogStore,
    shared: &Arc<Shared>,
    queues: &Queues,
) -> Arc<History> {
    Arc::new(History::new(
        config,
        log_store.clone(),
        Arc::clone(&shared.applied_terms),
        Arc::<Shared>::clone(shared),
        queues.own_reads.clone(),
    ))
}

fn connect_peers(
    config: &Config,
    log_store: &LogStore,
    transport: Arc<dyn Transport>,
    shared: &Arc<Shared>,
    handler: &Arc<dyn LeaderHandler>,
    history: &Arc<History>,
) -> Peers {
    let (leaving, refusing) = (Arc::clone(shared), Arc::clone(shared));
    let (telling, naming) = (Arc::clone(shared), Arc::clone(handler));
    let own = Identity {
        cluster_id: config.cluster_id,
        member_id: config.member_id,
    };
    let enrolling = Arc::clone(&naming);
    let (cloned, listing) = (Arc::clone(shared), Arc::clone(shared));
    let (history, presence) = (Some(Arc::clone(history)), Presence::Unchecked);
    #[cfg(test)]
    let (history, presence) = match config.is_older {
        true => (None, Presence::Confirmed),
        false => (history, presence),
    };
    Peers::new(transport::PeersShared {
        own,
        origin: config.origin.clone(),
        transport,
        timing: transport::Timing::new(config.election_timeout),
        callbacks: transport::Callbacks::default(),
        history,
        processes: transport::Processes::new(presence),
        urls_of: Box::new(move |member| listing.urls_of(member)),
        on_cloned: Box::new(move || {
            let peer_urls = cloned.urls_of(own.member_id).join(",");
            cloned.set_stopped(StopReason::Cloned { peer_urls });
        }),
        pool: log_store.entry_pool().clone(),
        metrics: Arc::clone(log_store.metrics()),
        on_removed: Box::new(move || {
            leaving.left.send_replace(true);
        }),
        is_removed: Box::new(move |member| refusing.is_removed(member)),
        removals: shared.removals.subscribe(),
        roster: Box::new(move || telling.roster(own, |id| naming.published_name(id))),
        enrol: Box::new(move |request| enrolling.enrol(request)),
    })
}

/// openraft's timers are off: `leadership` starts heartbeats and elections. Its timeouts remain as
/// the longest waits for an answer to a heartbeat and to a vote.
fn raft_config(config: &Config) -> Result<openraft::Config, Error> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let election_max = millis(config.election_timeout * election::ELECTION_TIMEOUTS_MAX);
    let settings = openraft::Config {
        cluster_name: format!("{:x}", config.cluster_id),
        enable_tick: false,
        enable_elect: false,
        heartbeat_interval: millis(config.election_timeout * 3),
        heartbeat_min_interval: Some(millis(config.heartbeat_interval / 2)),
        election_timeout_min: election_max,
        election_timeout_max: election_max.saturating_add(1),
        // Chunks have their own deadlines; this only bounds openraft's hint.
        install_snapshot_timeout: 60_000,
        max_payload_entries: 1024,
        max_append_entries: Some(4096),
        snapshot_policy: SnapshotPolicy::Never,
        // `purge_loop` decides, which knows what is being sent.
        max_in_snapshot_log_to_keep: u64::MAX,
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(false),
        // A leader must not end because of what a follower forgot; see `acknowledged`.
        allow_log_reversion: Some(true),
        state_machine_channel_size: Some(APPLY_QUEUE_MAX),
        ..Default::default()
    };
    settings
        .validate()
        .map_err(|error| Error::Config(error.to_string()))
}

/// Publishes who leads and the membership; ends the member when openraft ends.
async fn watch_server<S: StateMachine>(core: Arc<Core<S>>, changes: watch::Sender<ServerMetrics>) {
    let mut server = core.raft.server_metrics();
    loop {
        let latest = server.borrow_and_update().clone();
        core.publish(&latest);
        if differs(&changes.borrow(), &latest) {
            changes.send_replace(latest.clone());
        }
        tokio::select! {
            changed = server.wait_until(|next| differs(next, &latest)) => {
                if changed.is_err() {
                    break;
                }
            }
            () = core.contact.changed() => {}
        }
    }
    // The full metrics change with every message, so they are read only once openraft has ended.
    let state = core.raft.metrics().borrow_watched().running_state.clone();
    core.stop(match state {
        Err(fatal) => StopReason::Fatal(fatal.to_string()),
        Ok(()) => StopReason::Panicked,
    });
}

/// Ignores the time of the leader's last message.
fn differs(one: &ServerMetrics, other: &ServerMetrics) -> bool {
    (one.vote, one.state, one.current_leader) != (other.vote, other.state, other.current_leader)
        || !Arc::ptr_eq(&one.membership_config, &other.membership_config)
}

/// Offers each sync of the leader's log to the append streams.
async fn announce_syncs<S: StateMachine>(core: Arc<Core<S>>) {
    let (mut server, metrics) = (core.server.clone(), core.raft.metrics());
    let mut synced = core.raft.watch_log_progress();
    loop {
        let has_followers = server.wait_for(|server| {
            server.state.is_leader() && server.membership_config.nodes().nth(1).is_some()
        });
        if has_followers.await.is_err() || synced.changed().await.is_err() {
            return;
        }
        let announcements = &core.followers.announcements;
        announcements.offer(&metrics.borrow_watched());
    }
}

/// Starts a checkpoint each time enough was applied.
async fn checkpoint_loop<S: StateMachine>(core: Arc<Core<S>>, control: Arc<ApplierControl>) {
    loop {
        control.checkpoint_due.notified().await;
        if core.raft.trigger().snapshot().await.is_err() {
            return;
        }
    }
}

/// Lets go of what is kept of broken transfers of snapshots.
async fn expire_loop<S: StateMachine>(core: Arc<Core<S>>) {
    loop {
        TypeConfig::sleep(core.config.snapshot_kept / 4).await;
        core.transfers.expire();
        core.stages.expire();
    }
}

/// Commands that may wait for apply, one for each time that more is committed. While
/// a state is replaced apply waits for the whole transfer; at openraft's default of
/// 1024 its core would then wait too, and neither append nor vote. What does not wait
/// takes no memory.
const APPLY_QUEUE_MAX: u64 = 1 << 20;
/// The log is at most about this part of its bound longer than it.
const CHECKPOINTS_PER_KEPT_BYTES: u64 = 4;
/// A checkpoint for less costs more than the log it frees.
const CHECKPOINT_BYTES_MIN: u64 = 1 << 20;
