//! Reserves memory for etcd's reply before a write is forwarded.
//!
//! That reply arrives whole, and the write can no longer be refused then. This cluster has nearly
//! the same keys, so it measures the pairs that the reply can have.

use quoin_base::{budget::Charge, key_range::KeyRange};
use quoin_follow::{MESSAGE_BYTES_MAX, Refusal};
use quoin_proto::etcdserverpb::{DeleteRangeRequest, PutRequest, TxnRequest, request_op};
use quoin_proto::quoinpb::command::Request;
use quoin_state::apply::range_query;
use quoin_store::mvcc::{self, RangeQuery, ReadTransaction};
use tonic::Status;

use super::context::Context;
use crate::service::{Call, offload::beside, status};

/// The received reply, and its encoding for the client.
const COPIES_COUNT: usize = 2;
/// More keys are measured off the serving thread.
const INLINE_KEYS_MAX: usize = 128;

/// Waits for room in the budget of replies. `None` if the reply has no pairs.
pub(super) async fn reserve(
    context: &Context,
    call: &Call,
    request: &Request,
) -> Result<Option<Charge>, Status> {
    let mut queries = Vec::new();
    match request {
        Request::Put(put) => queries.extend(of_put(put)),
        Request::DeleteRange(delete) => queries.extend(of_deletion(delete)),
        Request::Txn(txn) => add_txn(txn, &mut queries),
        _ => {}
    }
    if queries.is_empty() || !context.moving.mark().is_of_etcd() {
        return Ok(None);
    }
    // A caller without permission must not take the room of others. The forwarder refuses it.
    if (context.state)
        .authorize(call.identity().into(), false, request)
        .is_err()
    {
        return Ok(None);
    }
    let keys_in = |it: &RangeQuery| context.store.keys_in(&it.range, INLINE_KEYS_MAX) + 1;
    let is_long = queries.iter().map(keys_in).sum::<usize>() > INLINE_KEYS_MAX;
    let work = move |view: &ReadTransaction| measure(view, &queries);
    let measured = beside::read(&context.store, is_long, mvcc::Error::is_not_in_memory, work);
    let bytes = measured.await?.map_err(|error| status::mvcc(&error))?;
    if bytes > MESSAGE_BYTES_MAX {
        return Err(status::moving(Refusal::ReplyTooLarge));
    }
    let meter = context.meter.of(call.client());
    meter.reply(COPIES_COUNT * bytes).await.map(Some)
}

fn of_put(put: &PutRequest) -> Option<RangeQuery> {
    (put.prev_kv).then(|| RangeQuery::new(KeyRange::One(put.key.clone())))
}

fn of_deletion(delete: &DeleteRangeRequest) -> Option<RangeQuery> {
    let range = || KeyRange::new(delete.key.clone(), delete.range_end.clone());
    delete.prev_kv.then(|| RangeQuery::new(range()))
}

/// Of both branches, because etcd decides which one runs.
fn add_txn(txn: &TxnRequest, queries: &mut Vec<RangeQuery>) {
    use request_op::Request::{RequestDeleteRange, RequestPut, RequestRange, RequestTxn};
    for operation in txn.success.iter().chain(&txn.failure) {
        match &operation.request {
            Some(RequestRange(range)) => queries.push(range_query(range)),
            Some(RequestPut(put)) => queries.extend(of_put(put)),
            Some(RequestDeleteRange(delete)) => queries.extend(of_deletion(delete)),
            Some(RequestTxn(nested)) => add_txn(nested, queries),
            None => {}
        }
    }
}

fn measure(view: &ReadTransaction, queries: &[RangeQuery]) -> Result<usize, mvcc::Error> {
    let (mut bytes, mut bytes_left) = (0, usize::MAX);
    // etcd words the refusal of a revision that is compacted or in the future.
    for mut scan in queries.iter().filter_map(|it| view.scan(it.clone()).ok()) {
        while bytes <= MESSAGE_BYTES_MAX
            && (scan.measure(view, &mut bytes_left, |length| bytes += length)?).is_none()
        {}
    }
    Ok(bytes)
}
