//! Which requests write, and when the cluster refuses them.

use quoin_proto::etcdserverpb::{TxnRequest, request_op};
use quoin_proto::quoinpb::command::Request;

use super::State;
use crate::proposal::ApplyError;

/// Source: etcd 3.7: NOSPACE refuses what adds data, CORRUPT whatever
/// changes it. So does a move, in the phases in which another cluster takes the writes.
pub(super) fn admit(state: &State, request: &Request) -> Result<(), ApplyError> {
    let adds = match request {
        Request::Put(_) | Request::LeaseGrant(_) => true,
        Request::Txn(txn) => puts_something(txn),
        _ => false,
    };
    let changes = adds || may_change_keys(request) || matches!(request, Request::Compaction(_));
    if !state.moving.takes_writes() && (changes || matches!(request, Request::LeaseCheckpoint(_))) {
        return Err(ApplyError::Moved);
    }
    if changes && state.alarms.corrupt() {
        return Err(ApplyError::Corrupt);
    }
    if adds && state.alarms.no_space() {
        return Err(ApplyError::NoSpace);
    }
    Ok(())
}

/// Whether there is a state in which the request makes a revision.
pub(super) fn may_change_keys(request: &Request) -> bool {
    matches!(
        request,
        Request::Put(_)
            | Request::DeleteRange(_)
            | Request::Txn(_)
            | Request::LeaseRevoke(_)
            | Request::LeaseExpiry(_)
    )
}

/// Either branch contains a put, at any depth.
pub(super) fn puts_something(request: &TxnRequest) -> bool {
    let mut all = request.success.iter().chain(&request.failure);
    all.any(|operation| match &operation.request {
        Some(request_op::Request::RequestPut(_)) => true,
        Some(request_op::Request::RequestTxn(nested)) => puts_something(nested),
        _ => false,
    })
}
