//! A running member.

use std::{
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use quoin_base::error_chain::error_chain;
use quoin_base::{blocking, config::ServerConfig, telemetry::metrics::Metrics};
use quoin_duties::Publisher;
use quoin_duties::archive::Archive;
use quoin_proto::quoinpb::MemberAttributes;
use quoin_raft::storage::{Anchor, create_directory};
use quoin_raft::transport::Transport;
use quoin_raft::{Leadership, LogStore, Node};
use quoin_state::{replica::Replica, watch::Hub};
use tokio::{sync::watch, time::timeout};

use super::{
    core::{Core, Plan},
    data::{open_data, raft_config},
    encryption::Encryption,
    file_check, forced,
    halt::Halt,
    identity::{Identity, open_origin},
    log_mark::check_finished,
    managed::{Directory, cleanup},
    mixed_up,
    probe::ServerProbe,
    root_user,
    self_repair::{in_place, replacement},
    start_error::StartError,
    stores,
    tls::Tls,
    voters, witness,
};
use crate::{
    console::Console,
    gateway::Gateway,
    listener::{self, Bound, BoundListeners, Options, Serving},
    ops::{self, Endpoints, HttpHandler},
    peer::{self, PeerNetwork},
    service::{Context, Observers, Router},
};

/// How long a stopping member waits for its last audit lines and spans to be written.
const OBSERVERS_TIMEOUT: Duration = Duration::from_secs(3);

/// A running member. Dropping it without [`Server::shutdown`] stops nothing
/// in order; the log makes that safe, as it does a crash.
pub struct Server {
    node: Node,
    context: Context,
    serving: Serving,
    attributes: MemberAttributes,
    /// Client sockets, until [`Server::ready`] is called.
    client: Vec<Bound>,
    held_ports: Vec<listener::OpenPort>,
    router: Router,
    client_http: Arc<dyn HttpHandler>,
    metrics_http: Arc<dyn HttpHandler>,
    hub: Hub,
    archive: Option<Arc<Archive>>,
    _metrics: super::metrics::Registration,
    heartbeat_interval: Duration,
    /// The initial corruption check comes before serving.
    checks_state: bool,
    /// So does the note of a forced start.
    force_noted: tokio_util::sync::CancellationToken,
    /// Unused bytes from which the backend is defragmented before serving; 0 for never.
    defrag_bytes_min: u64,
    /// Taken once the member has caught up, to delete or report the data that was set aside.
    cleanup: Option<Option<cleanup::Examined>>,
    /// Taken then too.
    root_password: Option<String>,
    config: Arc<ServerConfig>,
    halt: Halt,
    /// A background duty failed in a way that must stop the process.
    failure: watch::Receiver<Option<String>>,
    /// They outlast the last checkpoint.
    anchors: Vec<Anchor>,
}

/// How a member ended without being told to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberEnd {
    /// The cluster has removed it: an end in good order.
    Removed,
    /// It cannot go on, for this reason.
    Failed(String),
}

type Starting = BoxFuture<'static, Result<Server, StartError>>;
type WrapTransport = dyn FnOnce(Arc<dyn Transport>) -> Arc<dyn Transport> + Send;

/// What `quoin-testkit` adds to a member that runs in its process.
#[doc(hidden)]
pub struct Embedding {
    /// Wraps the transport between members.
    pub wrap: Box<WrapTransport>,
    /// Raft starts when this resolves, so that founders can hold their first election at once.
    pub barrier: BoxFuture<'static, ()>,
}

impl std::fmt::Debug for Embedding {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Embedding")
    }
}

/// Opens everything below `config` and starts the member.
///
/// This and the futures of [`Server`] are boxed. rustc compiles an `async fn`, with all that it
/// awaits, again in each crate that polls it, so `quoin` would hold Raft and the services twice.
///
/// # Errors
/// See [`StartError`]; nothing is left running.
pub fn start(config: Arc<ServerConfig>, metrics: Arc<Metrics>) -> Starting {
    start_embedded(config, metrics, None)
}

/// As [`start`].
#[doc(hidden)]
#[inline(never)]
pub fn start_embedded(
    config: Arc<ServerConfig>,
    metrics: Arc<Metrics>,
    mut embedding: Option<Embedding>,
) -> Starting {
    Box::pin(async move {
        let config = super::volume_limits::fit(config);
        let is_managed = config.extended().manages_membership;
        if is_managed {
            // An enrolment may take long, and a mount on a later directory would go unnoticed. It
            // meets an error of this step again, and reports it.
            let _ = create_directory(&config.data_directory, 0o700);
        }
        let anchors = quoin_base::volume::anchor(&config);
        let root_password = root_user::password(&config)?;
        if is_managed {
            replacement::resume(&config).await?;
        }
        let (mut server, examined) = loop {
            let attempt = async {
                let examined = match is_managed {
                    true => super::enrolment::enrol(&config).await?,
                    false => None,
                };
                let started =
                    open_and_start(Arc::clone(&config), Arc::clone(&metrics), &mut embedding);
                Ok((started.await?, examined))
            };
            match attempt.await {
                Ok(started) => break started,
                Err(error) => replacement::cure(&config, error).await?,
            }
        };
        if config.extended().repairs_itself {
            replacement::withdraw(&config);
            in_place::spawn(
                Arc::clone(&config),
                server.context.clone(),
                server.router.repair(),
            );
        }
        super::watchdog::spawn(&config, &server.context).map_err(StartError::Thread)?;
        super::start_files::spawn_checks(&config, &server.context);
        server.root_password = root_password;
        voters::spawn_list_check(&config, &server.context, &server.context.tasks);
        server.anchors.extend(anchors);
        server.cleanup = Some(examined);
        Ok(server)
    })
}

async fn open_and_start(
    config: Arc<ServerConfig>,
    metrics: Arc<Metrics>,
    embedding: &mut Option<Embedding>,
) -> Result<Server, StartError> {
    let BoundListeners {
        peer,
        client,
        metrics: metrics_listeners,
    } = listener::bind_all(&config)?;
    check_finished(&config)?;
    stores::check_pairing(&config)?;
    match config.force_new_cluster {
        true => forced::check_has_member(&config)?,
        false => Halt::of(&config).check()?,
    }
    let tls = Tls::load(&config)?;
    let encryption = Encryption::load(&config)?;
    let target = super::archive::target(&config, encryption.as_ref())?;
    let source = super::follow::source(&config, &tls);
    let network = PeerNetwork::new(peer, tls.peer(&[]));
    stores::create_directories(&config)?;
    let directories = [config.member_directory(), config.wal_directory.clone()];
    let mut anchors = Vec::from(directories.map(|it| Anchor::new(&it)));
    let keyring = encryption.as_ref().map(|it| Arc::clone(&it.keyring));
    let observers = Observers::open(&config, keyring).map_err(StartError::Observers)?;
    LogStore::finish_rewrite(&config.wal_directory)?;
    let mut identity = stores::open_identity(&config, &network).await?;
    let (mut log_store, mut stores) =
        open_data(&config, &identity, encryption.as_ref(), &metrics).await?;
    // A first start has only now created the log's directory.
    anchors.push(Anchor::new(&config.wal_directory));
    super::follow::prepare_directory(&config)?;
    let (directory, unmanageable) = (Directory::of(&config), StartError::managed(&config));
    if log_store.is_new() {
        if config.force_new_cluster {
            forced::check_nothing_is_set_aside(&config)?;
        }
        identity.find_founders(&config).await?;
        identity
            .members
            .extend(directory.founders().map_err(unmanageable)?);
    }
    let mut raft_config = raft_config(&config, &identity);
    stores::check_log_exists(&config, &log_store, &stores.backend)?;
    if stores.cluster.is_removed(identity.member_id) {
        return Err(StartError::Removed);
    }
    if !config.force_new_cluster {
        Halt::of(&config).check_removal(log_store.last().map_or(0, |last| last.term))?;
    }
    raft_config.stands = !stores.quarantine.is_active();
    mixed_up::check(&config, &identity, &stores)?;
    raft_config.origin = open_origin(&config, &stores.backend.recovered(), log_store.last())?;
    let applied = quoin_state::apply::applied(&stores.backend);
    // Raft checks this too, but only after the steps below have changed log and state.
    log_store.check_fits(&raft_config, applied.log_id)?;
    if config.force_new_cluster && !log_store.is_new() {
        raft_config.refused_members = forced::force(
            &config,
            &identity,
            &log_store,
            &stores,
            &network,
            &raft_config.origin,
        )
        .await?;
        if forced::should_bump(&config, &stores) {
            forced::bump(&config, log_store, stores).await?;
            (log_store, stores) =
                open_data(&config, &identity, encryption.as_ref(), &metrics).await?;
        }
        Halt::of(&config).lift()?;
    }
    stores::pair(&config)?;
    let attributes = witness::attributes(&config, identity.member_id);
    raft_config.witness = Some(witness::of(&config, &identity, &stores, attributes));
    let plan = Plan::new(
        &config,
        &identity,
        &stores,
        Arc::clone(&metrics),
        observers,
        target,
    );
    let handler = Arc::new(plan.peer_calls.clone());
    let applier = plan.applier(&stores);
    let mut transport: Arc<dyn Transport> = Arc::new(peer::EtcdDetector::new(network.transport()));
    if let Some(Embedding { wrap, barrier }) = embedding.take() {
        let (cluster_id, member_id) = (identity.cluster_id, identity.member_id);
        quoin_raft::answer_during(&*transport, cluster_id, member_id, barrier).await;
        transport = wrap(transport);
    }
    let log = log_store.clone();
    let peers = Arc::downgrade(&transport);
    let node = Node::start_on(raft_config, log_store, applier, transport, handler).await;
    let node = node.map_err(|error| stores::or_damage(&config, &stores.backend, error.into()))?;
    directory.finish_enrolment().map_err(unmanageable)?;
    peer::warn_of_unserved_tls(
        &config,
        identity.member_id,
        &mixed_up::members(&identity, &stores),
    );
    let core = plan.assemble(&config, &stores, &node, peers, source);
    super::managed::rivals::begin_checks(&config, &core.context).await;
    super::managed::restore_flags::spawn_check(&config, &core.context, core.archive.clone());
    super::redials::spawn(&core.context);
    let (backend, failure) = (stores.backend.clone(), core.failure.clone());
    let kept = file_check::kept_files(&config.member_directory(), &config.wal_directory);
    let files = file_check::run(log, backend, kept, failure);
    core.context.tasks.spawn_until_stopped("file check", files);
    if let Some(encryption) = encryption {
        encryption.export_metrics(&metrics);
        (core.context.tasks).spawn_until_stopped("key rotation", encryption.follow_key_file());
    }
    let mut server = assemble(&config, &identity, core, &metrics, client, &tls);
    server.anchors = anchors.into_iter().flatten().collect();
    server.serve_metrics(metrics_listeners)?;
    Ok(server)
}

/// Puts what faces the world around a member.
fn assemble(
    config: &Arc<ServerConfig>,
    identity: &Identity,
    core: Core,
    metrics: &Arc<Metrics>,
    client: Vec<Bound>,
    tls: &Tls,
) -> Server {
    let Core {
        context,
        hub,
        registry,
        archive,
        top,
        checks_state,
        force_noted,
        failure,
    } = core;
    let tasks = &context.tasks;
    let serving = Serving::new(Options::from_config(config))
        .with_tls(tls.client())
        .with_sharing(
            context.meter.budgets.connections.clone(),
            config.rpc_threads_count,
        );
    serving.export_metrics(metrics);
    tls.watch_expiry(metrics, tasks);
    context.serves_clients.store(false, Ordering::Release);
    let probe = ServerProbe {
        context: context.clone(),
        hub: hub.clone(),
        registry: registry.clone(),
        tasks: vec![tasks.clone(), serving.tasks().clone()],
    };
    let registration = super::metrics::connect(metrics, &context, &registry, &hub);
    super::budget_metrics::connect(metrics, &context.meter.budgets);
    super::audit_metrics::export(metrics, &context.observers);
    super::follow::export_metrics(metrics, &context.mover);
    if let Some(archive) = &archive {
        super::archive::export_metrics(metrics, archive);
    }
    super::backend_upkeep::export_scrub(metrics, &context.backend);
    super::volumes::export(config, &context.backend, archive.as_ref(), metrics, tasks);
    let probe: Arc<dyn ops::Probe> = Arc::new(probe);
    let router = Router::new(config, context.clone(), &hub, top, tasks);
    let gateway = Gateway::new(config, &router, &context, serving.tasks());
    let client_http = client_http(config, Arc::clone(&probe), Arc::clone(metrics), gateway);
    let metrics_http = Endpoints::metrics_port(probe, Arc::clone(metrics));
    Server {
        node: context.node.clone(),
        router,
        context,
        serving,
        attributes: witness::attributes(config, identity.member_id),
        halt: Halt::of(config),
        client,
        held_ports: Vec::new(),
        client_http,
        metrics_http: Arc::new(metrics_http),
        hub,
        archive,
        _metrics: registration,
        checks_state,
        force_noted,
        heartbeat_interval: config.heartbeat_interval,
        defrag_bytes_min: config.backend.bootstrap_defrag_bytes_min,
        cleanup: None,
        root_password: None,
        config: Arc::clone(config),
        failure: failure.subscribe(),
        anchors: Vec::new(),
    }
}

/// What a client port answers beside gRPC.
fn client_http(
    config: &ServerConfig,
    probe: Arc<dyn ops::Probe>,
    metrics: Arc<Metrics>,
    gateway: Gateway,
) -> Arc<dyn HttpHandler> {
    let public = (config.enable_grpc_gateway).then(|| Arc::new(gateway.clone()) as _);
    let endpoints = Arc::new(Endpoints::client_port(config, probe, metrics, public));
    match config.enable_console {
        true => Arc::new(Console::new(config, gateway, endpoints)),
        false => endpoints,
    }
}

/// Waits until all that was committed before is applied here: local reads and backups would
/// lack acknowledged writes. After a restart there is often nothing to publish that would
/// have waited for it.
async fn catch_up(context: &Context) -> Result<(), StartError> {
    let mut passed = pin!(context.gate.pass_across_elections());
    loop {
        match timeout(context.limits.timeout, passed.as_mut()).await {
            Ok(passed) => return passed.map_err(|_| StartError::Stopped),
            Err(_elapsed) => {
                tracing::warn!(
                    "clients have to wait: no leader yet, or this member is still behind"
                );
            }
        }
    }
}

impl std::fmt::Debug for Server {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Server")
            .field("attributes", &self.attributes)
            .finish_non_exhaustive()
    }
}

impl Server {
    /// Publishes this member through the log and starts serving clients.
    ///
    /// # Errors
    /// A client listener cannot be served, or the backend failed. After [`StartError::Stopped`],
    /// [`Server::stopped`] tells whether the member was removed or has failed.
    #[inline(never)]
    pub fn ready(&mut self) -> BoxFuture<'_, Result<(), StartError>> {
        let node = self.node.clone();
        Box::pin(async move {
            tokio::select! {
                biased;
                // Several steps retry until there is a leader, which a stopped node never finds.
                _ = node.stopped() => Err(StartError::Stopped),
                served = self.publish_and_serve() => served,
            }
        })
    }

    async fn publish_and_serve(&mut self) -> Result<(), StartError> {
        for bound in self.client.drain(..) {
            let url = bound.url.as_str().to_owned();
            let (router, http) = (self.router.clone(), Arc::clone(&self.client_http));
            let grpc = move |request, connection| router.clone().answer(request, connection);
            let held = self.serving.serve_later(bound, grpc, http);
            self.held_ports
                .push(held.map_err(|source| StartError::Serve { url, source })?);
        }
        let (context, attributes) = (&self.context, self.attributes.clone());
        let publisher = Publisher(Replica::clone(context));
        if context.has_source {
            publisher.catch_up().await;
            if let Some(note) = context.mover.upgrade_note() {
                publisher.publish(&note).await;
            }
        }
        self.force_noted.cancelled().await;
        publisher.publish_member(attributes).await;
        catch_up(context).await?;
        voters::wait_for_vote(context).await;
        if let Some(examined) = self.cleanup.take() {
            cleanup::run(&self.config, examined, context, &self.context.tasks).await;
        }
        super::backend_upkeep::defragment_above(&context.backend, self.defrag_bytes_min).await?;
        if std::mem::take(&mut self.checks_state) {
            quoin_duties::check_initial_state(context).await;
        }
        if let Some(password) = self.root_password.take() {
            root_user::enable(context, password).await;
        }
        context.serves_clients.store(true, Ordering::Release);
        self.held_ports.drain(..).for_each(|open| open());
        Ok(())
    }

    /// Who leads, as far as this member knows.
    #[doc(hidden)]
    pub fn watch_leader(&self) -> watch::Receiver<Leadership> {
        self.node.watch_leader()
    }

    fn serve_metrics(&self, listeners: Vec<Bound>) -> Result<(), StartError> {
        for bound in listeners {
            let url = bound.url.as_str().to_owned();
            let served = self
                .serving
                .serve_http(bound, Arc::clone(&self.metrics_http));
            served.map_err(|source| StartError::Serve { url, source })?;
        }
        Ok(())
    }

    /// Resolves when the member cannot go on; the process must exit with an
    /// error that says why.
    /// The future borrows nothing, so that it can run beside [`Server::ready`].
    pub fn stopped(&self) -> impl Future<Output = MemberEnd> + Send + use<> {
        let (node, mut failure) = (self.node.clone(), self.failure.clone());
        let (halt, member_id) = (self.halt.clone(), self.attributes.member_id);
        let cluster = self.context.cluster.clone();
        async move {
            let reason = tokio::select! {
                reason = node.stopped() => reason,
                Ok(reason) = failure.wait_for(Option::is_some) => {
                    return MemberEnd::Failed(reason.clone().unwrap_or_default());
                }
            };
            match reason {
                quoin_raft::StopReason::Removed => {
                    if !cluster.is_removed(member_id) {
                        halt.record_removal(node.status().term).await;
                    }
                    MemberEnd::Removed
                }
                reason => MemberEnd::Failed(halt.record(member_id, &reason).await),
            }
        }
    }

    /// Stops in order: endless streams end, other requests are drained,
    /// leadership is handed over, Raft stops, the state is checkpointed.
    /// With no `patience`, nothing is drained or handed over.
    #[inline(never)]
    pub fn shutdown(self, patience: Duration) -> BoxFuture<'static, ()> {
        Box::pin(self.stop_in_order(patience))
    }

    async fn stop_in_order(self, patience: Duration) {
        self.hub.close();
        let has_failed = self.failure.borrow().is_some()
            || matches!(
                self.node.stopped().now_or_never(),
                Some(quoin_raft::StopReason::Fatal(_))
            );
        if has_failed {
            let (config, backend) = (Arc::clone(&self.config), self.context.backend.clone());
            let _ = blocking::spawn(move || replacement::note_failure(&config, &backend)).await;
        }
        let cut = self.serving.shutdown(patience).await;
        if cut > 0 {
            tracing::info!(
                connections = cut,
                "closed client connections that did not end"
            );
        }
        if !patience.is_zero() {
            if let Some(archive) = &self.archive {
                quoin_duties::archive::flush(Replica::clone(&self.context), archive, patience)
                    .await;
            }
            super::leadership::hand_over(&self.node, self.heartbeat_interval, patience).await;
        }
        self.context.tasks.stop();
        self.node.shutdown().await;
        let backend = self.context.backend.clone();
        // Not on this task, so that a second signal is heard while the disk is waited for.
        let closed = blocking::spawn(move || backend.close()).await;
        if let Ok(Err(error)) = closed {
            tracing::warn!(
                error = error_chain(&error),
                "the last checkpoint failed; the log has everything"
            );
        }
        self.context.tasks.join(patience).await;
        let observers = Arc::clone(&self.context.observers);
        // A disk or a receiver that hangs must not keep the member from ending.
        let _ = timeout(
            OBSERVERS_TIMEOUT,
            blocking::spawn(move || observers.close()),
        )
        .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_member_that_stops_without_a_leader_fails_to_become_ready() {
        let directory = tempfile::tempdir().unwrap();
        let url = |name| format!("unix://{}/{name}:1", directory.path().display());
        let (own, absent, client) = (url("a"), url("b"), url("client"));
        let flags = [
            "--name=a".to_owned(),
            format!("--data-dir={}/data", directory.path().display()),
            format!("--listen-peer-urls={own}"),
            format!("--initial-advertise-peer-urls={own}"),
            format!("--initial-cluster=a={own},b={absent}"),
            format!("--listen-client-urls={client}"),
            format!("--advertise-client-urls={client}"),
        ];
        let config = quoin_base::config::load(&flags, &[]).unwrap().config;
        let metrics = Arc::new(Metrics::new(false).unwrap());
        let mut server = start(Arc::new(config), metrics).await.unwrap();
        let node = server.node.clone();
        let (ready, ()) = tokio::join!(server.ready(), node.shutdown());
        assert!(matches!(ready, Err(StartError::Stopped)), "{ready:?}");
        server.shutdown(Duration::ZERO).await;
    }
}
