//! A promotion that deposes nobody is reported on the other side too.

use quoin_proto::quoinapipb::move_request::Verb;
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::moving;

use super::split_brain::{copy_volume, return_on_copy, standby_of, twin_of};
use super::support::{
    assert_same, ctl, eventually, follow, force, pair, problem, restart, wait_serving,
};
use crate::managed::lose_disk;

const RIVAL: &str = "was promoted, and takes writes too";

/// A standby that was promoted while `source` was down.
async fn rival_of(source: &mut Cluster) -> Cluster {
    let standby = standby_of(source).await;
    source.kill_all().unwrap();
    force(&standby, Verb::Promote).await;
    source.start_all().unwrap();
    wait_serving(source).await;
    standby
}

#[tokio::test]
async fn a_promotion_during_a_migration_stops_the_cutover_and_is_reported_after_a_forced_one() {
    let (_etcd, mut quoin) = pair(moving::as_etcd(Options::new(1)), 1).await;
    let mut rival = rival_of(&mut quoin).await;
    problem(&quoin, RIVAL).await;
    eventually(&quoin, "move cut --yes", "Obstacle: the standby").await;
    force(&quoin, Verb::Cut).await;
    quoin.terminate(0).await.unwrap();
    quoin.start_all().unwrap();
    problem(&quoin, RIVAL).await;
    rival.kill_all().unwrap();
    let ends = moving::wait_status(&quoin, "no rival", |it| !it.problem.contains(RIVAL));
    ends.await.unwrap();
}

#[tokio::test]
async fn a_promotion_at_the_end_of_a_chain_is_reported_by_the_primary_and_skipped_by_the_next() {
    let (mut a, mut b) = pair(Options::new(1), 1).await;
    restart(&mut a, &[&follow(&b)]).await;
    let _rival = rival_of(&mut b).await;
    problem(&a, RIVAL).await;
    a.kill_all().unwrap();
    let told = ctl(&b, "move promote --yes").unwrap();
    assert!(told.contains("from revision 2000000006"), "{told}");
}

#[tokio::test]
async fn a_reopened_primary_reports_its_promoted_standby_while_that_runs() {
    let mut a = Cluster::start(Options::new(1)).await.unwrap();
    let _rival = rival_of(&mut a).await;
    eventually(&a, "move status", "Phase: deposed").await;
    force(&a, Verb::Abort).await;
    problem(&a, RIVAL).await;
}

#[tokio::test]
async fn a_cluster_in_the_place_of_a_rivals_source_reports_it() {
    let (a, mut b) = pair(Options::new(1), 1).await;
    let _rival = rival_of(&mut b).await;
    for flags in [&[][..], &["--initial-cluster-token=another-id"]] {
        lose_disk(&mut b, 0);
        b.set_flags(0, flags).unwrap();
        b.start_all().unwrap();
        problem(&b, RIVAL).await;
        eventually(&b, "move cut --yes", "Obstacle: the standby").await;
    }
    ctl(&a, "put still open").unwrap();
}

#[tokio::test]
async fn an_emptied_primary_reports_its_promoted_standby() {
    let mut a = Cluster::start(Options::new(1)).await.unwrap();
    let _rival = rival_of(&mut a).await;
    lose_disk(&mut a, 0);
    a.start_all().unwrap();
    problem(&a, RIVAL).await;
    eventually(&a, "status", "the move or standby has a problem").await;
}

#[tokio::test]
async fn a_second_promotion_skips_the_first_and_both_sides_report_it() {
    let (mut a, second) = pair(Options::new(1), 1).await;
    let first = rival_of(&mut a).await;
    problem(&second, "the source is deposed").await;
    let told = ctl(&second, "move promote --yes").unwrap();
    assert!(told.contains("from revision 2000000006"), "{told}");
    for side in [&first, &second] {
        problem(side, RIVAL).await;
        eventually(side, "move status", "the side that you give up").await;
    }
}

#[tokio::test]
async fn the_end_of_a_chain_is_not_promoted_while_the_primary_lives() {
    let (mut a, mut b) = pair(Options::new(1), 1).await;
    copy_volume(&mut b).await;
    let c = standby_of(&b).await;
    ctl(&a, "put later 1").unwrap();
    assert_same(&a, &c).await;
    // If the middle caught up before the end reconnects, their histories would be equal again.
    a.kill_all().unwrap();
    return_on_copy(&mut b);
    problem(&c, "another history").await;
    a.start_all().unwrap();
    eventually(&b, "move status", "seen current").await;
    let refused = ctl(&c, "move promote --yes").unwrap_err();
    assert!(refused.contains("would split the brain"), "{refused}");
    a.kill_all().unwrap();
    eventually(&c, "move promote --yes", "takes the writes").await;
}

#[tokio::test]
async fn a_forced_copy_of_a_running_standby_refuses_its_source() {
    let (a, mut b) = pair(Options::new(1), 1).await;
    let mut twin = twin_of(&mut b, Options::new(1)).await;
    twin.set_flags(0, &["--force-new-cluster", &follow(&a)])
        .unwrap();
    twin.start_all().unwrap();
    let refused = twin
        .process(0)
        .unwrap()
        .wait_output("act in its name", moving::DEADLINE);
    refused.await.unwrap();
    twin.kill_all().unwrap();
    twin.set_flags(0, &["--force-new-cluster"]).unwrap();
    twin.start_all().unwrap();
    eventually(&twin, "get kept --consistency=s", "2").await;
}

#[tokio::test]
async fn a_primary_reports_that_its_standby_follows_a_copy() {
    let (mut a, mut b) = pair(Options::new(1), 1).await;
    restart(&mut a, &[&follow(&b)]).await;
    let mut twin = twin_of(&mut b, Options::new(1).flags([follow(&a)])).await;
    twin.start_all().unwrap();
    eventually(&twin, "move cut --yes", "this cluster takes the writes").await;
    problem(&b, "follow each other").await;
    force(&b, Verb::Promote).await;
    problem(&twin, "from a copy of this cluster").await;
}

#[tokio::test]
async fn a_forced_copy_refuses_to_follow_whatever_its_stored_phase() {
    let (mut a, b) = pair(Options::new(1), 1).await;
    let mut twin = twin_of(&mut a, Options::new(1)).await;
    twin.set_flags(0, &["--force-new-cluster", &follow(&b)])
        .unwrap();
    twin.start_all().unwrap();
    let process = twin.process(0).unwrap();
    process
        .wait_output("act in its name", moving::DEADLINE)
        .await
        .unwrap();
}
