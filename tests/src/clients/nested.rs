//! Deeply nested transactions whose replies prost can still decode.

use quoin_proto::etcdserverpb::{RequestOp, TxnRequest, request_op::Request};

/// An operation of `depth` transactions within each other. The outermost holds the rest in its
/// failure branch and has no comparison, so every member decodes them and none runs them.
pub fn unreached(depth: usize) -> RequestOp {
    let around = |inner: Vec<RequestOp>| RequestOp {
        request: Some(Request::RequestTxn(TxnRequest {
            failure: inner,
            ..TxnRequest::default()
        })),
    };
    (1..depth).fold(around(Vec::new()), |inner, _| around(vec![inner]))
}
