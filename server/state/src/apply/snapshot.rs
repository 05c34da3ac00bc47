//! State out and in: checkpoints for the log, snapshots for followers.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quoin_base::error_chain::error_chain;
use quoin_failpoint::failpoint;
use quoin_proto::quoinapipb::MovePhase;
use quoin_raft::{LogId, SnapshotSink, SnapshotSource, StateMachineError};
use quoin_store::{
    backend::{self, Backend, Recovered, Table},
    mvcc,
};

use super::{State, applier::Applier};
use crate::agreement::Quarantine;
use crate::cluster;
use crate::moving::MoveMark;

/// openraft keeps only an error's text, so that has to include the causes.
fn failed(error: impl std::error::Error) -> StateMachineError {
    StateMachineError::new(error_chain(&error))
}

fn raft_applied(position: &Recovered) -> quoin_raft::Applied {
    quoin_raft::Applied {
        log_id: position.applied.map(|at| LogId {
            term: at.term,
            index: at.index,
        }),
        membership: position.membership.clone(),
    }
}

/// What is applied now.
pub fn applied(backend: &Backend) -> quoin_raft::Applied {
    let read = backend.read();
    quoin_raft::Applied {
        log_id: read.applied().map(|at| LogId {
            term: at.term,
            index: at.index,
        }),
        membership: read.membership(),
    }
}

/// Makes the applied state durable.
pub(super) fn checkpoint(
    backend: &Backend,
) -> BoxFuture<'static, Result<quoin_raft::Applied, StateMachineError>> {
    let durable = backend.checkpoint();
    Box::pin(async move {
        durable
            .await
            .map(|position| raft_applied(&position))
            .map_err(failed)
    })
}

/// The wait for a checkpoint, if apply has got too far ahead of them. The backend starts that
/// checkpoint by itself, and it waits only for log entries that are appended already.
pub(super) fn backpressure(
    backend: &Backend,
) -> Option<BoxFuture<'static, Result<(), StateMachineError>>> {
    let backend = backend.over_apply_limit().then(|| backend.clone())?;
    Some(Box::pin(async move {
        backend.wait_below_hot_limit().await.map_err(failed)
    }))
}

/// A snapshot on its way out.
struct Outgoing {
    applied: quoin_raft::Applied,
    snapshot: backend::Snapshot,
}

impl SnapshotSource for Outgoing {
    fn applied(&self) -> quoin_raft::Applied {
        self.applied.clone()
    }

    fn again(&self) -> Box<dyn SnapshotSource> {
        Box::new(Self {
            applied: self.applied.clone(),
            snapshot: self.snapshot.again(),
        })
    }

    fn next_chunk(&mut self) -> Result<Option<Bytes>, StateMachineError> {
        self.snapshot.next_chunk().map_err(failed)
    }
}

/// A point-in-time handle of the applied state.
pub(super) fn source(backend: &Backend) -> Result<Box<dyn SnapshotSource>, StateMachineError> {
    let snapshot = backend.snapshot();
    let applied = raft_applied(&snapshot.position());
    Ok(Box::new(Outgoing { applied, snapshot }))
}

/// A snapshot on its way in.
struct Incoming {
    stage: backend::Staging,
}

impl SnapshotSink for Incoming {
    fn write(&mut self, chunk: Bytes) -> Result<(), StateMachineError> {
        self.stage.write(&chunk).map_err(failed)
    }

    fn into_any(self: Box<Self>) -> Box<dyn std::any::Any + Send> {
        self
    }
}

/// A place for a snapshot that is being received.
pub(super) fn sink(backend: &Backend) -> Result<Box<dyn SnapshotSink>, StateMachineError> {
    Ok(Box::new(Incoming {
        stage: backend.stage().map_err(failed)?,
    }))
}

/// What is kept in small tables could not be read back.
#[derive(Debug, thiserror::Error)]
pub enum SmallStateError {
    /// A row does not decode.
    #[error("a row of table {table:?} is damaged")]
    Row {
        /// The table.
        table: Table,
        /// Why.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The keys of leases could not be read.
    #[error(transparent)]
    Store(#[from] mvcc::Error),
}

/// Fills leases, alarms and cluster attributes from their tables; the keys
/// of leases follow from the live pairs.
pub(super) fn reload_small_state(state: &State) -> Result<(), SmallStateError> {
    let State {
        backend,
        store,
        lessor,
        cluster,
        alarms,
        ..
    } = state;
    let read = backend.read();
    let row = |table| move |source| SmallStateError::Row { table, source };
    lessor
        .recover(read.rows(Table::Lease))
        .map_err(|e| row(Table::Lease)(e.into()))?;
    store.read().for_each_leased_key_by_revision(|key, lease| {
        // A pair may name a lease that is gone, in data imported from etcd.
        let _ = lessor.attach(key, lease);
    })?;
    alarms
        .recover(read.rows(Table::Alarm).into_iter())
        .map_err(|e| row(Table::Alarm)(e.into()))?;
    let version = read.row(Table::Cluster, cluster::VERSION_ROW);
    let members = read
        .rows(Table::Members)
        .into_iter()
        .map(|(_key, value)| value);
    cluster
        .recover(members, version)
        .map_err(|e| row(Table::Members)(e.into()))?;
    let removed = read.rows(Table::MembersRemoved).into_iter();
    cluster
        .recover_removed(removed.map(|(key, _value)| key))
        .map_err(|e| row(Table::MembersRemoved)(e.into()))?;
    Ok(())
}

impl Applier {
    /// In a tie, this member may hold the only right state, and the sender a wrong one.
    fn check_dispensable(&self) -> Result<(), StateMachineError> {
        let is_quarantined = (self.parts.quarantine.as_ref()).is_some_and(Quarantine::is_active);
        let is_undecided = self.state.alarms.is_tied() || self.state.agreement.is_disputed();
        if !is_undecided || is_quarantined {
            return Ok(());
        }
        Err(StateMachineError::new(
            "this member's state is one side of a tie between the members, so it is not \
             overwritten. If it is the right state, stop the other members and run `quoinctl \
             recover` on this directory alone. Otherwise move it aside, and replace the member",
        ))
    }

    /// Switches to a received snapshot, and rebuilds what stands on it.
    pub(super) fn install_snapshot(
        &mut self,
        applied: &quoin_raft::Applied,
        sink: Box<dyn SnapshotSink>,
    ) -> Result<(), StateMachineError> {
        let incoming = sink
            .into_any()
            .downcast::<Incoming>()
            .map_err(|_other| StateMachineError::new("snapshot was received elsewhere"))?;
        self.check_dispensable()?;
        let log_id = applied.log_id.unwrap_or_default();
        let marked = self.state.agreement.copy().set(log_id.index);
        let unmarked = |error| format!("cannot write the file COPIED: {error}");
        marked.map_err(unmarked).map_err(StateMachineError::new)?;
        self.entered_term = None;
        self.state.store.hold_readers();
        failpoint!("apply-install-before-backend", |text| Err(
            StateMachineError::new(text)
        ));
        self.state.backend.install(incoming.stage).map_err(failed)?;
        failpoint!("apply-install-before-store", |text| Err(
            StateMachineError::new(text)
        ));
        // Before readers see the new keys, so that they are checked against the new roles.
        self.state.reload_auth().map_err(failed)?;
        // Readers must meet neither the new keys in the old phase, nor the old keys in the new one.
        let (old, mark) = (
            self.state.moving.mark(),
            self.state.stored_move_mark().map_err(failed)?,
        );
        if mark.phase() == MovePhase::Seeding {
            self.state.moving.publish(mark.clone());
        } else if !old.takes_writes() {
            self.state.moving.publish(MoveMark {
                phase: old.phase,
                ..mark.clone()
            });
        }
        self.state.store.reload().map_err(failed)?;
        reload_small_state(&self.state).map_err(failed)?;
        self.state.moving.publish(mark);
        failpoint!("apply-install-before-watch");
        self.parts.hub.restored();
        // The sender may not have carried out its last one.
        self.parts
            .compaction
            .schedule_again(self.state.store.compact_revision());
        let digest = self.state.backend.read().digest();
        self.state.agreement.restart(log_id.index, digest);
        self.parts.applied.publish(log_id.index, log_id.term);
        tracing::info!(snapshot_index = log_id.index, "applied snapshot");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_fatal_error_of_the_backend_keeps_its_cause() {
        let error = quoin_store::backend::Error::Engine {
            engine: "redb",
            operation: "commit",
            source: std::sync::Arc::new(std::io::Error::other("bad sector")),
        };
        let text = super::failed(error).to_string();
        assert!(text.ends_with("cannot commit: bad sector"), "{text}");
    }
}
