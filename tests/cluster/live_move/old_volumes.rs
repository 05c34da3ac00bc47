//! After a cluster has returned on an earlier volume, the latest promotion still wins.

use std::fs;

use quoin_proto::quoinapipb::{MovePhase, move_request::Verb};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{moving, wait};

use super::split_brain::{copy_volume, return_on_copy, standby_of, switched};
use super::support::{assert_same, ctl, eventually, follow, force, problem, restart};
use crate::support::{get, put};

const RIVAL: &str = "was promoted, and takes writes too";

/// The first is promoted. The second, which it had replaced, follows it on an earlier volume.
async fn followed_by_its_old_source() -> (Cluster, Cluster) {
    let (first, mut second) = switched().await;
    moving::wait_phase(&first, MovePhase::Following)
        .await
        .unwrap();
    second.kill_all().unwrap();
    force(&first, Verb::Promote).await;
    eventually(&first, "move finish --yes", "the failover is complete").await;
    return_on_copy(&mut second);
    // The second write reaches the standby through the feed, and not in a snapshot.
    for value in ["seeded", "fed"] {
        put(&first, 0, "k", value).await;
        assert_same(&first, &second).await;
    }
    (first, second)
}

#[tokio::test]
async fn a_promotion_does_not_depose_a_cluster_that_has_followed_it_and_was_promoted_later() {
    let (mut first, mut second) = followed_by_its_old_source().await;
    first.kill_all().unwrap();
    force(&second, Verb::Promote).await;
    put(&second, 0, "k", "latest").await;
    // The later primary must not win by calling first.
    let nowhere = Cluster::prepare(Options::new(1)).unwrap();
    restart(&mut second, &[&follow(&nowhere)]).await;
    first.start_all().unwrap();
    problem(&second, RIVAL).await;
    assert_eq!(get(&second, 0, "k").await.unwrap(), "latest");
    restart(&mut second, &[&follow(&first)]).await;
    moving::wait_phase(&first, MovePhase::Deposed)
        .await
        .unwrap();
    put(&second, 0, "k", "still open").await;
}

#[tokio::test]
async fn a_promoted_volume_that_returns_after_a_switchover_deposes_nobody() {
    let (mut first, second) = followed_by_its_old_source().await;
    copy_volume(&mut first).await;
    ctl(&second, "move status --wait").unwrap();
    force(&second, Verb::Cut).await;
    put(&second, 0, "k", "latest").await;
    assert_same(&second, &first).await;
    return_on_copy(&mut first);
    problem(&second, RIVAL).await;
    put(&second, 0, "k", "still open").await;
}

#[tokio::test]
async fn a_standby_that_has_forgotten_a_promotion_in_a_chain_deposes_the_next_primary() {
    let mut first = Cluster::start(Options::new(1)).await.unwrap();
    let mut second = standby_of(&first).await;
    let log = second.member(0).unwrap().data.with_extension("audit");
    restart(&mut second, &[&format!("--audit-log={}", log.display())]).await;
    let mut third = standby_of(&second).await;
    restart(&mut first, &[&follow(&second)]).await;
    ctl(&second, "move status --wait").unwrap();
    copy_volume(&mut third).await;
    second.kill_all().unwrap();
    force(&third, Verb::Promote).await;
    second.start_all().unwrap();
    problem(&second, RIVAL).await;
    return_on_copy(&mut third);
    let is_well = moving::wait_status(&second, "the rival's end", |it| it.problem.is_empty());
    is_well.await.unwrap();
    let status = moving::wait_status(&third, "the standby", |it| it.problem.is_empty());
    let own = format!("{:x}", status.await.unwrap().header.unwrap().cluster_id);
    // So the standby's next announcement comes after the cut, and not from a new connection.
    third.process(0).unwrap().pause().unwrap();
    force(&second, Verb::Cut).await;
    let count = || fs::read_to_string(&log).unwrap().matches(&own).count();
    let before = count();
    third.process(0).unwrap().resume().unwrap();
    wait::until_true("an announcement", wait::DEADLINE, || count() > before)
        .await
        .unwrap();
    second.kill_all().unwrap();
    force(&third, Verb::Promote).await;
    second.start_all().unwrap();
    moving::wait_phase(&second, MovePhase::Deposed)
        .await
        .unwrap();
}
