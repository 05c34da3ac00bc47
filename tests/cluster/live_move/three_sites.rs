//! A cluster's id proves nothing about where the writes of its standbys come from.

use std::{fs, process::Command};

use quoin_proto::quoinapipb::{MovePhase, move_request::Verb};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::moving;

use super::split_brain::standby_of;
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

#[tokio::test]
async fn a_promoted_clone_of_the_new_primary_reports_the_split() {
    let mut first = Cluster::start(Options::new(1)).await.unwrap();
    put(&first, 0, "k", "v").await;
    let mut second = standby_of(&first).await;
    let options = moving::following(Options::new(1), &first.urls());
    let mut clone = Cluster::prepare(options).unwrap();
    second.terminate(0).await.unwrap();
    let volumes = [&second, &clone].map(|it| it.member(0).unwrap().data.clone());
    assert!(
        Command::new("cp")
            .arg("-aT")
            .args(volumes)
            .status()
            .unwrap()
            .success()
    );
    second.start_all().unwrap();
    switch(&mut first, &second).await;
    first.kill_all().unwrap();
    clone.start_all().unwrap();
    moving::wait_phase(&clone, MovePhase::Following)
        .await
        .unwrap();
    force(&clone, Verb::Promote).await;
    first.start_all().unwrap();
    problem(&clone, UNDEPOSED).await;
}
