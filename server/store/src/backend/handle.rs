//! Backend: the entry point.
//!
//! A `Backend` is a counted handle; the last one dropped stops the checkpoint
//! thread without a checkpoint, as a crash would, so that everything is tested
//! against that. `close` is the orderly end.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;

use parking_lot::Mutex;
use quoin_base::revision::Revision;
use quoin_raft::storage::FileStorage;

use super::batch_transaction::BatchTransaction;
use super::checkpoint::pump::{Ground, Pump};
use super::checkpoint::scrub::ScrubCounters;
use super::checkpoint::shared::{DurabilityHandle, Shared};
use super::checkpoint::space::Sizes;
use super::checkpoint::thread::Stop;
use super::config::{Config, Durability, Unlogged};
use super::engine::state_directory::StateDirectory;
use super::engine::{EngineKind, OpenEngine, SealedCopy};
use super::error::Error;
use super::format::position::{Applied, Recovered};
use super::format::record::RecordInfo;
use super::transfer::export::Snapshot;
use super::transfer::stage::Staging;
use super::view::read_transaction::ReadTransaction;
use super::view::read_view::View;
use super::view::record_infos::RecordInfos;

impl From<(u64, u64)> for Applied {
    fn from((index, term): (u64, u64)) -> Self {
        Self { index, term }
    }
}

/// Storage of one member; cheap to clone.
#[derive(Debug, Clone)]
pub struct Backend {
    owner: Arc<Owner>,
}

/// Ends the checkpoint thread with the last handle.
#[derive(Debug)]
struct Owner {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Backend {
    /// Opens or creates the state in `config.directory`.
    ///
    /// An empty directory costs no engine: the first checkpoint creates it.
    ///
    /// # Errors
    ///
    /// The directory cannot be read, is corrupt, or is not ours.
    pub fn open(config: Config, durability: Arc<dyn Durability>) -> Result<Self, Error> {
        let opener = config.engine.opener(config.engine_cache_bytes_max)?;
        Self::open_with(config, durability, opener)
    }

    /// As `open`, with engines from `opener`.
    pub(super) fn open_with(
        config: Config,
        durability: Arc<dyn Durability>,
        opener: Arc<dyn OpenEngine>,
    ) -> Result<Self, Error> {
        let durability = DurabilityHandle(durability);
        let state = StateDirectory::new(&config.directory, Arc::new(FileStorage));
        let shared = Arc::new(Shared::new(config, durability, opener, state));
        let checkpointer = shared.recover()?;
        let thread = std::thread::Builder::new()
            .name("checkpoint".to_owned())
            .spawn(move || checkpointer.run_on_thread())
            .map_err(Error::io(
                "start the checkpoint thread for",
                shared.state.root(),
            ))?;
        Ok(Self {
            owner: Arc::new(Owner {
                shared,
                thread: Mutex::new(Some(thread)),
            }),
        })
    }

    /// As `open`, on simulated ground: whoever runs the pump is the checkpoint thread.
    ///
    /// # Errors
    ///
    /// As `open`.
    pub fn open_pumped(config: Config, ground: Ground) -> Result<(Self, Pump), Error> {
        let state = StateDirectory::new(&config.directory, ground.disk.files());
        let opener = ground.disk.opener();
        let pump = Pump::new(ground);
        let mut shared = Shared::new(config, DurabilityHandle(pump.durability()), opener, state);
        shared.pump = Some(pump.clone());
        let shared = Arc::new(shared);
        pump.start(shared.recover()?.run());
        let thread = Mutex::default();
        let owner = Arc::new(Owner { shared, thread });
        Ok((Self { owner }, pump))
    }

    /// How far the state goes that is durable in the engine: after `open` what was
    /// recovered, later the last checkpoint or the last installed snapshot.
    pub fn recovered(&self) -> Recovered {
        self.shared().durable.lock().clone()
    }

    /// Whether the state on disk, if there is one, is encrypted.
    pub fn is_sealed(&self) -> bool {
        let view = self.shared().view.load();
        let cold = view.directory.cold.as_ref();
        cold.is_none_or(|cold| cold.engine().is_ok_and(|it| it.cipher().is_some()))
    }

    /// Calls `f` for every record in revision order, without values. Records that
    /// were discarded are left out, also those discarded before a restart.
    ///
    /// # Errors
    ///
    /// A key row could not be read or is corrupt.
    pub fn for_each_record_info(&self, f: &mut dyn FnMut(RecordInfo)) -> Result<(), Error> {
        let infos = self.record_infos();
        let read = |part| infos.read(&part, |info, buffer| f(info.shared_with(buffer)));
        infos.parts(usize::MAX).into_iter().try_for_each(read)
    }

    /// Pins the records that [`Self::for_each_record_info`] lists.
    pub(crate) fn record_infos(&self) -> RecordInfos {
        let collector = self.shared().collector.lock();
        RecordInfos {
            view: self.shared().view.load_full(),
            dead: collector.dead_records(),
        }
    }

    /// Begins the batch of one Raft entry; waits while another one is open.
    pub fn batch(&self) -> BatchTransaction {
        self.shared().batch()
    }

    /// Pins the current version for reading.
    pub fn read(&self) -> ReadTransaction {
        ReadTransaction::new(self.shared().view.load_full())
    }

    /// Pins the current version for sending it out.
    pub fn snapshot(&self) -> Snapshot {
        let mut collector = self.shared().collector.lock();
        let marks = collector.marks();
        let mut view = View::clone(&self.shared().view.load());
        view.tables = Arc::new(view.tables.with_marks(marks));
        Snapshot::new(Arc::new(view))
    }

    /// Begins to receive a state from another member.
    ///
    /// # Errors
    ///
    /// The engine for it cannot be created.
    pub fn stage(&self) -> Result<Staging, Error> {
        Staging::new(Arc::clone(self.shared()))
    }

    /// Switches to a received state in one step; the old one is dropped. No batch
    /// may be open. Blocks; read transactions made before keep the old state.
    ///
    /// # Errors
    ///
    /// The staging is incomplete or corrupt (nothing has changed), or the switch
    /// itself failed (see `failed`).
    pub fn install(&self, staging: Staging) -> Result<Recovered, Error> {
        let staged = staging.finish()?;
        self.shared().order_install(Box::new(staged))
    }

    /// Says that these records are dead: compaction superseded them.
    ///
    /// The decision (a compact revision row) must have been committed before.
    /// Repeating it is harmless; after a restart it must be repeated. The marks of
    /// one call become durable in one commit, and before anything they made
    /// droppable is gone.
    pub fn discard(&self, dead: &[Revision]) {
        let shared = self.shared();
        {
            let mut collector = shared.collector.lock();
            collector.discard_all(dead, &shared.view.load().segments);
            shared.space.note_collector(&collector);
        }
        shared.note_garbage();
    }

    /// Makes everything committed so far durable; resolves with what is. The
    /// order is given at once, whether or not the future is polled.
    ///
    /// # Errors
    ///
    /// The engine or the log failed, or the backend is closed.
    pub fn checkpoint(&self) -> impl Future<Output = Result<Recovered, Error>> + Send + use<> {
        let answer = self.shared().order_checkpoint();
        async { answer.await.unwrap_or(Err(Error::Closed)) }
    }

    /// Resolves when the backend can no longer make anything durable: the
    /// process must stop.
    pub async fn failed(&self) -> Error {
        let mut failure = self.shared().failure.subscribe();
        match failure.wait_for(Option::is_some).await {
            Ok(error) => error.clone().unwrap_or(Error::Closed),
            Err(_) => Error::Closed,
        }
    }

    /// The failure `failed` would resolve with, if it happened.
    pub fn failure(&self) -> Option<Error> {
        self.shared().failure.borrow().clone()
    }

    /// What could not be read of the state on disk, the first time; the rest can be
    /// read. A state that takes its place has it until it has been read back. Nothing after a
    /// failure: an engine that could not write refuses reads as well, of files that are sound.
    pub fn damage(&self) -> Option<Error> {
        if self.shared().failure.borrow().is_some() {
            return None;
        }
        let view = self.shared().view.load();
        view.directory.cold.as_ref()?.damage()
    }

    /// Whether the whole state has been read back from the disk since it was opened.
    #[doc(hidden)]
    pub fn is_verified(&self) -> bool {
        self.shared().is_verified.load(Ordering::Relaxed)
    }

    /// Space taken and space needed, from counters and without a lock: asked for
    /// with every put.
    pub fn sizes(&self) -> Sizes {
        let shared = self.shared();
        let hot_bytes = shared.unwritten_stored_bytes.load(Ordering::Relaxed) as u64;
        shared.space.sizes(hot_bytes)
    }

    /// Gives all reclaimable space back; reads and writes go on, but the engine
    /// may stall reads of cold records while it shrinks its files.
    ///
    /// # Errors
    ///
    /// As `checkpoint`.
    pub fn defragment(&self) -> impl Future<Output = Result<(), Error>> + Send + use<> {
        let answer = self.shared().order_defragment();
        async { answer.await.unwrap_or(Err(Error::Closed)) }
    }

    /// Reads the whole state back from the disk, past the caches.
    ///
    /// # Errors
    ///
    /// It cannot be read; [`Self::damage`] then says so too.
    #[doc(hidden)]
    pub fn read_back(&self) -> impl Future<Output = Result<(), Error>> + Send + use<> {
        let answer = self.shared().order_read_back();
        async { answer.await.unwrap_or(Err(Error::Closed)) }
    }

    /// Checkpoints what is committed and stops the checkpoint thread. Blocks.
    /// Reads still work; the engine closes with the last view.
    ///
    /// # Errors
    ///
    /// The last checkpoint failed, or an earlier one.
    pub fn close(&self) -> Result<(), Error> {
        self.owner.stop(Stop::AfterCheckpoint);
        self.failure().map_or(Ok(()), Err)
    }

    /// Progress of the background scrub.
    pub fn scrub_counters(&self) -> Arc<ScrubCounters> {
        Arc::clone(&self.shared().scrubbed)
    }

    pub(super) fn shared(&self) -> &Arc<Shared> {
        &self.owner.shared
    }
}

impl SealedCopy {
    /// Opens the copy in the directory of `config`.
    pub fn open(&self, config: Config) -> Result<Backend, Error> {
        if config.engine != EngineKind::Redb {
            return Backend::open(config, Arc::new(Unlogged));
        }
        let opener = self.opener(config.engine_cache_bytes_max);
        Backend::open_with(config, Arc::new(Unlogged), opener)
    }
}

impl Owner {
    fn stop(&self, stop: Stop) {
        self.shared.order_stop(stop);
        if let Some(pump) = &self.shared.pump {
            pump.stop(stop);
        }
        if let Some(thread) = self.thread.lock().take() {
            // A panic of the thread was reported by its own hook.
            let _ = thread.join();
        }
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.stop(Stop::AsIs);
    }
}
