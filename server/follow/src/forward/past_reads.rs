//! Keeps a transaction's read at a revision from making etcd's members diverge.
//!
//! Before 3.7, only the member that was called runs the reads at a transaction's top level. If one
//! fails for its revision, that member refuses the writes, and the others apply them (etcd issue
//! 18667). All members run the reads of a nested transaction, so each such read gets its own.

use std::borrow::Cow;

use quoin_proto::etcdserverpb::{RequestOp, TxnRequest, request_op::Request};
use quoin_proto::raw::{TxnResponse, response_op::Response};

/// The transaction to send in place of `txn`.
pub(super) fn nest(txn: &TxnRequest) -> Cow<'_, TxnRequest> {
    if !txn.success.iter().chain(&txn.failure).any(names_revision) {
        return Cow::Borrowed(txn);
    }
    let mut txn = txn.clone();
    let operations = txn.success.iter_mut().chain(&mut txn.failure);
    for operation in operations.filter(|it| names_revision(it)) {
        let success = vec![std::mem::take(operation)];
        operation.request = Some(Request::RequestTxn(TxnRequest {
            success,
            ..Default::default()
        }));
    }
    Cow::Owned(txn)
}

/// Turns etcd's `reply` into that to the client's `txn`. `None` if it has another shape.
pub(super) fn unnest(txn: &TxnRequest, mut reply: TxnResponse) -> Option<TxnResponse> {
    let branch = match reply.succeeded {
        true => &txn.success,
        false => &txn.failure,
    };
    let operations = branch.iter().zip(&mut reply.responses);
    for (_, done) in operations.filter(|(it, _)| names_revision(it)) {
        let Response::ResponseTxn(mut nested) = done.response.take()? else {
            return None;
        };
        *done = nested.responses.pop()?;
    }
    Some(reply)
}

fn names_revision(operation: &RequestOp) -> bool {
    matches!(&operation.request, Some(Request::RequestRange(it)) if it.revision != 0)
}
