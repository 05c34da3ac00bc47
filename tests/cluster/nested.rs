//! Transactions that are nested as deeply as etcd allows.

use quoin_proto::etcdserverpb::{RequestOp, TxnRequest, request_op::Request};
use quoin_tests::{
    cluster::{Cluster, Options},
    nested,
};

use crate::support::{assert_members_agree, get, put, put_request};

fn txn(operation: RequestOp) -> TxnRequest {
    TxnRequest {
        success: vec![operation],
        ..TxnRequest::default()
    }
}

/// A transaction that puts `key` below `depth` further transactions.
fn deep_put(key: &str, depth: usize) -> TxnRequest {
    let operation = |request| RequestOp {
        request: Some(request),
    };
    let put = txn(operation(Request::RequestPut(put_request(key, "v"))));
    (0..depth).fold(put, |inner, _| txn(operation(Request::RequestTxn(inner))))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_deepest_transaction_of_etcd_is_applied_everywhere_and_replayed() {
    let mut cluster = Cluster::start(Options::new(3)).await.unwrap();
    put(&cluster, 0, "ready", "").await;
    let mut kv = cluster.kv(0).unwrap();
    let reply = kv.txn(txn(nested::unreached(128))).await.unwrap();
    assert_eq!(reply.get_ref().responses.len(), 1);
    // This client's prost cannot decode the reply, which is nested like the request.
    let undecoded = kv.txn(deep_put("deep", 127)).await.unwrap_err();
    assert!(undecoded.message().contains("recursion"), "{undecoded}");
    for depth in [128, 200] {
        let refused = kv.txn(deep_put("refused", depth)).await.unwrap_err();
        assert_eq!(
            refused.message(),
            "etcdserver: too many operations in txn request"
        );
    }
    cluster.kill_all().unwrap();
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    assert_members_agree(&cluster).await;
    assert_eq!(get(&cluster, 2, "deep").await.as_deref(), Some("v"));
    assert_eq!(get(&cluster, 2, "refused").await, None);
}
