//! The order of a range's pairs where it is not that of the index, without holding the pairs.
//!
//! Pairs that compare equal stay in key order. With sort order NONE and a target other than KEY,
//! only the first limit + 1 keys are sorted. Source: observed etcd 3.7.

use std::{
    cmp::Ordering,
    collections::BinaryHeap,
    ops::{ControlFlow, Range},
};

use parking_lot::RwLock;
use quoin_base::revision::Revision;

use super::{
    Error, Scan,
    range::{RangeQuery, RecordSource, SortOrder, SortTarget},
    record::Record,
    tree_index::TreeIndex,
};

/// Bytes held for each pair that is ranked, with the spare room of the vectors.
const BYTES_PER_PAIR: usize = 128;
/// Bytes of values that a sort by value keeps. Longer values are read again when their
/// prefixes are equal.
const PREFIXES_BYTES: usize = 4 << 20;
/// The least that is kept of each value; part of [`BYTES_PER_PAIR`].
const PREFIX_BYTES_MIN: usize = 16;

/// An upper bound on the memory of [`revisions`], for a range of at most `keys_count` keys.
pub(super) fn bytes_max(query: &RangeQuery, keys_count: usize) -> usize {
    let ranked = keys_count.min(ranked_max(query)) * BYTES_PER_PAIR;
    match query.sort_target {
        SortTarget::Value if keys_count > 1 => ranked + PREFIXES_BYTES,
        _ => ranked,
    }
}

/// The records of the scan's pairs in order: all that it returns, and at least one more if the
/// limit cuts any off.
pub(super) fn revisions(
    scan: &Scan,
    index: &RwLock<TreeIndex>,
    source: &impl RecordSource,
) -> Result<Vec<Revision>, Error> {
    let query = &scan.query;
    let is_descending = query.sort_order == SortOrder::Descend;
    let (ranked_max, collect_max) = (ranked_max(query), query.collect_max());
    let (mut first, mut place) = (BinaryHeap::new(), 0_usize);
    scan.for_each_alive(index, &query.range, |_, change| {
        if query.accepts(change) {
            let field = match query.sort_target {
                SortTarget::Key => place as i64,
                SortTarget::Version => change.version(),
                SortTarget::Create => change.create_revision(),
                SortTarget::Mod => change.main(),
                SortTarget::Value => 0,
            };
            let field = if is_descending { -field } else { field };
            first.push((field, place, change.revision()));
            if first.len() > ranked_max {
                first.pop();
            }
            place += 1;
        }
        match place < collect_max {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        }
    });
    let mut ranked = first.into_vec();
    ranked.sort_unstable();
    let revisions = ranked.into_iter().map(|(_, _, revision)| revision);
    match query.sort_target {
        SortTarget::Value => by_value(revisions, source, is_descending, PREFIXES_BYTES),
        _ => Ok(revisions.collect()),
    }
}

fn ranked_max(query: &RangeQuery) -> usize {
    match query.sort_target {
        SortTarget::Value => query.collect_max(),
        _ => query.pairs_max().saturating_add(1),
    }
}

fn by_value(
    revisions: impl ExactSizeIterator<Item = Revision>,
    source: &impl RecordSource,
    is_descending: bool,
    prefixes_bytes: usize,
) -> Result<Vec<Revision>, Error> {
    let width = (prefixes_bytes / revisions.len().max(1)).max(PREFIX_BYTES_MIN);
    let value = |revision| Ok::<_, Error>(Record::decode(source.record(revision)?)?.value());
    let (mut prefixes, mut items) = (Vec::new(), Vec::with_capacity(revisions.len()));
    for revision in revisions {
        let (value, start) = (value(revision)?, prefixes.len());
        prefixes.extend_from_slice(&value[..value.len().min(width)]);
        items.push((start..prefixes.len(), revision));
    }
    let compare = |one: &(Range<usize>, Revision), other: &(Range<usize>, Revision)| {
        let ordering = match prefixes[one.0.clone()].cmp(&prefixes[other.0.clone()]) {
            Ordering::Equal if one.0.len() == width => value(one.1)?.cmp(&value(other.1)?),
            ordering => ordering,
        };
        Ok(match is_descending {
            true => ordering.reverse(),
            false => ordering,
        })
    };
    let sorted = merge_sort(items, &compare)?;
    Ok(sorted.into_iter().map(|(_, revision)| revision).collect())
}

/// A stable sort by a comparison that can fail, which the standard library's does not allow.
fn merge_sort<T>(
    mut items: Vec<T>,
    compare: &impl Fn(&T, &T) -> Result<Ordering, Error>,
) -> Result<Vec<T>, Error> {
    if items.len() < 2 {
        return Ok(items);
    }
    let second = items.split_off(items.len() / 2);
    items.shrink_to_fit();
    let mut second = merge_sort(second, compare)?.into_iter().peekable();
    let first = merge_sort(items, compare)?;
    let mut merged = Vec::with_capacity(first.len() + second.len());
    for item in first {
        while let Some(other) = second.peek()
            && compare(other, &item)?.is_lt()
        {
            merged.extend(second.next());
        }
        merged.push(item);
    }
    merged.extend(second);
    Ok(merged)
}

#[cfg(test)]
mod tests {
    use bytes::{Bytes, BytesMut};
    use proptest::prelude::*;

    use super::*;
    use crate::mvcc::record::Fields;

    /// Values by main revision.
    struct Values(Vec<Vec<u8>>);

    impl RecordSource for Values {
        fn record(&self, revision: Revision) -> Result<Bytes, Error> {
            let mut record = BytesMut::new();
            let fields = Fields {
                key: b"k",
                value: &self.0[revision.main as usize],
                ..Fields::default()
            };
            fields.encode(&mut record);
            Ok(record.freeze())
        }
    }

    proptest! {
        #[test]
        fn values_longer_than_their_prefixes_sort_as_whole_values(
            tails in prop::collection::vec(prop::collection::vec(0..2u8, 0..5), 0..40),
            is_descending: bool,
        ) {
            let padded = |tail: &Vec<u8>| [&[7; PREFIX_BYTES_MIN - 2][..], tail].concat();
            let values = Values(tails.iter().map(padded).collect());
            let mut expected: Vec<_> = (0..tails.len()).collect();
            let revision = |main: &usize| Revision::new(*main as i64, 0);
            let sorted = by_value(expected.iter().map(revision), &values, is_descending, 0);
            expected.sort_by(|one, other| match is_descending {
                true => tails[*other].cmp(&tails[*one]),
                false => tails[*one].cmp(&tails[*other]),
            });
            prop_assert_eq!(sorted.unwrap(), expected.iter().map(revision).collect::<Vec<_>>());
        }
    }
}
