//! A consistent view of the store at one revision.
//!
//! It sees exactly what was committed when it was made, for as long as it
//! lives, whatever is written or compacted meanwhile. It never blocks the
//! writer. Compaction waits for views that are older than it, so a view is held
//! for one request or one chunk of a stream, not for a connection.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;
use quoin_base::{key_range::KeyRange, revision::Revision};

use super::{
    Error, HistoryPin, KeyInfo, Scan,
    changes::{self, Changes, ChangesQuery},
    epoch::{Hold, RevocableHold},
    hash::{self, HashKv},
    lineage::{Ancestry, Lineage, Point, reached},
    range::{self, RangeQuery, RangeResult, RecordSource},
    store::{Published, Shared},
    tree_index::{TreeIndex, for_each_alive},
};
use crate::backend;

/// A view; cheap to make and to clone.
#[derive(Clone, Debug)]
pub struct ReadTransaction {
    /// Pins the epoch, and with it everything readable at these revisions.
    published: Arc<Published>,
    pub(super) records: backend::ReadTransaction,
    /// The earlier epoch of the pin that this view serves.
    earlier: Option<Arc<Hold>>,
    /// Counts this view as open.
    pub(super) _reader: Arc<()>,
}

impl ReadTransaction {
    pub(super) fn new(shared: &Shared) -> Self {
        let view = |published, records| Self {
            published,
            records,
            earlier: None,
            _reader: Arc::clone(&shared.readers),
        };
        loop {
            // In this order: the backend then has every record of the revision.
            let published = shared.published.load_full();
            if let Some(records) = published.held.clone() {
                return view(published, records);
            }
            let records = shared.backend.read();
            // Unless the backend took over another state in between.
            let now = shared.published.load();
            if now.held.is_none() && Arc::ptr_eq(&now.index, &published.index) {
                return view(published, records);
            }
        }
    }

    /// The same view, which also keeps what was readable in `epoch`; `None` if that is revoked.
    pub(super) fn holding(mut self, epoch: &Arc<RevocableHold>) -> Option<Self> {
        if !Arc::ptr_eq(epoch, &self.published.epoch.revocable) {
            self.earlier = Some(epoch.hold()?);
        }
        Some(self)
    }

    /// The same view, but reads of records fail with
    /// [`backend::Error::NotInMemory`] where they would have to wait for the disk.
    #[must_use]
    pub fn in_memory(self) -> Self {
        Self {
            records: self.records.in_memory(),
            ..self
        }
    }

    /// The same view, but single records come from the files even if their blocks are cached.
    /// Without a block file that would cost a block for each record, so nothing changes then.
    #[doc(hidden)]
    #[must_use]
    pub fn bypassing_cache(mut self) -> Self {
        self.records.bypasses_cache = self.records.has_block_file();
        self
    }

    /// Newest revision of this view.
    pub fn revision(&self) -> i64 {
        self.published.revision
    }

    /// Lowest readable revision of this view.
    pub fn compact_revision(&self) -> i64 {
        self.published.compact_revision
    }

    /// The backend below, for rows of small tables. Its rows can be newer than
    /// this view's revision.
    pub fn backend(&self) -> &backend::ReadTransaction {
        &self.records
    }

    /// The last epochs of this history; empty until the upgrade is finalized.
    pub fn lineage(&self) -> Lineage {
        Lineage::read(&self.records)
    }

    /// The point for a copy of this view to remember; `None` without an epoch. It covers the rows
    /// of [`Self::backend`], so it can be later than [`Self::revision`].
    pub fn point(&self) -> Option<Point> {
        self.lineage().point(reached(&self.records))
    }

    /// Places `point` relative to the state at [`Self::point`].
    pub fn ancestry(&self, point: Point) -> Ancestry {
        self.lineage().ancestry(reached(&self.records), point)
    }

    /// Runs a range query.
    ///
    /// # Errors
    /// The revision asked for is compacted or in the future, or the backend
    /// failed.
    pub fn range(&self, query: &RangeQuery) -> Result<RangeResult, Error> {
        range::read_whole(
            self.scan(query.clone())?,
            self.index(),
            self,
            self.revision(),
        )
    }

    /// A range query on this view's state, to be read in steps.
    ///
    /// # Errors
    /// The revision asked for is compacted or in the future.
    pub fn scan(&self, query: RangeQuery) -> Result<Scan, Error> {
        let main = self.resolve(query.revision)?;
        Ok(Scan::new(query, Revision::new(main + 1, 0)))
    }

    /// Whether `range` had a key at `revision`, which may be compacted if a rollback holds it.
    ///
    /// # Errors
    /// The revision is below [`Self::rollback_floor`] or in the future, or the backend failed.
    #[doc(hidden)]
    pub fn had_key_for_rollback(&self, range: KeyRange, revision: i64) -> Result<bool, Error> {
        if revision < self.rollback_floor()? {
            return Err(self.compacted(revision));
        }
        self.refuse_future(revision)?;
        let query = RangeQuery {
            revision,
            count_only: true,
            ..RangeQuery::new(range)
        };
        let scan = Scan::new(query, Revision::new(revision + 1, 0));
        Ok(range::read_whole(scan, self.index(), self, self.revision())?.count > 0)
    }

    /// Keeps this view's scans readable through later views.
    pub fn pin(&self) -> HistoryPin {
        HistoryPin::of(&self.published)
    }

    /// The encoded pair of one key; a revision of 0 or below is the newest.
    ///
    /// # Errors
    /// As [`ReadTransaction::range`].
    pub fn key_value(&self, key: &[u8], revision: i64) -> Result<Option<Bytes>, Error> {
        let main = self.resolve(revision)?;
        let change = self.published.index.read().alive_at(key, main);
        change
            .map(|change| self.record(change.revision()))
            .transpose()
    }

    /// Revisions, version and lease of one key; a revision of 0 or below is
    /// the newest. Reads the record only if the key has a lease.
    ///
    /// # Errors
    /// As [`ReadTransaction::range`].
    pub fn key_info(&self, key: &[u8], revision: i64) -> Result<Option<KeyInfo>, Error> {
        let main = self.resolve(revision)?;
        let change = self.published.index.read().alive_at(key, main);
        change.map(|change| KeyInfo::of(change, self)).transpose()
    }

    /// Stored changes in revision order, for watchers that catch up.
    ///
    /// # Errors
    /// `Compacted` if the query starts below the compact revision;
    /// `FutureRevision` if it ends above the newest one; the backend failed.
    pub fn changes(&self, query: &ChangesQuery<'_>) -> Result<Changes, Error> {
        if query.from < self.compact_revision() {
            return Err(self.compacted(query.from));
        }
        self.refuse_future(query.to)?;
        changes::run(self, query)
    }

    /// The hash of all records up to `revision` (0: the newest).
    ///
    /// # Errors
    /// The revision is compacted or in the future, or the backend failed.
    pub fn hash_kv(&self, revision: i64) -> Result<HashKv, Error> {
        if revision > 0 && revision < self.compact_revision() {
            return Err(self.compacted(revision));
        }
        self.refuse_future(revision)?;
        let revision = if revision == 0 {
            self.revision()
        } else {
            revision
        };
        hash::run(self, revision)
    }

    /// The hash of a store with this history at `revision`, if it is compacted at `compacted`.
    ///
    /// # Errors
    /// As [`Self::hash_kv`], for either revision.
    #[doc(hidden)]
    pub fn hash_kv_compacted(&self, revision: i64, compacted: i64) -> Result<HashKv, Error> {
        self.hash_kv_bumped(revision, compacted, &[])
    }

    /// The same for an etcd that restores have bumped to the revisions `bumps`.
    ///
    /// # Errors
    /// As [`Self::hash_kv_compacted`].
    #[doc(hidden)]
    pub fn hash_kv_bumped(
        &self,
        revision: i64,
        compacted: i64,
        bumps: &[i64],
    ) -> Result<HashKv, Error> {
        hash::compacted(
            self,
            self.resolve(revision)?,
            self.resolve(compacted)?,
            bumps,
        )
    }

    /// The hash of the newest records and of all that is kept beside them.
    ///
    /// # Errors
    /// The backend failed.
    pub fn hash_everything(&self) -> Result<u32, Error> {
        hash::of_everything(self)
    }

    /// Shows every live key that has a lease, in key order, with that lease:
    /// the attachments, which are stored nowhere else.
    ///
    /// # Errors
    /// The backend failed.
    pub fn for_each_leased_key(&self, mut visit: impl FnMut(&[u8], i64)) -> Result<(), Error> {
        let mut leased = Vec::new();
        self.for_each_leased_key_by_revision(|key, lease| leased.push((key.to_vec(), lease)))?;
        leased.sort_unstable();
        leased.iter().for_each(|(key, lease)| visit(key, *lease));
        Ok(())
    }

    /// As [`Self::for_each_leased_key`], in the order of the records and without copying the keys.
    #[doc(hidden)]
    pub fn for_each_leased_key_by_revision(
        &self,
        mut visit: impl FnMut(&[u8], i64),
    ) -> Result<(), Error> {
        let mut leased: Vec<Revision> = Vec::new();
        for_each_alive(
            &self.published.index,
            &KeyRange::all(),
            self.revision(),
            |_, change| {
                if change.is_leased() {
                    leased.push(change.revision());
                }
                ControlFlow::Continue(())
            },
        );
        // In key order, a block would be read again for each of its records.
        leased.sort_unstable();
        for (read, revision) in self.each_record(leased.iter().copied()).zip(&leased) {
            let record = self.metadata(*revision, read)?;
            visit(record.key_bytes(), record.lease());
        }
        Ok(())
    }

    /// Shows every live key with its mod revision, in key order, without reading a record.
    #[doc(hidden)]
    pub fn for_each_live_key(&self, mut visit: impl FnMut(&[u8], i64)) {
        for_each_alive(
            self.index(),
            &KeyRange::all(),
            self.revision(),
            |key, change| {
                visit(key, change.main());
                ControlFlow::Continue(())
            },
        );
    }

    /// The records of several revisions, in the order given.
    pub(super) fn records(&self, revisions: &[Revision]) -> Result<Vec<Bytes>, Error> {
        let records = self.records.records(revisions)?.into_iter().zip(revisions);
        records
            .map(|(record, revision)| record.ok_or(Error::MissingRecord(*revision)))
            .collect()
    }

    pub(super) fn index(&self) -> &RwLock<TreeIndex> {
        &self.published.index
    }

    /// The main revision to read at.
    pub(super) fn resolve(&self, requested: i64) -> Result<i64, Error> {
        self.refuse_future(requested)?;
        if requested <= 0 {
            return Ok(self.revision());
        }
        if requested < self.compact_revision() {
            return Err(self.compacted(requested));
        }
        Ok(requested)
    }

    fn refuse_future(&self, requested: i64) -> Result<(), Error> {
        if requested > self.revision() {
            return Err(Error::FutureRevision {
                requested,
                current: self.revision(),
            });
        }
        Ok(())
    }

    fn compacted(&self, requested: i64) -> Error {
        Error::Compacted {
            requested,
            compact_revision: self.compact_revision(),
        }
    }
}

impl RecordSource for ReadTransaction {
    fn record(&self, revision: Revision) -> Result<Bytes, Error> {
        self.records
            .record(revision)?
            .ok_or(Error::MissingRecord(revision))
    }

    fn cold_info(&self, revision: Revision) -> Result<Option<backend::RecordInfo>, Error> {
        Ok(self.records.cold_info(revision)?)
    }

    fn each_record(
        &self,
        revisions: impl Iterator<Item = Revision> + Clone,
    ) -> impl Iterator<Item = Result<Bytes, Error>> {
        let records = self.records.each_record(revisions.clone()).zip(revisions);
        records.map(|(record, revision)| record?.ok_or(Error::MissingRecord(revision)))
    }
}

/// Records fetched at once by walks that do not keep them.
pub(super) const RECORDS_PER_READ: usize = 256;
