//! Keeps a write that depends on a damaged value out of the log of a cluster's only voter.
//!
//! Apply cannot skip a committed entry. If it cannot read the value that the entry compares or
//! keeps, the member stops, at every later start too. In a larger cluster the others go on, but a
//! lone voter has the only copy. So it reads such values first, and fails the request instead.
//! It bypasses the block cache, which may have lost its sound copy by the time of apply.

use quoin_proto::etcdserverpb::{
    Compare, PutRequest, TxnRequest, compare::CompareTarget, request_op::Request,
};
use quoin_state::{
    apply::{self, Tally},
    auth::Accesses,
    proposal::ApplyError,
};
use quoin_store::mvcc::ReadTransaction;
use tonic::Status;

use crate::service::{Call, Context, offload::beside, status};

/// A write whose effect can depend on stored values.
pub(super) trait NeedsValues: Accesses + Sync {
    /// Adds comparisons that read the values which apply may read, in any branch.
    fn needed(&self, reads: &mut Vec<Compare>);
}

impl NeedsValues for PutRequest {
    fn needed(&self, reads: &mut Vec<Compare>) {
        reads.extend(self.ignore_value.then(|| Compare {
            key: self.key.clone(),
            target: CompareTarget::Value.into(),
            ..Compare::default()
        }));
    }
}

impl NeedsValues for TxnRequest {
    fn needed(&self, reads: &mut Vec<Compare>) {
        let compares = self.compare.iter();
        let by_value = compares.filter(|it| it.target == CompareTarget::Value as i32);
        reads.extend(by_value.cloned());
        for operation in self.success.iter().chain(&self.failure) {
            match &operation.request {
                Some(Request::RequestPut(put)) => put.needed(reads),
                Some(Request::RequestTxn(txn)) => txn.needed(reads),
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
    let mut reads = Vec::new();
    request.needed(&mut reads);
    // Apply refuses a caller without permission before it reads, and words that error.
    if reads.is_empty() || !is_only_voter(context) || context.authorize_read(call, request).is_err()
    {
        return Ok(());
    }
    let reads = TxnRequest {
        compare: reads,
        ..TxnRequest::default()
    };
    let is_long = apply::is_long_txn(&reads, &context.store, &context.lessor);
    let work = move |view: &ReadTransaction| {
        let view = view.clone().bypassing_cache();
        // One at a time, because a comparison that fails now may hold at apply.
        reads.compare.iter().try_for_each(|compare| {
            let request = TxnRequest {
                compare: vec![compare.clone()],
                ..TxnRequest::default()
            };
            apply::read_only_txn(&view, &request, &mut Tally::default()).map(drop)
        })
    };
    let needs_disk = |error: &ApplyError| *error == ApplyError::NotInMemory;
    let read = beside::read(&context.store, is_long, needs_disk, work);
    // Boxed, so that the future of every other write stays small.
    Box::pin(read).await?.map_err(|error| status::apply(&error))
}

pub(super) fn is_only_voter(context: &Context) -> bool {
    context.node.voters().len() <= 1
}
