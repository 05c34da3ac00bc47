//! What the hub needs to know about the past.
//!
//! Two implementations: the MVCC store, and a list in memory for the tests.
//! Calls may read from disk; the hub makes them on blocking threads, except the
//! two revisions, which must be plain loads.

use bytes::Bytes;
use quoin_base::{key_range::KeyRangeUnion, revision::Revision};
use quoin_store::mvcc::{self, ChangesQuery};

/// Changes by revision. Implementations are shared by all threads.
pub trait History: Send + Sync + 'static {
    /// Revision of the last change visible to readers.
    fn revision(&self) -> i64;

    /// Revision of the last compaction, -1 before the first. Never decreases.
    fn compact_revision(&self) -> i64;

    /// The changes of the keys in `keys`, from revision `from` up to and
    /// including `to`, oldest first.
    ///
    /// May stop early, after about as much as `limits` say, but never without having moved
    /// on, and inside a revision only if that is very large.
    ///
    /// # Errors
    ///
    /// `Compacted` where `from` is below the compact revision.
    fn changes(
        &self,
        from: Revision,
        to: i64,
        keys: &KeyRangeUnion,
        limits: ChangesLimits,
    ) -> Result<Changes, HistoryError>;

    /// The encoded pair of `key` as of `revision`, if it existed.
    ///
    /// # Errors
    ///
    /// `Compacted` where `revision` is no longer readable.
    fn key_value(&self, key: &[u8], revision: i64) -> Result<Option<Bytes>, HistoryError>;

    /// [`History::key_value`], if that can be answered without waiting for a disk.
    fn key_value_in_memory(&self, _key: &[u8], _revision: i64) -> Option<Option<Bytes>> {
        None
    }
}

/// How much one call of [`History::changes`] may return.
#[derive(Clone, Copy, Debug)]
pub struct ChangesLimits {
    /// Revisions with wanted changes.
    pub revisions_max: usize,
    /// Bytes of their records.
    pub bytes_max: usize,
    /// Bytes of the records of one revision, after which the answer ends inside it.
    pub revision_bytes_max: usize,
}

/// An answer of [`History::changes`].
#[derive(Debug, Default)]
pub struct Changes {
    /// Everything wanted below this is in `revisions`; above `from`.
    pub next: Revision,
    /// The events of each revision that has any, oldest first.
    pub revisions: Vec<(i64, Vec<mvcc::Event>)>,
}

/// Why the past cannot be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HistoryError {
    /// The revision was compacted away.
    #[error("revision was compacted")]
    Compacted,
    /// The store failed to read.
    #[error("history cannot be read: {0}")]
    Failed(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl History for mvcc::Store {
    fn revision(&self) -> i64 {
        self.revision()
    }

    fn compact_revision(&self) -> i64 {
        self.compact_revision()
    }

    fn changes(
        &self,
        from: Revision,
        to: i64,
        keys: &KeyRangeUnion,
        limits: ChangesLimits,
    ) -> Result<Changes, HistoryError> {
        let Some(range) = keys.hull() else {
            return Ok(Changes {
                next: Revision::new(to + 1, 0),
                revisions: Vec::new(),
            });
        };
        let query = ChangesQuery {
            from: from.main,
            to,
            range: &range,
            wanted: &|key| keys.contains(key),
            revisions_max: limits.revisions_max,
            bytes_max: limits.bytes_max,
        };
        let view = self.read();
        let (found, sub) = view.changes_from(&query, from.sub, limits.revision_bytes_max)?;
        Ok(Changes {
            next: Revision::new(found.next, sub),
            revisions: found.revisions,
        })
    }

    fn key_value(&self, key: &[u8], revision: i64) -> Result<Option<Bytes>, HistoryError> {
        Ok(self.read().key_value(key, revision)?)
    }

    fn key_value_in_memory(&self, key: &[u8], revision: i64) -> Option<Option<Bytes>> {
        self.read().in_memory().key_value(key, revision).ok()
    }
}

impl From<mvcc::Error> for HistoryError {
    fn from(error: mvcc::Error) -> Self {
        match error {
            mvcc::Error::Compacted { .. } => Self::Compacted,
            other => Self::Failed(Box::new(other)),
        }
    }
}
