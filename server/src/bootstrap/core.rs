//! What a member is without its sockets: the stores, Raft, the way of requests into
//! the log, and its duties.
//!
//! A member that faces the world is this and what `server` puts around it; one of a
//! simulation is this alone (`simulated`).

use std::{
    sync::{Arc, Weak},
    time::{Duration, SystemTime},
};

use quoin_base::{
    budget::Budgets,
    cluster_clock::ClusterClock,
    config::{FeatureGate, Quota, ServerConfig},
    error_chain::error_chain,
    task_set::TaskSet,
    telemetry::metrics::Metrics,
};
use quoin_duties::archive::{Archive, ArchiveTarget};
use quoin_follow::{Mover, Source};
use quoin_raft::{Node, ProposeError, ReadIndexError, transport::Transport};
use quoin_state::{
    apply::{Applier, Pace, Parts, PinLimit, run_compactions},
    cluster::Rules,
    cluster::unix_milliseconds,
    proposal::{LeaderView, Limits, Proposer, ReadError, ReadGate, Refusal, Registry},
    replica::Replica,
    watch::Hub,
};
use tokio::sync::{Semaphore, watch};

use super::archive;
use super::{identity::Identity, leadership, stores::Stores};
use crate::service::{
    Context, EnrolmentService, HeaderSource, LeaderCalls, LeaseIds, Meter, Observers, PeerCalls,
    PeerHandlers, Reconfigurer, RequestLimits, SNAPSHOTS_MAX, SlowLog, Top,
};

/// A running member without sockets.
pub(super) struct Core {
    pub(super) context: Context,
    pub(super) hub: Hub,
    pub(super) registry: Registry,
    pub(super) top: Top,
    pub(super) archive: Option<Arc<Archive>>,
    /// The initial corruption check comes before serving.
    pub(super) checks_state: bool,
    /// So does the note of a forced start.
    pub(super) force_noted: tokio_util::sync::CancellationToken,
    /// A background duty failed in a way that must stop the process.
    pub(super) failure: watch::Sender<Option<String>>,
}

/// What the parts of a member share before Raft runs.
pub(super) struct Plan {
    parts: Parts,
    budgets: Budgets,
    pub(super) peer_calls: PeerCalls,
    observers: Arc<Observers>,
    archive: Option<Arc<Archive>>,
    /// There was a state when this member started.
    has_run: bool,
}

impl Plan {
    /// The parts, over what was opened.
    pub(super) fn new(
        config: &ServerConfig,
        identity: &Identity,
        stores: &Stores,
        metrics: Arc<Metrics>,
        observers: Observers,
        target: Option<ArchiveTarget>,
    ) -> Self {
        let owner = quoin_store::backend::Identity {
            cluster_id: identity.cluster_id,
            member_id: identity.member_id,
        };
        let budgets = config.memory.budgets();
        let parts = Parts {
            hub: Hub::new(
                Arc::new(stores.store.clone()),
                quoin_state::watch::Config::new(config.max_request_bytes)
                    .within(&config.memory, &budgets),
            ),
            registry: Registry::new(
                identity.member_id,
                rand::random(),
                match observers.tracer {
                    // Any write may be traced, and then needs the times of its entry.
                    Some(_) => Duration::ZERO,
                    // Half of it may pass before the request is awake again.
                    None => config.warning_unary_request_duration / 2,
                },
            ),
            quarantine: Some(stores.quarantine.clone()),
            quota_bytes: (config.quota != Quota::Disabled).then(|| config.quota.bytes_max()),
            warn_apply_above: config.warning_apply_duration,
            ..Parts::new(stores, owner, Arc::clone(&metrics))
        };
        if let Some(quota_bytes) = parts.quota_bytes {
            stores.backend.keep_below(quota_bytes);
        }
        // A simulation brings its wall clock with the archive's other surroundings.
        let wall_clock = target.as_ref().map(|it| Arc::clone(&it.clock));
        let clock = ClusterClock::new(wall_clock.unwrap_or_else(|| Arc::new(unix_milliseconds)));
        if config.extended().manages_membership {
            clock.expect_peers(config.initial_cluster.len().saturating_sub(1));
        }
        Self {
            peer_calls: PeerCalls {
                clock: clock.clone(),
                cluster: stores.cluster.clone(),
                alarms: stores.alarms.clone(),
                backend: stores.backend.clone(),
                stalls: Default::default(),
                handlers: Arc::default(),
                runtime: tokio::runtime::Handle::current(),
            },
            observers: Arc::new(observers),
            archive: archive::prepare(config, &stores.store, target, clock),
            has_run: parts.applied.index() > 0,
            parts,
            budgets,
        }
    }

    /// The state machine.
    pub(super) fn applier(&self, stores: &Stores) -> Applier {
        Applier::new(stores.state.clone(), self.parts.clone())
    }

    /// Starts what stands on the node. `transport` is weak, so that the peer ports close when Raft
    /// stops.
    pub(super) fn assemble(
        self,
        config: &ServerConfig,
        stores: &Stores,
        node: &Node,
        transport: Weak<dyn Transport>,
        source: Option<Source>,
    ) -> Core {
        let tasks = TaskSet::new();
        let (leader_view, leader) = watch::channel(leadership::current(node));
        tasks.spawn_until_stopped(
            "leadership",
            leadership::follow(node.watch_leader(), stores.quarantine.clone(), leader_view),
        );
        let (proposer, gate) = self.ways_to_the_log(config, stores, node, &leader, &tasks);
        let replica = Replica {
            cluster_id: self.parts.cluster_id,
            member_id: self.parts.member_id,
            state: stores.state.clone(),
            applied: self.parts.applied.clone(),
            quarantine: stores.quarantine.clone(),
            compaction: self.parts.compaction.clone(),
            node: node.clone(),
            proposer,
            gate,
            clock: self.peer_calls.clock.clone(),
            leader,
            quota_bytes: self.parts.quota_bytes,
            has_source: source.is_some(),
            tasks: tasks.clone(),
        };
        let context = self.context(config, replica, source, transport.clone());
        let reconfigurer = Reconfigurer::new(
            node.clone(),
            stores.cluster.clone(),
            stores.alarms.clone(),
            Rules {
                is_strict: config.strict_reconfig_check,
                learners_count_max: config.max_learners_count,
            },
            config.election_timeout,
            config.extended().manages_membership.then_some(transport),
        );
        let enrolment = EnrolmentService {
            node: node.clone(),
            cluster: stores.cluster.clone(),
            cluster_id: self.parts.cluster_id,
            token: config.initial_cluster_token.as_str().into(),
            restore_flags: super::managed::restore_flags::fingerprint(config),
        };
        let failure = spawn_compactions(config, &context, &tasks);
        quoin_duties::spawn(&context, config, &context.metrics, self.archive.clone());
        let force_noted = super::forced::spawn_mover(config, &context);
        let hub = self.parts.hub.clone();
        tasks.spawn_until_stopped("watch hub", async move { hub.run().await });
        let top = Top::new(context.clone(), self.parts.hub.clone());
        tasks.spawn_until_stopped("load statistics", top.clone().close_windows());
        tasks.spawn_until_stopped("full store", top.clone().explain_full_store());
        self.peer_calls.handlers.get_or_init(|| PeerHandlers {
            leader: LeaderCalls::new(&context, reconfigurer, Arc::clone(&context.metrics)),
            top: top.clone(),
            mover: context.mover.clone(),
            enrolment,
        });
        Core {
            top,
            archive: self.archive,
            checks_state: self.has_run
                && config
                    .feature_gates
                    .is_enabled(FeatureGate::InitialCorruptCheck),
            force_noted,
            context,
            hub: self.parts.hub,
            registry: self.parts.registry,
            failure,
        }
    }

    fn ways_to_the_log(
        &self,
        config: &ServerConfig,
        stores: &Stores,
        node: &Node,
        leader: &watch::Receiver<LeaderView>,
        tasks: &TaskSet,
    ) -> (Proposer, ReadGate) {
        let limits = Limits {
            request_bytes_max: config.max_request_bytes,
            timeout: config.request_timeout(),
            election_timeout: config.election_timeout,
        };
        let measuring = node.clone();
        let delay: quoin_state::proposal::DelayFn = Arc::new(move || measuring.commit_delay());
        let (proposer, coalescer) = Proposer::paced(
            self.parts.registry.clone(),
            node.entry_pool().clone(),
            quoin_state::proposal::failing_lost_entries(
                propose_fn(node.clone(), stores.backend.clone(), self.parts.hub.clone()),
                self.parts.registry.clone(),
                self.parts.applied.clone(),
                limits.timeout,
            ),
            leader.clone(),
            limits,
            Arc::clone(&delay),
        );
        tasks.spawn_until_stopped("coalescer", coalescer);
        tasks.spawn_until_stopped("reply fan-out", self.parts.registry.clone().fan_out());
        let gate = ReadGate::paced(
            read_index_fn(
                node.clone(),
                Arc::clone(&self.parts.metrics),
                limits.timeout,
            ),
            self.parts.applied.clone(),
            delay,
        );
        (proposer, gate)
    }

    fn context(
        &self,
        config: &ServerConfig,
        mut replica: Replica,
        source: Option<Source>,
        peers: Weak<dyn Transport>,
    ) -> Context {
        // Only a move, which has its spool, proposes outside the budget.
        let mover = Mover::new(replica.clone(), source);
        replica.proposer = replica.proposer.with_budget(self.budgets.proposals.clone());
        Context {
            header: HeaderSource {
                cluster_id: self.parts.cluster_id,
                member_id: self.parts.member_id,
                applied: self.parts.applied.clone(),
            },
            limits: RequestLimits {
                request_bytes_max: config.max_request_bytes,
                txn_operations_max: config.max_txn_ops,
                quota_bytes: self.parts.quota_bytes,
                timeout: config.request_timeout(),
            },
            meter: Meter::new(&config.memory, self.budgets.clone()),
            mover,
            peers,
            stalls: self.peer_calls.stalls.clone(),
            replica: Arc::new(replica),
            serves_clients: Arc::new(true.into()),
            redial_failures: Arc::default(),
            is_outnumbered: Arc::default(),
            requires_auth: config.extended().root_password_file.is_some(),
            closing: self.parts.hub.closed(),
            lease_ids: Arc::new(LeaseIds::new(self.parts.member_id, SystemTime::now())),
            metrics: Arc::clone(&self.parts.metrics),
            slow: Arc::new(SlowLog::new(
                config,
                self.parts.member_id,
                Arc::clone(&self.observers),
            )),
            observers: Arc::clone(&self.observers),
            snapshot_places: Arc::new(Semaphore::new(SNAPSHOTS_MAX)),
        }
    }
}

/// An entry up to this size passes the hot limit, so that light clients do not wait for the
/// checkpoint of others' bulk writes.
const LIGHT_ENTRY_BYTES_MAX: usize = 16 << 10;

/// Offers an entry once the watch hub and the hot tier have room, so that proposals wait before
/// watchers and apply do.
fn propose_fn(
    node: Node,
    backend: quoin_store::backend::Backend,
    hub: Hub,
) -> quoin_state::proposal::ProposeFn {
    Arc::new(move |frame| {
        let (node, backend, hub) = (node.clone(), backend.clone(), hub.clone());
        Box::pin(async move {
            hub.wait_for_room().await;
            let is_over = match frame.len() <= LIGHT_ENTRY_BYTES_MAX {
                true => backend.over_apply_limit(),
                false => backend.over_hot_limit(),
            };
            if is_over {
                backend
                    .wait_below_hot_limit()
                    .await
                    .map_err(|_failed| Refusal::Stopped)?;
            }
            node.propose(frame).await.map_err(|error| match error {
                ProposeError::NotAppended(_) => Refusal::NotAppended,
                ProposeError::Stopped => Refusal::Stopped,
                _ => Refusal::Unknown,
            })
        })
    })
}

/// Rounds longer than this count as slow. Source: etcd 3.7, which then asks
/// the leader again.
const SLOW_READ_INDEX: Duration = Duration::from_millis(500);

/// A round without a quorum does not end, so it counts as slow while it waits: once at the
/// threshold, and again after each `request_timeout`.
fn read_index_fn(
    node: Node,
    metrics: Arc<Metrics>,
    request_timeout: Duration,
) -> quoin_state::proposal::ReadIndexFn {
    Arc::new(move |readers_count| {
        let (node, metrics) = (node.clone(), Arc::clone(&metrics));
        Box::pin(async move {
            let mut round = std::pin::pin!(node.read_index(readers_count));
            let mut slow_after = SLOW_READ_INDEX;
            let result = loop {
                match tokio::time::timeout(slow_after, &mut round).await {
                    Ok(result) => break result,
                    Err(_elapsed) => metrics.server.slow_read_indexes_total.inc(),
                }
                slow_after = request_timeout;
            };
            result.map_err(|error| match error {
                ReadIndexError::Stopped => ReadError::Stopped,
                _ => ReadError::LeaderChanged,
            })
        })
    })
}

/// The channel tells of a failure that must stop the process.
fn spawn_compactions(
    config: &ServerConfig,
    context: &Context,
    tasks: &TaskSet,
) -> watch::Sender<Option<String>> {
    let failure = watch::Sender::new(None);
    let failed = failure.clone();
    let pace = Pace {
        keys_max: config.compaction_batch_limit,
        pause: config.compaction_sleep_interval,
    };
    let limit = PinLimit {
        backend: context.backend.clone(),
        alarms: context.alarms.clone(),
        quota_bytes: context.limits.quota_bytes,
        memory_bytes: config.memory.limit_bytes,
    };
    let compactions = run_compactions(
        context.store.clone(),
        context.compaction.clone(),
        pace,
        limit,
        Arc::clone(&context.metrics),
    );
    let backend = context.backend.clone();
    tasks.spawn_until_stopped("compaction", async move {
        tokio::select! {
            () = compactions => {}
            error = backend.failed() => {
                failed.send_replace(Some(error_chain(&error)));
            }
        }
    });
    failure
}
