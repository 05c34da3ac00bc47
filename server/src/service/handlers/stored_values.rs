//! Keeps a write that depends on a damaged value out of the log of a cluster's only voter.
//!
//! Apply cannot skip a committed entry. If it cannot read the value that the entry compares or
//! keeps, the member stops, at every later start too. In a larger cluster the others go on, but a
//! lone voter has the only copy. So it reads such values first, and fails the request instead.

use std::collections::BTreeMap;

use quoin_base::key_range::{KeyRange, KeyRangeUnion, RangeEnd};
use quoin_proto::etcdserverpb::{
    PutRequest, TxnRequest, compare::CompareTarget, request_op::Request,
};
use quoin_state::auth::Accesses;
use quoin_store::mvcc::{self, RangeQuery, ReadTransaction};
use tonic::Status;

use crate::service::{Call, Context, offload::beside, status};

/// More keys are read off the serving thread.
const INLINE_KEYS_MAX: usize = 128;

/// A write whose effect can depend on stored values.
pub(super) trait NeedsValues: Accesses + Sync {
    /// Adds the keys whose values apply may read, in any branch.
    fn needed(&self, ranges: &mut Vec<KeyRange>);
}

impl NeedsValues for PutRequest {
    fn needed(&self, ranges: &mut Vec<KeyRange>) {
        ranges.extend(self.ignore_value.then(|| KeyRange::One(self.key.clone())));
    }
}

impl NeedsValues for TxnRequest {
    fn needed(&self, ranges: &mut Vec<KeyRange>) {
        let compares = self.compare.iter();
        let by_value = compares.filter(|it| it.target == CompareTarget::Value as i32);
        ranges.extend(by_value.map(|it| KeyRange::new(it.key.clone(), it.range_end.clone())));
        for operation in self.success.iter().chain(&self.failure) {
            match &operation.request {
                Some(Request::RequestPut(put)) => put.needed(ranges),
                Some(Request::RequestTxn(txn)) => txn.needed(ranges),
                Some(Request::RequestRange(_) | Request::RequestDeleteRange(_)) | None => {}
            }
        }
    }
}

/// Fails if this member is the only voter, and cannot read a value that `request` needs.
pub(super) async fn check(
    context: &Context,
    call: &Call,
    request: &impl NeedsValues,
) -> Result<(), Status> {
    let mut ranges = Vec::new();
    request.needed(&mut ranges);
    // Apply refuses a caller without permission before it reads, and words that error.
    if ranges.is_empty()
        || !is_only_voter(context)
        || context.authorize_read(call, request).is_err()
    {
        return Ok(());
    }
    let keys_in = |range| context.store.keys_in(range, INLINE_KEYS_MAX + 1);
    let is_long = ranges.len() > INLINE_KEYS_MAX
        || ranges.iter().map(keys_in).sum::<usize>() > INLINE_KEYS_MAX;
    // The cache may have lost its sound copy by the time of apply.
    let work = move |view: &ReadTransaction| read_once(&view.clone().bypassing_cache(), &ranges);
    let read = beside::read(&context.store, is_long, mvcc::Error::is_not_in_memory, work);
    // Boxed, so that the future of every other write stays small.
    Box::pin(read).await?.map_err(|error| status::mvcc(&error))
}

pub(super) fn is_only_voter(context: &Context) -> bool {
    context.node.voters().len() <= 1
}

/// Reads each value once, however many of `ranges` have its key. Unlike apply it goes past a key
/// that fails its comparison, because another write can change that key first.
fn read_once(view: &ReadTransaction, ranges: &[KeyRange]) -> Result<(), mvcc::Error> {
    let union = KeyRangeUnion::new(ranges);
    let spans = BTreeMap::from_iter(ranges.iter().filter_map(|it| union.span_of(it.start())));
    for (start, end) in spans {
        let (start, mut bytes_left) = (start.clone(), usize::MAX);
        let range = match end.clone() {
            RangeEnd::Before(end) => KeyRange::Until { start, end },
            RangeEnd::Unbounded => KeyRange::From(start),
        };
        let mut scan = view.scan(RangeQuery::new(range))?;
        scan.read(view, &mut bytes_left, |_| ())?;
    }
    Ok(())
}
