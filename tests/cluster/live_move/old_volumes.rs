//! After a cluster has returned on an earlier volume, the latest promotion still wins.

use quoin_proto::quoinapipb::{MovePhase, move_request::Verb};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::moving;

use super::promotion::{pair_with_archive, restore_despite};
use super::split_brain::{copy_stopped_volume, copy_volume, return_on_copy};
use super::split_brain::{standby_of, switched, twin_of};
use super::support::{assert_same, ctl, eventually, follow, force, pair, problem, restart};
use crate::managed::{lose_disk, wait_archived};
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
async fn a_promoted_volume_that_returns_after_switchovers_deposes_nobody() {
    let (mut first, second) = followed_by_its_old_source().await;
    copy_volume(&mut first).await;
    for standby in [&second, &first, &second] {
        ctl(standby, "move status --wait").unwrap();
        force(standby, Verb::Cut).await;
    }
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
    // The standby does not see its source open.
    third.kill_all().unwrap();
    force(&second, Verb::Cut).await;
    second.kill_all().unwrap();
    third.start_all().unwrap();
    moving::wait_phase(&third, MovePhase::Following)
        .await
        .unwrap();
    force(&third, Verb::Promote).await;
    second.start_all().unwrap();
    moving::wait_phase(&second, MovePhase::Deposed)
        .await
        .unwrap();
}

#[tokio::test]
async fn a_promoted_clone_deposes_a_primary_only_once_although_its_original_follows_on() {
    let mut first = Cluster::start(Options::new(1)).await.unwrap();
    let mut second = standby_of(&first).await;
    let options = moving::following(Options::new(1), &first.urls());
    let mut clone = twin_of(&mut second, options).await;
    first.kill_all().unwrap();
    clone.start_all().unwrap();
    moving::wait_phase(&clone, MovePhase::Following)
        .await
        .unwrap();
    force(&clone, Verb::Promote).await;
    first.start_all().unwrap();
    eventually(&clone, "move finish --yes", "the failover is complete").await;
    moving::wait_phase(&first, MovePhase::Deposed)
        .await
        .unwrap();
    clone.kill_all().unwrap();
    force(&first, Verb::Abort).await;
    put(&first, 0, "k", "reopened").await;
    assert_same(&first, &second).await;
    restart(&mut first, &[]).await;
    clone.start_all().unwrap();
    problem(&first, RIVAL).await;
    put(&first, 0, "k", "still open").await;
}

#[tokio::test]
async fn a_promotion_that_has_called_a_deposed_primary_does_not_depose_it_after_a_reopening() {
    let mut first = Cluster::start(Options::new(1)).await.unwrap();
    let mut standbys = [standby_of(&first).await, standby_of(&first).await];
    first.kill_all().unwrap();
    for standby in &standbys {
        force(standby, Verb::Promote).await;
    }
    standbys[1].kill_all().unwrap();
    first.start_all().unwrap();
    moving::wait_phase(&first, MovePhase::Deposed)
        .await
        .unwrap();
    standbys[1].start_all().unwrap();
    problem(&first, RIVAL).await;
    standbys.iter_mut().for_each(|it| it.kill_all().unwrap());
    force(&first, Verb::Abort).await;
    restart(&mut first, &[]).await;
    standbys[1].start_all().unwrap();
    problem(&first, RIVAL).await;
    put(&first, 0, "k", "still open").await;
}

#[tokio::test]
async fn a_promotion_that_a_follower_has_heard_does_not_depose_its_later_restore() {
    let archive = tempfile::tempdir().unwrap();
    let (mut first, mut second, _) = pair_with_archive(archive.path()).await;
    restart(&mut first, &[&follow(&second)]).await;
    ctl(&second, "move status --wait").unwrap();
    force(&second, Verb::Cut).await;
    ctl(&first, "move status --wait").unwrap();
    let mut third = standby_of(&first).await;
    first.kill_all().unwrap();
    force(&third, Verb::Promote).await;
    first.start_all().unwrap();
    problem(&first, RIVAL).await;
    eventually(&third, "move status", "correct the problem before").await;
    third.kill_all().unwrap();
    force(&first, Verb::Cut).await;
    wait_archived(&first, put(&first, 0, "k", "latest").await).await;
    second.kill_all().unwrap();
    first.set_flags(0, &[]).unwrap();
    lose_disk(&mut first, 0);
    restore_despite(&mut first, archive.path(), "had a standby").await;
    third.start_all().unwrap();
    problem(&third, "if it has replaced this one").await;
    put(&first, 0, "k", "still open").await;
}

#[tokio::test]
async fn a_volume_that_is_copied_right_after_a_promotion_has_the_same_promotion() {
    let mut first = Cluster::start(Options::new(1)).await.unwrap();
    let mut second = standby_of(&first).await;
    first.kill_all().unwrap();
    force(&second, Verb::Promote).await;
    second.kill_all().unwrap();
    copy_stopped_volume(&second);
    second.start_all().unwrap();
    first.start_all().unwrap();
    moving::wait_phase(&first, MovePhase::Deposed)
        .await
        .unwrap();
    second.kill_all().unwrap();
    force(&first, Verb::Abort).await;
    restart(&mut first, &[]).await;
    return_on_copy(&mut second);
    problem(&first, RIVAL).await;
    put(&first, 0, "k", "still open").await;
}

#[tokio::test]
async fn a_volume_from_before_the_cutover_does_not_pass_for_current() {
    let (_etcd, mut quoin) = pair(moving::as_etcd(Options::new(1)), 1).await;
    copy_volume(&mut quoin).await;
    ctl(&quoin, "move status --wait").unwrap();
    force(&quoin, Verb::Cut).await;
    put(&quoin, 0, "k", "after the cutover").await;
    return_on_copy(&mut quoin);
    // The first poll of etcd never ends, so its result cannot be the one that is reported.
    quoin.kill_all().unwrap();
    let hung = [("QUOIN_FAILPOINTS", "move-before-leases=pause".to_owned())];
    quoin.start_member_with(0, &hung).unwrap();
    let probed = moving::wait_status(&quoin, "a probe", |it| it.lag_millis.is_some());
    let problem = probed.await.unwrap().problem;
    assert!(problem.contains("these members have missed"), "{problem:?}");
}
