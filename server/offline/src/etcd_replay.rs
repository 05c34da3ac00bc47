//! Applies the tail of etcd's log to etcd's database, with the applier of members.
//!
//! The database is loaded into a scratch store, and the result is written out as the snapshot
//! that etcd would have saved after a restart. From there a killed etcd takes the same way as
//! any snapshot, with the same checks and options.

use std::{error::Error, path::Path, time::Instant};

use futures_util::FutureExt as _;
use prost::Message as _;
use quoin_base::error_chain::error_chain;
use quoin_raft::{Committed, EntryPool, LogId, Payload, StateMachine as _};
use quoin_state::{
    apply::Applier,
    proposal::{Registry, frame::FrameBuilder},
};
use quoin_store::{
    backend::Backend,
    etcd_file::{EtcdLog, Export, TailEntry, release_of},
    mvcc::Store,
};
use tokio::{sync::oneshot, task::unconstrained};

use crate::{
    EtcdError, EtcdSource, Founder, OfflineError,
    etcd::PLACE,
    etcd_request::{check_refusal, translate},
    scratch::Scratch,
    state::{applier, make_room},
};

/// The newest release of etcd whose requests `etcd_request` knows.
const RELEASE_MAX: (u32, u32) = (3, 7);

/// Returns `source` with the tail of `log` applied. Works below `work_directory`.
pub(crate) fn replay(
    source: &EtcdSource,
    log: &EtcdLog,
    founder: &Founder,
    work_directory: &Path,
) -> Result<EtcdSource, EtcdError> {
    let refused = |reason: String| {
        let advice = "start etcd on this data once more, put any key, stop it with SIGTERM, and \
                      try again";
        EtcdError::refused(source.file.path(), format!("{reason}; {advice}"))
    };
    if let Some((major, minor)) = release_of(&source.file)?.filter(|found| *found > RELEASE_MAX) {
        let reason = format!("the log of etcd {major}.{minor} cannot be replayed");
        return Err(refused(reason));
    }
    let scratch = Scratch::create(work_directory)?;
    let mut replay = Replay::open(
        scratch.unpack(source, founder)?,
        founder,
        source.file.path(),
    )?;
    for entry in log.tail.iter().filter(|entry| entry.is_request) {
        replay.apply(log, entry).map_err(|error| {
            let (index, reason) = (entry.index, error_chain(&*error));
            refused(format!(
                "entry {index} of etcd's log cannot be replayed: {reason}"
            ))
        })?;
        make_room(&replay.backend)?;
    }
    scratch.pack(&Export::new(replay.store.read(), Vec::new()))
}

/// The scratch store and its applier.
struct Replay {
    backend: Backend,
    store: Store,
    applier: Applier,
    registry: Registry,
    pool: EntryPool,
    /// The last entry applied, in the scratch store's own numbering.
    last: LogId,
}

impl Replay {
    fn open(backend: Backend, founder: &Founder, path: &Path) -> Result<Self, OfflineError> {
        let store = Store::open(backend.clone()).map_err(OfflineError::state(path))?;
        let (applier, _, registry) =
            applier(&backend, &store, founder.owner()).map_err(OfflineError::state(path))?;
        Ok(Self {
            backend,
            store,
            applier,
            registry,
            pool: EntryPool::new(quoin_raft::Metrics::shared()),
            last: LogId {
                index: PLACE.index,
                term: PLACE.term,
            },
        })
    }

    /// Applies one request, and waits for its outcome as its client would.
    fn apply(&mut self, log: &EtcdLog, entry: &TailEntry) -> Result<(), Box<dyn Error>> {
        let Some(command) = translate(log.request(entry)?, self.last.term)? else {
            return Ok(());
        };
        let (id, bytes) = (self.registry.next_id(), command.encoded_len());
        let mut frame = FrameBuilder::new(&self.pool, id, bytes);
        frame.push(&command, bytes);
        let (waiter, mut answer) = oneshot::channel();
        self.registry.register(id, vec![waiter], Instant::now());
        self.last.index += 1;
        self.applier.apply(&mut std::iter::once(Committed {
            log_id: self.last,
            payload: Payload::Normal(frame.finish()),
            stages: quoin_raft::Stages::default(),
        }))?;
        // One poll of the fan-out task delivers the outcome that is ready.
        let _ = unconstrained(self.registry.clone().fan_out()).now_or_never();
        match answer.try_recv()?.ok_or("it has no outcome")?.reply {
            Ok(_) => Ok(()),
            Err(refusal) => Ok(check_refusal(&command, refusal)?),
        }
    }
}
