//! A scratch store to which commands are applied by the applier of members, without a log.

use std::{error::Error, path::Path, time::Instant};

use futures_util::FutureExt as _;
use prost::Message as _;
use quoin_raft::{Committed, EntryPool, LogId, Payload, StateMachine as _};
use quoin_state::apply::Applier;
use quoin_state::auth::AuthStore;
use quoin_state::proposal::{Envelope, Registry, Reply, frame::FrameBuilder};
use quoin_store::{backend::Backend, mvcc::Store};
use tokio::{sync::oneshot, task::unconstrained};

use crate::{Founder, OfflineError, etcd::PLACE, state::applier};

/// The store and its applier. Every entry has the term of [`PLACE`].
pub(crate) struct Replay {
    pub(crate) backend: Backend,
    pub(crate) store: Store,
    pub(crate) auth: AuthStore,
    applier: Applier,
    registry: Registry,
    pool: EntryPool,
    /// The last entry applied, in the scratch store's own numbering.
    last: LogId,
}

impl Replay {
    /// `backend` was unpacked for `founder` from the file at `path`.
    pub(crate) fn open(
        backend: Backend,
        founder: &Founder,
        path: &Path,
    ) -> Result<Self, OfflineError> {
        let store = Store::open(backend.clone()).map_err(OfflineError::state(path))?;
        let (applier, state, registry) =
            applier(&backend, &store, founder.owner()).map_err(OfflineError::state(path))?;
        Ok(Self {
            backend,
            store,
            auth: state.auth,
            applier,
            registry,
            pool: EntryPool::new(quoin_raft::Metrics::shared()),
            last: LogId {
                index: PLACE.index,
                term: PLACE.term,
            },
        })
    }

    /// Applies one command, and waits for its outcome as its client would.
    pub(crate) fn apply(
        &mut self,
        command: &Envelope,
    ) -> Result<Reply, Box<dyn Error + Send + Sync>> {
        let (id, bytes) = (self.registry.next_id(), command.encoded_len());
        u32::try_from(bytes).map_err(|_| "one request has changed more than 4 GiB")?;
        let mut frame = FrameBuilder::new(&self.pool, id, bytes);
        frame.push(command, bytes);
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
        Ok(answer.try_recv()?.ok_or("it has no outcome")?.reply)
    }
}
