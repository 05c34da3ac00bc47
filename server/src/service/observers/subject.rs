//! Extracts the keys of a request, for the load statistics and the audit log.

use bytes::Bytes;
use quoin_proto::{
    etcdserverpb::{
        DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, TxnRequest,
        request_op::Request,
    },
    quoinapipb::RevertRequest,
};

/// A request, as its handler will see it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Subject<'a> {
    Range(&'a RangeRequest),
    Put(&'a PutRequest),
    Delete(&'a DeleteRangeRequest),
    Txn(&'a TxnRequest),
    Revert(&'a RevertRequest),
    Grant(&'a LeaseGrantRequest),
    /// The id of a lease; 0 if the request names none.
    Lease(i64),
    /// The message for a generated service, not decoded yet.
    Encoded(&'a [u8]),
}

/// One operation on a key or a range.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyUse<'a> {
    pub(super) operation: &'static str,
    pub(super) is_write: bool,
    pub(super) key: &'a Bytes,
    pub(super) range_end: &'a [u8],
    /// `success` or `failure`, in a transaction: the outermost branch.
    pub(super) branch: Option<&'static str>,
}

/// Returns whether to go on.
type Visit<'a> = &'a mut dyn FnMut(KeyUse<'_>) -> bool;

impl Subject<'_> {
    /// Shows each use of keys to `visit`. Returns whether it saw all of them.
    pub(super) fn for_each_key(self, visit: Visit<'_>) -> bool {
        self.visit_in(None, visit)
    }

    fn visit_in(self, branch: Option<&'static str>, visit: Visit<'_>) -> bool {
        let (operation, is_write, key, range_end): (_, _, _, &[u8]) = match self {
            Self::Range(range) => ("get", false, &range.key, &range.range_end),
            Self::Put(put) => ("put", true, &put.key, &[]),
            Self::Delete(delete) => ("delete", true, &delete.key, &delete.range_end),
            Self::Revert(revert) => ("revert", true, &revert.key, &revert.range_end),
            Self::Txn(txn) => return visit_txn(txn, branch, visit),
            Self::Grant(_) | Self::Lease(_) | Self::Encoded(_) => return true,
        };
        visit(KeyUse {
            operation,
            is_write,
            key,
            range_end,
            branch,
        })
    }
}

fn visit_txn(txn: &TxnRequest, branch: Option<&'static str>, visit: Visit<'_>) -> bool {
    let success = txn.success.iter().map(|it| (it, "success"));
    let mut operations = success.chain(txn.failure.iter().map(|it| (it, "failure")));
    let has_seen_all = operations.all(|(operation, own)| {
        let subject = match &operation.request {
            Some(Request::RequestRange(range)) => Subject::Range(range),
            Some(Request::RequestPut(put)) => Subject::Put(put),
            Some(Request::RequestDeleteRange(delete)) => Subject::Delete(delete),
            Some(Request::RequestTxn(nested)) => Subject::Txn(nested),
            None => return true,
        };
        subject.visit_in(branch.or(Some(own)), visit)
    });
    has_seen_all
        && txn.compare.iter().all(|compare| {
            visit(KeyUse {
                operation: "compare",
                is_write: false,
                key: &compare.key,
                range_end: &compare.range_end,
                branch,
            })
        })
}
