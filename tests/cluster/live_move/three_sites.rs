//! A cluster's id proves nothing about where the writes of its standbys come from.

use std::fs;

use quoin_proto::quoinapipb::{MovePhase, move_request::Verb};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::moving;

use super::split_brain::{standby_of, twin_of};
use super::support::{ctl, follow, force, problem, restart};
use crate::support::put;

const UNDEPOSED: &str = "or the cluster that it follows, takes writes";

async fn switch(from: &mut Cluster, to: &Cluster) {
    restart(from, &[&follow(to)]).await;
    ctl(to, "move status --wait").unwrap();
    force(to, Verb::Cut).await;
    ctl(from, "move status --wait").unwrap();
}

#[tokio::test]
async fn a_promotion_beside_a_primary_that_was_once_its_standby_is_reported() {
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
    force(&first, Verb::Promote).await;
    second.start_all().unwrap();
    problem(&first, UNDEPOSED).await;
    for site in [&second, &third] {
        problem(site, "was promoted, and takes writes too").await;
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
        problem(&first, "a clone of the standby").await;
        problem(&second, "was promoted, and takes writes too").await;
        let refusal = ctl(&first, "move cut --yes").unwrap_err();
        assert!(refusal.contains("a clone of the standby"), "{refusal}");
    }
}

#[tokio::test]
async fn a_rebuilt_primary_does_not_take_its_promoted_source_for_a_clone() {
    let mut first = Cluster::start(Options::new(1)).await.unwrap();
    let mut second = standby_of(&first).await;
    first.kill_all().unwrap();
    force(&second, Verb::Promote).await;
    fs::remove_dir_all(&first.member(0).unwrap().data).unwrap();
    first.set_flags(0, &[&follow(&second)]).unwrap();
    first.start_all().unwrap();
    ctl(&first, "move status --wait").unwrap();
    // Each new leader calls its old source.
    second.terminate(0).await.unwrap();
    second.start_all().unwrap();
    ctl(&second, "move status --wait").unwrap();
    ctl(&first, "move status --wait").unwrap();
    ctl(&first, "move cut --yes").unwrap();
}
