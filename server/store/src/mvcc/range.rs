//! A range query, and its answer as a whole. `scan` reads it.
//!
//! The order of the steps is part of the API and shows through in
//! replies: count, early cut, filters, sort, limit.
//! Source: observed etcd behaviour (3.7).

use bytes::Bytes;
use parking_lot::RwLock;
use quoin_base::{key_range::KeyRange, revision::Revision};

use super::record::{Fields, Record};
use super::{Error, Scan, generation::Change, tree_index::TreeIndex};
use crate::backend::RecordInfo;

/// A range read.
#[derive(Clone, Debug)]
pub struct RangeQuery {
    /// Keys to look at.
    pub range: KeyRange,
    /// Revision to read at; 0 and below mean the newest.
    pub revision: i64,
    /// Pairs to return at most; 0 and below mean all.
    pub limit: i64,
    /// Return the count alone.
    pub count_only: bool,
    /// Count the whole range; otherwise the walk ends with the last pair that
    /// is returned where the order allows it, and the count means nothing.
    pub counts: bool,
    /// Return pairs without values.
    pub keys_only: bool,
    /// Direction of the order.
    pub sort_order: SortOrder,
    /// Field that is ordered by.
    pub sort_target: SortTarget,
    /// Bounds on `mod_revision`.
    pub mod_revision: RevisionFilter,
    /// Bounds on `create_revision`.
    pub create_revision: RevisionFilter,
}

impl RangeQuery {
    /// All pairs of `range` at the newest revision, in key order.
    pub fn new(range: KeyRange) -> Self {
        Self {
            range,
            revision: 0,
            limit: 0,
            count_only: false,
            counts: true,
            keys_only: false,
            sort_order: SortOrder::None,
            sort_target: SortTarget::Key,
            mod_revision: RevisionFilter::default(),
            create_revision: RevisionFilter::default(),
        }
    }

    /// Whether the pairs are returned as the index has them.
    pub(super) fn is_in_key_order(&self) -> bool {
        matches!(self.range, KeyRange::One(_))
            || (self.sort_target == SortTarget::Key && self.sort_order != SortOrder::Descend)
    }

    /// Pairs returned at most.
    pub(super) fn pairs_max(&self) -> usize {
        let limit = usize::try_from(self.limit).ok();
        limit.filter(|limit| *limit > 0).unwrap_or(usize::MAX)
    }

    pub(super) fn has_filter(&self) -> bool {
        self.mod_revision != RevisionFilter::default()
            || self.create_revision != RevisionFilter::default()
    }

    /// Pairs collected at most before filters and sorting.
    pub(super) fn collect_max(&self) -> usize {
        let ordered_by_the_index = match (self.sort_order, self.sort_target) {
            (SortOrder::None, _) | (SortOrder::Ascend, SortTarget::Key) => true,
            (SortOrder::Ascend | SortOrder::Descend, _) => false,
        };
        match usize::try_from(self.limit) {
            Ok(limit) if limit > 0 && ordered_by_the_index && !self.has_filter() => {
                limit.saturating_add(1)
            }
            _ => usize::MAX,
        }
    }

    pub(super) fn accepts(&self, change: Change) -> bool {
        self.mod_revision.accepts(change.main())
            && self.create_revision.accepts(change.create_revision())
    }
}

/// Direction of the order.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum SortOrder {
    /// As the index has it; ascending if the target is not the key.
    #[default]
    None,
    /// Smallest first.
    Ascend,
    /// Greatest first.
    Descend,
}

/// Field that is ordered by.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum SortTarget {
    /// Key bytes.
    #[default]
    Key,
    /// Puts since creation.
    Version,
    /// Creation revision.
    Create,
    /// Revision of the last put.
    Mod,
    /// Value bytes.
    Value,
}

/// Inclusive bounds on a revision; a bound of 0 is none.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct RevisionFilter {
    /// Lowest accepted revision.
    pub min: i64,
    /// Highest accepted revision.
    pub max: i64,
}

impl RevisionFilter {
    fn accepts(self, revision: i64) -> bool {
        (self.min == 0 || revision >= self.min) && (self.max == 0 || revision <= self.max)
    }
}

/// Answer to a [`RangeQuery`].
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct RangeResult {
    /// Encoded `mvccpb.KeyValue`s in the order asked for.
    pub kvs: Vec<Bytes>,
    /// The limit cut pairs off.
    pub more: bool,
    /// Keys alive in the range, whatever limit and filters left.
    pub count: i64,
    /// Newest revision of the store when the range was read.
    pub revision: i64,
}

/// Where the records of a range come from: a view, or a batch with its own
/// writes.
pub(super) trait RecordSource {
    /// The record of a revision that the index names.
    fn record(&self, revision: Revision) -> Result<Bytes, Error>;

    /// The records of such revisions, each read when the caller asks for it.
    fn each_record(
        &self,
        revisions: impl Iterator<Item = Revision> + Clone,
    ) -> impl Iterator<Item = Result<Bytes, Error>> {
        revisions.map(|revision| self.record(revision))
    }

    /// What the key row says of a record, if that is in a block.
    fn cold_info(&self, _revision: Revision) -> Result<Option<RecordInfo>, Error> {
        Ok(None)
    }

    /// Decodes what was `read` of a put for a caller that ignores its value. The key row stands in
    /// for a damaged record, whose key could otherwise never be replaced or deleted. The backend
    /// has noted the damage.
    fn metadata(&self, revision: Revision, read: Result<Bytes, Error>) -> Result<Record, Error> {
        let damage = match read {
            Err(Error::Backend(damage)) if damage.is_damage() => damage,
            read => return Record::decode(read?),
        };
        let (info, mut encoded) = (self.cold_info(revision)?.ok_or(damage)?, Vec::new());
        let fields = Fields {
            key: &info.key,
            create_revision: info.create_revision,
            mod_revision: revision.main,
            version: info.version,
            value: &[],
            lease: info.lease,
        };
        fields.encode(&mut encoded);
        Record::decode(encoded.into())
    }

    /// The lease of a put, or 0. The index knows only whether it has one.
    fn lease(&self, put: Change) -> Result<i64, Error> {
        if !put.is_leased() {
            return Ok(0);
        }
        let revision = put.revision();
        Ok(self.metadata(revision, self.record(revision))?.lease())
    }
}

/// Reads all of `scan`; `revision` is the store's newest.
pub(super) fn read_whole(
    mut scan: Scan,
    index: &RwLock<TreeIndex>,
    source: &impl RecordSource,
    revision: i64,
) -> Result<RangeResult, Error> {
    let (mut kvs, mut bytes_left) = (Vec::new(), usize::MAX);
    let totals = scan.read_from(index, source, &mut bytes_left, |pair| {
        kvs.push(pair.clone())
    })?;
    let totals = totals.unwrap_or_default();
    Ok(RangeResult {
        kvs,
        more: totals.more,
        count: totals.count,
        revision,
    })
}
