//! The history that compaction keeps, record by record.
//!
//! What is on disk can be more: removal of compacted records goes on in the
//! background and ends with whole blocks. Who copies the history elsewhere must
//! not bring back what is dead there, so the index is asked about every record at
//! or below the compact revision. That costs a look-up and no memory.

use std::cell::{OnceCell, RefCell};
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use quoin_base::revision::Revision;

use super::compaction::{SCHEDULED_ROW, stored_compact_revision};
use super::{Error, ReadTransaction, record};
use crate::backend::{self, Table};

/// The history that compaction keeps as of one view, for a reader that passes over it more than
/// once. The first whole pass notes the index's answers, one bit for each record, and ends the
/// view. Later passes need only the backend's blocks, so however slow they are, compaction goes on.
#[derive(Debug)]
pub(crate) struct KeptHistory {
    records: backend::ReadTransaction,
    stored_revision: i64,
    /// `None` once `kept` is set.
    view: RefCell<Option<ReadTransaction>>,
    /// Bit `n` says whether record `n` of the backend's scan is kept.
    kept: OnceCell<Vec<u64>>,
    /// Counts the reader as an open read transaction after its view has ended.
    _reader: Arc<()>,
}

impl KeptHistory {
    pub(crate) fn new(view: ReadTransaction) -> Self {
        Self {
            records: view.records.clone().without_caching(),
            stored_revision: view.stored_revision(),
            _reader: Arc::clone(&view._reader),
            view: RefCell::new(Some(view)),
            kept: OnceCell::new(),
        }
    }

    /// As [`ReadTransaction::backend`].
    pub(crate) fn backend(&self) -> &backend::ReadTransaction {
        &self.records
    }

    /// As [`ReadTransaction::stored_revision`].
    pub(crate) fn stored_revision(&self) -> i64 {
        self.stored_revision
    }

    /// As [`ReadTransaction::stored_compact_revision`].
    pub(crate) fn stored_compact_revision(&self) -> Result<Option<i64>, Error> {
        compact_revision_of(&self.records)
    }

    /// As [`ReadTransaction::for_each_kept`].
    pub(crate) fn for_each_kept(
        &self,
        visit: &mut dyn FnMut(Revision, &Bytes) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let compact_revision = self.stored_compact_revision()?.unwrap_or(-1);
        let view = self.view.borrow().clone();
        let known = self.kept.get().map_or(&[][..], Vec::as_slice);
        let (mut noted, mut count, mut flow) = (Vec::new(), 0, ControlFlow::Continue(()));
        let to = self.records.revision();
        self.records.scan(0..=to, &mut |revision, encoded| {
            let (word, bit) = (count / 64, count % 64);
            count += 1;
            let is_kept = match &view {
                Some(view) => {
                    let is_kept = view.is_kept(revision, encoded, compact_revision);
                    noted.resize(word + 1, 0);
                    noted[word] |= u64::from(is_kept) << bit;
                    is_kept
                }
                None => known.get(word).is_some_and(|word| word >> bit & 1 == 1),
            };
            if is_kept {
                flow = visit(revision, encoded);
            }
            flow
        })?;
        if flow.is_continue() && self.view.take().is_some() {
            self.kept.get_or_init(|| noted);
        }
        Ok(())
    }
}

fn compact_revision_of(records: &backend::ReadTransaction) -> Result<Option<i64>, Error> {
    let row = records.row(Table::Meta, SCHEDULED_ROW);
    row.map(|row| stored_compact_revision(Some(row)))
        .transpose()
}

impl ReadTransaction {
    /// Main revision of the backend below this view, which [`Self::for_each_kept`]
    /// goes up to; at least this view's own.
    pub fn stored_revision(&self) -> i64 {
        self.records.revision().max(self.revision())
    }

    /// Compact revision of the backend below this view; `None` if it was never
    /// compacted.
    ///
    /// # Errors
    /// The row that holds it is damaged.
    pub fn stored_compact_revision(&self) -> Result<Option<i64>, Error> {
        compact_revision_of(&self.records)
    }

    /// Calls `visit` with every record that compaction keeps, in revision order,
    /// until it breaks: all above the compact revision, and below it what was
    /// alive there. A tombstone at the compact revision itself is kept, for
    /// watchers that start there. The same view always shows the same records.
    ///
    /// # Errors
    /// The backend failed.
    pub fn for_each_kept(
        &self,
        visit: &mut dyn FnMut(Revision, &Bytes) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        // Not the view's own: that of the rows beside the records.
        let compact_revision = self.stored_compact_revision()?.unwrap_or(-1);
        let to = self.records.revision();
        self.records.scan(0..=to, &mut |revision, encoded| {
            if self.is_kept(revision, encoded, compact_revision) {
                visit(revision, encoded)
            } else {
                ControlFlow::Continue(())
            }
        })?;
        Ok(())
    }

    fn is_kept(&self, revision: Revision, encoded: &Bytes, compact_revision: i64) -> bool {
        if revision.main > compact_revision {
            return true;
        }
        if record::is_tombstone(encoded) {
            return revision.main == compact_revision;
        }
        let key = record::key_of(encoded);
        let alive = self.index().read().alive_at(key, compact_revision);
        alive.is_some_and(|change| change.revision() == revision)
    }
}
