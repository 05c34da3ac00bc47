//! A member's disk stops answering.

use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::wait::DEADLINE;

use crate::{digest::member_id, every_metric::arm, support::put};

#[tokio::test]
async fn a_disk_that_hangs_between_two_frames_is_noticed() {
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    arm(&cluster, 0, "wal-watermark-before-write", "sleep(3000)").await;
    put(&cluster, 0, "k", "v").await;
    let (process, text) = (
        cluster.process(0).unwrap(),
        "the disk of the log does not answer",
    );
    process.wait_output(text, DEADLINE).await.unwrap();
}

#[tokio::test]
async fn a_leader_whose_read_of_a_snapshot_hangs_hands_over_to_the_voter_that_is_current() {
    let flags = [
        "--snapshot-count=20",
        "--snapshot-catchup-entries=5",
        "--wal-kept-bytes=100000",
    ];
    let mut cluster = Cluster::start(Options::new(3).flags(flags)).await.unwrap();
    let leader = cluster.wait_leader().await.unwrap();
    // Among equals, the lower id is preferred as a successor.
    let (one, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let is_lower = member_id(&cluster, one).await < member_id(&cluster, other).await;
    let behind = if is_lower { one } else { other };
    cluster.kill(behind).unwrap();
    for _ in 0..200 {
        put(&cluster, leader, "k", &"x".repeat(30_000)).await;
    }
    let leader = cluster.wait_leader().await.unwrap();
    arm(&cluster, leader, "backend-blocks-before-read", "pause").await;
    cluster.start_member(behind).unwrap();
    let process = cluster.process(leader).unwrap();
    let handed_over = process.wait_output("giving up leadership", DEADLINE);
    handed_over.await.unwrap();
    cluster.wait_member_ready(behind).await.unwrap();
}

/// A cluster with a stopped follower that lacks more entries than the leader's cache holds.
/// Returns the leader and that follower too.
async fn with_a_follower_behind() -> (Cluster, usize, usize) {
    let options = Options::new(3).flags(["--heartbeat-interval=50", "--election-timeout=500"]);
    let mut cluster = Cluster::start(options).await.unwrap();
    let behind = (cluster.wait_leader().await.unwrap() + 1) % 3;
    cluster.kill(behind).unwrap();
    for _ in 0..6 {
        put(&cluster, (behind + 1) % 3, "k", &"x".repeat(1_000_000)).await;
    }
    let leader = cluster.wait_leader().await.unwrap();
    (cluster, leader, behind)
}

#[tokio::test]
async fn a_leader_whose_read_of_its_log_hangs_hands_over() {
    let (mut cluster, leader, behind) = with_a_follower_behind().await;
    arm(&cluster, leader, "raft-read-before-log", "pause").await;
    cluster.start_member(behind).unwrap();
    let process = cluster.process(leader).unwrap();
    let handed_over = process.wait_output("a read of its log does not end", DEADLINE);
    handed_over.await.unwrap();
    cluster.wait_member_ready(behind).await.unwrap();
}

#[tokio::test]
async fn reads_of_the_log_that_are_slow_at_every_member_do_not_keep_moving_the_leader() {
    let (mut cluster, _, behind) = with_a_follower_behind().await;
    for member in cluster.running() {
        // A read counts as hung after four election timeouts.
        arm(&cluster, member, "raft-read-before-log", "sleep(2500)").await;
    }
    cluster.start_member(behind).unwrap();
    cluster.wait_member_ready(behind).await.unwrap();
    // The first leader may hand over, if the other voter has not had to read its log yet.
    let logs = cluster.logs();
    let moves = (logs.iter()).flat_map(|(_, log)| log.matches("giving up leadership"));
    assert!(moves.count() <= 1);
}
