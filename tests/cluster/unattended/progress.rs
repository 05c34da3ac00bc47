//! One part of a member stands still, while the others go on.

use std::time::Duration;

use quoin_proto::etcdserverpb::{LeaseGrantRequest, PutRequest};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{http, wait};
use tokio::time::{sleep, timeout};

use super::{command, ctl, finish};
use crate::every_metric::arm;
use crate::managed::wait_logged;
use crate::support::{Watch, get, incompressible, key, put, put_request};

const CHECKPOINT: &str = "backend-checkpoint-before-commit";
const HAND_OVER: &str = "does not apply or answer requests";

/// Writes more than a member keeps in memory, and waits for no answer.
async fn flood(cluster: &Cluster, member: usize) {
    let kv = cluster.kv(member).unwrap();
    for seed in 0..12 {
        let value = incompressible(seed, 1_000_000).into();
        let request = PutRequest {
            value,
            ..put_request("large", "")
        };
        let _ = timeout(Duration::from_millis(500), kv.clone().put(request)).await;
    }
}

async fn with_small_memory() -> Cluster {
    let options = Options::new(3).flags(["--backend-hot-bytes=4000000", "--election-timeout=2000"]);
    Cluster::start(options).await.unwrap()
}

#[tokio::test]
async fn a_leader_whose_data_disk_hangs_makes_way() {
    let cluster = with_small_memory().await;
    let old = cluster.wait_leader().await.unwrap();
    arm(&cluster, old, CHECKPOINT, "pause").await;
    let other = (old + 1) % 3;
    flood(&cluster, other).await;
    let replaced = wait::until("another leader", wait::DEADLINE, async || {
        let leader = cluster.wait_leader().await.unwrap();
        (leader != old).then_some(()).ok_or("it leads")
    });
    replaced.await.unwrap();
    put(&cluster, other, "k", "v").await;
}

#[tokio::test]
async fn data_disks_that_all_hang_move_no_leader() {
    let cluster = with_small_memory().await;
    for member in 0..3 {
        arm(&cluster, member, CHECKPOINT, "pause").await;
    }
    flood(&cluster, cluster.wait_leader().await.unwrap()).await;
    wait_logged(&cluster, "a part of this member hangs").await;
    assert!(cluster.logs().iter().all(|it| !it.1.contains(HAND_OVER)));
    let port = cluster.member(0).unwrap().client_port;
    wait_answer(port, "/readyz", "has stood still").await;
    assert_eq!(http::get(port, "/livez").await.unwrap().0, 200);
}

#[tokio::test]
async fn a_sound_follower_is_not_ready_while_its_quorum_needs_a_log_that_hangs() {
    let mut cluster = Cluster::start(Options::new(3)).await.unwrap();
    cluster.kill(0).unwrap();
    let leader = cluster.wait_leader().await.unwrap();
    arm(&cluster, leader, "wal-watermark-before-write", "pause").await;
    put(&cluster, leader, "k", "v").await;
    let process = cluster.process(leader).unwrap();
    let hangs = process.wait_output("a part of this member hangs", 2 * wait::DEADLINE);
    hangs.await.unwrap();
    let port = cluster.member(3 - leader).unwrap().client_port;
    for path in ["/readyz", "/health"] {
        wait_answer(port, path, "no write commits").await;
    }
    assert_eq!(http::get(port, "/livez").await.unwrap().0, 200);
}

#[tokio::test]
async fn a_leader_is_not_ready_while_its_quorum_needs_a_follower_without_its_snapshot() {
    let flags = [
        "--snapshot-count=20",
        "--snapshot-catchup-entries=5",
        "--wal-kept-bytes=100000",
    ];
    let mut cluster = Cluster::start(Options::new(3).flags(flags)).await.unwrap();
    cluster.kill(0).unwrap();
    let leader = cluster.wait_leader().await.unwrap();
    for _ in 0..200 {
        put(&cluster, leader, "k", &"x".repeat(30_000)).await;
    }
    let leader = cluster.wait_leader().await.unwrap();
    arm(&cluster, leader, "raft-snapshot-before-end", "error").await;
    cluster.start_member(0).unwrap();
    let follows = cluster
        .process(0)
        .unwrap()
        .wait_output("elected leader", wait::DEADLINE);
    follows.await.unwrap();
    cluster.kill(3 - leader).unwrap();
    let mut client = cluster.kv(leader).unwrap();
    client.put(put_request("k", "v")).await.unwrap_err();
    let port = cluster.member(leader).unwrap().client_port;
    wait_answer(port, "/readyz", "no write commits").await;
    let line = format!("--endpoints={} status", cluster.url(leader));
    let (code, output, _) = finish(&mut command(&line), "");
    assert_eq!(code, 2, "{output}");
    assert!(output.contains("writes do not commit"), "{output}");
}

async fn wait_answer(port: u16, path: &str, text: &str) {
    let answered = wait::until(path, wait::DEADLINE, async || {
        let (_, body) = http::get(port, path).await.unwrap();
        body.contains(text).then_some(()).ok_or(body)
    });
    answered.await.unwrap();
}

#[tokio::test]
async fn a_member_whose_raft_thread_hangs_says_so_until_it_runs_again() {
    let cluster = Cluster::start(Options::new(3).flags(["--rpc-threads=2"]))
        .await
        .unwrap();
    let old = cluster.wait_leader().await.unwrap();
    let mut watch = Watch::open_with(&cluster, old, key("k"), &[("hasleader", "true")])
        .await
        .unwrap();
    arm(&cluster, old, "apply-before-entry", "pause").await;
    put(&cluster, (old + 1) % 3, "k", "v").await;
    assert_eq!(
        watch.next().await.unwrap_err().message(),
        "etcdserver: no leader"
    );
    assert_eq!(cluster.status(old).await.unwrap().leader, 0);
    let port = cluster.member(old).unwrap().client_port;
    wait_answer(port, "/livez", "raft has stood still").await;
    arm(&cluster, old, "apply-before-entry", "off").await;
    wait_answer(port, "/livez?verbose", "serializable_read ok").await;
    assert_eq!(get(&cluster, old, "k").await.unwrap(), "v");
}

#[tokio::test]
async fn a_pause_of_the_leader_does_not_count_against_a_lease() {
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    let request = LeaseGrantRequest { id: 7, ttl: 10 };
    cluster
        .lease(0)
        .unwrap()
        .lease_grant(request)
        .await
        .unwrap();
    ctl(&cluster, "lease keep-alive --once 7").unwrap();
    cluster.process(0).unwrap().pause().unwrap();
    sleep(Duration::from_secs(11)).await;
    cluster.process(0).unwrap().resume().unwrap();
    assert!(
        ctl(&cluster, "lease keep-alive --once 7")
            .unwrap()
            .contains("TTL(10)")
    );
}
