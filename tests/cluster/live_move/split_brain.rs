//! Two clusters that both take writes, or that both wait for the other, are reported.

use std::{fs, process::Command};

use quoin_proto::quoinapipb::{MovePhase, move_request::Verb};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{moving, wait};

use super::promotion::{pair_with_archive, restore_despite, wait_object};
use super::support::{
    assert_same, ctl, eventually, fill, follow, force, pair, problem, restart, wait_serving,
};
use crate::archive_cli::clock::marked_time;
use crate::client_tls::{command, finish};
use crate::managed::{lose_disk, wait_archived, wait_logged};
use crate::support::{Watch, get, key, put};

pub(super) async fn standby_of(source: &Cluster) -> Cluster {
    let started = moving::start_follower(Options::new(1), &source.urls()).await;
    started.unwrap()
}

pub(super) async fn copy_volume(cluster: &mut Cluster) {
    cluster.terminate(0).await.unwrap();
    copy_stopped_volume(cluster);
    cluster.start_all().unwrap();
    wait_serving(cluster).await;
}

/// A stopped member on a copy of the volume of `original`.
pub(super) async fn twin_of(original: &mut Cluster, options: Options) -> Cluster {
    copy_volume(original).await;
    let twin = Cluster::prepare(options).unwrap();
    let copy = original.member(0).unwrap().data.with_extension("old");
    fs::rename(copy, &twin.member(0).unwrap().data).unwrap();
    twin
}

pub(super) fn copy_stopped_volume(cluster: &Cluster) {
    let data = &cluster.member(0).unwrap().data;
    let copied = Command::new("cp")
        .arg("-a")
        .args([data, &data.with_extension("old")])
        .status();
    assert!(copied.unwrap().success());
}

pub(super) fn return_on_copy(cluster: &mut Cluster) {
    cluster.kill_all().unwrap();
    let data = &cluster.member(0).unwrap().data;
    fs::remove_dir_all(data).unwrap();
    fs::rename(data.with_extension("old"), data).unwrap();
    cluster.start_all().unwrap();
}

/// The second has taken the writes over, and has a copy of its volume from before.
pub(super) async fn switched() -> (Cluster, Cluster) {
    let (mut a, mut b) = pair(Options::new(1), 1).await;
    copy_volume(&mut b).await;
    restart(&mut a, &[&follow(&b)]).await;
    let is_well = moving::wait_status(&b, "the source", |it| it.problem.is_empty());
    is_well.await.unwrap();
    force(&b, Verb::Cut).await;
    (a, b)
}

#[tokio::test]
async fn a_read_at_a_time_before_the_switchover_warns_that_the_standby_may_have_lagged() {
    let (a, mut b) = switched().await;
    marked_time(&b).await;
    force(&a, Verb::Cut).await;
    b.kill_all().unwrap();
    put(&a, 0, "kept", "missed").await;
    let time = marked_time(&a).await;
    b.start_all().unwrap();
    assert_same(&a, &b).await;
    force(&b, Verb::Cut).await;
    put(&b, 0, "kept", "own").await;
    for (time, warns) in [(time, true), (marked_time(&b).await, false)] {
        let line = format!("--endpoints={} get kept --at={time}", b.url(0));
        let (status, _, notes) = finish(&mut command(&line), "");
        assert_eq!((status, notes.contains("by their arrival")), (0, warns));
    }
}

#[tokio::test]
async fn a_lost_primary_that_returns_after_a_further_switchover_says_so() {
    let (a, mut b) = switched().await;
    b.kill_all().unwrap();
    force(&a, Verb::Promote).await;
    force(&standby_of(&a).await, Verb::Cut).await;
    b.start_all().unwrap();
    problem(&b, "takes writes too").await;
}

#[tokio::test]
async fn one_of_two_clusters_that_follow_each_other_can_be_promoted() {
    let (a, mut b) = switched().await;
    return_on_copy(&mut b);
    problem(&a, "follow each other").await;
    force(&a, Verb::Promote).await;
    put(&a, 0, "k", "v").await;
    assert_same(&a, &b).await;
    assert_eq!(moving::status(&a, 0).await.unwrap().problem, "");
}

#[tokio::test]
async fn a_standby_on_an_old_volume_still_deposes_its_primary() {
    let (mut a, mut b) = switched().await;
    force(&a, Verb::Cut).await;
    a.kill_all().unwrap();
    return_on_copy(&mut b);
    wait_serving(&b).await;
    force(&b, Verb::Promote).await;
    a.start_all().unwrap();
    moving::wait_phase(&a, MovePhase::Deposed).await.unwrap();
}

#[tokio::test]
async fn a_standby_on_an_old_volume_switches_over_with_one_command() {
    let (a, mut b) = switched().await;
    force(&a, Verb::Cut).await;
    return_on_copy(&mut b);
    eventually(&b, "move status", "seen current").await;
    put(&a, 0, "k", "last").await;
    ctl(&b, "move cut --yes").unwrap();
    moving::wait_phase(&a, MovePhase::Following).await.unwrap();
    assert_eq!(get(&b, 0, "k").await.unwrap(), "last");
}

#[tokio::test]
async fn a_second_standby_learns_that_the_first_has_taken_over() {
    let (mut a, b) = pair(Options::new(1), 1).await;
    let c = standby_of(&a).await;
    a.kill_all().unwrap();
    force(&b, Verb::Promote).await;
    a.start_all().unwrap();
    problem(&c, "has taken its writes over").await;
    assert!(
        ctl(&c, "move promote --yes")
            .unwrap()
            .contains("has taken its writes over")
    );
    problem(&c, "has taken its writes over").await;
}

#[tokio::test]
async fn a_drill_does_not_depose_production_when_it_gets_its_flag_back() {
    let (a, mut b) = pair(Options::new(1), 1).await;
    restart(&mut b, &["--follow=", "--follow-user="]).await;
    force(&b, Verb::Promote).await;
    eventually(&b, "move status", "as in a drill").await;
    restart(&mut b, &[]).await;
    problem(&b, "takes writes too").await;
    put(&a, 0, "k", "v").await;
}

#[tokio::test]
async fn a_standby_takes_no_older_users_at_the_same_auth_revision() {
    for (lost, later) in [
        ("auth enable", "get k"),
        ("user delete app", "role add other"),
    ] {
        let (mut a, mut b) = pair(Options::new(1), 1).await;
        for line in [
            "user add root:secret",
            "role add root",
            "user grant-role root root",
            "user add app:word",
        ] {
            ctl(&a, line).unwrap();
        }
        copy_volume(&mut a).await;
        ctl(&a, lost).unwrap();
        let line = "--user=root:secret auth status";
        let copied = async || {
            (ctl(&b, line) == ctl(&a, line))
                .then_some(())
                .ok_or("behind")
        };
        wait::until("the users", moving::DEADLINE, copied)
            .await
            .unwrap();
        b.kill_all().unwrap();
        return_on_copy(&mut a);
        ctl(&a, later).unwrap();
        b.start_all().unwrap();
        wait_logged(&b, "has lost changes of users").await;
    }
}

#[tokio::test]
async fn a_standby_that_could_take_no_write_says_so() {
    let (mut a, mut b) = pair(Options::new(1), 1).await;
    restart(&mut b, &["--quota-backend-bytes=1000000"]).await;
    fill(&a, "k", 12).await;
    problem(&b, "raise --quota-backend-bytes").await;
    a.kill_all().unwrap();
    assert!(
        ctl(&b, "move promote --yes")
            .unwrap()
            .contains("raise --quota-backend-bytes")
    );
}

#[tokio::test]
async fn a_first_primary_that_returns_after_its_heir_has_switched_over_says_so() {
    let (mut a, b) = pair(Options::new(1), 1).await;
    // The standby makes itself known to the primary after its seed, and before it measures its lag.
    eventually(&b, "move status", "seen current").await;
    a.kill_all().unwrap();
    force(&b, Verb::Promote).await;
    force(&standby_of(&b).await, Verb::Cut).await;
    a.set_flags(0, &[&follow(&b)]).unwrap();
    a.start_all().unwrap();
    problem(&a, "takes writes too").await;
}

#[tokio::test]
async fn a_new_standby_does_not_pass_for_the_lost_primary() {
    let (mut a, mut b) = pair(Options::new(1), 1).await;
    a.kill_all().unwrap();
    force(&b, Verb::Promote).await;
    let c = standby_of(&b).await;
    restart(&mut b, &[&follow(&c)]).await;
    put(&b, 0, "k", "v").await;
    assert_same(&b, &c).await;
    problem(&b, "never deposed").await;
    eventually(&c, "move rehearse", "never deposed").await;
    eventually(&b, "move finish --yes", "the failover is complete").await;
    assert_eq!(moving::status(&b, 0).await.unwrap().problem, "");
}

#[tokio::test]
async fn a_primary_that_refuses_the_login_is_not_given_up() {
    let (mut a, mut b) = pair(Options::new(1), 1).await;
    b.kill_all().unwrap();
    for line in ["user add root:other", "auth enable"] {
        ctl(&a, line).unwrap();
    }
    b.start_all().unwrap();
    problem(&b, "--follow-user").await;
    force(&b, Verb::Promote).await;
    let refusal = ctl(&b, "move finish --yes").unwrap_err();
    assert!(refusal.contains("is not deposed"), "{refusal}");
    a.kill_all().unwrap();
    ctl(&b, "move finish --yes").unwrap();
    let calm = moving::wait_status(&b, "no problem", |it| it.problem.is_empty());
    calm.await.unwrap();
}

#[tokio::test]
async fn the_archive_exposes_a_former_primary_on_an_old_volume_or_as_a_copy() {
    tokio::join!(depose_and_revive(false), depose_and_revive(true));
}

async fn depose_and_revive(forks: bool) {
    let archive = tempfile::tempdir().unwrap();
    let (mut a, mut b, url) = pair_with_archive(archive.path()).await;
    if forks {
        copy_volume(&mut a).await;
    }
    wait_archived(&a, put(&a, 0, "k", "v").await).await;
    a.kill_all().unwrap();
    force(&b, Verb::Promote).await;
    if !forks {
        copy_stopped_volume(&a);
    }
    a.start_all().unwrap();
    wait_object(archive.path(), "/superseded.json").await;
    let (_, _, warning) = finish(&mut command(&format!("archive verify {url}")), "");
    assert!(warning.contains("has left its writes"), "{warning}");
    b.kill_all().unwrap();
    a.set_flags(0, &["--archive-check-interval=0"]).unwrap();
    return_on_copy(&mut a);
    wait_logged(&a, "takes them on older volumes").await;
    eventually(&a, "status", "an unattended restore would not").await;
    if forks {
        return;
    }
    lose_disk(&mut a, 0);
    a.set_flags(
        0,
        &[
            &format!("--archive={url}/new"),
            &format!("--restore-from={url}"),
        ],
    )
    .unwrap();
    fs::create_dir(archive.path().join("new")).unwrap();
    a.start_all().unwrap();
    wait_logged(&a, "had left its writes to a standby").await;
}

#[tokio::test]
async fn finishing_a_migration_does_not_hide_an_etcd_without_a_fence() {
    let (mut etcd, quoin) = pair(moving::as_etcd(Options::new(1)), 1).await;
    copy_volume(&mut etcd).await;
    put(&etcd, 0, "k", "v").await;
    assert_same(&etcd, &quoin).await;
    force(&quoin, Verb::Cut).await;
    return_on_copy(&mut etcd);
    problem(&quoin, "is not fenced").await;
    let told = ctl(&quoin, "move finish --yes").unwrap();
    assert!(told.contains("is not fenced"), "{told}");
}

#[tokio::test]
async fn a_promoted_standby_on_an_old_volume_does_not_reuse_its_revisions() {
    let archive = tempfile::tempdir().unwrap();
    let (mut a, mut b) = pair(Options::new(1), 1).await;
    let flag = format!("--archive=file://{}", archive.path().display());
    restart(&mut b, &[&flag, "--archive-interval=200ms"]).await;
    wait_archived(&b, put(&a, 0, "k", "v").await).await;
    copy_volume(&mut b).await;
    a.kill_all().unwrap();
    force(&b, Verb::Promote).await;
    let first = put(&b, 0, "k", "first").await;
    wait_archived(&b, first).await;
    return_on_copy(&mut b);
    eventually(&b, "move promote", "restore that instead").await;
    ctl(&b, "move promote --yes").unwrap();
    assert!(put(&b, 0, "k", "second").await > first + 1_000_000);
}

#[tokio::test]
async fn a_primary_that_has_diverged_and_was_restored_since_is_deposed() {
    let archive = tempfile::tempdir().unwrap();
    let (mut a, b, url) = pair_with_archive(archive.path()).await;
    copy_volume(&mut a).await;
    wait_archived(&a, put(&a, 0, "k", "v").await).await;
    assert_same(&a, &b).await;
    return_on_copy(&mut a);
    problem(&b, "another history").await;
    let process = a.process(0).unwrap();
    process
        .wait_output("a restore will wait", moving::DEADLINE)
        .await
        .unwrap();
    let folders = fs::read_dir(archive.path())
        .unwrap()
        .map(|it| it.unwrap().path());
    let fork = folders.filter(|it| it.is_dir()).max().unwrap();
    let fork = fork.file_name().unwrap().display().to_string();
    // The record precedes the fork's base, without which the command refuses.
    let line = format!("archive take-over {url} --timeline={fork}");
    let taken_over = wait::until("the base", moving::DEADLINE, async || ctl(&a, &line));
    taken_over.await.unwrap();
    wait_logged(&b, &fork).await;
    lose_disk(&mut a, 0);
    restore_despite(&mut a, archive.path(), "had a standby").await;
    eventually(&b, "move promote", "a promotion deposes it").await;
    force(&b, Verb::Promote).await;
    moving::wait_phase(&a, MovePhase::Deposed).await.unwrap();
}

#[tokio::test]
async fn the_recovery_of_a_primary_names_its_standby_and_passes_a_promotion() {
    let archive = tempfile::tempdir().unwrap();
    let flag = format!("--archive=file://{}", archive.path().display());
    let (mut a, b) = pair(Options::new(3).flags([flag]), 1).await;
    wait_object(archive.path(), "/paired.json").await;
    // A leader has every entry.
    let survivor = a.wait_leader().await.unwrap();
    // The standby announces itself before it reports that it is current.
    ctl(&b, "move status --wait").unwrap();
    a.kill_all().unwrap();
    let data = a.member(survivor).unwrap().data.display();
    let line = format!("recover --apply --accept-missing-writes --data-dir={data}.new {data}");
    let (_, told, warning) = finish(&mut command(&line), "");
    assert!(told.contains("bumped by 3000000000"), "{told}{warning}");
    assert!(warning.contains("has had a standby"), "{warning}");
    assert!(warning.contains("has had an archive"), "{warning}");
}

#[tokio::test]
async fn a_primary_whose_user_could_not_follow_after_a_switchover_says_so() {
    let (mut a, b) = pair(Options::new(1), 1).await;
    restart(&mut a, &[&follow(&b), "--follow-user=app:word"]).await;
    for line in ["user add root:secret", "user add app:word", "auth enable"] {
        ctl(&a, line).unwrap();
    }
    eventually(
        &a,
        "--user=root:secret move status",
        "a user with the role root",
    )
    .await;
    eventually(&b, "--user=root:secret move rehearse", "the source reports").await;
}

#[tokio::test]
async fn a_cluster_with_data_and_no_role_reports_a_primary_in_its_follow() {
    let (a, _b) = pair(Options::new(1), 1).await;
    let without_role = Cluster::start(Options::new(1)).await.unwrap();
    let mut restored = Cluster::start(Options::new(1)).await.unwrap();
    put(&restored, 0, "k", "v").await;
    for other in [&a, &without_role] {
        restart(&mut restored, &[&follow(other)]).await;
        problem(&restored, "takes writes too").await;
    }
}

#[tokio::test]
async fn an_old_primary_counts_as_a_standby_although_it_has_never_called() {
    let archive = tempfile::tempdir().unwrap();
    let (a, mut b) = pair(Options::new(1), 1).await;
    let flag = format!("--archive=file://{}", archive.path().display());
    restart(&mut b, &[&flag, "--archive-interval=200ms"]).await;
    wait_archived(&b, put(&a, 0, "k", "v").await).await;
    force(&b, Verb::Cut).await;
    wait_object(archive.path(), "/paired.json").await;
    lose_disk(&mut b, 0);
    let flags = [&flag, "--manage-membership", "--follow=", "--follow-user="];
    b.set_flags(0, &flags).unwrap();
    restore_despite(&mut b, archive.path(), "had a standby").await;
    assert!(put(&b, 0, "k", "restored").await > 3_000_000_000);
}

#[tokio::test]
async fn a_lost_primary_that_returns_does_not_depose_the_restore_of_its_own_archive() {
    let archive = tempfile::tempdir().unwrap();
    let url = format!("file://{}", archive.path().display());
    let (mut a, mut b) = pair(Options::new(1), 1).await;
    restart(
        &mut b,
        &[&format!("--archive={url}"), "--archive-interval=200ms"],
    )
    .await;
    force(&b, Verb::Cut).await;
    wait_archived(&b, put(&b, 0, "k", "old").await).await;
    b.kill_all().unwrap();
    lose_disk(&mut a, 0);
    a.set_flags(
        0,
        &["--manage-membership", &format!("--restore-from={url}")],
    )
    .unwrap();
    a.start_all().unwrap();
    put(&a, 0, "k", "restored").await;
    b.start_all().unwrap();
    problem(&b, "if it has replaced this one").await;
    put(&a, 0, "k", "still served").await;
}

#[tokio::test]
async fn a_migrated_primary_watches_the_standby_in_etcds_place() {
    let (mut etcd, mut a) = pair(moving::as_etcd(Options::new(1)), 1).await;
    force(&a, Verb::Cut).await;
    force(&a, Verb::Finish).await;
    etcd.kill_all().unwrap();
    let mut b = standby_of(&a).await;
    ctl(&b, "move status --wait").unwrap();
    b.kill_all().unwrap();
    restart(&mut a, &[&follow(&b)]).await;
    problem(&a, "cannot make a new connection").await;
    // A standby that answers from the start is no etcd whose fence could be missing.
    b.start_all().unwrap();
    wait_serving(&b).await;
    restart(&mut a, &[&follow(&b)]).await;
    let is_well = moving::wait_status(&a, "the standby", |it| it.problem.is_empty());
    is_well.await.unwrap();
    b.kill_all().unwrap();
    b.set_flags(0, &["--follow="]).unwrap();
    b.start_all().unwrap();
    wait_serving(&b).await;
    force(&b, Verb::Promote).await;
    let told = problem(&a, "takes writes too").await;
    assert!(!told.contains("etcd had"), "{told}");
}

#[tokio::test]
async fn a_reopened_primary_cancels_the_watches_from_its_lost_standby() {
    let (mut a, mut b) = pair(Options::new(1), 1).await;
    a.kill_all().unwrap();
    force(&b, Verb::Promote).await;
    let mut resumed = key("k");
    resumed.start_revision = put(&b, 0, "k", "promoted").await + 1;
    a.start_all().unwrap();
    moving::wait_phase(&a, MovePhase::Deposed).await.unwrap();
    b.kill_all().unwrap();
    force(&a, Verb::Abort).await;
    let revision = put(&a, 0, "k", "reopened").await;
    let answer = Watch::open(&a, 0, resumed).await.next().await.unwrap();
    assert_eq!((answer.canceled, answer.compact_revision), (true, revision));
}

#[tokio::test]
async fn a_completed_failover_deposes_no_restore_although_its_source_was_open_again() {
    let archive = tempfile::tempdir().unwrap();
    let (mut a, mut b, _) = pair_with_archive(archive.path()).await;
    a.kill_all().unwrap();
    force(&b, Verb::Promote).await;
    force(&b, Verb::Finish).await;
    a.start_all().unwrap();
    moving::wait_phase(&a, MovePhase::Deposed).await.unwrap();
    force(&a, Verb::Abort).await;
    problem(&b, "takes writes too").await;
    wait_archived(&a, put(&a, 0, "k", "reopened").await).await;
    b.kill_all().unwrap();
    lose_disk(&mut a, 0);
    restore_despite(&mut a, archive.path(), "deleting the object").await;
    b.start_all().unwrap();
    problem(&b, "if it has replaced this one").await;
    put(&a, 0, "k", "restored").await;
}

#[tokio::test]
async fn a_standby_that_is_ahead_of_its_forked_primary_does_not_understate_the_loss() {
    let (mut a, b) = pair(Options::new(1), 1).await;
    copy_volume(&mut a).await;
    let copied = fill(&a, "lost", 3).await;
    assert_same(&a, &b).await;
    return_on_copy(&mut a);
    problem(&b, "another history").await;
    let reused = put(&a, 0, "k", "forked").await;
    assert!(reused < copied);
    eventually(
        &b,
        "move status",
        &format!("last seen at revision {reused}"),
    )
    .await;
    eventually(&b, "move status", "0 revisions or more").await;
    let told = ctl(&b, "move promote --yes").unwrap();
    assert!(
        told.contains(&format!("can include revisions up to {copied}")),
        "{told}"
    );
}

#[tokio::test]
async fn a_standby_that_has_forgotten_its_promotion_deposes_its_reopened_primary_again() {
    let (mut a, mut b) = pair(Options::new(1), 1).await;
    copy_volume(&mut b).await;
    for round in ["first", "second"] {
        a.kill_all().unwrap();
        force(&b, Verb::Promote).await;
        a.start_all().unwrap();
        moving::wait_phase(&a, MovePhase::Deposed)
            .await
            .expect(round);
        if round == "first" {
            return_on_copy(&mut b);
            force(&a, Verb::Abort).await;
            put(&a, 0, "k", "reopened").await;
            assert_same(&a, &b).await;
        }
    }
}

#[tokio::test]
async fn a_standby_can_be_promoted_after_its_source_has_skipped_beyond_the_largest_bump() {
    let (mut a, b) = pair(Options::new(1), 1).await;
    copy_volume(&mut a).await;
    put(&a, 0, "kept", "only here").await;
    assert_same(&a, &b).await;
    return_on_copy(&mut a);
    problem(&b, "another history").await;
    for _ in 0..2 {
        let bump = "--force-new-cluster-bump-amount=3000000000";
        restart(&mut a, &["--force-new-cluster", bump]).await;
    }
    let is_seen = moving::wait_status(&b, "the bump", |it| it.source_revision > 1 << 32);
    is_seen.await.unwrap();
    a.kill_all().unwrap();
    let told = ctl(&b, "move promote --yes").unwrap();
    assert!(told.contains("restart all watchers"), "{told}");
    assert_eq!(get(&b, 0, "kept").await.unwrap(), "only here");
}
