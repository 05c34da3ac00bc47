//! A revert to a time keeps the earlier writes that the cluster has and the archive lacks.

use std::fs;

use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{moving, wait};

use super::clock::marked_time;
use super::fixture::{Site, wait_gauge};
use super::ownership::{BUMP, production};
use crate::managed::{MANAGED, start};
use crate::support::{get, put};

/// Production has a write that it will not upload. Also returns a revert to a time after that.
async fn with_late_write() -> (Site, String) {
    let mut site = production().await;
    site.cluster.terminate(0).await.unwrap();
    site.cluster
        .set_flags(0, &["--archive-interval=10m"])
        .unwrap();
    site.cluster.start_all().unwrap();
    site.cluster.wait_ready().await.unwrap();
    // A new leader uploads at once, and its gauges show the state from before the restart.
    let resumed = wait::until("the leader's first round", wait::DEADLINE, async || {
        let log = site.cluster.logs().remove(0).1;
        let (_, last_start) = log.rsplit_once("starting an etcd server").unwrap();
        let has_looked = last_start.contains("this cluster owns the archive");
        has_looked.then_some(()).ok_or("not logged")
    });
    resumed.await.unwrap();
    marked_time(&site.cluster).await;
    put(&site.cluster, 0, "who", "late").await;
    let time = marked_time(&site.cluster).await;
    (
        site,
        format!("revert who --archive=archive --yes --to={time}"),
    )
}

/// Replaces production by a cluster that `make` gives its data.
async fn replace(site: &mut Site, make: &str, flags: &[&str]) {
    site.run("snapshot save saved.db", 0);
    site.cluster.kill_all().unwrap();
    fs::rename(&site.cluster.member(0).unwrap().data, site.path("old")).unwrap();
    let member = site.cluster.founding_flags(0).unwrap().join(" ");
    site.run(&format!("{make} {member}"), 0);
    site.cluster.set_flags(0, flags).unwrap();
    site.cluster.start_all().unwrap();
    site.cluster.wait_ready().await.unwrap();
    wait_gauge(&site.cluster, "revision", |it| it > 0).await;
    site.write(&["put who new"]).await;
}

#[tokio::test]
async fn a_recovery_or_a_later_snapshot_makes_a_revert_refuse_the_time() {
    for make in [
        "recover --apply old",
        &format!("snapshot restore saved.db {BUMP}"),
    ] {
        let (mut site, revert) = with_late_write().await;
        replace(&mut site, make, &[]).await;
        site.says(&revert, 1, "has those that survived");
        assert_eq!(get(&site.cluster, 0, "who").await.unwrap(), "new");
    }
}

#[tokio::test]
async fn without_the_next_timeline_a_revert_takes_the_end_only_by_name() {
    let (mut site, revert) = with_late_write().await;
    let url = format!("--archive=file://{}", site.path("other").display());
    fs::create_dir(site.path("other")).unwrap();
    replace(&mut site, "recover --apply old", &[&url]).await;
    let (_, refusal) = site.run(&revert, 1);
    assert_eq!(get(&site.cluster, 0, "who").await.unwrap(), "new");
    let advised = refusal.split(' ').find(|it| it.starts_with("--timeline="));
    site.run(&format!("{revert} {}", advised.expect(&refusal)), 0);
    assert_eq!(get(&site.cluster, 0, "who").await.unwrap(), "production");
}

#[tokio::test]
async fn a_promoted_standby_refuses_a_time_after_the_end_of_its_primarys_archive() {
    let (mut site, revert) = with_late_write().await;
    let standby = moving::start_follower(Options::new(1), &site.cluster.urls())
        .await
        .unwrap();
    site.cluster.kill_all().unwrap();
    site.run_at(&standby.url(0), "move promote --yes", 0);
    let (_, refusal) = site.run_at(&standby.url(0), &revert, 1);
    assert!(refusal.contains("which it lacks"), "{refusal}");
    assert_eq!(get(&standby, 0, "who").await.unwrap(), "late");
}

#[tokio::test]
async fn a_cluster_without_a_timeline_does_not_take_the_old_clusters_state_for_its_own() {
    for (bump, does_old_go_on) in [(BUMP, true), ("--bump-revision=0", false)] {
        let site = Site::start(Options::new(1)).await;
        site.run("snapshot save saved.db", 0);
        site.write(&["put who old", "put who old"]).await;
        let mut new = Cluster::prepare(Options::new(1)).unwrap();
        let member = new.founding_flags(0).unwrap().join(" ");
        site.run(&format!("snapshot restore saved.db {member} {bump}"), 0);
        new.start_all().unwrap();
        new.wait_ready().await.unwrap();
        let own = put(&new, 0, "who", "own").await;
        let time = marked_time(&new).await;
        if does_old_go_on {
            site.write(&["put who straggler"]).await;
            let revert = format!("revert who --archive=archive --yes --to={own}");
            let (_, refusal) = site.run_at(&new.url(0), &revert, 1);
            assert!(refusal.contains("leave out --archive"), "{refusal}");
            assert!(!refusal.contains("--to="), "{refusal}");
        }
        let revert = format!("revert who --archive=archive --yes --to={time}");
        let (_, refusal) = site.run_at(&new.url(0), &revert, 1);
        assert!(refusal.contains("works without --archive"), "{refusal}");
        assert_eq!(get(&new, 0, "who").await.unwrap(), "own");
    }
}

#[tokio::test]
async fn a_discarded_branch_does_not_answer_for_a_time_after_its_end() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put who good", "put who bad"]).await;
    site.cluster.kill_all().unwrap();
    let time = chrono::Utc::now().to_rfc3339();
    site.restore(&format!("--to=2 {BUMP} --take-over")).await;
    site.wait_roles(&["former owner", "owner"]).await;
    let revert = format!("revert who --archive=archive --yes --to={time}");
    let discarded = "discarded its writes after revision 2";
    site.says(&revert, 1, discarded);
    site.says(
        &format!("archive extract archive a.db --to={time}"),
        0,
        discarded,
    );
    assert_eq!(get(&site.cluster, 0, "who").await.unwrap(), "good");
}

#[tokio::test]
async fn a_parent_serves_its_last_revision_if_the_next_timeline_has_no_base_for_it() {
    let mut site = production().await;
    replace(&mut site, "recover --apply old", &[]).await;
    let ids = site.wait_roles(&["owner", "successor"]).await;
    fs::remove_dir_all(site.path("archive").join(&ids[1]).join("base")).unwrap();
    site.run("revert who --archive=archive --yes --to=2", 0);
    assert_eq!(get(&site.cluster, 0, "who").await.unwrap(), "production");
}

#[tokio::test]
async fn the_writes_of_a_cluster_with_another_archive_hide_its_idle_sources_state() {
    let site = Site::start(Options::new(1)).await;
    site.write(&["put who old"]).await;
    let mut between = Site::prepare(Options::new(1));
    let member = between.cluster.founding_flags(0).unwrap().join(" ");
    site.run(&format!("snapshot restore archive {member} {BUMP}"), 0);
    between.cluster.start_all().unwrap();
    between.cluster.wait_ready().await.unwrap();
    between.write(&["put who between"]).await;
    let time = marked_time(&between.cluster).await;
    site.write(&["put who straggler"]).await;
    site.run_at(&between.cluster.url(0), "snapshot save between.db", 0);

    let mut new = Cluster::prepare(Options::new(1).flags(&site.flags)).unwrap();
    let member = new.founding_flags(0).unwrap().join(" ");
    site.run(&format!("snapshot restore between.db {member} {BUMP}"), 0);
    new.start_all().unwrap();
    new.wait_ready().await.unwrap();
    let own = put(&new, 0, "who", "new").await;
    wait_gauge(&new, "revision", |it| it >= own).await;
    let revert = format!("revert who --archive=archive --yes --to={time}");
    let (_, refusal) = site.run_at(&new.url(0), &revert, 1);
    assert!(refusal.contains("last common revision is 2"), "{refusal}");
    assert_eq!(get(&new, 0, "who").await.unwrap(), "new");
}

#[tokio::test]
async fn a_revision_from_before_the_archive_is_left_to_the_cluster() {
    let mut site = Site::prepare(Options::new(1));
    site.cluster = Cluster::prepare(Options::new(1)).unwrap();
    site.cluster.start_all().unwrap();
    site.cluster.wait_ready().await.unwrap();
    put(&site.cluster, 0, "who", "early").await;
    put(&site.cluster, 0, "who", "later").await;
    site.cluster.terminate(0).await.unwrap();
    let flags = site.flags.each_ref().map(String::as_str);
    site.cluster.set_flags(0, &flags).unwrap();
    site.cluster.start_all().unwrap();
    site.cluster.wait_ready().await.unwrap();
    site.wait_archived().await;
    let diff = "diff who --from=2 --archive=archive";
    site.says(diff, 1, "own revision 2, leave out --archive");
    site.run("compaction 3", 0);
    assert!(!site.run(diff, 1).1.contains("leave out"));
}

/// Replaces production by a restore that has no archive. Also returns a time within the outage.
async fn restored_without_archive(options: Options) -> (Site, Cluster, String) {
    let mut site = production().await;
    site.cluster.kill_all().unwrap();
    let outage = chrono::Utc::now().to_rfc3339();
    let mut new = Cluster::prepare(options).unwrap();
    let member = new.founding_flags(0).unwrap()[..3].join(" ");
    let alone = format!("--initial-cluster=m0={}", new.member(0).unwrap().peer_url());
    site.run(
        &format!("snapshot restore archive {member} {alone} {BUMP}"),
        0,
    );
    start(&mut new, &[0]).await;
    (site, new, outage)
}

#[tokio::test]
async fn the_clusters_own_writes_before_its_first_base_do_not_hide_the_outage() {
    let (site, mut new, outage) = restored_without_archive(Options::new(1)).await;
    let own = put(&new, 0, "who", "new").await;
    new.terminate(0).await.unwrap();
    new.set_flags(0, &[&site.flags[0], &site.flags[1]]).unwrap();
    start(&mut new, &[0]).await;
    wait_gauge(&new, "revision", |it| it >= own).await;
    let revert = format!("revert who --archive=archive --yes --to={outage}");
    let (_, told) = site.run_at(&new.url(0), &revert, 0);
    assert!(!told.contains("those that survived"), "{told}");
    assert_eq!(get(&new, 0, "who").await.unwrap(), "production");
}

#[tokio::test]
async fn a_cluster_that_lost_its_first_marks_does_not_take_its_sources_state() {
    let (site, mut new, _) = restored_without_archive(Options::new(3).flags([MANAGED])).await;
    put(&new, 0, "who", "early").await;
    // No call shows the leader's notice, which follows within two seconds.
    tokio::time::sleep(std::time::Duration::from_secs(4)).await;
    let time = chrono::Utc::now().to_rfc3339();
    new.kill(0).unwrap();
    start(&mut new, &[0, 1, 2]).await;
    put(&new, 0, "who", "new").await;
    marked_time(&new).await;
    let revert = format!("revert who --archive=archive --yes --to={time}");
    site.run_at(&new.url(0), &revert, 1);
    assert_eq!(get(&new, 0, "who").await.unwrap(), "new");
}
