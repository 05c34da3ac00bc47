//! Checks that this cluster's revision is the one that a forwarded write has made.
//!
//! The number alone does not show that: this member and its leader may each reach another copy of
//! an etcd whose machines were cloned.

use quoin_base::key_range::KeyRange;
use quoin_proto::etcdserverpb::{self as pb, request_op};
use quoin_proto::quoinpb::command::Request;
use quoin_proto::raw::{self, response_op::Response};
use quoin_store::mvcc::{Error, RangeQuery, ReadTransaction, record::Record};

enum Change<'a> {
    Put(&'a pb::PutRequest),
    Deletion(KeyRange),
}

/// Whether `view` at `revision` contradicts etcd's `reply`. A compacted revision does not.
///
/// Reads the index and at most one record for each key named, on the caller's thread.
pub(super) fn is_missing(
    view: &ReadTransaction,
    revision: i64,
    request: &Request,
    reply: &Response,
) -> Result<bool, Error> {
    let changes = match (request, reply) {
        (Request::Put(put), _) => vec![Change::Put(put)],
        (Request::DeleteRange(it), Response::ResponseDeleteRange(done)) => of_delete(it, done),
        (Request::Txn(it), Response::ResponseTxn(done)) => of_txn(it, done),
        _ => Vec::new(),
    };
    if let (Request::Txn(txn), Response::ResponseTxn(done)) = (request, reply)
        && swap_succeeds(view, revision - i64::from(!changes.is_empty()), txn)
            == Some(!done.succeeded)
    {
        return Ok(true);
    }
    for (at, change) in changes.iter().enumerate() {
        match change.is_missing(view, revision) {
            Ok(true) if !changes[at + 1..].iter().any(|it| it.undoes(change)) => return Ok(true),
            Ok(_) | Err(Error::Compacted { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(false)
}

/// How a compare-and-swap comes out at `revision`. One that fails at a diverged member has no write
/// to look up, while the other members apply it. `None` for other comparisons, or without history.
fn swap_succeeds(view: &ReadTransaction, revision: i64, txn: &pb::TxnRequest) -> Option<bool> {
    use pb::compare::{CompareResult, CompareTarget as Target, TargetUnion as Expected};
    txn.compare.iter().try_fold(true, |all, it| {
        if !it.range_end.is_empty() || it.result != i32::from(CompareResult::Equal) {
            return None;
        }
        let info = view.key_info(&it.key, revision).ok()?;
        let (found, expected) = match (it.target.try_into().ok()?, it.target_union.as_ref()?) {
            (Target::Mod, Expected::ModRevision(it)) => (info.map(|it| it.mod_revision), it),
            (Target::Create, Expected::CreateRevision(it)) => {
                (info.map(|it| it.create_revision), it)
            }
            (Target::Version, Expected::Version(it)) => (info.map(|it| it.version), it),
            _ => return None,
        };
        Some(all && found.unwrap_or(0) == *expected)
    })
}

impl Change<'_> {
    fn is_missing(&self, view: &ReadTransaction, revision: i64) -> Result<bool, Error> {
        Ok(match self {
            Self::Put(put) => match view.key_value(&put.key, revision)? {
                Some(found) => !is_made_by(&Record::decode(found)?, put, revision),
                None => true,
            },
            Self::Deletion(range) => {
                let query = RangeQuery {
                    revision,
                    count_only: true,
                    ..RangeQuery::new(range.clone())
                };
                view.range(&query)?.count > 0
            }
        })
    }

    /// etcd's check for duplicate keys lets some such pairs into one transaction.
    fn undoes(&self, earlier: &Self) -> bool {
        match (self, earlier) {
            (Self::Put(one), Self::Put(other)) => one.key == other.key,
            (Self::Put(put), Self::Deletion(range)) | (Self::Deletion(range), Self::Put(put)) => {
                range.contains(&put.key)
            }
            (Self::Deletion(_), Self::Deletion(_)) => false,
        }
    }
}

fn is_made_by(record: &Record, put: &pb::PutRequest, revision: i64) -> bool {
    record.mod_revision() == revision
        && (put.ignore_value || record.value() == put.value)
        && (put.ignore_lease || record.lease() == put.lease)
}

fn of_txn<'a>(txn: &'a pb::TxnRequest, reply: &raw::TxnResponse) -> Vec<Change<'a>> {
    use {Response as Done, request_op::Request as Asked};
    let branch = if reply.succeeded {
        &txn.success
    } else {
        &txn.failure
    };
    let operations = branch.iter().zip(&reply.responses);
    let operations =
        operations.filter_map(|(it, done)| it.request.as_ref().zip(done.response.as_ref()));
    Vec::from_iter(operations.flat_map(|operation| match operation {
        (Asked::RequestPut(put), _) => vec![Change::Put(put)],
        (Asked::RequestDeleteRange(it), Done::ResponseDeleteRange(done)) => of_delete(it, done),
        (Asked::RequestTxn(nested), Done::ResponseTxn(done)) => of_txn(nested, done),
        _ => Vec::new(),
    }))
}

fn of_delete(
    request: &pb::DeleteRangeRequest,
    reply: &raw::DeleteRangeResponse,
) -> Vec<Change<'static>> {
    let range = KeyRange::new(request.key.clone(), request.range_end.clone());
    Vec::from_iter((reply.deleted > 0).then_some(Change::Deletion(range)))
}
