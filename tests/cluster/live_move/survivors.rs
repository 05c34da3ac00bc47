//! The only survivor of a cluster has missed the moment at which that began to take writes.

use quoin_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quoin_proto::etcdserverpb::{AlarmRequest, alarm_request::AlarmAction};
use quoin_proto::quoinapipb::{MovePhase, move_request::Verb};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::moving;

use super::split_brain::{copy_volume, return_on_copy};
use super::support::{assert_same, ctl, eventually, force, pair, problem, restart, wait_serving};
use crate::client_tls::{command, finish};
use crate::support::{put, revision};

const FORCE: &str = "--force-new-cluster";

/// Promotes the standby, and returns the revision of a write that its member then misses.
async fn miss_promotion(standby: &mut Cluster) -> i64 {
    eventually(standby, "move promote --yes", "takes the writes").await;
    let seen = put(standby, 0, "lost", "1").await;
    return_on_copy(standby);
    eventually(standby, "move status", "following").await;
    seen
}

/// A watcher that has seen the revision `seen` must be told to list again.
async fn assert_promotion_passes(standby: &Cluster, seen: i64) {
    eventually(standby, "move promote", "may have missed a promotion").await;
    force(standby, Verb::Promote).await;
    assert!(revision(standby, 0).await > seen + 1);
    let refused = ctl(standby, &format!("watch lost --rev={}", seen + 1)).unwrap_err();
    assert!(refused.contains("has been compacted"), "{refused}");
}

#[tokio::test]
async fn a_forced_standby_skips_the_revisions_of_a_promotion_that_it_has_missed() {
    let (mut primary, mut standby) = pair(Options::new(1), 1).await;
    primary.kill_all().unwrap();
    // The second member that is forced has the note of the first.
    let bumped = [FORCE, "--force-new-cluster-bump-amount=3000000000"];
    for (flags, skipped) in [(&[FORCE][..], 2_100_000_000), (&bumped, 2_200_000_000)] {
        copy_volume(&mut standby).await;
        let seen = miss_promotion(&mut standby).await;
        restart(&mut standby, flags).await;
        restart(&mut standby, &[]).await;
        assert_eq!(moving::status(&standby, 0).await.unwrap().revision, 6);
        copy_volume(&mut standby).await;
        assert_promotion_passes(&standby, seen).await;
        assert_eq!(revision(&standby, 0).await, 6 + skipped);
        return_on_copy(&mut standby);
        wait_serving(&standby).await;
    }
}

#[tokio::test]
async fn a_recovered_standby_skips_them_too() {
    let (mut primary, mut standby) = pair(Options::new(1), 3).await;
    standby.terminate(2).await.unwrap();
    primary.kill_all().unwrap();
    eventually(&standby, "move promote --yes", "takes the writes").await;
    let seen = put(&standby, 0, "lost", "1").await;
    standby.kill_all().unwrap();
    let mut recovered = Cluster::prepare(Options::new(1)).unwrap();
    let member = recovered.founding_flags(0).unwrap().join(" ");
    let survivor = standby.member(2).unwrap().data.display();
    let line = format!("recover --apply --accept-missing-writes {member} {survivor}");
    let (status, _, errors) = finish(&mut command(&line), "");
    assert_eq!(status, 0, "{errors}");
    recovered.start_all().unwrap();
    assert_promotion_passes(&recovered, seen).await;
}

#[tokio::test]
async fn a_deposed_member_keeps_its_history_and_warns_when_it_is_reopened() {
    let (mut primary, standby) = pair(Options::new(1), 1).await;
    primary.terminate(0).await.unwrap();
    eventually(&standby, "move promote --yes", "takes the writes").await;
    primary.start_all().unwrap();
    let deposed = moving::wait_status(&primary, "deposed", |it| it.phase() == MovePhase::Deposed);
    deposed.await.unwrap();
    drop(standby);
    restart(&mut primary, &[FORCE, "--force-new-cluster-bump-amount=50"]).await;
    let old = ctl(&primary, "get kept --rev=4 --consistency=s").unwrap();
    assert_eq!(old, "kept\n2");
    eventually(&primary, "move abort", "restart those that watch").await;
}

#[tokio::test]
async fn a_target_that_has_missed_its_cutover_says_so_and_refuses_a_second() {
    let (etcd, mut quoin) = pair(moving::as_etcd(Options::new(1)), 1).await;
    copy_volume(&mut quoin).await;
    // The copy needs a new seed, which raises its epoch beyond the cutover's.
    put(&etcd, 0, "kept", "3").await;
    let last = put(&etcd, 0, "kept", "4").await;
    assert_same(&etcd, &quoin).await;
    ctl(&etcd, &format!("compaction {last} --physical")).unwrap();
    force(&quoin, Verb::Cut).await;
    return_on_copy(&mut quoin);
    problem(&quoin, "these members have missed").await;
    assert_eq!(moving::status(&quoin, 0).await.unwrap().revision, last);
    ctl(&etcd, "alarm disarm").unwrap();
    eventually(&quoin, "move rehearse", "may have missed a promotion").await;
    ctl(&quoin, "move cut --yes").unwrap_err();
}

/// Kills the target when its cutover has fenced etcd.
async fn die_before_opening(quoin: &mut Cluster) {
    quoin.terminate(0).await.unwrap();
    let armed = [("QUOIN_FAILPOINTS", "move-before-open=pause".into())];
    quoin.start_member_with(0, &armed).unwrap();
    eventually(quoin, "move status", "seen current").await;
    let line = format!("--endpoints={} move cut --yes --force", quoin.url(0));
    let mut cut = command(&line).spawn().unwrap();
    let process = quoin.process(0).unwrap();
    let reached = process.wait_output("failpoint move-before-open: ", moving::DEADLINE);
    reached.await.unwrap();
    cut.kill().unwrap();
    cut.wait().unwrap();
    quoin.kill_all().unwrap();
}

#[tokio::test]
async fn a_target_that_was_forced_lifts_a_late_fence_of_its_own_cutover() {
    let (etcd, mut quoin) = pair(moving::as_etcd(Options::new(1)), 1).await;
    restart(&mut quoin, &[FORCE]).await;
    eventually(&quoin, "move status", "restart the clients that watch").await;
    quoin.set_flags(0, &[]).unwrap();
    die_before_opening(&mut quoin).await;
    let list = AlarmRequest::default();
    let mut alarms = MaintenanceClient::new(etcd.channel(0).unwrap());
    let fence = alarms.alarm(list).await.unwrap().into_inner().alarms[0];
    quoin.start_all().unwrap();
    eventually(&quoin, "move abort", "has no fence of its own").await;
    let late = AlarmRequest {
        action: AlarmAction::Activate.into(),
        member_id: fence.member_id,
        alarm: fence.alarm,
    };
    alarms.alarm(late).await.unwrap();
    eventually(&etcd, "put kept 3", "OK").await;
}

#[tokio::test]
async fn a_target_that_is_forced_during_its_cutover_leaves_the_fence() {
    let (etcd, mut quoin) = pair(moving::as_etcd(Options::new(1)), 1).await;
    die_before_opening(&mut quoin).await;
    // The lost members may have committed the next entry, and taken writes.
    quoin.set_flags(0, &[FORCE]).unwrap();
    quoin.start_all().unwrap();
    problem(&quoin, "these members have missed").await;
    eventually(&quoin, "move abort", "these members have missed").await;
    let refused = ctl(&etcd, "put reused 1").unwrap_err();
    assert!(refused.contains("corrupt cluster"), "{refused}");
    drop(etcd);
    eventually(&quoin, "move promote --yes", "from revision 2100000006").await;
}
