//! A promotion keeps what has happened to a lease between two polls.

use futures_util::future::join_all;
use quoin_proto::etcdserverpb::request_op::Request;
use quoin_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RequestOp, TxnRequest,
};
use quoin_proto::quoinapipb::move_request::Verb;
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::moving::{as_etcd, start_follower};
use quoin_tests::{http, wait};

use super::support::{ctl, fill, force, grant, pair};
use crate::client_tls::{command, finish};

async fn regranted() -> (Cluster, Cluster) {
    let (etcd, mut quoin) = pair(as_etcd(Options::new(1)), 1).await;
    let grant = async |cluster: &Cluster, ttl| {
        let request = LeaseGrantRequest { id: 7, ttl };
        cluster
            .lease(0)
            .unwrap()
            .lease_grant(request)
            .await
            .unwrap();
    };
    grant(&quoin, 300).await;
    quoin.process(0).unwrap().pause().unwrap();
    ctl(&etcd, "lease revoke 7").unwrap();
    grant(&etcd, 3000).await;
    quoin.process(0).unwrap().resume().unwrap();
    (etcd, quoin)
}

async fn assert_new_ttl_outlives(mut etcd: Cluster, quoin: &Cluster) {
    etcd.kill_all().unwrap();
    force(quoin, Verb::Promote).await;
    let lease = ctl(quoin, "lease timetolive 7").unwrap();
    assert!(lease.contains("TTL(3000s)"), "{lease}");
}

#[tokio::test]
async fn a_forwarded_renewal_corrects_the_ttl() {
    let (etcd, quoin) = regranted().await;
    ctl(&quoin, "lease keep-alive 7 --once").unwrap();
    assert_new_ttl_outlives(etcd, &quoin).await;
}

#[tokio::test]
async fn a_forwarded_write_brings_the_ttl_of_its_lease() {
    for is_in_txn in [false, true] {
        let (etcd, quoin) = pair(as_etcd(Options::new(1)), 1).await;
        let (mut kv, mut leases) = (quoin.kv(0).unwrap(), etcd.lease(0).unwrap());
        let grant = LeaseGrantRequest { id: 7, ttl: 3000 };
        leases.lease_grant(grant).await.unwrap();
        let put = PutRequest {
            key: "k".into(),
            lease: 7,
            ..PutRequest::default()
        };
        if is_in_txn {
            etcd.kv(0).unwrap().put(put.clone()).await.unwrap();
            let put = PutRequest {
                lease: 0,
                ignore_lease: true,
                ..put
            };
            let only = |request| TxnRequest {
                success: vec![RequestOp {
                    request: Some(request),
                }],
                ..TxnRequest::default()
            };
            let nested = only(Request::RequestPut(put));
            kv.txn(only(Request::RequestTxn(nested))).await.unwrap();
        } else {
            kv.put(put).await.unwrap();
        }
        assert_new_ttl_outlives(etcd, &quoin).await;
    }
}

#[tokio::test]
async fn the_polls_correct_the_ttl() {
    let (etcd, quoin) = regranted().await;
    wait_polls(&etcd).await;
    assert_new_ttl_outlives(etcd, &quoin).await;
}

/// Waits until the follower has begun and ended a poll.
pub(super) async fn wait_polls(etcd: &Cluster) {
    let polls_count = async || {
        let (_, text) = http::send_to(etcd.member(0).unwrap(), "GET", "/metrics", "")
            .await
            .unwrap();
        let mut started = text
            .lines()
            .filter(|it| it.starts_with("grpc_server_started_total"));
        let line = started.find(|it| it.contains("LeaseLeases"));
        line.map_or(0, |it| it.rsplit(' ').next().unwrap().parse().unwrap())
    };
    // The first may have begun before the grant, and the third shows that the second has ended.
    let due: u64 = polls_count().await + 3;
    let polled = wait::until("three polls", quoin_tests::moving::DEADLINE, async || {
        let count = polls_count().await;
        (count >= due).then_some(()).ok_or(count)
    });
    polled.await.unwrap();
}

#[tokio::test]
async fn a_promotion_revives_no_revoked_lease() {
    let (mut etcd, quoin) = pair(as_etcd(Options::new(1)), 1).await;
    let id = grant(&quoin, 900);
    ctl(&quoin, &format!("put k v --lease={id}")).unwrap();
    ctl(&quoin, &format!("lease revoke {id}")).unwrap();
    etcd.kill_all().unwrap();
    force(&quoin, Verb::Promote).await;
    assert_eq!(ctl(&quoin, "lease list").unwrap(), "found 0 leases");
}

#[tokio::test]
async fn a_slow_poll_does_not_undo_a_later_grant() {
    let (etcd, mut quoin) = pair(as_etcd(Options::new(1)), 1).await;
    quoin.terminate(0).await.unwrap();
    let short = LeaseGrantRequest { id: 7, ttl: 100 };
    etcd.lease(0).unwrap().lease_grant(short).await.unwrap();
    let slow = [(
        "QUOIN_FAILPOINTS",
        "move-before-leases=1*sleep(1500)->pause".to_owned(),
    )];
    quoin.start_member_with(0, &slow).unwrap();
    let polls = async |count| {
        let is_reached = || {
            quoin.logs()[0]
                .1
                .matches("failpoint move-before-leases: ")
                .count()
                >= count
        };
        wait::until_true("a poll", quoin_tests::moving::DEADLINE, is_reached)
            .await
            .unwrap();
    };
    polls(1).await;
    ctl(&quoin, "lease revoke 7").unwrap();
    let long = LeaseGrantRequest { id: 7, ttl: 3000 };
    quoin.lease(0).unwrap().lease_grant(long).await.unwrap();
    polls(2).await;
    assert_new_ttl_outlives(etcd, &quoin).await;
}

#[tokio::test]
async fn clients_of_two_members_hand_ids_over() {
    let (mut etcd, quoin) = pair(as_etcd(Options::new(1)), 3).await;
    let hand_over = async |id| {
        let (mut giver, mut taker) = (quoin.lease(1).unwrap(), quoin.lease(2).unwrap());
        let request = |ttl| LeaseGrantRequest { id, ttl };
        let (first, second) = tokio::join!(giver.lease_grant(request(100)), async {
            while let Err(status) = taker.lease_revoke(LeaseRevokeRequest { id }).await {
                assert_eq!(status.code(), tonic::Code::NotFound, "{status}");
            }
            taker.lease_grant(request(3000)).await
        });
        first.and(second).unwrap();
    };
    join_all((1..=9).map(hand_over)).await;
    etcd.kill_all().unwrap();
    force(&quoin, Verb::Promote).await;
    for id in 1..=9 {
        let lease = ctl(&quoin, &format!("lease timetolive {id}")).unwrap();
        assert!(lease.contains("TTL(3000s)"), "{lease}");
    }
}

#[tokio::test]
async fn a_client_that_renews_at_etcd_now_and_then_stops_the_cut_until_it_has_moved() {
    let (etcd, quoin) = pair(as_etcd(Options::new(1)), 1).await;
    let renewal = format!("lease keep-alive {} --once", grant(&etcd, 15));
    let looks_count = || quoin.logs()[0].1.matches("looking for renewals").count();
    let cut_beside = |renewed: &Cluster| {
        let before = looks_count();
        std::thread::scope(|scope| {
            let cut = scope.spawn(|| ctl(&quoin, "move cut --yes --max-pause=20s"));
            while !cut.is_finished() {
                // The client is idle during the short look for any client.
                let is_due = looks_count() > before;
                ctl(if is_due { renewed } else { &quoin }, &renewal).unwrap();
                std::thread::sleep(std::time::Duration::from_millis(200));
            }
            cut.join().unwrap()
        })
    };
    let refusal = cut_beside(&etcd).unwrap_err();
    assert!(refusal.contains("may keep a lease there"), "{refusal}");
    let report = cut_beside(&quoin).unwrap();
    assert!(
        report.contains("no other client has granted or renewed"),
        "{report}"
    );
}

#[tokio::test]
async fn what_has_changed_during_the_wait_for_renewals_stops_the_cut() {
    for verb in ["cut --yes", "rehearse"] {
        let etcd = Cluster::start(as_etcd(Options::new(1))).await.unwrap();
        let options = Options::new(1).flags(["--quota-backend-bytes=2000000"]);
        let quoin = start_follower(options, &etcd.urls()).await.unwrap();
        grant(&quoin, 20);
        let line = format!("--endpoints={} move {verb}", quoin.url(0));
        let cut = std::thread::spawn(move || finish(&mut command(&line), ""));
        let waits = || quoin.logs()[0].1.contains("looking for renewals");
        let waited = wait::until_true("the wait", wait::DEADLINE, waits);
        waited.await.unwrap();
        fill(&quoin, "large", 19).await;
        let (status, output, errors) = cut.join().unwrap();
        let is_named = output.contains("bytes of its quota of 2000000");
        assert!(status != 0 && is_named, "{output}{errors}");
        ctl(&etcd, "put still open").unwrap();
    }
}

#[tokio::test]
async fn a_stream_that_opens_just_before_the_wait_for_renewals_is_an_obstacle() {
    let (etcd, mut quoin) = pair(as_etcd(Options::new(1)), 1).await;
    let id = grant(&quoin, 20);
    quoin.terminate(0).await.unwrap();
    // The poll after the hashes leaves the client time to connect.
    let slow = "move-before-leases=sleep(1500)".to_owned();
    quoin
        .start_member_with(0, &[("QUOIN_FAILPOINTS", slow)])
        .unwrap();
    ctl(&quoin, "move status --wait").unwrap();
    let line = format!("--endpoints={} move rehearse", quoin.url(0));
    let rehearsal = std::thread::spawn(move || finish(&mut command(&line), ""));
    let hashes = || quoin.logs()[0].1.contains("comparing hashes");
    let hashed = wait::until_true("the hashes", wait::DEADLINE, hashes);
    hashed.await.unwrap();
    let line = format!("--endpoints={} lease keep-alive {id}", etcd.url(0));
    let mut holder = command(&line).spawn().unwrap();
    let (status, output, errors) = rehearsal.join().unwrap();
    holder.kill().and_then(|()| holder.wait()).unwrap();
    let is_named = output.contains("still has clients");
    assert!(status == 1 && is_named, "{output}{errors}");
}

#[tokio::test]
async fn a_first_lease_that_etcd_grants_just_before_the_fence_makes_the_cut_fall_back() {
    let (etcd, mut quoin) = pair(as_etcd(Options::new(1)), 1).await;
    quoin.terminate(0).await.unwrap();
    let slow = "move-before-fence=1*sleep(5000)".to_owned();
    quoin
        .start_member_with(0, &[("QUOIN_FAILPOINTS", slow)])
        .unwrap();
    ctl(&quoin, "move status --wait").unwrap();
    let line = format!(
        "--endpoints={} move cut --yes --max-pause=30s",
        quoin.url(0)
    );
    let cut = std::thread::spawn(move || finish(&mut command(&line), ""));
    let is_due = || quoin.logs()[0].1.contains("failpoint move-before-fence");
    let due = wait::until_true("the intent", wait::DEADLINE, is_due);
    due.await.unwrap();
    grant(&etcd, 60);
    let (status, output, errors) = cut.join().unwrap();
    let is_named = output.contains("has just granted or renewed a lease");
    assert!(status == 1 && is_named, "{output}{errors}");
    ctl(&etcd, "put still open").unwrap();
}
