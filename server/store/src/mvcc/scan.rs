//! A range query at a fixed point of history, read in steps of bounded size.
//!
//! The index answers everything but values and lease ids, so records are read last, one at a
//! time, and only those that are returned. In key order a scan holds nothing but its position;
//! any other order needs a list of revisions (`sort`). Between steps the reader holds a
//! [`HistoryPin`] and no view, since a view keeps the backend's memory of its time.

use std::{
    ops::{ControlFlow, Range},
    sync::{Arc, Weak},
};

use bytes::{Bytes, BytesMut};
use parking_lot::RwLock;
use quoin_base::{key_range::KeyRange, revision::Revision};

use super::{
    Error, ReadTransaction, Store, count,
    epoch::RevocableHold,
    generation::Change,
    range::{RangeQuery, RecordSource, SortTarget},
    record::{self, Fields},
    sort,
    store::Published,
    tree_index::{CHUNK_KEYS, TreeIndex, for_each_alive, for_each_key},
};

/// Looking up the length of a record takes about as long as reading this much.
const LENGTH_COST_BYTES: usize = 256;

/// A query and how far it has been read. A clone reads the same pairs again from there.
#[derive(Clone, Debug)]
pub struct Scan {
    pub(super) query: RangeQuery,
    /// The first change that the scan does not see. Its `sub` is above 0 only for a read that
    /// follows a write within one transaction.
    before: Revision,
    /// In key order: the keys after the last pair that was returned.
    rest: Option<KeyRange>,
    /// In any other order: the records of all pairs.
    sorted: Option<Arc<Vec<Revision>>>,
    returned_count: usize,
    more: bool,
}

/// What a finished scan says beside its pairs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// The limit cut pairs off.
    pub more: bool,
    /// Keys alive in the range, whatever limit and filters left.
    pub count: i64,
}

/// Keeps compaction from removing what was readable when the pin was made, unless the member
/// revokes it because others pay too much for that.
#[derive(Clone, Debug)]
pub struct HistoryPin {
    epoch: Arc<RevocableHold>,
    index: Weak<RwLock<TreeIndex>>,
}

/// The next keys of a scan in key order.
#[derive(Default)]
struct Batch {
    /// Each with the place of its pair in `keys`, if the query is for keys only.
    hits: Vec<(Change, Range<usize>)>,
    keys: Bytes,
    /// The last key, if the batch has as many as it can.
    last_key: Vec<u8>,
    /// The walk stopped before the end of the range.
    is_cut: bool,
}

impl HistoryPin {
    pub(super) fn of(published: &Published) -> Self {
        Self {
            epoch: Arc::clone(&published.epoch.revocable),
            index: Arc::downgrade(&published.index),
        }
    }

    /// A view for the next step; `None` if a snapshot has replaced the store's state, or if the
    /// pin is revoked.
    pub fn view(&self, store: &Store) -> Option<ReadTransaction> {
        let view = store.read().holding(&self.epoch)?;
        std::ptr::eq(view.index(), self.index.as_ptr()).then_some(view)
    }

    /// Whether compaction has stopped waiting for this pin.
    pub fn is_revoked(&self) -> bool {
        self.epoch.hold().is_none()
    }
}

impl Scan {
    /// `query` on the state that the changes below `before` make.
    pub(super) fn new(query: RangeQuery, before: Revision) -> Self {
        Self {
            query,
            before,
            rest: None,
            sorted: None,
            returned_count: 0,
            more: false,
        }
    }

    /// Passes the next encoded pairs to `take`, and subtracts their sizes from `bytes_left`,
    /// until that is 0. Returns the totals after the last pair. A pair may be a slice of a much
    /// larger block, so `take` copies what it keeps for long.
    ///
    /// # Errors
    /// The backend failed, or would have to wait for the disk. The scan can go on afterwards.
    pub fn read(
        &mut self,
        view: &ReadTransaction,
        bytes_left: &mut usize,
        take: impl FnMut(&Bytes),
    ) -> Result<Option<Totals>, Error> {
        self.read_from(view.index(), view, bytes_left, take)
    }

    /// As [`Self::read`], but passes only the lengths of the pairs. In key order it reads no record
    /// from a block file, and such a pair counts little against `bytes_left`.
    ///
    /// # Errors
    /// The backend failed. The scan cannot go on afterwards.
    pub fn measure(
        &mut self,
        view: &ReadTransaction,
        bytes_left: &mut usize,
        mut take: impl FnMut(usize),
    ) -> Result<Option<Totals>, Error> {
        let is_plain = !self.query.keys_only && !self.query.count_only && !self.is_sorted();
        if !is_plain || !view.records.has_block_file() {
            return self.read(view, bytes_left, |pair| take(pair.len()));
        }
        while *bytes_left > 0 {
            let batch = self.next_batch(view.index(), usize::MAX);
            let wanted = self.query.pairs_max() - self.returned_count;
            let hits = batch.hits.iter().take(wanted);
            let revisions = Vec::from_iter(hits.map(|(change, _)| change.revision()));
            for (place, revision) in view.records.places(&revisions).iter().zip(&revisions) {
                take(match place {
                    Some((_, slot)) => slot.bytes,
                    None => view.record(*revision)?.len(),
                });
                self.returned_count += 1;
            }
            self.more = batch.hits.len() > wanted;
            *bytes_left = bytes_left.saturating_sub(batch.hits.len() * LENGTH_COST_BYTES);
            if self.more || !batch.is_cut {
                let (more, count) = (self.more, self.count(view.index()));
                return Ok(Some(Totals { more, count }));
            }
            self.rest = Some(self.query.range.after(&batch.last_key));
        }
        Ok(None)
    }

    /// An upper bound on the pairs of the whole scan.
    pub fn pairs_max(&self, view: &ReadTransaction) -> usize {
        count::stored(view.index(), &self.query.range).min(self.query.pairs_max())
    }

    /// An upper bound on the keys that the scan visits, capped at `keys_max`.
    pub fn cost(&self, view: &ReadTransaction, keys_max: usize) -> usize {
        match (&self.query.range, self.whole_main()) {
            (KeyRange::One(_), _) => 1,
            _ if self.query.sort_target == SortTarget::Value => keys_max,
            (_, Some(main)) => count::query_cost(view.index(), &self.query, main, keys_max),
            (range, None) => count::stored(view.index(), range).min(keys_max),
        }
    }

    /// Whether the pairs come in another order than that of their keys.
    pub fn is_sorted(&self) -> bool {
        !self.query.count_only && !self.query.is_in_key_order()
    }

    /// An upper bound on the bytes that the scan holds to order its pairs.
    pub fn sort_bytes(&self, view: &ReadTransaction) -> usize {
        match self.is_sorted() {
            false => 0,
            true => sort::bytes_max(&self.query, count::stored(view.index(), &self.query.range)),
        }
    }

    /// Whether the next step reads every value of the range, to sort by them.
    pub fn has_values_to_sort(&self) -> bool {
        let query = &self.query;
        let is_by_value = query.sort_target == SortTarget::Value && !query.is_in_key_order();
        is_by_value && !query.count_only && self.sorted.is_none()
    }

    /// Goes back to the first pair. Returns the bytes of the sorted list, which is kept.
    pub fn rewind(&mut self) -> usize {
        (self.rest, self.returned_count) = (None, 0);
        self.more &= self.sorted.is_some();
        self.sorted
            .as_ref()
            .map_or(0, |sorted| size_of_val(&sorted[..]))
    }

    pub(super) fn read_from(
        &mut self,
        index: &RwLock<TreeIndex>,
        source: &impl RecordSource,
        bytes_left: &mut usize,
        mut take: impl FnMut(&Bytes),
    ) -> Result<Option<Totals>, Error> {
        let mut take = |pair: &Bytes, bytes_left: &mut usize| {
            *bytes_left = bytes_left.saturating_sub(pair.len());
            take(pair);
        };
        let is_done = match (self.query.count_only, self.query.is_in_key_order()) {
            (true, _) => true,
            (false, true) => self.read_in_key_order(index, source, bytes_left, &mut take)?,
            (false, false) => self.read_sorted(index, source, bytes_left, &mut take)?,
        };
        Ok(is_done.then(|| Totals {
            more: self.more,
            count: self.count(index),
        }))
    }

    fn read_in_key_order(
        &mut self,
        index: &RwLock<TreeIndex>,
        source: &impl RecordSource,
        bytes_left: &mut usize,
        take: &mut impl FnMut(&Bytes, &mut usize),
    ) -> Result<bool, Error> {
        let pairs_max = self.query.pairs_max();
        while *bytes_left > 0 {
            let batch = self.next_batch(index, *bytes_left);
            let (mut last, mut result) = (None, Ok(!batch.is_cut));
            // The index knows whether a key has a lease, but not which.
            let keys_only = self.query.keys_only;
            let is_read = move |change: &Change| !keys_only || change.is_leased();
            let changes = batch.hits.iter().map(|(change, _)| *change);
            let mut records = source.each_record(changes.filter(is_read).map(Change::revision));
            for (change, place) in &batch.hits {
                self.more = self.returned_count == pairs_max;
                if self.more || *bytes_left == 0 {
                    result = Ok(self.more);
                    break;
                }
                let pair = match is_read(change).then(|| records.next()).flatten() {
                    Some(record) => self.pair(source, change.revision(), record),
                    None => Ok(batch.keys.slice(place.clone())),
                };
                match pair {
                    Ok(pair) => take(last.insert(pair), bytes_left),
                    Err(error) => {
                        result = Err(error);
                        break;
                    }
                }
                self.returned_count += 1;
            }
            if let Some(last) = last.filter(|_| !matches!(result, Ok(true))) {
                self.rest = Some(self.query.range.after(record::key_of(&last)));
            }
            if result? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn next_batch(&self, index: &RwLock<TreeIndex>, bytes_max: usize) -> Batch {
        // One more than the limit tells whether there are more.
        let wanted = (self.query.pairs_max() - self.returned_count).saturating_add(1);
        let (mut batch, mut keys) = (Batch::default(), BytesMut::new());
        let range = self.rest.as_ref().unwrap_or(&self.query.range);
        self.for_each_alive(index, range, |key, change| {
            if !self.query.accepts(change) {
                return ControlFlow::Continue(());
            }
            batch.is_cut = batch.hits.len() == CHUNK_KEYS || keys.len() >= bytes_max;
            if batch.is_cut {
                return ControlFlow::Break(());
            }
            let start = keys.len();
            if self.query.keys_only {
                keys_only_fields(key, change).encode(&mut keys);
            }
            batch.hits.push((change, start..keys.len()));
            if batch.hits.len() == CHUNK_KEYS {
                batch.last_key = key.to_vec();
            }
            match batch.hits.len() < wanted {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            }
        });
        batch.keys = keys.freeze();
        batch
    }

    fn read_sorted(
        &mut self,
        index: &RwLock<TreeIndex>,
        source: &impl RecordSource,
        bytes_left: &mut usize,
        take: &mut impl FnMut(&Bytes, &mut usize),
    ) -> Result<bool, Error> {
        let sorted = match self.sorted.clone() {
            Some(sorted) => sorted,
            None => {
                let mut sorted = sort::revisions(self, index, source)?;
                self.more = sorted.len() > self.query.pairs_max();
                sorted.truncate(self.query.pairs_max());
                sorted.shrink_to_fit();
                Arc::clone(self.sorted.insert(Arc::new(sorted)))
            }
        };
        while let Some(revision) = sorted.get(self.returned_count) {
            if *bytes_left == 0 {
                return Ok(false);
            }
            take(
                &self.pair(source, *revision, source.record(*revision))?,
                bytes_left,
            );
            self.returned_count += 1;
        }
        Ok(true)
    }

    fn pair(
        &self,
        source: &impl RecordSource,
        revision: Revision,
        read: Result<Bytes, Error>,
    ) -> Result<Bytes, Error> {
        match self.query.keys_only {
            true => Ok(source.metadata(revision, read)?.encode_without_value()),
            false => read,
        }
    }

    fn count(&self, index: &RwLock<TreeIndex>) -> i64 {
        let query = &self.query;
        let has_seen_all = !self.more && !query.has_filter();
        if !query.count_only && (has_seen_all || !query.counts) {
            return self.returned_count as i64;
        }
        if let Some(main) = self.whole_main() {
            return count::alive(index, &query.range, main);
        }
        let mut count = 0;
        self.for_each_alive(index, &query.range, |_, _| {
            count += 1;
            ControlFlow::Continue(())
        });
        count
    }

    /// The main revision that the scan reads at, unless it sees a part of the next one too.
    fn whole_main(&self) -> Option<i64> {
        (self.before.sub == 0).then_some(self.before.main - 1)
    }

    /// Shows the keys of `range` that are alive for this scan to `visit`, in order.
    pub(super) fn for_each_alive(
        &self,
        index: &RwLock<TreeIndex>,
        range: &KeyRange,
        mut visit: impl FnMut(&[u8], Change) -> ControlFlow<()>,
    ) {
        let main = self.before.main;
        match (range, self.whole_main()) {
            (KeyRange::One(key), Some(main)) => {
                let change = index.read().alive_at(key, main);
                let _ = change.map(|change| visit(key, change));
            }
            (_, Some(main)) => for_each_alive(index, range, main, visit),
            (_, None) => for_each_key(index, range, |key, entry, histories| {
                let own = entry.changes_between(main, main, histories);
                let seen = own.filter(|change| change.revision() < self.before).last();
                match seen.or_else(|| entry.change_at(main - 1, histories)) {
                    Some(change) if !change.is_tombstone() => visit(key, change),
                    _ => ControlFlow::Continue(()),
                }
            }),
        }
    }
}

/// A pair as the index knows it: neither value nor lease.
fn keys_only_fields(key: &[u8], change: Change) -> Fields<'_> {
    Fields {
        key,
        create_revision: change.create_revision(),
        mod_revision: change.main(),
        version: change.version(),
        value: &[],
        lease: 0,
    }
}
