//! The store: what is published, and how it starts.
//!
//! State is three things: records in the backend, the index over them, and the
//! published pair of revisions. A commit first makes the records visible and
//! then publishes the revisions, in one pointer swap; a reader loads the
//! published pair first and pins the backend second, so it always finds every
//! record its revision can see.
//!
//! Every compaction opens an [`Epoch`], and what it removes stays until all views
//! of earlier epochs are gone. So a view is consistent for as long as it lives,
//! and costs three references.
//!
//! One writer at a time (the apply thread); readers and the compaction task run
//! beside it. Lock order: `compactor`, then the index or the epochs.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use parking_lot::{Mutex, RwLock};
use quoin_base::key_range::KeyRange;

use super::change_set::Position;
use super::compaction::{self, Compactor};
use super::epoch::{Epoch, Epochs};
use super::generation::Change;
use super::index_builder::{self, PART_BYTES};
use super::journal::Journal;
use super::tree_index::TreeIndex;
use super::{
    CompactionProgress, Error, HashKv, RangeQuery, ReadTransaction, WriteTransaction, count,
};
use crate::backend::{self, Applied, Backend, Table};

/// Multi-version store of keys. Clones share the same store.
#[derive(Clone, Debug)]
pub struct Store {
    shared: Arc<Shared>,
}

impl Store {
    /// Takes over what the backend recovered: rebuilds the index and schedules
    /// the last compaction again, of which some part may not have been done.
    ///
    /// # Errors
    /// The backend failed, or what it holds does not make sense.
    pub fn open(backend: Backend) -> Result<Self, Error> {
        let epochs = Epochs::default();
        let published = Published::recover(&backend, epochs.begin())?;
        backend.note_keys(published.index.read().alive_count());
        Ok(Self {
            shared: Arc::new(Shared {
                backend,
                compactor: Mutex::new(Compactor::new(published.compact_revision)),
                published: ArcSwap::from_pointee(published),
                epochs,
                compaction_hashes: Mutex::default(),
                finished_compact_revision: AtomicI64::new(NEVER_COMPACTED),
                readers: Arc::default(),
                journal: OnceLock::new(),
            }),
        })
    }

    /// Keeps readers on the state of now while the backend takes over another
    /// one, until [`Store::reload`]: what the index names need not be in the new
    /// state. Nor does a compaction go on: after a repair, the same revisions are other
    /// records. Called by the apply thread, between entries.
    pub fn hold_readers(&self) {
        // Waits for the step under way; later ones see that the state is held.
        let _no_step = self.shared.compactor.lock();
        let now = self.shared.published.load_full();
        self.shared.published.store(Arc::new(Published {
            revision: now.revision,
            compact_revision: now.compact_revision,
            epoch: Arc::clone(&now.epoch),
            index: Arc::clone(&now.index),
            held: Some(self.shared.backend.read()),
        }));
    }

    /// Takes over what the backend holds after a snapshot was installed in it,
    /// between [`Store::hold_readers`] and this. Views of before keep what they
    /// see. Called by the apply thread, between entries.
    ///
    /// # Errors
    /// As [`Store::open`]; then nothing changes.
    pub fn reload(&self) -> Result<(), Error> {
        let epochs = &self.shared.epochs;
        // Takes long, and holds nobody up: no step begins since `hold_readers`.
        let published = Published::recover(&self.shared.backend, epochs.begin())?;
        (self.shared.backend).note_keys(published.index.read().alive_count());
        let mut compactor = self.shared.compactor.lock();
        *compactor = Compactor::new(published.compact_revision);
        self.shared.compaction_hashes.lock().clear();
        self.shared
            .finished_compact_revision
            .store(NEVER_COMPACTED, Ordering::Release);
        if let Some(journal) = self.journal() {
            let index = self.applied().map_or(0, |applied| applied.index);
            journal.restart(Position {
                revision: published.revision,
                index,
            });
        }
        let before = self.shared.published.swap(Arc::new(published));
        // Wakes who waits in `views_gone`, so it comes after the swap.
        epochs.forget();
        drop(compactor);
        // Perhaps a whole index.
        drop(before);
        Ok(())
    }

    /// The newest revision; 1 in a fresh store.
    pub fn revision(&self) -> i64 {
        self.shared.published.load().revision
    }

    /// The lowest readable revision; -1 in a store never compacted.
    pub fn compact_revision(&self) -> i64 {
        self.shared.published.load().compact_revision
    }

    /// Up to here compaction has removed what it can since the store was
    /// opened; -1 before the first one is through.
    pub fn finished_compact_revision(&self) -> i64 {
        self.shared
            .finished_compact_revision
            .load(Ordering::Acquire)
    }

    /// Last log position whose effects are visible; `None` if there is none.
    pub fn applied(&self) -> Option<Applied> {
        self.shared.backend.read().applied()
    }

    /// What could not be read of the state on disk, the first time.
    pub fn damage(&self) -> Option<Error> {
        self.shared.backend.damage().map(Error::from)
    }

    /// A consistent view of the newest revision.
    pub fn read(&self) -> ReadTransaction {
        ReadTransaction::new(&self.shared)
    }

    /// Read transactions that are open now.
    pub fn readers_count(&self) -> usize {
        Arc::strong_count(&self.shared.readers) - 1
    }

    /// The writer of one Raft entry; waits while another one is open.
    pub fn write(&self) -> WriteTransaction {
        WriteTransaction::new(Arc::clone(&self.shared))
    }

    /// The hash of all records up to `revision` (0: the newest), as etcd
    /// defines it.
    ///
    /// # Errors
    /// The revision is compacted or in the future, or the backend failed.
    pub fn hash_kv(&self, revision: i64) -> Result<HashKv, Error> {
        self.read().hash_kv(revision)
    }

    /// The hash that a compaction at `revision` took, if it is one of the last ten since the
    /// store was opened or reloaded. Revision 0 means the newest, and has none.
    pub fn compaction_hash(&self, revision: i64) -> Option<HashKv> {
        let hashes = self.shared.compaction_hashes.lock();
        let found = hashes.iter().find(|hash| hash.hash_revision == revision);
        found.copied().filter(|_| revision > 0)
    }

    /// Does a bounded piece of a scheduled compaction: compacts up to
    /// `keys_max` keys. The caller paces the pieces; writes are never held up
    /// for longer than a few microseconds.
    pub fn compaction_step(&self, keys_max: usize) -> CompactionProgress {
        compaction::step(&self.shared, keys_max)
    }

    /// Resolves once no view holds up the compaction that is under way. For the
    /// one task that makes the steps. Cancel safe.
    pub async fn views_gone(&self) {
        compaction::views_gone(&self.shared).await;
    }

    /// Revokes every [`super::HistoryPin`] from before the last compaction; false if there was
    /// none left.
    pub fn revoke_pins(&self) -> bool {
        self.shared.epochs.revoke_pins()
    }

    /// Whether the compaction under way waits for the history hold.
    #[doc(hidden)]
    pub fn is_compaction_held(&self) -> bool {
        compaction::is_held(&self.shared)
    }

    /// Whether it would remove revisions that a rollback to etcd needs.
    #[doc(hidden)]
    pub fn is_compaction_held_for_rollback(&self) -> bool {
        compaction::is_held_for_rollback(&self.shared)
    }

    /// Begins to journal the changes of rows, unless it has begun. Waits for an open writer.
    #[doc(hidden)]
    pub fn start_journal(&self, bytes_max: usize) {
        let _no_writer = self.shared.backend.batch();
        let floor = self.read().position();
        self.shared
            .journal
            .get_or_init(|| Journal::new(floor, bytes_max));
    }

    /// `None` before [`Self::start_journal`].
    #[doc(hidden)]
    pub fn journal(&self) -> Option<&Journal> {
        self.shared.journal.get()
    }

    /// The position of the last change. Without a journal, only revisions count as changes.
    #[doc(hidden)]
    pub fn newest_change(&self) -> Position {
        let journaled = self.journal().and_then(Journal::last);
        Position::of_revision(self.revision()).max(journaled.unwrap_or_default())
    }

    /// Keys alive at the newest revision.
    pub fn keys_count(&self) -> usize {
        self.shared.published.load().index.read().alive_count()
    }

    /// Keys of `range` that have any stored change, dead ones included, counted up
    /// to `keys_max`.
    pub fn keys_in(&self, range: &KeyRange, keys_max: usize) -> usize {
        count::stored(&self.shared.published.load().index, range).min(keys_max)
    }

    /// An upper bound on the keys that `query` would visit now, capped at `keys_max`.
    pub fn range_cost(&self, query: &RangeQuery, keys_max: usize) -> usize {
        let published = self.shared.published.load();
        // A revision that cannot be read is refused later; its count must not be kept.
        let main = match query.revision {
            ..=0 => published.revision,
            main => main.max(published.compact_revision).min(published.revision),
        };
        count::query_cost(&published.index, query, main, keys_max)
    }

    /// Keys that have any stored change, dead ones included.
    pub fn indexed_keys_count(&self) -> usize {
        self.shared.published.load().index.read().keys_count()
    }
}

/// What store, transactions and compaction share.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) backend: Backend,
    /// Written by the writer's commit and by reload alone.
    pub(super) published: ArcSwap<Published>,
    pub(super) epochs: Epochs,
    /// The compaction under way; held for one step.
    pub(super) compactor: Mutex<Compactor>,
    /// Hashes of the last compactions, newest first.
    pub(super) compaction_hashes: Mutex<VecDeque<HashKv>>,
    pub(super) finished_compact_revision: AtomicI64,
    /// Every read transaction holds a reference, so that they can be counted.
    pub(super) readers: Arc<()>,
    /// Set only in a store that feeds an archive or another cluster.
    pub(super) journal: OnceLock<Journal>,
}

impl Shared {
    /// Makes the revisions of a commit visible.
    pub(super) fn publish(&self, revision: i64, compact_revision: i64) {
        let before = self.published.load_full();
        debug_assert!(before.revision <= revision);
        debug_assert!(before.compact_revision <= compact_revision);
        if before.revision < revision {
            self.backend.note_keys(before.index.read().alive_count());
        }
        let epoch = if before.compact_revision == compact_revision {
            Arc::clone(&before.epoch)
        } else {
            // Before the swap: who sees the new compact revision must see that
            // views of the old one may be left.
            self.epochs
                .supersede(before.compact_revision, &before.epoch);
            self.epochs.begin()
        };
        self.published.store(Arc::new(Published {
            revision,
            compact_revision,
            epoch,
            index: Arc::clone(&before.index),
            held: None,
        }));
    }
}

/// What readers see from one commit to the next.
#[derive(Debug)]
pub(super) struct Published {
    pub(super) revision: i64,
    pub(super) compact_revision: i64,
    pub(super) epoch: Arc<Epoch>,
    /// The same one until the next reload.
    pub(super) index: Arc<RwLock<TreeIndex>>,
    /// Where readers find the records while the backend takes over another
    /// state; `None` at all other times.
    pub(super) held: Option<backend::ReadTransaction>,
}

impl Published {
    /// What the backend holds, with the index over it.
    fn recover(backend: &Backend, epoch: Arc<Epoch>) -> Result<Self, Error> {
        let records = backend.read();
        let compact_revision = compaction::stored_compact_revision(
            records.row(Table::Meta, compaction::SCHEDULED_ROW),
        )?;
        let revision = records.revision().max(FIRST_REVISION).max(compact_revision);
        let infos = backend.record_infos();
        let parts = infos.parts(PART_BYTES);
        let index = index_builder::build(compact_revision, &parts, |part, visit| {
            infos.read(part, |info, _| visit(info.key, Change::of(&info)))
        })?;
        let index = Arc::new(RwLock::new(index));
        Ok(Self {
            revision,
            compact_revision,
            epoch,
            index,
            held: None,
        })
    }
}

/// Revision of a store into which nothing was written.
const FIRST_REVISION: i64 = 1;

/// Compact revision of a store that was never compacted.
pub(super) const NEVER_COMPACTED: i64 = -1;
