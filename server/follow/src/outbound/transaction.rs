//! Turns one revision into the transaction that makes the same revision in etcd.

use quoin_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quoin_proto::etcdserverpb::{self as pb, request_op::Request};
use quoin_proto::raw::RangeResponse;
use quoin_store::mvcc::{change_set::Change, record::Record};

use crate::error::Result;
use crate::source::{Connection, path};
use crate::tail::deleted_range;

/// etcd's `--max-txn-ops` (128) bounds the sum over the levels, so four levels hold a million.
const FAN_OUT: usize = 32;

/// `records` are those of `changes`. etcd must be at the revision before.
pub(super) async fn of_revision(
    etcd: &Connection,
    changes: &[Change],
    records: &[Record],
) -> Result<pb::TxnRequest> {
    let mut operations: Vec<_> = records.iter().map(operation).collect();
    if records.len() > FAN_OUT
        && let Some((key, range_end)) = deleted_range(changes)
    {
        let count = pb::RangeRequest {
            key,
            range_end,
            count_only: true,
            ..Default::default()
        };
        if etcd.call::<RangeResponse>(path::RANGE, &count).await?.count == records.len() as i64 {
            operations = vec![Request::RequestDeleteRange(pb::DeleteRangeRequest {
                key: count.key,
                range_end: count.range_end,
                prev_kv: false,
            })];
        }
    }
    while operations.len() > FAN_OUT {
        operations = operations
            .chunks(FAN_OUT)
            .map(|some| Request::RequestTxn(all_of(some)))
            .collect();
    }
    Ok(pb::TxnRequest {
        compare: records.iter().take(1).flat_map(not_made_yet).collect(),
        ..all_of(&operations)
    })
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

fn all_of(operations: &[Request]) -> pb::TxnRequest {
    let success = operations.iter().map(|it| pb::RequestOp {
        request: Some(it.clone()),
    });
    pb::TxnRequest {
        success: success.collect(),
        ..Default::default()
    }
}

/// Makes a transaction fail when it arrives a second time.
fn not_made_yet(first: &Record) -> [pb::Compare; 2] {
    let compare = |result: CompareResult, target: CompareTarget, value| pb::Compare {
        result: result.into(),
        target: target.into(),
        key: first.key(),
        target_union: Some(value),
        ..Default::default()
    };
    let (result, version) = match first.is_tombstone() {
        true => (CompareResult::Greater, 0),
        false => (CompareResult::Equal, first.version() - 1),
    };
    [
        compare(
            result,
            CompareTarget::Version,
            TargetUnion::Version(version),
        ),
        compare(
            CompareResult::Less,
            CompareTarget::Mod,
            TargetUnion::ModRevision(first.mod_revision()),
        ),
    ]
}
