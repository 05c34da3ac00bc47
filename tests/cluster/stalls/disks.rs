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

#[tokio::test]
async fn reads_of_the_log_that_are_slow_at_every_member_do_not_keep_moving_the_leader() {
    let options = Options::new(3).flags(["--heartbeat-interval=50", "--election-timeout=500"]);
    let mut cluster = Cluster::start(options).await.unwrap();
    let leader = cluster.wait_leader().await.unwrap();
    let behind = (leader + 1) % 3;
    cluster.kill(behind).unwrap();
    // More than the cache of entries holds.
    for _ in 0..7 {
        put(&cluster, leader, "k", &"x".repeat(1_000_000)).await;
    }
    for member in cluster.running() {
        // A read counts as hung after four election timeouts.
        arm(&cluster, member, "raft-read-before-log", "sleep(3000)").await;
    }
    let revision = put(&cluster, leader, "last", "").await;
    cluster.start_member(behind).unwrap();
    cluster.wait_member_ready(behind).await.unwrap();
    assert!(put(&cluster, behind, "after", "").await > revision);
    let logs = cluster.logs();
    let count = |text| -> usize { logs.iter().map(|it| it.1.matches(text).count()).sum() };
    assert_eq!(count("a read of its log does not end"), 1);
    assert_eq!(count("does not store log entries"), 0);
}
