//! A member of a simulation: all there is below the sockets, on simulated ground.
//!
//! Put together by the same code as a member that faces the world (`core`); its calls
//! enter through the router, without a connection around them. Dropped with its runtime,
//! it ends where it stands, as by a crash.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quoin_base::{budget::Client, config::ServerConfig, telemetry::metrics::Metrics};
use quoin_duties::archive::ArchiveTarget;
use quoin_proto::quoinpb::MemberAttributes;
use quoin_raft::{
    Committed, LogId, LogStore, Node, Payload, SnapshotSink, SnapshotSource, StateMachine,
    StateMachineError, transport::Transport,
};
use quoin_state::apply::Applier;
use quoin_state::proposal::{Envelope, ProposalError};
use quoin_store::{
    backend::{self, Backend, Digest, Pump},
    mvcc::Store,
    mvcc::change_set::{Change, Position},
};

use super::{
    core::{Core, Plan},
    forced,
    identity::Identity,
    start_error::StartError,
    stores::{self, Stores},
    witness,
};
use crate::service::{Call, Loopback, Observers, Router};

/// What a simulation gives a member to stand on.
pub struct Ground {
    /// Its flags.
    pub config: ServerConfig,
    /// How Raft runs: on the caller's runtime, without threads for disks.
    pub raft: quoin_raft::Config,
    /// Its log, pumped by the simulation.
    pub log: LogStore,
    /// Its network.
    pub transport: Arc<dyn Transport>,
    /// Its disk.
    pub backend: backend::Ground,
    /// Changes limits of the backend.
    pub limits: Box<dyn FnOnce(&mut backend::Config) + Send>,
    /// Where its metrics go.
    pub metrics: Arc<Metrics>,
    /// Is shown everything that the member applies.
    pub observer: Arc<dyn Observer>,
}

impl Ground {
    /// Fills the empty disk from a snapshot stream, as a restore does. Blocks.
    ///
    /// # Errors
    /// The stream is damaged, or the disk is not empty.
    pub fn restore(self, stream: &[u8]) -> Result<(), StartError> {
        let (backend, _pump) = open(
            &self.config,
            &identity(&self.raft),
            self.backend,
            self.limits,
        )?;
        let (term, index) = (1, 1);
        let founding = quoin_raft::Applied::founding(LogId { term, index }, &self.raft.members)?;
        let mut staging = backend.stage()?;
        staging.write(stream)?;
        staging.found(
            backend::Applied { term, index },
            founding.membership.unwrap_or_default(),
        );
        backend.install(staging)?;
        backend.close()?;
        Ok(self
            .log
            .begin_behind(&self.raft, LogId { term, index }, term)?)
    }

    /// Writes the entry of `--force-new-cluster`, so that a start with that flag need not block.
    /// The log must be written as soon as it wakes its pump.
    ///
    /// # Errors
    /// As of a real start with the flag.
    pub fn force(self) -> Result<(), StartError> {
        let identity = identity(&self.raft);
        let (backend, _pump) = open(&self.config, &identity, self.backend, self.limits)?;
        let stores = stores::stand_on(&self.config, backend, identity.member_id)?;
        forced::leave_alone(&identity, &self.log, &stores).map(drop)
    }
}

/// What a member's metrics say of the archive.
#[derive(Clone, Copy, Debug)]
pub struct ArchiveHealth {
    /// Its cluster owns the archive.
    pub is_owner: bool,
    /// It owns it, a check has succeeded, none is failing, and no gap is open.
    pub is_green: bool,
    /// The time of the last successful check, in milliseconds since 1970.
    pub checked_at: i64,
    /// The newest archived revision.
    pub revision: i64,
}

impl std::fmt::Debug for Ground {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Ground")
    }
}

/// Looks at the state of a member at every step.
pub trait Observer: Send + Sync {
    /// The member is in a state that it did not reach by applying: its own of before
    /// a restart, or a snapshot.
    fn resumed(&self, at: Option<LogId>, state: &Seen<'_>, is_snapshot: bool);

    /// An entry was applied; `content` is what it holds, nothing for an empty one.
    fn applied(&self, at: LogId, content: &[u8], state: &Seen<'_>);
}

/// A state, as far as an observer sees it.
#[derive(Debug)]
pub struct Seen<'a> {
    /// The store.
    pub store: &'a Store,
    /// Digest of everything applied.
    pub digest: Digest,
}

/// A running member of a simulation.
pub struct SimulatedMember {
    node: Node,
    core: Core,
    stores: Stores,
    router: Router,
}

impl SimulatedMember {
    /// Opens what is on the disk and starts the member on the current runtime.
    ///
    /// # Errors
    /// As of a member that faces the world.
    pub async fn start(ground: Ground) -> Result<Self, StartError> {
        Self::start_archiving(ground, None).await
    }

    /// Like [`Self::start`]; if the flags have `--archive`, `target` stands for its URL.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub async fn start_archiving(
        ground: Ground,
        target: Option<ArchiveTarget>,
    ) -> Result<Self, StartError> {
        Self::start_following(ground, target, None).await
    }

    /// Like [`Self::start_archiving`]; `source` stands for `--follow`.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub async fn start_following(
        ground: Ground,
        target: Option<ArchiveTarget>,
        source: Option<quoin_follow::Source>,
    ) -> Result<Self, StartError> {
        let Ground {
            config,
            mut raft,
            log,
            transport,
            backend,
            limits,
            metrics,
            observer,
        } = ground;
        let identity = identity(&raft);
        let (backend, pump) = open(&config, &identity, backend, limits)?;
        tokio::spawn(pump.run());
        let stores = stores::stand_on(&config, backend, identity.member_id)?;
        if log.is_new() && stores.backend.recovered().applied.is_some() {
            let path = config.wal_directory.display().to_string();
            return Err(StartError::LogMissing { path });
        }
        if stores.cluster.is_removed(identity.member_id) {
            return Err(StartError::Removed);
        }
        raft.stands = !stores.quarantine.is_active();
        let attributes = MemberAttributes {
            member_id: identity.member_id,
            name: config.name.clone(),
            client_urls: Vec::new(),
        };
        raft.witness = Some(witness::of(&config, &identity, &stores, attributes.clone()));
        if config.force_new_cluster {
            raft.refused_members = forced::leave_alone(&identity, &log, &stores)?;
        }
        let plan = Plan::new(
            &config,
            &identity,
            &stores,
            metrics,
            Observers::default(),
            target,
        );
        let handler = Arc::new(plan.peer_calls.clone());
        let machine = Observed {
            applier: plan.applier(&stores),
            stores: stores.clone(),
            observer,
        };
        let machine = machine.resumed(false);
        let peers = Arc::downgrade(&transport);
        let node = Node::start_on(raft, log, machine, transport, handler).await?;
        let core = plan.assemble(&config, &stores, &node, peers, source);
        let publisher = quoin_duties::Publisher((*core.context).clone());
        core.context
            .tasks
            .spawn_until_stopped("publish", async move {
                publisher.publish_member(attributes).await;
            });
        Ok(Self {
            node,
            router: Router::new(
                &config,
                core.context.clone(),
                &core.hub,
                core.top.clone(),
                &core.context.tasks,
            ),
            core,
            stores,
        })
    }

    /// Its Raft node.
    #[must_use]
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Its store.
    #[must_use]
    pub fn store(&self) -> &Store {
        &self.stores.store
    }

    /// Digest of all that it has applied, and the entry after which that is.
    #[must_use]
    pub fn position(&self) -> (u64, Digest) {
        let read = self.stores.backend.read();
        (read.applied().map_or(0, |at| at.index), read.digest())
    }

    /// All leases: id, time to live, and attached keys.
    #[must_use]
    pub fn leases(&self) -> Vec<(i64, i64, Vec<Bytes>)> {
        let lessor = &self.stores.lessor;
        let mut ids = lessor.ids();
        ids.sort_unstable();
        let info = |id| lessor.info(id).map(|info| (id, info.ttl, info.keys));
        ids.into_iter().filter_map(info).collect()
    }

    /// Forgets the leases' remaining times, so that its next term gives each its whole TTL, as a
    /// new leader of etcd does.
    pub fn forget_lease_checkpoints(&self) {
        for id in self.stores.lessor.ids() {
            let _ = self.stores.lessor.checkpoint(id, 0);
        }
    }

    /// Active alarms in words.
    #[must_use]
    pub fn alarms(&self) -> Vec<String> {
        self.core.context.alarm_texts()
    }

    /// Never green without an archive.
    #[must_use]
    pub fn archive_health(&self) -> ArchiveHealth {
        let figures = self
            .core
            .archive
            .as_ref()
            .map(|it| it.figures.lock().clone())
            .unwrap_or_default();
        ArchiveHealth {
            is_owner: figures.is_owner,
            is_green: figures.is_owner
                && figures.checked_at != 0
                && !figures.is_check_failing
                && !figures.is_in_gap,
            checked_at: figures.checked_at,
            revision: figures.revision,
        }
    }

    /// Whether it has found its own state to be wrong.
    #[must_use]
    pub fn is_quarantined(&self) -> bool {
        self.stores.quarantine.is_active()
    }

    /// Runs `member repair` for it.
    ///
    /// # Errors
    /// Those of the command.
    pub async fn repair(&self) -> Result<(), tonic::Status> {
        self.router.repair().run(false).await.map(drop)
    }

    /// Why its process would have to end, other than Raft's reasons.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.core.failure.borrow().clone()
    }

    /// A client whose calls enter through the method table: anonymous, or as the holder of a
    /// certificate for `user`.
    #[must_use]
    pub fn client(&self, user: Option<&str>) -> Loopback {
        Loopback::new(
            Arc::new(self.router.clone()),
            user.map(Call::as_user).unwrap_or_default(),
        )
    }

    /// Proposes another cluster's changes after the position `after`: see [`Envelope::changes`].
    /// The future does not keep the member alive.
    ///
    /// # Errors
    /// Apply refused them and changed nothing, or the proposal failed.
    pub fn apply_changes(
        &self,
        after: Position,
        changes: Vec<Change>,
    ) -> BoxFuture<'static, Result<(), ProposalError>> {
        let proposer = self.core.context.proposer.clone();
        Box::pin(async move {
            let command = Envelope::changes(after, changes);
            let (reply, _times) = proposer.submit(Client::INTERNAL, command).await?;
            Ok(reply.map(drop)?)
        })
    }

    /// Its handle on the move.
    #[doc(hidden)]
    pub fn mover(&self) -> quoin_follow::Mover {
        self.core.context.mover.clone()
    }

    /// Asks for a defragmentation, for nobody.
    pub fn defragment(&self) {
        drop(self.stores.backend.defragment());
    }

    /// Stops it in order, but for the hand-over of leadership.
    pub async fn shutdown(&self) {
        self.core.hub.close();
        self.core.context.tasks.stop();
        self.node.shutdown().await;
        if let Err(error) = self.stores.backend.close() {
            tracing::warn!(%error, "the last checkpoint failed; the log has everything");
        }
    }
}

fn identity(raft: &quoin_raft::Config) -> Identity {
    Identity {
        cluster_id: raft.cluster_id,
        member_id: raft.member_id,
        // Only a managed member reads this, and the simulator enrols all of those.
        has_joined: true,
        members: raft.members.clone(),
        contacts: raft.contacts.clone(),
    }
}

fn open(
    config: &ServerConfig,
    identity: &Identity,
    ground: backend::Ground,
    limits: Box<dyn FnOnce(&mut backend::Config) + Send>,
) -> Result<(Backend, Pump), StartError> {
    let mut settings = stores::backend_config(config, identity)?;
    limits(&mut settings);
    Ok(Backend::open_pumped(settings, ground)?)
}

impl std::fmt::Debug for SimulatedMember {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("SimulatedMember")
    }
}

/// The state machine, and who looks at it.
struct Observed {
    applier: Applier,
    stores: Stores,
    observer: Arc<dyn Observer>,
}

impl Observed {
    fn resumed(self, is_snapshot: bool) -> Self {
        let at = self.applier.applied().log_id;
        self.observer.resumed(at, &self.seen(), is_snapshot);
        self
    }

    fn seen(&self) -> Seen<'_> {
        Seen {
            store: &self.stores.store,
            digest: self.stores.backend.read().digest(),
        }
    }
}

impl StateMachine for Observed {
    fn applied(&self) -> quoin_raft::Applied {
        self.applier.applied()
    }

    fn apply(
        &mut self,
        entries: &mut dyn Iterator<Item = Committed>,
    ) -> Result<(), StateMachineError> {
        for entry in entries {
            let at = entry.log_id;
            let content = match &entry.payload {
                Payload::Blank => Bytes::new(),
                Payload::Normal(content) => content.clone(),
                Payload::Membership { encoded, .. } => encoded.clone(),
            };
            self.applier.apply(&mut std::iter::once(entry))?;
            self.observer.applied(at, &content, &self.seen());
        }
        Ok(())
    }

    fn removed_members(&self) -> Vec<u64> {
        self.applier.removed_members()
    }

    fn backpressure(&self) -> Option<BoxFuture<'static, Result<(), StateMachineError>>> {
        self.applier.backpressure()
    }

    fn is_long(&self, entry: &Committed) -> bool {
        self.applier.is_long(entry)
    }

    fn checkpoint(&mut self) -> BoxFuture<'static, Result<quoin_raft::Applied, StateMachineError>> {
        self.applier.checkpoint()
    }

    fn snapshot(&mut self) -> Result<Box<dyn SnapshotSource>, StateMachineError> {
        self.applier.snapshot()
    }

    fn receive(&mut self) -> Result<Box<dyn SnapshotSink>, StateMachineError> {
        self.applier.receive()
    }

    fn install(
        &mut self,
        applied: quoin_raft::Applied,
        sink: Box<dyn SnapshotSink>,
    ) -> Result<(), StateMachineError> {
        let at = applied.log_id;
        self.applier.install(applied, sink)?;
        self.observer.resumed(at, &self.seen(), true);
        Ok(())
    }
}
