//! A follower keeps its copy when its source returns with older data, also after its own recovery.

use std::fs;

use futures_util::future::join_all;
use quoin_proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use quoin_proto::quoinapipb::move_request::Verb;
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::moving::{self, as_etcd};

use super::leases::wait_polls;
use super::split_brain::{copy_volume, return_on_copy, standby_of};
use super::support::{assert_same, ctl, eventually, follow, force, grant, pair, problem, restart};
use crate::client_tls::{command, succeed};
use crate::support::{put, put_request};

/// etcd loses the commands `lost`, and takes the commands `later` while its follower is down.
async fn forked(lost: &[&str], later: &[&str]) -> (Cluster, Cluster) {
    let (mut etcd, mut quoin) = pair(as_etcd(Options::new(1)), 1).await;
    copy_volume(&mut etcd).await;
    for line in lost {
        ctl(&etcd, line).unwrap();
    }
    assert_same(&etcd, &quoin).await;
    eventually(&quoin, "user list", &ctl(&etcd, "user list").unwrap()).await;
    quoin.kill_all().unwrap();
    return_on_copy(&mut etcd);
    for line in later {
        ctl(&etcd, line).unwrap();
    }
    // These take its Raft index beyond the one that it had.
    let mut leases = etcd.lease(0).unwrap();
    for id in 1..50 {
        let request = LeaseGrantRequest { id, ttl: 900 };
        leases.lease_grant(request).await.unwrap();
        leases
            .lease_revoke(LeaseRevokeRequest { id })
            .await
            .unwrap();
    }
    quoin.start_all().unwrap();
    (etcd, quoin)
}

#[tokio::test]
async fn an_etcd_that_has_lost_only_leases_is_not_followed() {
    let (mut etcd, mut quoin) = pair(as_etcd(Options::new(1)), 1).await;
    copy_volume(&mut etcd).await;
    let leases = [(); 10].map(|()| grant(&quoin, 900));
    wait_polls(&etcd).await;
    quoin.kill_all().unwrap();
    return_on_copy(&mut etcd);
    quoin.start_all().unwrap();
    problem(&quoin, "Raft index has gone back").await;
    force(&quoin, Verb::Promote).await;
    assert!(ctl(&quoin, "lease list").unwrap().contains(&leases[9]));
    problem(&quoin, "compare all keys").await;
}

#[tokio::test]
async fn a_cut_takes_etcds_users_also_at_the_same_auth_revision() {
    let (_etcd, quoin) = forked(&["user add lost:word"], &["user add later:word"]).await;
    eventually(&quoin, "move status", "seen current").await;
    force(&quoin, Verb::Cut).await;
    assert_eq!(ctl(&quoin, "user list").unwrap(), "later");
}

#[tokio::test]
async fn unequal_hashes_stay_in_the_status_until_they_are_equal() {
    let (etcd, mut quoin) = forked(
        &["put k lost", "put z same"],
        &["put k later", "put z same"],
    )
    .await;
    eventually(&quoin, "move rehearse", "compare the members").await;
    restart(&mut quoin, &[]).await;
    problem(&quoin, "may differ from its source").await;
    let revision = put(&etcd, 0, "k", "both").await;
    ctl(&etcd, &format!("compaction {revision}")).unwrap();
    eventually(&quoin, "move rehearse", "are equal").await;
    assert_eq!(moving::status(&quoin, 0).await.unwrap().problem, "");
}

#[tokio::test]
async fn unequal_hashes_are_reported_although_no_snapshot_can_be_stored() {
    let (_etcd, quoin) = forked(
        &["put k lost", "put z same"],
        &["put k later", "put z same"],
    )
    .await;
    let scratch = quoin.member(0).unwrap().data.join("member/follow");
    eventually(&quoin, "move status", "seen current").await;
    let _ = fs::remove_dir(&scratch);
    fs::write(scratch, "").unwrap();
    eventually(&quoin, "move rehearse", "may be harmless").await;
    problem(&quoin, "may differ from its source").await;
}

#[tokio::test]
async fn another_deletion_at_the_last_revision_stops_the_following() {
    let lost = ["put a v", "del a"];
    let (_etcd, quoin) = forked(&lost, &["put b v", "del b", "put c v"]).await;
    problem(&quoin, "revision 8 differs").await;
}

/// After `verb`, etcd loses its last write, and takes the commands `later` unobserved.
async fn left_and_forked(verb: Verb, later: &[&str]) -> (Cluster, Cluster) {
    let (mut etcd, mut quoin) = pair(as_etcd(Options::new(1)), 1).await;
    copy_volume(&mut etcd).await;
    put(&etcd, 0, "k", "lost").await;
    assert_same(&etcd, &quoin).await;
    if verb == Verb::Promote {
        etcd.kill_all().unwrap();
    }
    force(&quoin, verb).await;
    quoin.kill_all().unwrap();
    return_on_copy(&mut etcd);
    for line in later {
        ctl(&etcd, line).unwrap();
    }
    quoin.start_all().unwrap();
    (etcd, quoin)
}

#[tokio::test]
async fn an_older_etcd_at_the_same_revision_is_reported_until_it_leaves_the_flags() {
    for verb in [Verb::Cut, Verb::Promote] {
        let (etcd, mut quoin) = left_and_forked(verb, &["put k later"]).await;
        problem(&quoin, "compare all keys").await;
        ctl(&etcd, "put fenced v").unwrap_err();
        force(&quoin, Verb::Finish).await;
        let status = moving::status(&quoin, 0).await.unwrap();
        assert!(status.problem.contains("compare all keys"), "{status:?}");
        restart(&mut quoin, &["--follow=", "--follow-user="]).await;
        let is_well = moving::wait_status(&quoin, "no problem", |it| it.problem.is_empty());
        is_well.await.unwrap();
    }
}

#[tokio::test]
async fn a_user_that_etcd_has_got_after_a_promotion_is_reported() {
    let (_etcd, quoin) = left_and_forked(Verb::Promote, &["put k lost", "user add u:word"]).await;
    problem(&quoin, "users or roles have changed").await;
}

#[tokio::test]
async fn a_role_that_the_fenced_etcd_gets_after_the_rollback_window_is_reported() {
    let (etcd, quoin) = pair(as_etcd(Options::new(1)), 1).await;
    force(&quoin, Verb::Cut).await;
    force(&quoin, Verb::Finish).await;
    ctl(&quoin, "role add own").unwrap();
    force(&quoin, Verb::Finish).await;
    let status = moving::status(&quoin, 0).await.unwrap();
    assert!(!status.problem.contains("users or roles"), "{status:?}");
    ctl(&etcd, "role add stray").unwrap();
    problem(&quoin, "users or roles have changed").await;
}

#[tokio::test]
async fn an_etcd_from_within_a_closed_rollback_window_is_reported() {
    let (mut etcd, quoin) = pair(as_etcd(Options::new(1)), 1).await;
    copy_volume(&mut etcd).await;
    eventually(
        &quoin,
        "move cut --yes --force --reverse-replication",
        "fenced the source",
    )
    .await;
    put(&quoin, 0, "k", "v").await;
    assert_same(&etcd, &quoin).await;
    force(&quoin, Verb::Finish).await;
    return_on_copy(&mut etcd);
    problem(&quoin, "compare all keys").await;
}

#[tokio::test]
async fn a_recovery_from_a_rollback_window_names_etcd() {
    let (_etcd, mut quoin) = pair(as_etcd(Options::new(1)), 3).await;
    force(&quoin, Verb::Cut).await;
    let leader = quoin.wait_leader().await.unwrap();
    quoin.kill_all().unwrap();
    let line = format!(
        "recover --plan {}",
        quoin.member(leader).unwrap().data.display()
    );
    let said = String::from_utf8(command(&line).output().unwrap().stderr).unwrap();
    assert!(said.contains("would fence it"), "{said}");
}

#[tokio::test]
async fn root_saves_the_only_copy_although_the_users_are_stale() {
    let (mut etcd, quoin) = pair(as_etcd(Options::new(1)), 1).await;
    for line in ["user add root:secret", "auth enable"] {
        ctl(&etcd, line).unwrap();
    }
    eventually(&quoin, "--user=root:secret auth status", "true").await;
    etcd.kill_all().unwrap();
    eventually(&quoin, "--user=root:secret move status", "too old").await;
    let file = quoin.member(0).unwrap().data.with_extension("db");
    let save = format!("snapshot save {}", file.display());
    ctl(&quoin, &save).unwrap_err();
    ctl(&quoin, &format!("--user=root:secret {save}")).unwrap();
}

#[tokio::test]
async fn no_waiting_write_goes_to_an_etcd_on_an_old_volume() {
    let (mut etcd, quoin) = pair(as_etcd(Options::new(1)), 1).await;
    copy_volume(&mut etcd).await;
    eventually(&quoin, "put lost v", "OK").await;
    etcd.kill_all().unwrap();
    problem(&quoin, &etcd.url(0)).await;
    return_on_copy(&mut etcd);
    let write = async |_| quoin.kv(0).unwrap().put(put_request("waiting", "v")).await;
    assert!(join_all((0..4).map(write)).await.iter().all(Result::is_err));
    problem(&quoin, "another history").await;
    assert_eq!(ctl(&etcd, "get waiting").unwrap(), "");
}

#[tokio::test]
async fn an_unfenced_etcd_with_another_id_is_reported() {
    let (mut lost, mut promoted) = pair(as_etcd(Options::new(1)), 1).await;
    lost.kill_all().unwrap();
    force(&promoted, Verb::Promote).await;
    let mut restored = Cluster::start(Options::new(1)).await.unwrap();
    put(&restored, 0, "kept", "v").await;
    let etcd = Cluster::start(as_etcd(Options::new(1))).await.unwrap();
    for quoin in [&mut promoted, &mut restored] {
        restart(quoin, &[&follow(&etcd)]).await;
        problem(quoin, "takes writes too").await;
    }
}

#[tokio::test]
async fn a_standby_without_keys_keeps_its_users() {
    let mut a = Cluster::start(Options::new(1)).await.unwrap();
    let b = standby_of(&a).await;
    copy_volume(&mut a).await;
    ctl(&a, "role add lost").unwrap();
    eventually(&b, "role list", "lost").await;
    return_on_copy(&mut a);
    problem(&b, "has lost changes of users").await;
}

fn recover(cluster: &mut Cluster) {
    cluster.kill_all().unwrap();
    let data = &cluster.member(0).unwrap().data;
    let old = data.with_extension("lost");
    fs::rename(data, &old).unwrap();
    let member = cluster.founding_flags(0).unwrap().join(" ");
    let token = "--initial-cluster-token=recovered";
    succeed(&mut command(&format!(
        "recover --apply {} {member} {token}",
        old.display()
    )));
}

#[tokio::test]
async fn a_recovered_standby_keeps_the_writes_that_its_primary_has_lost() {
    let (mut a, mut b) = pair(Options::new(1), 1).await;
    copy_volume(&mut a).await;
    let lost = put(&a, 0, "lost", "v").await;
    assert_same(&a, &b).await;
    recover(&mut b);
    return_on_copy(&mut a);
    for line in [
        "put k 1",
        "put k 2",
        "put k 3",
        &format!("compaction {}", lost + 2),
    ] {
        ctl(&a, line).unwrap();
    }
    b.start_all().unwrap();
    problem(&b, "has lost writes").await;
    assert_eq!(ctl(&b, "get lost --consistency=s").unwrap(), "lost\nv");
}

#[tokio::test]
async fn a_recovered_drill_does_not_depose_production() {
    let (a, mut b) = pair(Options::new(1), 1).await;
    restart(&mut b, &["--follow=", "--follow-user="]).await;
    force(&b, Verb::Promote).await;
    recover(&mut b);
    b.set_flags(0, &[]).unwrap();
    b.start_all().unwrap();
    problem(&b, "takes writes too").await;
    put(&a, 0, "k", "v").await;
}

#[tokio::test]
async fn another_put_at_the_same_revision_stops_the_following() {
    let (_etcd, quoin) = forked(&["put k lost"], &["put k later"]).await;
    problem(&quoin, "revision 7 differs").await;
}

#[tokio::test]
async fn a_swap_that_fails_only_at_etcd_has_an_unknown_outcome() {
    use quoin_proto::etcdserverpb::{self as pb, compare::TargetUnion, request_op::Request};
    let (_etcd, quoin) = forked(&["put k v", "put z same"], &["put j v", "put z same"]).await;
    eventually(&quoin, "get k", "v").await;
    let swap = async |key: &'static str| {
        let compare = vec![pb::Compare {
            key: key.into(),
            target_union: Some(TargetUnion::Version(1)),
            ..Default::default()
        }];
        let request = Some(Request::RequestPut(put_request(key, "swapped")));
        let (success, failure) = (vec![pb::RequestOp { request }], Vec::new());
        let txn = pb::TxnRequest {
            compare,
            success,
            failure,
        };
        let reply = quoin.kv(0).unwrap().txn(txn).await;
        reply.ok().map(|it| it.into_inner().succeeded)
    };
    assert_eq!(swap("z").await, Some(true));
    assert_eq!(swap("z").await, Some(false));
    assert_eq!(swap("k").await, None);
    // This call is retried for longer than the next comparisons take.
    assert_eq!(swap("z").await, None);
    problem(&quoin, "no calls to").await;
}

#[tokio::test]
async fn a_difference_that_a_call_has_met_is_reported_after_a_restart() {
    use quoin_proto::etcdserverpb::{self as pb, compare, request_op::Request};
    let txn = |compare, request| pb::TxnRequest {
        compare,
        success: vec![pb::RequestOp {
            request: Some(request),
        }],
        failure: Vec::new(),
    };
    let of_values = pb::Compare {
        key: "k".into(),
        range_end: "k0".into(),
        target: compare::CompareTarget::Value.into(),
        target_union: Some(compare::TargetUnion::Value("v".into())),
        ..Default::default()
    };
    let nested = txn(vec![of_values], Request::RequestPut(put_request("k", "w")));
    let delete = pb::DeleteRangeRequest {
        key: "k".into(),
        ..Default::default()
    };
    for request in [
        Request::RequestTxn(nested),
        Request::RequestDeleteRange(delete),
    ] {
        let (_etcd, mut quoin) =
            forked(&["put k v", "put z same"], &["put j v", "put z same"]).await;
        eventually(&quoin, "get k", "v").await;
        quoin
            .kv(0)
            .unwrap()
            .txn(txn(Vec::new(), request))
            .await
            .unwrap_err();
        quoin.kill_all().unwrap();
        quoin.start_all().unwrap();
        problem(&quoin, "revision 8 differs at").await;
    }
}
