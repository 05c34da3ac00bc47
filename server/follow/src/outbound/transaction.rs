//! Turns revisions into a transaction that makes the same revisions in etcd.
//!
//! etcd makes one revision for each call, and orders concurrent calls as it likes. So a batch of N
//! revisions is one transaction that is sent N times at once:
//!
//! ```text
//! if lacks(r1) then r1 else { if lacks(r2) then r2 else { ... } }
//! ```
//!
//! Each copy makes the first revision that etcd lacks. `lacks(r)` must hold just before r, and fail
//! from r to the end of the batch. It only compares keys: etcd 3.4 to 3.6 check a read at a past
//! revision on the called member alone, and the other members would diverge.

use std::collections::HashSet;

use quoin_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quoin_proto::etcdserverpb::{self as pb, request_op::Request};
use quoin_proto::raw::{self, response_op::Response};
use quoin_store::mvcc::record::Record;

use super::backlog::Revision;
use crate::tail::range_around;

pub(super) const BATCH_REVISIONS_MAX: usize = 32;
/// Each copy has the whole batch, and etcd keeps up to 100,000 entries of its log in memory.
const BATCH_BYTES_MAX: usize = 16 << 10;
/// etcd's default `--max-txn-ops`, which bounds the sum of the widths of all levels.
const OPERATIONS_MAX: usize = 128;
/// With this width, four levels hold a million operations.
const FAN_OUT: usize = 32;
/// The most comparisons of one `lacks`, unless it has one for each operation.
const COMPARES_MAX: usize = 3;

/// How many of the first `revisions` go into one batch; at least one.
pub(super) fn batch_count(revisions: &[Revision]) -> usize {
    let (mut bytes, mut width) = (0, 0);
    let fits = |it: &&Revision| {
        (bytes, width) = (bytes + it.bytes, width + it.records.len().max(COMPARES_MAX));
        bytes <= BATCH_BYTES_MAX && width <= OPERATIONS_MAX && is_flat(it)
    };
    let first = revisions.iter().take(BATCH_REVISIONS_MAX);
    let mut count = first.take_while(fits).count().max(1);
    let mut at = 0;
    while at < count {
        count = at + lacks(&revisions[at..count]).1;
        at += 1;
    }
    count
}

/// The transaction of a batch that [`batch_count`] allows.
pub(super) fn of_batch(batch: &[Revision]) -> pb::TxnRequest {
    let (compare, covered_count) = lacks(batch);
    debug_assert_eq!(covered_count, batch.len());
    let rest = (batch.len() > 1).then(|| Request::RequestTxn(of_batch(&batch[1..])));
    pb::TxnRequest {
        compare,
        success: branch(operations(&batch[0])),
        failure: branch(rest),
    }
}

/// The range around the keys of a large revision that only deletes, in the order of keys.
pub(super) fn deleted_range(revision: &Revision) -> Option<pb::DeleteRangeRequest> {
    let records = Some(&revision.records).filter(|records| records.len() > FAN_OUT)?;
    let deleted = records
        .iter()
        .map(|it| it.is_tombstone().then(|| it.key_bytes()));
    range_around(deleted).map(|(key, range_end)| pb::DeleteRangeRequest {
        key,
        range_end,
        prev_kv: false,
    })
}

/// The transaction of a revision whose [`deleted_range`] has no other key in etcd.
pub(super) fn of_range(revision: &Revision, range: pb::DeleteRangeRequest) -> pb::TxnRequest {
    pb::TxnRequest {
        compare: is_unchanged(&revision.records[0]).into(),
        success: branch([Request::RequestDeleteRange(range)]),
        failure: Vec::new(),
    }
}

/// The position in the batch of the revision that a copy has made; `None` if it made none.
pub(super) fn made_by(reply: &raw::TxnResponse) -> Option<usize> {
    if reply.succeeded {
        return Some(0);
    }
    match reply.responses.first()?.response.as_ref()? {
        Response::ResponseTxn(rest) => made_by(rest).map(|at| at + 1),
        _ => None,
    }
}

/// The comparisons for the first of `revisions`, and through how many of them these then fail.
fn lacks(revisions: &[Revision]) -> (Vec<pb::Compare>, usize) {
    let created = &revisions[0].records[0];
    let is_absent = compare(created, CompareResult::Equal, TargetUnion::Version(0));
    // The keys that did not exist before, and the first change of one that did.
    let (mut new_keys, mut older) = (HashSet::new(), None);
    for (at, revision) in revisions.iter().enumerate() {
        let mut is_deleted = false;
        for record in &revision.records {
            if record.version() == 1 {
                new_keys.insert(record.key_bytes());
            } else if !new_keys.contains(record.key_bytes()) {
                older.get_or_insert(record);
            }
            is_deleted |= record.is_tombstone() && record.key_bytes() == created.key_bytes();
        }
        if let Some(older) = older {
            let mut compares = Vec::from(is_unchanged(older));
            compares.extend((at > 0).then_some(is_absent));
            return (compares, revisions.len());
        }
        if is_deleted {
            return (are_absent(&revisions[0]), at.max(1));
        }
    }
    (are_absent(&revisions[0]), revisions.len())
}

/// Of a revision that only creates keys. This holds again once they are all deleted, so no copy may
/// arrive late (`writes`).
fn are_absent(revision: &Revision) -> Vec<pb::Compare> {
    let is_absent = |it| compare(it, CompareResult::Equal, TargetUnion::Version(0));
    revision
        .records
        .iter()
        .take(FAN_OUT)
        .map(is_absent)
        .collect()
}

/// Holds while the key exists and has not had this change, and never afterwards.
fn is_unchanged(change: &Record) -> [pb::Compare; 2] {
    let revision = TargetUnion::ModRevision(change.mod_revision());
    [
        compare(change, CompareResult::Greater, TargetUnion::Version(0)),
        compare(change, CompareResult::Less, revision),
    ]
}

fn compare(record: &Record, result: CompareResult, value: TargetUnion) -> pb::Compare {
    let target = match value {
        TargetUnion::Version(_) => CompareTarget::Version,
        _ => CompareTarget::Mod,
    };
    pb::Compare {
        result: result.into(),
        target: target.into(),
        key: record.key(),
        target_union: Some(value),
        ..Default::default()
    }
}

/// Whether its operations need no nested transaction.
fn is_flat(revision: &Revision) -> bool {
    revision.records.len() <= FAN_OUT && !repeats_key(revision)
}

fn repeats_key(revision: &Revision) -> bool {
    let mut keys = HashSet::new();
    !(revision.records.iter()).all(|it| keys.insert(it.key_bytes()))
}

fn operations(revision: &Revision) -> Vec<Request> {
    let nested = |some: &[Request]| {
        Request::RequestTxn(pb::TxnRequest {
            success: branch(some.to_vec()),
            ..Default::default()
        })
    };
    let mut operations: Vec<_> = revision.records.iter().map(operation).collect();
    if repeats_key(revision) {
        // A deletion precedes a put of its key only if it had no end, which etcd's check overlooks.
        let mut put_later = HashSet::new();
        for operation in operations.iter_mut().rev() {
            match operation {
                Request::RequestPut(put) => drop(put_later.insert(put.key.clone())),
                Request::RequestDeleteRange(it) if put_later.contains(&it.key) => {
                    it.range_end = "\0".into();
                }
                _ => {}
            }
        }
        // etcd takes a put and a later deletion of one key only from two nested transactions.
        operations = operations.chunks(1).map(nested).collect();
    }
    while operations.len() > FAN_OUT {
        operations = operations.chunks(FAN_OUT).map(nested).collect();
    }
    operations
}

fn operation(record: &Record) -> Request {
    match record.is_tombstone() {
        true => Request::RequestDeleteRange(pb::DeleteRangeRequest {
            key: record.key(),
            ..Default::default()
        }),
        false => Request::RequestPut(pb::PutRequest {
            key: record.key(),
            value: record.value(),
            lease: record.lease(),
            ..Default::default()
        }),
    }
}

fn branch(operations: impl IntoIterator<Item = Request>) -> Vec<pb::RequestOp> {
    let wrap = |it| pb::RequestOp { request: Some(it) };
    operations.into_iter().map(wrap).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use quoin_store::mvcc::record::Fields;
    use rand::{RngExt, SeedableRng, rngs::SmallRng};

    use super::*;

    /// The version and the mod revision of each key.
    type Keys = BTreeMap<u8, (i64, i64)>;

    /// Random revisions, and the keys before each of them and after the last.
    fn history(random: &mut SmallRng, keys_count: u8) -> (Vec<Revision>, Vec<Keys>) {
        let (mut revisions, mut states) = (Vec::new(), vec![Keys::new()]);
        for number in 2..200 {
            let (mut keys, mut records) = (states.last().unwrap().clone(), Vec::new());
            let first = random.random_range(0..keys_count);
            for key in first..=first + u8::from(random.random_bool(0.2)) {
                let version = match keys.remove(&key) {
                    Some(_) if random.random_bool(0.6) => 0,
                    old => old.unwrap_or_default().0 + 1,
                };
                keys.extend((version > 0).then_some((key, (version, number))));
                let fields = Fields {
                    key: &[key],
                    create_revision: version.min(1),
                    mod_revision: number,
                    version,
                    ..Fields::default()
                };
                let mut encoded = Vec::new();
                fields.encode(&mut encoded);
                records.push(Record::decode(encoded.into()).unwrap());
            }
            states.push(keys);
            revisions.push(Revision {
                number,
                records,
                bytes: 1,
            });
        }
        (revisions, states)
    }

    /// The level whose comparisons hold first.
    fn chosen(request: &pb::TxnRequest, keys: &Keys) -> Option<usize> {
        let holds = |it: &pb::Compare| {
            let (version, revision) = keys.get(&it.key[0]).copied().unwrap_or_default();
            match (it.result(), it.target_union.clone().unwrap()) {
                (CompareResult::Equal, TargetUnion::Version(wanted)) => version == wanted,
                (CompareResult::Greater, TargetUnion::Version(wanted)) => version > wanted,
                (CompareResult::Less, TargetUnion::ModRevision(wanted)) => revision < wanted,
                other => panic!("{other:?}"),
            }
        };
        if request.compare.iter().all(holds) {
            return Some(0);
        }
        match request.failure.first()?.request.as_ref()? {
            Request::RequestTxn(rest) => Some(chosen(rest, keys)? + 1),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn each_copy_makes_the_next_revision_and_a_spare_one_makes_none() {
        let mut batches_count = 0;
        for seed in 0..100_u8 {
            let mut random = SmallRng::seed_from_u64(seed.into());
            let ((revisions, states), mut first) = (history(&mut random, 1 + seed % 20), 0);
            while first < revisions.len() {
                let count = batch_count(&revisions[first..]);
                let request = of_batch(&revisions[first..first + count]);
                for made in 0..=count {
                    let next = (made < count).then_some(made);
                    assert_eq!(chosen(&request, &states[first + made]), next, "{seed}");
                }
                (first, batches_count) = (first + count, batches_count + 1);
            }
        }
        assert!(batches_count < 4000, "{batches_count} for 19,800 revisions");
    }
}
