//! `--force-new-cluster`: one survivor goes on alone with its ids and its data.

use std::time::Duration;

use quoin_tests::{
    cluster::{Cluster, Options},
    wait,
    workload::{Load, PREFIX},
};

use crate::client_tls::{command, finish};
use crate::support::{assert_bumped, assert_members_agree, get, local, put};

const FORCED: &str = "--force-new-cluster";

/// The member ids as the only one that runs lists them, and the cluster's id.
async fn ids(cluster: &Cluster, position: usize) -> (Vec<u64>, u64) {
    let members = cluster.members(position).await.unwrap();
    let status = cluster.status(position).await.unwrap();
    let cluster_id = status.header.unwrap().cluster_id;
    (members.iter().map(|member| member.id).collect(), cluster_id)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_survivor_goes_on_alone_and_keeps_its_whole_log() {
    let mut cluster = Cluster::start(Options::new(3)).await.unwrap();
    for number in 0..20 {
        put(&cluster, number % 3, &format!("early/{number}"), "kept").await;
    }
    let (_, cluster_id) = ids(&cluster, 0).await;
    let survivor = cluster.wait_leader().await.unwrap();
    let own = cluster.member_id(survivor, survivor).await.unwrap();
    let load = Load::start(&cluster.urls()).unwrap();
    load.wait_acknowledged(200).await.unwrap();
    cluster.kill_all().unwrap();
    let history = load.stop().await;

    // Killed at any moment of such a start, it is simply started so again.
    cluster.set_flags(survivor, &[FORCED]).unwrap();
    for pause_ms in [0, 20, 60, 120, 250] {
        cluster.start_member(survivor).unwrap();
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        cluster.kill(survivor).unwrap();
    }
    for flags in [&[FORCED][..], &[], &[FORCED]] {
        cluster.set_flags(survivor, flags).unwrap();
        cluster.start_member(survivor).unwrap();
        cluster.wait_member_ready(survivor).await.unwrap();
        assert_eq!(ids(&cluster, survivor).await, (vec![own], cluster_id));
        for number in 0..20 {
            let found = get(&cluster, survivor, &format!("early/{number}")).await;
            assert_eq!(found.as_deref(), Some("kept"));
        }
        // A leader may lack what its followers acknowledged without its disk; what it
        // does lack, is missing from the end.
        let found = local(&cluster, survivor, PREFIX).await;
        for promise in history.broken_promises(&found) {
            let (key, _) = promise.split_once(' ').unwrap();
            let (writer, _) = key.rsplit_once('/').unwrap();
            let mut own = found.keys().filter(|other| other.starts_with(writer));
            assert!(
                own.all(|other| **other < *key),
                "{promise}, not from the end"
            );
        }
        put(&cluster, survivor, "alone", "written").await;
        cluster.kill(survivor).unwrap();
    }

    // Whoever was left behind is refused, and says so.
    cluster.set_flags(survivor, &[]).unwrap();
    cluster.start_member(survivor).unwrap();
    cluster.wait_member_ready(survivor).await.unwrap();
    let old = (survivor + 1) % 3;
    cluster.start_member(old).unwrap();
    let process = cluster.process(old).unwrap();
    let status = process.wait_ended(wait::DEADLINE).await.unwrap();
    assert!(status.success(), "{}", process.output_end(20));
    assert!(
        process
            .output()
            .contains("permanently removed from the cluster")
    );

    // And the cluster grows again.
    cluster.kill(old).unwrap();
    let joined = cluster.grow(survivor).await.unwrap();
    put(&cluster, joined, "joined", "written").await;
    assert_members_agree(&cluster).await;
    let list = ids(&cluster, survivor).await.0;
    assert_eq!(list.len(), 2);
}

#[tokio::test]
async fn on_an_empty_directory_it_changes_nothing() {
    let cluster = Cluster::start(Options::new(3).flags([FORCED]))
        .await
        .unwrap();
    assert_eq!(ids(&cluster, 0).await.0.len(), 3);
}

#[tokio::test]
async fn a_bump_cancels_old_watchers_survives_a_crash_and_reaches_new_members() {
    let mut cluster = Cluster::start(Options::new(2).encrypted()).await.unwrap();
    let mut expected = put(&cluster, 0, "key", "kept").await;
    let bump = [FORCED, "--force-new-cluster-bump-amount=1000"];
    // At the second bump, the member is alone already.
    for (flags, amount) in [(&bump[..], 1000), (&bump, 1000), (&[], 0)] {
        cluster.kill_all().unwrap();
        cluster.set_flags(0, flags).unwrap();
        crate::managed::start(&mut cluster, &[0]).await;
        expected += amount;
        assert_bumped(&cluster, 0, expected).await;
    }
    let joined = cluster.grow(0).await.unwrap();
    assert_eq!(get(&cluster, joined, "key").await.as_deref(), Some("kept"));
    assert_eq!(put(&cluster, joined, "key", "new").await, expected + 1);
    assert_members_agree(&cluster).await;
}

#[tokio::test]
async fn status_reports_the_flag_once_the_member_has_peers_again() {
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    let status = async |cluster: &Cluster, is_reported: bool| {
        let line = format!("--endpoints={} status", cluster.url(0));
        let seen = wait::until("the status", wait::DEADLINE, async || {
            let (code, output, _) = finish(&mut command(&line), "");
            let is_named = output.contains("still has --force-new-cluster");
            let is_expected = is_named == is_reported && (code != 0) == is_reported;
            is_expected.then_some(()).ok_or(output)
        });
        seen.await.unwrap();
    };
    for flags in [&[FORCED][..], &[]] {
        cluster.terminate(0).await.unwrap();
        cluster.set_flags(0, flags).unwrap();
        crate::managed::start(&mut cluster, &[0]).await;
        status(&cluster, false).await;
        if !flags.is_empty() {
            cluster.grow(0).await.unwrap();
            status(&cluster, true).await;
        }
    }
}
