//! The state that all tasks of a member share, and the operations on it: apply, changes of the
//! membership, and installing, replacing and purging state.

pub(crate) mod applier;
pub(crate) mod contact;
pub(crate) mod install;
pub(crate) mod membership;
pub(crate) mod presence;
pub(crate) mod purge;
pub(crate) mod quorum;
pub(crate) mod repair;

use std::sync::Arc;

use openraft::Raft;
use tokio::sync::{Semaphore, watch};

use crate::config::Config;
use crate::core::applier::Applier;
use crate::core::contact::Contact;
use crate::core::repair::Repair;
use crate::error::StopReason;
use crate::history::History;
use crate::leader_handler::LeaderHandler;
use crate::log_store::LogStore;
use crate::metrics::Metrics;
use crate::protocol::types::TypeConfig;
use crate::replication::followers::Followers;
use crate::shared::{Leadership, Shared};
use crate::snapshot::{Pins, Stages, Transfers};
use crate::state_machine::{SnapshotSink, StateMachine};
use crate::transport::{Class, Link, Peers};

/// What the tasks of a member share.
pub(crate) struct Core<S: StateMachine> {
    pub(crate) raft: Raft<TypeConfig, Applier<S>>,
    /// openraft's own channel wakes its receivers at every message of the leader.
    pub(crate) server: watch::Receiver<ServerMetrics>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) peers: Peers,
    pub(crate) log_store: LogStore,
    pub(crate) history: Arc<History>,
    pub(crate) handler: Arc<dyn LeaderHandler>,
    pub(crate) config: Config,
    pub(crate) contact: Contact,
    /// Held while openraft has a heartbeat that is answered already, so that none pile up.
    pub(crate) heartbeat_slot: Arc<Semaphore>,
    pub(crate) followers: Arc<Followers>,
    /// The snapshot that is being received.
    pub(crate) stages: Stages,
    pub(crate) transfers: Arc<Transfers>,
    pub(crate) pins: Arc<Pins>,
    /// A replacement of the state under way.
    pub(crate) repair: Repair,
}

/// openraft's vote, role and membership.
pub(crate) type ServerMetrics = openraft::metrics::RaftServerMetrics<TypeConfig>;

/// openraft's progress, readable from any thread.
pub(crate) type DataMetrics =
    openraft::alias::WatchReceiverOf<TypeConfig, openraft::metrics::RaftDataMetrics<TypeConfig>>;

impl<S: StateMachine> Core<S> {
    pub(crate) fn metrics(&self) -> &Metrics {
        &self.shared.metrics
    }

    pub(crate) fn leadership(&self) -> Leadership {
        *self.shared.leadership.borrow()
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.leadership().is_leader
    }

    pub(crate) fn link(&self, member: u64, class: Class) -> Link {
        self.peers.link(member, class, &self.shared.urls_of(member))
    }

    /// openraft has ended: for this reason, unless the log had failed before,
    /// of which openraft may have seen no more than the consequences.
    pub(crate) fn stop(&self, reason: StopReason) {
        let failure = self.log_store.failure();
        let failure = failure.map(|error| StopReason::Fatal(error.to_string()));
        self.shared.set_stopped(failure.unwrap_or(reason));
    }

    /// Asks the state machine for a place to spool a snapshot.
    pub(crate) async fn receive_snapshot(&self) -> Result<Box<dyn SnapshotSink>, String> {
        let sink = self
            .raft
            .with_state_machine(|applier: &mut Applier<S>| applier.receive());
        sink.await.map_err(|error| error.to_string())?
    }
}
