//! A cluster's id proves nothing about where the writes of its standbys come from.

use std::fs;

use quoin_proto::quoinapipb::{MovePhase, move_request::Verb};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::moving;

use super::split_brain::{standby_of, twin_of};
use super::support::{ctl, eventually, follow, force, problem, restart};
use crate::support::put;

const UNDEPOSED: &str = "or the cluster that it follows, takes writes";
const RIVAL: &str = "was promoted, and takes writes too";

async fn switch(from: &mut Cluster, to: &Cluster) {
    restart(from, &[&follow(to)]).await;
    ctl(to, "move status --wait").unwrap();
    force(to, Verb::Cut).await;
    ctl(from, "move status --wait").unwrap();
}

/// The first cluster follows the second, which is stopped and follows the third. That one takes the
/// writes, and was once the first one's standby.
async fn switched_twice() -> [Cluster; 3] {
    let mut first = Cluster::start(Options::new(1)).await.unwrap();
    put(&first, 0, "k", "v").await;
    let mut second = standby_of(&first).await;
    let mut third = standby_of(&first).await;
    third.kill_all().unwrap();
    switch(&mut first, &second).await;
    fs::remove_dir_all(&third.member(0).unwrap().data).unwrap();
    third.set_flags(0, &[&follow(&second)]).unwrap();
    third.start_all().unwrap();
    moving::wait_phase(&third, MovePhase::Following)
        .await
        .unwrap();
    switch(&mut second, &third).await;
    second.kill_all().unwrap();
    [first, second, third]
}

#[tokio::test]
async fn a_promotion_without_an_id_is_reported_by_its_bump() {
    let [mut first, mut second, _third] = switched_twice().await;
    restart(&mut first, &[]).await;
    force(&first, Verb::Promote).await;
    second.start_all().unwrap();
    restart(&mut first, &[&follow(&second)]).await;
    problem(&first, UNDEPOSED).await;
}

#[tokio::test]
async fn a_promotion_beside_a_primary_that_was_once_its_standby_is_reported() {
    let [first, mut second, third] = switched_twice().await;
    force(&first, Verb::Promote).await;
    second.start_all().unwrap();
    problem(&first, UNDEPOSED).await;
    for site in [&second, &third] {
        problem(site, RIVAL).await;
    }
    ctl(&second, "move cut --yes").unwrap_err();
}

/// An old primary, the standby to which it has switched over, and a running clone of that standby
/// from before the switchover. The old primary is stopped.
async fn switched_and_cloned() -> [Cluster; 3] {
    let mut first = Cluster::start(Options::new(1)).await.unwrap();
    put(&first, 0, "k", "v").await;
    let mut second = standby_of(&first).await;
    let options = moving::following(Options::new(1), &first.urls());
    let mut clone = twin_of(&mut second, options).await;
    switch(&mut first, &second).await;
    first.kill_all().unwrap();
    clone.start_all().unwrap();
    moving::wait_phase(&clone, MovePhase::Following)
        .await
        .unwrap();
    [first, second, clone]
}

#[tokio::test]
async fn a_promoted_clone_of_the_new_primary_is_reported_on_every_site() {
    for bump in [1_000_000_000, 1] {
        let [mut first, second, clone] = switched_and_cloned().await;
        ctl(
            &clone,
            &format!("move promote --yes --bump-revision={bump}"),
        )
        .unwrap();
        first.start_all().unwrap();
        problem(&clone, UNDEPOSED).await;
        for site in [&first, &second] {
            problem(site, RIVAL).await;
        }
        let refusal = ctl(&first, "move cut --yes").unwrap_err();
        assert!(refusal.contains(RIVAL), "{refusal}");
    }
}

/// Starts `cluster` from an empty directory as the standby of `source`.
fn rebuild(cluster: &mut Cluster, source: &Cluster) {
    cluster.kill_all().unwrap();
    fs::remove_dir_all(&cluster.member(0).unwrap().data).unwrap();
    cluster.set_flags(0, &[&follow(source)]).unwrap();
    cluster.start_all().unwrap();
    ctl(cluster, "move status --wait").unwrap();
}

#[tokio::test]
async fn a_second_promoted_copy_of_a_standby_is_reported_beside_a_deposed_or_rebuilt_primary() {
    for is_rebuilt in [false, true] {
        let mut first = Cluster::start(Options::new(1)).await.unwrap();
        let mut second = standby_of(&first).await;
        let options = moving::following(Options::new(1), &first.urls());
        let mut clone = twin_of(&mut second, options).await;
        first.kill_all().unwrap();
        force(&second, Verb::Promote).await;
        clone.start_all().unwrap();
        moving::wait_phase(&clone, MovePhase::Following)
            .await
            .unwrap();
        force(&clone, Verb::Promote).await;
        clone.kill_all().unwrap();
        match is_rebuilt {
            true => rebuild(&mut first, &second),
            false => first.start_all().unwrap(),
        }
        let is_settled = moving::wait_status(&second, "the source", |it| it.problem.is_empty());
        is_settled.await.unwrap();
        clone.start_all().unwrap();
        for site in [&first, &second] {
            problem(site, RIVAL).await;
        }
        let is_red = moving::wait_status(&clone, "the split", |it| !it.problem.is_empty());
        is_red.await.unwrap();
    }
}

#[tokio::test]
async fn a_primary_that_is_rebuilt_far_down_the_chain_is_no_rival() {
    let mut first = Cluster::start(Options::new(1)).await.unwrap();
    let mut second = standby_of(&first).await;
    first.kill_all().unwrap();
    force(&second, Verb::Promote).await;
    let third = standby_of(&second).await;
    let fourth = standby_of(&third).await;
    rebuild(&mut first, &fourth);
    // Each new leader turns to its old source.
    for _ in 0..2 {
        second.terminate(0).await.unwrap();
        second.start_all().unwrap();
        moving::wait_phase(&second, MovePhase::Open).await.unwrap();
    }
    eventually(&second, "move finish --yes", "the failover is complete").await;
    for site in [&first, &second] {
        let is_well = moving::wait_status(site, "no problem", |it| it.problem.is_empty());
        is_well.await.unwrap();
    }
}

#[tokio::test]
async fn a_promotion_that_a_standby_has_heard_does_not_depose_it_once_it_opens() {
    let first = Cluster::start(Options::new(1)).await.unwrap();
    let mut second = standby_of(&first).await;
    let mut third = standby_of(&second).await;
    second.kill_all().unwrap();
    force(&third, Verb::Promote).await;
    third.kill_all().unwrap();
    second.start_all().unwrap();
    ctl(&second, "move status --wait").unwrap();
    third.start_all().unwrap();
    problem(&second, RIVAL).await;
    third.kill_all().unwrap();
    force(&second, Verb::Cut).await;
    // Its new leader has forgotten the calls, so the next report shows a call after the cut.
    restart(&mut second, &[&follow(&first)]).await;
    third.start_all().unwrap();
    problem(&second, RIVAL).await;
    put(&second, 0, "k", "still open").await;
}

#[tokio::test]
async fn a_forced_copy_of_a_promoted_cluster_reports_the_split() {
    let mut first = Cluster::start(Options::new(1)).await.unwrap();
    let mut second = standby_of(&first).await;
    first.kill_all().unwrap();
    force(&second, Verb::Promote).await;
    rebuild(&mut first, &second);
    let mut copy = twin_of(&mut second, Options::new(1)).await;
    let bump = "--force-new-cluster-bump-amount=3000000000";
    copy.set_flags(0, &["--force-new-cluster", bump]).unwrap();
    copy.start_all().unwrap();
    copy.wait_ready().await.unwrap();
    restart(&mut copy, &[&follow(&first)]).await;
    problem(&copy, UNDEPOSED).await;
    problem(&first, RIVAL).await;
}

#[tokio::test]
async fn a_second_standby_is_not_current_while_its_source_stays_fenced() {
    let primary = Cluster::start(Options::new(1)).await.unwrap();
    let options = Options::new(1).variable("QUOIN_FAILPOINTS", "move-before-open=pause");
    let first = moving::start_follower(options, &primary.urls()).await;
    let (first, second) = (first.unwrap(), standby_of(&primary).await);
    ctl(&first, "move status --wait").unwrap();
    ctl(&second, "move status --wait").unwrap();
    tokio::select! {
        () = force(&first, Verb::Cut) => panic!("the cut has passed its failpoint"),
        _ = problem(&second, "fenced for a switchover") => {}
    }
    let status = moving::status(&second, 0).await.unwrap();
    assert!(status.lag_millis > Some(3000), "{status:?}");
    let refusal = ctl(&second, "move promote --yes").unwrap_err();
    assert!(!refusal.contains("`quoinctl move cut`"), "{refusal}");
}
