//! The state of a survivor, with its log applied to the end.
//!
//! Engines write when they are opened, so a copy is opened and the original only
//! read. What the log has beyond the checkpoint is applied by the code that
//! members apply with, also beyond what is known to be committed: it may have
//! been acknowledged.

use std::{path::Path, sync::Arc, time::Duration};

use quoin_base::{error_chain::error_chain, telemetry::metrics::Metrics};
use quoin_proto::quoinapipb::MovePhase;
use quoin_raft::{Cipher, LogExamination, Payload, Quorums, StateMachine as _};
use quoin_state::{
    alarm::Alarms,
    apply::{self, Applier, Parts},
    auth::AuthStore,
    cluster::{Cluster, member_row},
    lease,
    moving::Moving,
    proposal::Registry,
    replica::SurvivorNote,
};
use quoin_store::{
    backend::{self, ARCHIVE_ROW, Backend, EngineKind, Table},
    mvcc::{Store, lineage::Point},
};

use crate::{
    error::OfflineError,
    progress::{Progress, Told},
    scratch::Scratch,
    survivor::Position,
};

/// A state in a directory of its own, which goes with it.
#[derive(Debug)]
pub(crate) struct State {
    pub(crate) backend: Backend,
    pub(crate) store: Store,
    cluster: Cluster,
    moving: Moving,
    pub(crate) alarms: Alarms,
    pub(crate) engine: Option<EngineKind>,
    /// Last entry that the checkpoint holds.
    pub(crate) checkpoint: Position,
    /// Last entry applied.
    pub(crate) last: Position,
    pub(crate) replayed_count: u64,
    /// The point after the last entry that the log or the checkpoint knows to be committed.
    pub(crate) committed: Option<Point>,
    /// The newest membership, and the one before it with its successor's index.
    pub(crate) memberships: Memberships,
    /// Why it does not go to the end of the log.
    pub(crate) cut: Option<String>,
    /// The log went another way than the checkpoint, and does not count.
    pub(crate) is_log_overruled: bool,
    /// After everything that has files in it; `None` where it was opened in place.
    _scratch: Option<Scratch>,
}

/// The memberships that may have been in force at the end of a log.
#[derive(Debug, Default, Clone)]
pub(crate) struct Memberships {
    pub(crate) newest: Option<Quorums>,
    /// Where `newest` was written; 0 if the checkpoint holds it.
    pub(crate) newest_index: u64,
    /// What was in force before.
    pub(crate) before: Option<Quorums>,
}

impl Memberships {
    /// Notes the membership that the entry `index` holds.
    pub(crate) fn note(&mut self, index: u64, quorums: Quorums) {
        self.before = self.newest.replace(quorums);
        self.newest_index = index;
    }

    /// Notes what an entry sets, if it does.
    pub(crate) fn note_entry(&mut self, entry: &quoin_raft::Committed) {
        if let Payload::Membership { encoded, .. } = &entry.payload
            && let Ok(quorums) = Quorums::decode(encoded)
        {
            self.note(entry.log_id.index, quorums);
        }
    }
}

impl State {
    /// Copies the backend in `from` below `work_directory`, opens the copy and
    /// applies `log` to it.
    pub(crate) fn read(
        from: &Path,
        owner: backend::Identity,
        cipher: Option<Arc<dyn Cipher>>,
        log: &LogExamination,
        work_directory: &Path,
        told: Told<'_>,
    ) -> Result<Self, OfflineError> {
        let of_copy = |error: OfflineError| error.of_copy(work_directory);
        let scratch = Scratch::create(work_directory).map_err(of_copy)?;
        let copy = scratch.copy_backend(from, told).map_err(of_copy)?;
        let open = |config| scratch.open_copy(config);
        let mut state = Self::open(&copy, from, owner, cipher, log, told, open).map_err(of_copy)?;
        state._scratch = Some(scratch);
        Ok(state)
    }

    /// Opens the backend in `directory` itself, a copy of what is in `from`, and
    /// applies `log` to it.
    pub(crate) fn open(
        directory: &Path,
        from: &Path,
        owner: backend::Identity,
        cipher: Option<Arc<dyn Cipher>>,
        log: &LogExamination,
        told: Told<'_>,
        open: impl FnOnce(backend::Config) -> Result<Backend, backend::Error>,
    ) -> Result<Self, OfflineError> {
        let engine = backend::engine_in(directory)?;
        let kind = engine.unwrap_or_default();
        let mut config = backend::Config::new(directory, kind, owner);
        // Everything is read anyway, and a panic of the engine would end the whole tool.
        config.verifies_files = true;
        config.cipher = cipher;
        let backend = open(config)?;
        verify(&backend, from, told)?;
        let store = Store::open(backend.clone()).map_err(OfflineError::state(from))?;
        let (mut applier, parts, _) =
            applier(&backend, &store, owner).map_err(OfflineError::state(from))?;
        let recovered = applier.applied();
        let checkpoint = recovered.log_id.map_or(Position::default(), Into::into);
        let committed = store.read().point();
        let mut state = Self {
            committed,
            backend,
            store,
            cluster: parts.cluster,
            moving: parts.moving,
            alarms: parts.alarms,
            engine,
            checkpoint,
            last: checkpoint,
            replayed_count: 0,
            memberships: Memberships::default(),
            cut: None,
            is_log_overruled: log.contradicts(&recovered),
            _scratch: None,
        };
        if let Some(encoded) = &recovered.membership {
            state.memberships.note(0, Quorums::decode(encoded)?);
        }
        state.replay(&mut applier, log, &recovered, from, told)?;
        Ok(state)
    }

    /// The members, as clients saw them.
    pub(crate) fn members(&self) -> Vec<quoin_proto::etcdserverpb::Member> {
        let newest = self.memberships.newest.as_ref();
        let members = newest.map(|quorums| quorums.members.clone());
        self.cluster.members(members.unwrap_or_default())
    }

    /// The digest as `VALUE@BASE`; empty if it is not known.
    pub(crate) fn digest_text(&self) -> String {
        let digest = self.backend.read().digest();
        let known = (digest.base).map(|base| format!("{:032x}@{base}", digest.value));
        known.unwrap_or_default()
    }

    /// Whether the state is a partial copy of another cluster's. As in a running member, an empty
    /// state with a source counts as one.
    pub(crate) fn is_seeding(&self, has_source: bool) -> bool {
        match self.moving.mark().phase() {
            MovePhase::None => has_source && self.is_empty(),
            phase => phase == MovePhase::Seeding,
        }
    }

    /// Whether no key was ever written, and there is no lease, user or role.
    fn is_empty(&self) -> bool {
        let (read, tables) = (
            self.backend.read(),
            [Table::Lease, Table::AuthUsers, Table::AuthRoles],
        );
        self.store.revision() == 1 && tables.iter().all(|it| read.rows_count(*it) == 0)
    }

    /// See `MoveMark::shares_revisions`.
    pub(crate) fn shares_revisions(&self) -> bool {
        self.moving.mark().shares_revisions()
    }

    /// Whether the cluster is a primary, and a standby could have been promoted in its place.
    pub(crate) fn has_had_standby(&self) -> bool {
        !self.shares_revisions() && self.moving.mark().has_had_standby()
    }

    /// Makes a follower's next promotion skip one that this state may have missed.
    pub(crate) fn defer_bump(&mut self) {
        if let Some(note) = SurvivorNote::next(&self.moving.mark(), &self.cluster) {
            let ((key, value), mut tx) = (member_row(&note), self.store.write());
            tx.put_row(Table::Members, &key, &value);
            self.last.index += 1;
            tx.commit((self.last.index, self.last.term));
        }
    }

    pub(crate) fn has_rollback_window(&self) -> bool {
        self.moving.mark().has_way_back()
    }

    pub(crate) fn has_had_archive(&self) -> bool {
        self.backend.read().row(Table::Meta, ARCHIVE_ROW).is_some()
    }

    /// The name that a member published.
    pub(crate) fn name_of(&self, member_id: u64) -> Option<String> {
        self.cluster.published_name(member_id)
    }

    fn replay(
        &mut self,
        applier: &mut Applier,
        log: &LogExamination,
        recovered: &quoin_raft::Applied,
        from: &Path,
        told: Told<'_>,
    ) -> Result<(), OfflineError> {
        let entries = log.entries_after(recovered)?;
        let step = format!("replaying the log behind {}", from.display());
        let mut progress = Progress::new(step, entries.remaining_count(), "entries");
        for entry in entries {
            let applied = match entry {
                Ok(entry) => {
                    let at = entry.log_id;
                    self.memberships.note_entry(&entry);
                    let applied = applier.apply(&mut std::iter::once(entry));
                    applied.map(|()| at).map_err(|error| error_chain(&error))
                }
                Err(error) => Err(error_chain(&error)),
            };
            match applied {
                Ok(at) => self.last = at.into(),
                Err(text) => {
                    let last = self.last.index;
                    self.cut = Some(format!("{text}; entries up to {last} can be applied"));
                    return Ok(());
                }
            }
            if log.committed().map(Position::from) == Some(self.last) {
                self.committed = self.store.read().point();
            }
            self.replayed_count += 1;
            progress.advance(1, told);
            make_room(&self.backend)?;
        }
        Ok(())
    }
}

/// Waits for the engine when too much is in memory.
pub(crate) fn make_room(backend: &Backend) -> Result<(), OfflineError> {
    if !backend.over_hot_limit() {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.map_err(OfflineError::io("start a runtime for", "a checkpoint"))?;
    runtime.block_on(backend.checkpoint())?;
    Ok(())
}

/// Reads everything once: every block is checked when it is read.
fn verify(backend: &Backend, from: &Path, told: Told<'_>) -> Result<(), OfflineError> {
    let mut snapshot = backend.snapshot();
    let step = format!("checking {}", from.display());
    let mut progress = Progress::new(step, snapshot.total_bytes(), "bytes");
    while let Some(chunk) = snapshot.next_chunk()? {
        progress.advance(chunk.len() as u64, told);
    }
    Ok(())
}

/// The applier of members, without clients or watchers, the state that it changes, and
/// the registry to which it reports outcomes.
pub(crate) fn applier(
    backend: &Backend,
    store: &Store,
    owner: backend::Identity,
) -> Result<(Applier, apply::State, Registry), Box<dyn std::error::Error + Send + Sync>> {
    let leases = lease::Config::new(ELECTION_TIMEOUT);
    let state = apply::State::open(backend.clone(), store.clone(), leases, AuthStore::default())?;
    let parts = Parts::new(&state, owner, Arc::new(Metrics::new(false)?));
    let registry = parts.registry.clone();
    Ok((Applier::new(state.clone(), parts), state, registry))
}

/// Of no effect here: nothing expires while a log is replayed.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);
