//! One member of the source is forced into a cluster of its own, while the others go on.

use quoin_proto::etcdserverpb::LeaseGrantRequest;
use quoin_proto::quoinapipb::{MoveStatusResponse, move_request::Verb};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::moving::{self, as_etcd};
use quoin_tests::wait;

use super::split_brain::twin_of;
use super::support::{assert_same, ctl, eventually, follow, force, pair, problem, restart};
use crate::support::{CALM, put, put_request};

const REPORT: &str = "are two clusters with one id";

async fn force_first_member(source: &mut Cluster) {
    // Out of the others' reach, because Quoin's members would notice the split themselves.
    let flags = [
        "--force-new-cluster",
        "--listen-peer-urls=http://127.0.0.1:0",
    ];
    source.kill_all().unwrap();
    source.set_flags(0, &flags).unwrap();
    source.start_member(0).unwrap();
    source.wait_member_ready(0).await.unwrap();
    source.set_flags(0, &flags[1..]).unwrap();
    for other in [1, 2] {
        source.start_member(other).unwrap();
    }
    source.wait_member_ready(1).await.unwrap();
}

#[tokio::test]
async fn a_split_source_is_reported_and_not_cut_over_until_one_half_stops() {
    for options in [as_etcd(Options::new(3)), Options::new(3)] {
        let (mut source, mut follower) = pair(options, 1).await;
        // It must not begin to follow the half that is given up below.
        follower.kill_all().unwrap();
        force_first_member(&mut source).await;
        source.kill(0).unwrap();
        follower.start_all().unwrap();
        eventually(&follower, "move status", "seen current").await;
        source.start_member(0).unwrap();
        problem(&follower, REPORT).await;
        ctl(&follower, "move cut --yes --force").unwrap_err();
        source.kill(0).unwrap();
        let is_well = moving::wait_status(&follower, "no problem", |it| it.problem.is_empty());
        is_well.await.unwrap();
        force(&follower, Verb::Cut).await;
        source.start_member(0).unwrap();
        problem(&follower, REPORT).await;
    }
}

#[tokio::test]
async fn the_half_that_the_leader_does_not_follow_gets_no_calls() {
    let mut etcd = Cluster::start(as_etcd(Options::new(3))).await.unwrap();
    put(&etcd, 0, "old", "1").await;
    let (options, urls) = (Options::new(3).flags(CALM), etcd.urls());
    let mut quoin = moving::start_follower(options, &urls[1..]).await.unwrap();
    assert_same(&etcd, &quoin).await;
    let member = (quoin.wait_leader().await.unwrap() + 1) % 3;
    quoin.terminate(member).await.unwrap();
    force_first_member(&mut etcd).await;
    // These take its Raft index beyond the other half's.
    for _ in 0..30 {
        ctl(&etcd, "lease grant 900").unwrap();
    }
    let is_current = |it: &MoveStatusResponse| {
        it.problem.is_empty() && it.lag_millis.is_some_and(|lag| lag < 1000)
    };
    moving::wait_status(&quoin, "the stream", is_current)
        .await
        .unwrap();
    quoin.set_flags(member, &[&follow(&etcd)]).unwrap();
    quoin.start_member(member).unwrap();
    let refused = wait::until("a refused grant", moving::DEADLINE, async || {
        let request = LeaseGrantRequest { id: 0, ttl: 900 };
        let error = quoin
            .lease(member)
            .unwrap()
            .lease_grant(request)
            .await
            .unwrap_err();
        let is_named = |(_, log): &(String, String)| log.contains("do not list each other");
        quoin
            .logs()
            .iter()
            .any(is_named)
            .then_some(())
            .ok_or(error.to_string())
    });
    refused.await.unwrap();
    assert!(
        ctl(&etcd, "lease list")
            .unwrap()
            .starts_with("found 30 leases")
    );
}

async fn clone_of(etcd: &mut Cluster) -> Cluster {
    let mut clone = twin_of(etcd, as_etcd(Options::new(1))).await;
    clone.start_all().unwrap();
    // These take its Raft index beyond the original's.
    for _ in 0..30 {
        ctl(&clone, "lease grant 900").unwrap();
    }
    clone
}

#[tokio::test]
async fn a_write_to_a_clone_of_etcd_is_not_acknowledged() {
    let (mut etcd, mut quoin) = pair(as_etcd(Options::new(1)), 3).await;
    let clone = clone_of(&mut etcd).await;
    let member = (quoin.wait_leader().await.unwrap() + 1) % 3;
    quoin.terminate(member).await.unwrap();
    quoin.set_flags(member, &[&follow(&clone)]).unwrap();
    quoin.start_member(member).unwrap();
    quoin.wait_member_ready(member).await.unwrap();
    let mut kv = quoin.kv(member).unwrap();
    let astray = tokio::spawn(async move { kv.put(put_request("lock", "astray")).await });
    eventually(&clone, "get lock", "astray").await;
    put(&etcd, 0, "lock", "followed").await;
    astray.await.unwrap().unwrap_err();
    problem(&quoin, "differs here").await;
    let refused = ctl(&quoin, "move cut --yes --force").unwrap_err();
    assert!(refused.contains("differs here"), "{refused}");
}

#[tokio::test]
async fn a_clone_is_reported_without_any_call_and_stays_avoided() {
    for lines in [["put k one", "put k other"], ["del kept", "del old"]] {
        let (mut etcd, mut quoin) = pair(as_etcd(Options::new(1)), 1).await;
        let mut clone = clone_of(&mut etcd).await;
        ctl(&etcd, lines[0]).unwrap();
        ctl(&clone, lines[1]).unwrap();
        clone.kill_all().unwrap();
        restart(
            &mut quoin,
            &[&format!("{},{}", follow(&etcd), clone.url(0))],
        )
        .await;
        eventually(&quoin, "move status", "seen current").await;
        clone.start_all().unwrap();
        problem(&quoin, &format!("no calls to {}", clone.url(0))).await;
        ctl(&clone, "put served 1").unwrap();
        clone.kill_all().unwrap();
        ctl(&quoin, "put served 1").unwrap();
        let is_well = moving::wait_status(&quoin, "no problem", |it| it.problem.is_empty());
        is_well.await.unwrap();
        // Its newest revision is equal now.
        clone.start_all().unwrap();
        problem(&quoin, "no calls to").await;
        let refused = ctl(&quoin, "move rehearse").unwrap_err();
        assert!(refused.contains("no calls to"), "{refused}");
        ctl(&quoin, "put served 2").unwrap();
    }
}

#[tokio::test]
async fn a_failover_is_not_complete_while_the_old_primary_is_split() {
    let (mut source, mut standby) = pair(Options::new(3), 1).await;
    source.kill_all().unwrap();
    force(&standby, Verb::Promote).await;
    standby.kill_all().unwrap();
    force_first_member(&mut source).await;
    standby.start_all().unwrap();
    problem(&standby, REPORT).await;
    let refused = ctl(&standby, "move finish --yes").unwrap_err();
    assert!(refused.contains(REPORT), "{refused}");
}

#[tokio::test]
async fn a_lone_member_with_older_data_does_not_end_the_migration() {
    let (mut etcd, mut quoin) = pair(as_etcd(Options::new(3)), 1).await;
    quoin.kill_all().unwrap();
    force_first_member(&mut etcd).await;
    etcd.kill(0).unwrap();
    quoin.start_all().unwrap();
    eventually(&quoin, "put k before", "OK").await;
    quoin.kill_all().unwrap();
    etcd.start_member(0).unwrap();
    etcd.wait_member_ready(0).await.unwrap();
    // The leader meets the lone member first, as while the others hold an election.
    for other in [1, 2] {
        etcd.process(other).unwrap().pause().unwrap();
    }
    quoin.start_all().unwrap();
    let asked = quoin
        .process(0)
        .unwrap()
        .wait_output("asking its other members", moving::DEADLINE);
    asked.await.unwrap();
    for other in [1, 2] {
        etcd.process(other).unwrap().resume().unwrap();
    }
    problem(&quoin, REPORT).await;
    etcd.kill(0).unwrap();
    eventually(&quoin, "put k after", "OK").await;
}

#[tokio::test]
async fn another_cluster_beside_the_source_is_reported() {
    let (source, mut standby) = pair(Options::new(1), 1).await;
    let recovered = Cluster::start(Options::new(1)).await.unwrap();
    let both = format!("{},{}", follow(&source), recovered.url(0));
    restart(&mut standby, &[&both]).await;
    problem(&standby, "may have later writes").await;
    let refused = ctl(&standby, "move cut --yes").unwrap_err();
    assert!(refused.contains("belongs to another cluster"), "{refused}");
}

#[tokio::test]
async fn a_standby_reports_a_clone_of_its_primary_but_not_a_repeated_url() {
    let (mut a, mut b) = pair(Options::new(1), 1).await;
    let mut clone = twin_of(&mut a, Options::new(1)).await;
    let all = format!("{},{},{}", follow(&a), a.url(0), clone.url(0));
    restart(&mut b, &[&all]).await;
    eventually(&b, "move rehearse", "keys and history are equal").await;
    clone.start_all().unwrap();
    eventually(&clone, "put k astray", "OK").await;
    problem(&b, REPORT).await;
    let refused = ctl(&b, "move cut --yes --force").unwrap_err();
    assert!(refused.contains(REPORT), "{refused}");
}
