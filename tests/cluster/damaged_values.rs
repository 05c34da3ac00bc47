//! A lone member outlives damage to stored values, and loses nothing else.

use quoin_proto::etcdserverpb::{
    CompactionRequest, Compare, DefragmentRequest, DeleteRangeRequest, HashKvRequest,
    LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    compare::{CompareTarget, TargetUnion},
    maintenance_client::MaintenanceClient,
    request_op::Request,
};
use quoin_proto::quoinapipb::{RevertRequest, quoin_client::QuoinClient};
use quoin_tests::cluster::{Cluster, Options};
use tonic::Code;

use crate::corruption::{MARK, damage};
use crate::support::{get, put, put_request, revision};

const LEASE: i64 = 7;

/// A running member whose keys "a" to "d" have the lease and damaged values, beside "sound".
async fn damaged_member() -> Cluster {
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    put(&cluster, 0, "sound", "v").await;
    let grant = LeaseGrantRequest {
        id: LEASE,
        ttl: 600,
    };
    cluster.lease(0).unwrap().lease_grant(grant).await.unwrap();
    for key in ["a", "b", "c", "d"] {
        let leased = PutRequest {
            lease: LEASE,
            ..put_request(key, MARK)
        };
        cluster.kv(0).unwrap().put(leased).await.unwrap();
    }
    cluster.terminate(0).await.unwrap();
    damage(&cluster.member(0).unwrap().data.join("member/backend"));
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    cluster
}

fn txn(compare: Option<Compare>, request: Request) -> TxnRequest {
    let request = Some(request);
    TxnRequest {
        compare: Vec::from_iter(compare),
        success: vec![RequestOp { request }],
        failure: vec![],
    }
}

/// Writes "sound" if the keys from `key` to `end` compare equal.
fn guarded(key: &'static str, end: &'static str, target: CompareTarget) -> TxnRequest {
    let compare = Compare {
        key: key.into(),
        range_end: end.into(),
        target: target.into(),
        target_union: Some(TargetUnion::Lease(LEASE)),
        ..Compare::default()
    };
    txn(
        Some(compare),
        Request::RequestPut(put_request("sound", "w")),
    )
}

#[tokio::test]
async fn keys_with_damaged_values_keep_their_lease_and_can_be_given_up() {
    let cluster = damaged_member().await;
    let mut kv = cluster.kv(0).unwrap();
    let mut list = RangeRequest {
        key: "a".into(),
        range_end: "e".into(),
        ..RangeRequest::default()
    };
    assert_eq!(
        kv.range(list.clone()).await.unwrap_err().code(),
        Code::Internal
    );
    list.keys_only = true;
    let listed = kv.range(list.clone()).await.unwrap().into_inner().kvs;
    let listed = listed
        .iter()
        .map(|it| (it.create_revision, it.mod_revision, it.version, it.lease));
    assert!(listed.eq((3..7).map(|main| (main, main, 1, LEASE))));
    for end in ["", "e"] {
        let reply = kv.txn(guarded("a", end, CompareTarget::Lease)).await;
        assert!(reply.unwrap().get_ref().succeeded);
    }

    put(&cluster, 0, "a", "detached").await;
    let attached = PutRequest {
        ignore_lease: true,
        ..put_request("b", "attached")
    };
    kv.put(attached).await.unwrap();
    let delete = DeleteRangeRequest {
        key: "c".into(),
        ..DeleteRangeRequest::default()
    };
    kv.delete_range(delete).await.unwrap();
    let revoke = LeaseRevokeRequest { id: LEASE };
    cluster
        .lease(0)
        .unwrap()
        .lease_revoke(revoke)
        .await
        .unwrap();
    assert_eq!(kv.range(list).await.unwrap().get_ref().count, 1);

    let compaction = CompactionRequest {
        revision: revision(&cluster, 0).await,
        physical: true,
    };
    kv.compact(compaction).await.unwrap();
    let mut maintenance = MaintenanceClient::new(cluster.channel(0).unwrap());
    maintenance.defragment(DefragmentRequest {}).await.unwrap();
    maintenance.hash_kv(HashKvRequest::default()).await.unwrap();
    assert_eq!(get(&cluster, 0, "a").await.unwrap(), "detached");
    assert_eq!(get(&cluster, 0, "sound").await.unwrap(), "w");
}

#[tokio::test]
async fn a_write_that_needs_a_damaged_value_fails_and_the_member_goes_on() {
    let cluster = damaged_member().await;
    let mut kv = cluster.kv(0).unwrap();
    let keeps = PutRequest {
        ignore_value: true,
        ..put_request("a", "")
    };
    assert_eq!(
        kv.put(keeps.clone()).await.unwrap_err().code(),
        Code::Internal
    );
    put(
        &cluster,
        0,
        "A",
        "fails the comparison, but could change before apply",
    )
    .await;
    let by_value = |key, end| guarded(key, end, CompareTarget::Value);
    for request in [
        by_value("a", ""),
        by_value("cc", "\0"),
        txn(None, Request::RequestTxn(by_value("A", "aa"))),
        txn(None, Request::RequestPut(keeps)),
    ] {
        assert_eq!(kv.txn(request).await.unwrap_err().code(), Code::Internal);
    }
    assert!(
        !kv.txn(by_value("e", "z"))
            .await
            .unwrap()
            .get_ref()
            .succeeded
    );
    let revert = RevertRequest {
        key: "a".into(),
        to_revision: 6,
        seen_revision: put(&cluster, 0, "a", "new").await,
        ..RevertRequest::default()
    };
    let refusal = QuoinClient::new(cluster.channel(0).unwrap())
        .revert(revert)
        .await;
    assert_eq!(refusal.unwrap_err().code(), Code::Internal);
    assert_eq!(put(&cluster, 0, "next", "v").await, 9);
}

#[tokio::test]
async fn a_watcher_that_needs_a_damaged_value_ends_and_its_neighbour_goes_on() {
    use quoin_client::{Client, Config, Watch};

    let cluster = damaged_member().await;
    let client = Client::new(Config::new(cluster.urls())).unwrap();
    let mut sound = client.watch(Watch::key("sound")).await.unwrap();
    let mut damaged = client
        .watch(Watch::key("a").start_revision(1))
        .await
        .unwrap();
    let ended = tokio::time::timeout(quoin_tests::wait::DEADLINE, damaged.next()).await;
    let error = ended.unwrap().unwrap().unwrap_err().to_string();
    assert!(error.contains("cannot be read"), "{error}");
    put(&cluster, 0, "sound", "w").await;
    assert_eq!(sound.next().await.unwrap().unwrap().events.len(), 1);
}
