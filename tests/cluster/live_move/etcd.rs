//! A cluster that follows an etcd, cuts over and returns.

use quoin_proto::etcdserverpb::{PutRequest, WatchCreateRequest};
use quoin_proto::quoinapipb::{MovePhase, move_request::Verb};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::moving::{self, as_etcd};

use super::support::{assert_same, ctl, eventually, force, grant, pair, refusal};
use crate::support::{CALM, Watch, get, key, put, put_once};

#[tokio::test]
async fn leases_ranges_and_compactions_go_there_and_back() {
    let (etcd, quoin) = pair(as_etcd(Options::new(1)), 3).await;
    let mut watch = Watch::open(&quoin, 1, key("k")).await;
    let (direct, forwarded) = (grant(&etcd, 700), grant(&quoin, 800));
    ctl(&etcd, &format!("put k direct --lease={direct}")).unwrap();
    assert_eq!(get(&quoin, 2, "k").await.unwrap(), "direct");
    assert!(
        ctl(&quoin, "put k forwarded --prev-kv")
            .unwrap()
            .ends_with("direct")
    );
    assert!(
        ctl(&quoin, "role add r")
            .unwrap_err()
            .contains("make this change at")
    );

    let on_etcd = Watch::open(&etcd, 0, key("k")).await;
    let refused = moving::act(&quoin, 0, moving::request(Verb::Cut))
        .await
        .unwrap();
    assert!(
        !refused.is_done && moving::findings(&refused).contains("watch streams 1"),
        "{refused:?}"
    );
    drop(on_etcd);
    force(&quoin, Verb::Cut).await;
    assert_eq!(refusal(&etcd).await, "etcdserver: corrupt cluster");
    eventually(&quoin, &format!("lease timetolive {direct}"), "TTL(700s)").await;
    assert!(
        ctl(&quoin, "role add r")
            .unwrap_err()
            .contains("move finish")
    );

    // Every other key has the lease, so its revocation is no range and needs nested transactions.
    let lease = i64::from_str_radix(&forwarded, 16).unwrap();
    let puts = (0..280).map(|n| PutRequest {
        key: format!("many/{n:03}").into(),
        lease: lease * (n % 2),
        ..PutRequest::default()
    });
    let kv = quoin.kv(0).unwrap();
    futures_util::future::try_join_all(puts.map(async |put| kv.clone().put(put).await))
        .await
        .unwrap();
    ctl(&quoin, &format!("lease revoke {forwarded}")).unwrap();
    assert_eq!(ctl(&quoin, "del --prefix many/").unwrap(), "140");
    let (later, revision) = (grant(&quoin, 900), put(&quoin, 0, "k", "open").await);
    ctl(&quoin, &format!("compaction {revision}")).unwrap();

    force(&quoin, Verb::Back).await;
    let leases = ctl(&etcd, "lease list").unwrap();
    assert_eq!(
        [&direct, &forwarded, &later].map(|id| leases.contains(id)),
        [true, false, true]
    );
    put_once(&etcd, 0, "k", "back").await;
    assert_eq!(
        watch.values(4).await,
        ["direct", "forwarded", "open", "back"]
    );
    assert_same(&etcd, &quoin).await;
}

#[tokio::test]
async fn a_forwarded_write_needs_the_callers_permission() {
    let (etcd, quoin) = pair(as_etcd(Options::new(1)), 1).await;
    let lease = grant(&etcd, 600);
    for line in [
        &format!("put theirs 1 --lease={lease}"),
        "user add root:secret",
        "user add app:word",
        "role add app",
        "role grant-permission app readwrite ours",
        "user grant-role app app",
        "auth enable",
    ] {
        ctl(&etcd, line).unwrap();
    }
    eventually(&quoin, "put ours 1", "user name is empty").await;
    ctl(&quoin, "--user=app:word put ours 2").unwrap();
    for line in [
        "put theirs 2",
        "del theirs",
        "compaction 5",
        &format!("lease revoke {lease}"),
        &format!("lease keep-alive --once {lease}"),
    ] {
        let denied = ctl(&quoin, &format!("--user=app:word {line}")).unwrap_err();
        assert!(denied.contains("permission denied"), "{line}: {denied}");
    }
    ctl(&etcd, "--user=root:secret user revoke-role app app").unwrap();
    eventually(&quoin, "--user=app:word put ours 3", "permission denied").await;
}

#[tokio::test]
async fn a_follower_behind_a_compaction_seeds_again() {
    for source in [as_etcd(Options::new(1)), Options::new(1)] {
        let (source, mut follower) = pair(source, 1).await;
        follower.kill_all().unwrap();
        for line in [
            "del old",
            "put new 1",
            "put new 2",
            "put new 3",
            "compaction 9",
        ] {
            ctl(&source, line).unwrap();
        }
        follower.start_all().unwrap();
        assert_same(&source, &follower).await;
        moving::wait_phase(&follower, MovePhase::Following)
            .await
            .unwrap();
        assert_eq!(
            ctl(&follower, "get --consistency=s --from-key a").unwrap(),
            "kept\n2\nnew\n3"
        );
        let mut watch = Watch::open(
            &follower,
            0,
            WatchCreateRequest {
                start_revision: 7,
                ..key("old")
            },
        )
        .await;
        assert_eq!(watch.next().await.unwrap().compact_revision, 9);
    }
}

#[tokio::test]
async fn a_deletion_larger_than_an_entry_is_followed() {
    let (etcd, quoin) = pair(as_etcd(Options::new(1)), 1).await;
    for n in 0..41 {
        put(&etcd, 0, &format!("long/{n}{}", "k".repeat(1 << 20)), "").await;
    }
    assert_eq!(ctl(&etcd, "del --prefix long/").unwrap(), "41");
    let revision = put(&etcd, 0, "after", "").await;
    moving::wait_status(&quoin, "the deletion", |it| it.revision == revision)
        .await
        .unwrap();
    assert_same(&etcd, &quoin).await;
}

#[tokio::test]
async fn a_follower_halts_when_etcd_has_lost_its_data() {
    let (mut etcd, quoin) = pair(as_etcd(Options::new(1)), 1).await;
    etcd.kill_all().unwrap();
    std::fs::remove_dir_all(&etcd.member(0).unwrap().data).unwrap();
    etcd.start_all().unwrap();
    moving::wait_status(&quoin, "the halt", |it| {
        it.next.contains("empty data directories")
    })
    .await
    .unwrap();
    assert!(refusal(&quoin).await.contains("move status"));
    assert_eq!(get(&etcd, 0, "refused").await, None);
    force(&quoin, Verb::Promote).await;
    assert_eq!(get(&quoin, 0, "kept").await.unwrap(), "2");
}

#[tokio::test]
async fn the_guard_notices_new_users_and_leaves_a_new_etcd_alone() {
    let (mut etcd, quoin) = pair(as_etcd(Options::new(1)), 1).await;
    force(&quoin, Verb::Cut).await;
    ctl(&etcd, "user add intruder:word").unwrap();
    let closed = moving::wait_status(&quoin, "the end of the way back", |it| {
        it.way_back_until == 0
    })
    .await
    .unwrap();
    assert!(closed.problem.contains("users or roles"), "{closed:?}");
    etcd.kill_all().unwrap();
    std::fs::remove_dir_all(&etcd.member(0).unwrap().data).unwrap();
    etcd.start_all().unwrap();
    moving::wait_status(&quoin, "the problem", |it| {
        it.problem.contains("founded anew")
    })
    .await
    .unwrap();
    put_once(&etcd, 0, "taken", "").await;
}

#[tokio::test]
async fn a_member_without_the_flag_makes_way_and_is_named() {
    let etcd = Cluster::start(as_etcd(Options::new(1))).await.unwrap();
    put(&etcd, 0, "k", "of etcd").await;
    let mut quoin = Cluster::prepare(Options::new(3).flags(CALM)).unwrap();
    quoin.start_member(1).unwrap();
    quoin.start_member(2).unwrap();
    quoin.wait_leader().await.unwrap();
    quoin
        .set_flags(0, &[&format!("--follow={}", etcd.url(0))])
        .unwrap();
    quoin.start_member(0).unwrap();
    assert_eq!(get(&quoin, 0, "k").await.unwrap(), "of etcd");
    moving::wait_status(&quoin, "the member", |it| {
        it.problem.contains("restart it with the flag")
    })
    .await
    .unwrap();
}
