//! Puts and deletions.

use bytes::Bytes;
use quoin_base::key_range::KeyRange;
use quoin_proto::{
    etcdserverpb::{DeleteRangeRequest, PutRequest, ResponseHeader},
    raw::{self, response_op::Response},
};
use quoin_store::mvcc::{self, Previous, RangeQuery, Scan, record::Record};

use super::applier::EntryContext;
use crate::{
    lease::Lessor,
    proposal::{ApplyError, KeysReply, PairsField, ReadList},
};

/// A header with nothing but a revision; the rest is added where the reply
/// is to be sent, and left out inside a transaction.
pub(super) fn revision_only(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader {
        revision,
        ..Default::default()
    })
}

/// A put as a request of its own.
pub(super) fn put(
    context: &mut EntryContext<'_>,
    lessor: &Lessor,
    request: &PutRequest,
) -> Result<KeysReply, ApplyError> {
    check_put(context, lessor, request)?;
    let mut reads = ReadList::default();
    let mut response = put_one(context, request, &mut reads)?;
    response.header = revision_only(context.end(lessor));
    Ok(reads.finish(Response::ResponsePut(response), || context.tx.pin()))
}

/// What must hold before a put: the lease exists, and so does the key where
/// the put keeps something of it.
pub(super) fn check_put(
    context: &mut EntryContext<'_>,
    lessor: &Lessor,
    request: &PutRequest,
) -> Result<(), ApplyError> {
    if request.lease != 0 && !lessor.contains(request.lease) {
        return Err(ApplyError::LeaseNotFound);
    }
    let keeps = request.ignore_value || request.ignore_lease;
    context.tally.ranges += u64::from(keeps);
    if keeps
        && context
            .tx
            .key_info(&request.key)
            .map_err(refused)?
            .is_none()
    {
        return Err(ApplyError::KeyNotFound);
    }
    Ok(())
}

/// Writes a checked put; the request may go on.
pub(super) fn put_one(
    context: &mut EntryContext<'_>,
    request: &PutRequest,
    reads: &mut ReadList,
) -> Result<raw::PutResponse, ApplyError> {
    let (mut value, mut lease) = (request.value.clone(), request.lease);
    if request.ignore_value {
        let kept = context.tx.key_value(&request.key).map_err(refused)?;
        let kept = Record::decode(kept.ok_or(ApplyError::KeyNotFound)?).map_err(refused)?;
        value = kept.value();
    }
    if request.ignore_lease {
        let kept = context.tx.key_info(&request.key).map_err(refused)?;
        lease = kept.ok_or(ApplyError::KeyNotFound)?.lease;
    }
    context.tally.put(request, &value);
    let key = || KeyRange::One(request.key.clone());
    reads.push(PairsField::Second, previous(context, request.prev_kv, key)?);
    context
        .tx
        .put(request.key.clone(), &value, lease, Previous::Skip)
        .map_err(refused)?;
    Ok(raw::PutResponse::default())
}

/// The scan for the pairs that the next change replaces, if a client here waits for them.
fn previous(
    context: &EntryContext<'_>,
    is_wanted: bool,
    range: impl FnOnce() -> KeyRange,
) -> Result<Option<Scan>, ApplyError> {
    let scan = (is_wanted && context.reply).then(|| context.tx.scan(RangeQuery::new(range())));
    scan.transpose().map_err(refused)
}

/// A deletion as a request of its own.
pub(super) fn delete_range(
    context: &mut EntryContext<'_>,
    lessor: &Lessor,
    request: &DeleteRangeRequest,
) -> Result<KeysReply, ApplyError> {
    let mut reads = ReadList::default();
    let mut response = delete_some(context, request, &mut reads)?;
    response.header = revision_only(context.end(lessor));
    Ok(reads.finish(Response::ResponseDeleteRange(response), || context.tx.pin()))
}

/// Deletes a range; the request may go on.
pub(super) fn delete_some(
    context: &mut EntryContext<'_>,
    request: &DeleteRangeRequest,
    reads: &mut ReadList,
) -> Result<raw::DeleteRangeResponse, ApplyError> {
    let range = KeyRange::new(request.key.clone(), request.range_end.clone());
    context.tally.deletes += 1;
    context.tally.ranges += u64::from(request.prev_kv);
    let scan = previous(context, request.prev_kv, || range.clone())?;
    reads.push(PairsField::Third, scan);
    let deleted = context.tx.delete_range(&range, Previous::Skip);
    Ok(raw::DeleteRangeResponse {
        deleted: deleted.map_err(refused)?.count,
        ..Default::default()
    })
}

/// Deletes one key of a revoked lease; the request goes on. The lease is gone with all that
/// was attached to it. Asking each record for it could mean thousands of reads from the disk,
/// and no heartbeats meanwhile.
pub(super) fn delete_key(context: &mut EntryContext<'_>, key: Bytes) -> Result<(), ApplyError> {
    context.tally.deletes += 1;
    let range = KeyRange::new(key, Bytes::new());
    context
        .tx
        .delete_range(&range, Previous::SkipLease)
        .map(|_deleted| ())
        .map_err(refused)
}

/// The store's refusal as the outcome of a command.
pub(super) fn refused(error: mvcc::Error) -> ApplyError {
    match error {
        mvcc::Error::Compacted { .. } => ApplyError::Compacted,
        mvcc::Error::FutureRevision { .. } => ApplyError::FutureRevision,
        error if error.is_not_in_memory() => ApplyError::NotInMemory,
        other => ApplyError::Store {
            reason: other.to_string(),
        },
    }
}
