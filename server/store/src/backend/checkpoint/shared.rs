//! The state that the writer, the readers and the checkpoint thread share, and its recovery.
//!
//! The lock order is in the header of `backend`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use arc_swap::ArcSwap;
use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use quoin_base::contained;
use quoin_base::revision::Revision;
use quoin_failpoint::failpoint;
use quoin_raft::storage::ReadTimer;
use tokio::sync::{Notify, watch};

use super::checkpointer::Checkpointer;
use super::collect::Collector;
use super::page::PageMap;
use super::pump::Pump;
use super::recovery;
use super::scrub::{Scrub, ScrubCounters};
use super::space::Space;
use super::thread::Orders;
use crate::backend::config::{Config, Durability};
use crate::backend::engine::state_directory::{Current, StateDirectory};
use crate::backend::engine::{Engine, OpenEngine, SealedOpener};
use crate::backend::error::Error;
use crate::backend::format::position::Recovered;
use crate::backend::format::table::Table;
use crate::backend::view::cold::ColdStore;
use crate::backend::view::read_view::View;
use crate::backend::view::segment::Arena;

/// The log's durability; opaque to `Debug`.
pub(crate) struct DurabilityHandle(pub(crate) Arc<dyn Durability>);

impl std::fmt::Debug for DurabilityHandle {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("Durability")
    }
}

impl std::ops::Deref for DurabilityHandle {
    type Target = dyn Durability;

    fn deref(&self) -> &Self::Target {
        self.0.as_ref()
    }
}

/// What was published since the last checkpoint began.
#[derive(Debug, Default)]
pub(crate) struct Unwritten {
    pub(crate) changed_rows: BTreeSet<(Table, Bytes)>,
}

/// What the parts of one backend share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: Config,
    pub(super) durability: DurabilityHandle,
    pub(crate) opener: Arc<dyn OpenEngine>,
    pub(crate) state: StateDirectory,
    /// Number of the next state directory.
    next_generation: AtomicU64,
    /// The current version.
    pub(crate) view: ArcSwap<View>,
    /// The writer's arena while no batch is open.
    pub(crate) writer: Mutex<Option<Arena>>,
    pub(crate) writer_returned: Condvar,
    pub(crate) collector: Mutex<Collector>,
    /// Serialises publishers: the writer and the checkpoint thread.
    pub(crate) publish: Mutex<Unwritten>,
    /// Memory of committed records that no checkpoint has written yet.
    pub(crate) unwritten_bytes: AtomicUsize,
    /// What those records add to the state's size. Packed tombstones take far less memory.
    pub(crate) unwritten_stored_bytes: AtomicUsize,
    /// Whether anything was committed since the last checkpoint began.
    pub(super) is_dirty: AtomicBool,
    /// Whether there may be space to give back.
    pub(super) has_garbage: AtomicBool,
    pub(crate) orders: Mutex<Orders>,
    pub(super) ordered: Condvar,
    /// Stands for the checkpoint thread in a simulation.
    pub(crate) pump: Option<Pump>,
    /// Set once, by the checkpoint thread.
    pub(crate) failure: watch::Sender<Option<Error>>,
    pub(crate) below_hot_limit: Notify,
    /// What the last commit of the engine made durable.
    pub(crate) durable: Mutex<Recovered>,
    pub(crate) space: Space,
    pub(crate) scrubbed: Arc<ScrubCounters>,
    /// Whether the whole state has been read without an error, or replaced, since it was opened.
    pub(crate) is_verified: AtomicBool,
    /// When the checkpoint thread began its task; `None` while it waits for one.
    pub(crate) step_began: Arc<Mutex<Option<std::time::Instant>>>,
    pub(crate) reads: Arc<ReadTimer>,
}

impl Shared {
    pub(crate) fn new(
        config: Config,
        durability: DurabilityHandle,
        opener: Arc<dyn OpenEngine>,
        state: StateDirectory,
    ) -> Self {
        let opener: Arc<dyn OpenEngine> = match config.cipher.clone() {
            Some(cipher) => Arc::new(SealedOpener {
                inner: opener,
                cipher,
            }),
            None => opener,
        };
        let view = Arc::new(View::default());
        let collector = Collector::recovered(
            vec![],
            vec![],
            Revision::ZERO,
            &view.directory,
            Default::default(),
        );
        Self {
            state,
            config,
            durability,
            opener,
            next_generation: AtomicU64::new(1),
            view: ArcSwap::new(view),
            writer: Mutex::new(Some(Arena::default())),
            writer_returned: Condvar::new(),
            collector: Mutex::new(collector),
            publish: Mutex::default(),
            unwritten_bytes: AtomicUsize::new(0),
            unwritten_stored_bytes: AtomicUsize::new(0),
            is_dirty: AtomicBool::new(false),
            // What an earlier run left is looked at like what this one makes.
            has_garbage: AtomicBool::new(true),
            orders: Mutex::default(),
            ordered: Condvar::new(),
            pump: None,
            failure: watch::channel(None).0,
            below_hot_limit: Notify::new(),
            durable: Mutex::default(),
            space: Space::default(),
            scrubbed: Arc::default(),
            is_verified: AtomicBool::new(false),
            step_began: Arc::default(),
            reads: Arc::default(),
        }
    }

    /// Reads what `CURRENT` names, if there is one, and then removes everything else.
    pub(crate) fn recover(self: &Arc<Self>) -> Result<Checkpointer, Error> {
        let mut checkpointer = Checkpointer {
            shared: Arc::clone(self),
            cold: None,
            is_current: false,
            pages: PageMap::default(),
            next_id: 0,
            recycling: None,
            defragmentation: None,
            recycled_percent: 0,
            recycle_not_before: None,
            collect_not_before: None,
            scrub: Scrub::new(&self.config),
        };
        if self.opener.is_volatile() {
            return Ok(checkpointer);
        }
        self.state.create()?;
        let Some(current) = self.state.read_current()? else {
            recovery::check_meets_log(&self.config, None)?;
            self.state.remove_all(&*self.opener)?;
            return Ok(checkpointer);
        };
        let cold = self.open_cold_store(&current)?;
        failpoint!("backend-open-before-load");
        let loaded = recovery::load(&cold)?;
        let found = loaded.meta.identity;
        if found != self.config.identity {
            return Err(Error::WrongDirectory {
                path: self.state.root().to_owned(),
                expected: self.config.identity,
                found,
            });
        }
        recovery::check_meets_log(&self.config, loaded.meta.position.applied)?;
        if self.config.verifies_files && cold.file().is_some() {
            let mut blocks = loaded.blocks.iter();
            blocks.try_for_each(|(entry, _)| cold.block_uncached(entry).map(drop))?;
        }
        // Not before it is known that the state is whole.
        self.state
            .remove_others(current.generation, &*self.opener)?;
        checkpointer.next_id = loaded.meta.next_id;
        checkpointer.is_current = true;
        checkpointer.pages = self.adopt(&cold, loaded);
        checkpointer.cold = Some(cold);
        Ok(checkpointer)
    }

    fn open_cold_store(&self, current: &Current) -> Result<Arc<ColdStore>, Error> {
        if current.engine != self.opener.name() {
            return Err(Error::WrongEngine {
                path: self.state.root().to_owned(),
                expected: self.opener.name(),
                found: current.engine.clone(),
            });
        }
        self.next_generation
            .store(current.generation + 1, Ordering::Relaxed);
        let path = self.state.path(current.generation);
        failpoint!("backend-engine-before-open", |text| Err(Error::failpoint(
            text
        )));
        quoin_raft::storage::check_anchors(&path).map_err(Error::io("open", &path))?;
        let store = |engine| Arc::new(self.cold_store(engine, path.clone(), current.generation));
        if !self.config.verifies_files {
            let cold = store(self.opener.open(&path)?);
            if recovery::read_meta(&cold)?.0.has_inventory {
                return Ok(cold);
            }
            // An older release wrote it: only the engine can prove that no row is lost.
        }
        let refusal = match self.opener.open_verified(&path) {
            Ok(engine) => return Ok(store(engine)),
            Err(error) if error.is_proven_damage() => error,
            Err(error) => return Err(error),
        };
        // The bit may have flipped in a checksum of the engine. A member would start and pass
        // its scrub, so the tools accept the same proof: the inventory and our own checksums.
        let proven = contained::run(|| {
            let cold = store(self.opener.open(&path).ok()?);
            let has_inventory = recovery::load(&cold).ok()?.meta.has_inventory;
            has_inventory.then_some(cold)
        });
        proven.ok().flatten().ok_or(refusal)
    }

    /// An empty engine in a new state directory, which goes with the last use of
    /// it unless it becomes the current one.
    pub(crate) fn create_cold_store(&self) -> Result<ColdStore, Error> {
        let generation = self.next_generation.fetch_add(1, Ordering::Relaxed);
        let path = self.state.path(generation);
        failpoint!("backend-engine-before-create", |text| Err(
            Error::failpoint(text)
        ));
        quoin_raft::storage::check_anchors(&path).map_err(Error::io("create", &path))?;
        let created = self.opener.create(&path).inspect_err(|_| {
            // Half of an engine is of no use, and the next attempt has another path.
            let _ = self.opener.remove(&path);
        });
        let cold = self.cold_store(created?, path, generation);
        cold.set_obsolete(!self.opener.is_volatile());
        Ok(cold)
    }

    fn cold_store(&self, engine: Arc<dyn Engine>, path: PathBuf, generation: u64) -> ColdStore {
        let cache = self.config.block_cache_bytes_max;
        let (opener, reads) = (Arc::clone(&self.opener), Arc::clone(&self.reads));
        ColdStore::new(engine, opener, path, generation, cache, reads)
    }

    /// As `create_cold_store`, for the blocks of `other` under the same ids.
    pub(super) fn create_cold_store_beside(&self, other: &ColdStore) -> Result<ColdStore, Error> {
        let cold = self.create_cold_store()?.with_cache_of(other);
        cold.format_for(self.view.load().tables.version())?;
        Ok(cold)
    }

    /// Has the discarded records count with their lengths, and not with their blocks' average.
    pub(crate) fn weigh_discarded(&self) {
        let mut collector = self.collector.lock();
        collector.refresh();
        self.space.note_collector(&collector);
    }

    /// Fails when the checkpoint thread has ended.
    pub(crate) fn running(&self) -> Result<(), Error> {
        self.orders.lock().ended().map_or(Ok(()), Err)
    }

    /// What the volume has free for us.
    pub(crate) fn available_bytes(&self) -> Result<u64, Error> {
        if self.opener.is_volatile() {
            return Ok(u64::MAX);
        }
        let path = self.state.root();
        let available = self.opener.available_bytes(path);
        available.map_err(|error| match quoin_raft::storage::is_absent(&error) {
            true => Error::Displaced { path: path.into() },
            false => Error::io("stat", path)(error),
        })
    }

    /// Refuses what needs more than that: an engine may not survive a full disk.
    pub(crate) fn check_space(&self, available_bytes: u64, needed_bytes: u64) -> Result<(), Error> {
        match available_bytes < needed_bytes {
            true => Err(Error::NoSpace {
                path: self.state.root().to_owned(),
                available_bytes,
                needed_bytes,
            }),
            false => Ok(()),
        }
    }
}
