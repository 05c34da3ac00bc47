//! Removal of history below a revision.
//!
//! The decision is a row written by the apply thread: from that commit on,
//! reads below the compact revision fail. The removal follows in bounded steps
//! beside everything else: the index forgets dead changes chunk by chunk, under
//! its short-held lock, and names them to the backend, which takes the space
//! back with its next checkpoints. A compaction that was cut short by a restart
//! runs again from the start, which changes nothing that is already done.
//!
//! A later compaction does not interrupt the one under way, else the end of the
//! key space would never be reached; it runs next, at the newest revision asked
//! for by then. No step runs while a view below its revision exists. The first
//! steps remove nothing and read the new records (see `compaction_hash`).

use std::sync::atomic::Ordering;
use std::task::Poll;

use bytes::Bytes;
use quoin_base::error_chain::error_chain;
use quoin_base::revision::Revision;
use quoin_failpoint::{failpoint, planted};

use super::Error;
use super::compaction_hash::{CompactionHasher, HASHES_KEPT};
use super::hold::{HOLD_ROW, held_for_rollback, held_revision};
use super::live_checksums::LiveChecksums;
use super::store::{NEVER_COMPACTED, Published, Shared};
use crate::backend::Table;

/// What a step did and whether another one is due.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum CompactionProgress {
    /// Nothing is scheduled, or it is all done.
    Idle,
    /// A piece was done, and more is left.
    Working {
        /// Changes removed by this step.
        removed_count: usize,
    },
    /// This step finished the compaction of this revision.
    Finished {
        /// The revision compacted to.
        compact_revision: i64,
        /// Changes removed by this step.
        removed_count: usize,
    },
    /// A view of an older revision is still open, history is held, or the state is being replaced;
    /// [`super::Store::views_gone`] tells when to go on.
    Waiting,
}

/// The compaction under way.
#[derive(Debug)]
pub(super) struct Compactor {
    active: Option<Active>,
    /// Newest compaction that may have removed records, here or before a restart.
    begun_revision: i64,
    /// Left by the compaction at `begun_revision`, once it has taken its hash.
    checksums: Option<LiveChecksums>,
}

impl Compactor {
    /// For a state that was recovered with this compact revision.
    pub(super) fn new(compact_revision: i64) -> Self {
        Self {
            active: None,
            begun_revision: compact_revision,
            checksums: None,
        }
    }
}

#[derive(Debug)]
struct Active {
    compact_revision: i64,
    phase: Phase,
    /// `None` if a record is unreadable, and for a compaction that is repeated after a restart.
    hasher: Option<CompactionHasher>,
}

#[derive(Debug)]
enum Phase {
    /// The hasher reads records.
    Reading,
    /// The keys up to this one are compacted.
    Removing(Option<Vec<u8>>),
    /// The hasher sums the checksums of what is left.
    Summing,
}

impl Active {
    fn must_wait(&self, shared: &Shared) -> bool {
        shared.epochs.has_view_below(self.compact_revision)
            || self.is_held(shared)
            || self.is_held_for_rollback(shared)
    }

    fn is_held_for_rollback(&self, shared: &Shared) -> bool {
        held_for_rollback(&shared.backend.read()) < self.compact_revision
    }

    fn is_held(&self, shared: &Shared) -> bool {
        held_revision(shared.backend.read().row(Table::Meta, HOLD_ROW)) < self.compact_revision
            && !planted!("archive-hold-ignored")
    }

    /// Does a piece of [`Phase::Reading`], if that is the phase.
    fn read_some(&mut self, shared: &Shared, published: &Published) {
        if !matches!(self.phase, Phase::Reading) {
            return;
        }
        if let Some(hasher) = &mut self.hasher {
            let records = shared.backend.read().without_caching();
            match hasher.read_some(&records, &published.index) {
                Ok(true) => return,
                Ok(false) => {}
                // The backend has noted the damage. Removal needs no values and goes on.
                Err(error) => {
                    tracing::warn!(
                        error = error_chain(&error),
                        "cannot hash the records of a compaction"
                    );
                    self.hasher = None;
                }
            }
        }
        self.phase = Phase::Removing(None);
    }

    /// Does a piece of [`Phase::Removing`], if that is the phase; returns the changes removed.
    fn remove_some(&mut self, shared: &Shared, published: &Published, keys_max: usize) -> usize {
        let (mut keys_left, mut removed_count) = (keys_max.max(1), 0);
        while keys_left > 0
            && let Phase::Removing(cursor) = &self.phase
        {
            let (cursor, revision) = (cursor.as_deref(), self.compact_revision);
            let chunk = (published.index.write()).compact_chunk(cursor, revision, keys_left);
            keys_left -= chunk.keys_count.max(1);
            removed_count += chunk.dead.len();
            if !chunk.dead.is_empty() {
                failpoint!("mvcc-compaction-before-discard");
                // A key's changes come oldest first: a restart after some of them finds the
                // rest, never a put without the deletion that ended it.
                for some in chunk.dead.chunks(DISCARDED_AT_ONCE) {
                    shared.backend.discard(some);
                }
            }
            if let Some(hasher) = &mut self.hasher {
                hasher.forget(&chunk.dead);
            }
            self.phase = match chunk.cursor {
                None => {
                    shared.backend.weigh_discarded();
                    Phase::Summing
                }
                cursor => Phase::Removing(cursor),
            };
        }
        removed_count
    }
}

/// Does one bounded piece.
pub(super) fn step(shared: &Shared, keys_max: usize) -> CompactionProgress {
    let mut compactor = shared.compactor.lock();
    let published = shared.published.load_full();
    if published.held.is_some() {
        return CompactionProgress::Waiting;
    }
    let scheduled = published.compact_revision;
    let finished = shared.finished_compact_revision.load(Ordering::Acquire);
    if compactor.active.is_none() && scheduled <= finished {
        return CompactionProgress::Idle;
    }
    let Compactor {
        active,
        begun_revision,
        checksums,
    } = &mut *compactor;
    let active = active.get_or_insert_with(|| {
        let previous = std::mem::replace(begun_revision, scheduled);
        Active {
            compact_revision: scheduled,
            phase: Phase::Reading,
            hasher: (previous < scheduled)
                .then(|| CompactionHasher::new(previous, scheduled, checksums.take())),
        }
    });
    if active.must_wait(shared) {
        return CompactionProgress::Waiting;
    }
    active.read_some(shared, &published);
    let removed_count = active.remove_some(shared, &published, keys_max);
    if !matches!(active.phase, Phase::Summing) {
        return CompactionProgress::Working { removed_count };
    }
    if let Some(hasher) = &mut active.hasher {
        let Some((hash, left)) = hasher.finish_some() else {
            return CompactionProgress::Working { removed_count };
        };
        *checksums = Some(left);
        let mut hashes = shared.compaction_hashes.lock();
        hashes.truncate(HASHES_KEPT - 1);
        hashes.push_front(hash);
    }
    failpoint!("mvcc-compaction-before-finish");
    let compact_revision = active.compact_revision;
    compactor.active = None;
    shared
        .finished_compact_revision
        .store(compact_revision, Ordering::Release);
    CompactionProgress::Finished {
        compact_revision,
        removed_count,
    }
}

/// Whether the compaction under way waits for the history hold.
pub(super) fn is_held(shared: &Shared) -> bool {
    let compactor = shared.compactor.lock();
    compactor
        .active
        .as_ref()
        .is_some_and(|active| active.is_held(shared))
}

/// Whether it waits for the end of a rollback window.
pub(super) fn is_held_for_rollback(shared: &Shared) -> bool {
    let compactor = shared.compactor.lock();
    (compactor.active.as_ref()).is_some_and(|active| active.is_held_for_rollback(shared))
}

/// Resolves once no view holds up the compaction that is under way.
pub(super) async fn views_gone(shared: &Shared) {
    let is_held_up = || {
        let compactor = shared.compactor.lock();
        let active = compactor.active.as_ref();
        let is_replaced = shared.published.load().held.is_some();
        is_replaced || active.is_some_and(|active| active.must_wait(shared))
    };
    std::future::poll_fn(|context| {
        shared.epochs.wake_at_end(context.waker());
        if is_held_up() {
            Poll::Pending
        } else {
            Poll::Ready(())
        }
    })
    .await;
}

/// Changes named to the backend in one call: a key may have millions, and a snapshot
/// for a follower cannot begin during a call.
const DISCARDED_AT_ONCE: usize = 4096;

/// Row of `Table::Meta` with the revision compacted to; named and valued as in
/// etcd's file: a 17-byte revision key.
pub(super) const SCHEDULED_ROW: &[u8] = b"scheduledCompactRev";

/// Value of [`SCHEDULED_ROW`].
pub(super) fn row_value(compact_revision: i64) -> [u8; 17] {
    Revision::new(compact_revision, 0).to_key()
}

/// The row of `Table::Meta` that says so: a store that opens over it forgets what
/// is older.
#[must_use]
pub fn compacted_row(compact_revision: i64) -> (Bytes, Bytes) {
    let value = Bytes::copy_from_slice(&row_value(compact_revision));
    (Bytes::from_static(SCHEDULED_ROW), value)
}

/// The compact revision that [`SCHEDULED_ROW`] names.
pub(super) fn stored_compact_revision(row: Option<Bytes>) -> Result<i64, Error> {
    let Some(row) = row else {
        return Ok(NEVER_COMPACTED);
    };
    match row.first_chunk::<8>() {
        Some(main) if row.len() == 17 => Ok(i64::from_be_bytes(*main)),
        _ => Err(Error::Corrupt(
            "the compact revision row has a wrong length",
        )),
    }
}
