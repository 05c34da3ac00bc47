//! Three learners need a snapshot at once: one waits, one transfer is broken off and resumed.

use quoin_proto::etcdserverpb::MemberPromoteRequest;
use quoin_tests::{
    cluster::{Cluster, Options},
    wait,
};

use super::{arm, observer::Observer, put_large};
use crate::support::{CALM, put};

/// Holds the thread that reads a snapshot on the sender.
const READING: &str = "backend-export-before-read";

pub(super) async fn learners_catch_up(observer: &Observer) {
    let flags = [
        CALM[0],
        "--max-learners=3",
        "--snapshot-count=5",
        "--snapshot-catchup-entries=1",
    ];
    let options = Options::new(1).flags(flags).wired();
    let mut cluster = Cluster::start(options).await.unwrap();
    observer
        .of(&cluster, 0)
        .is("etcd_network_known_peers", 1.0)
        .await;
    put_large(&cluster, 16).await;
    observer
        .of(&cluster, 0)
        .within("quoin_raft_checkpoints_total", 1.0..)
        .await;
    arm(&cluster, 0, READING, "3*off->pause").await;
    let first = add_learner(&mut cluster).await;
    let noise = cluster.wires().unwrap().noise(first);
    let has_two_chunks = || noise.passed_bytes() > 512 << 10;
    wait::until_true("chunks to arrive", wait::DEADLINE, has_two_chunks)
        .await
        .unwrap();
    add_learner(&mut cluster).await;
    add_learner(&mut cluster).await;

    let leader = observer.of(&cluster, 0);
    leader.is("etcd_network_known_peers", 4.0).await;
    leader.is("quoin_raft_snapshots_sending", 2.0).await;
    leader.is("quoin_raft_snapshots_waiting", 1.0).await;
    let (leader_id, id) = (
        leader.id().await,
        cluster.member_id(0, first).await.unwrap(),
    );
    let early = cluster
        .cluster(0)
        .unwrap()
        .member_promote(MemberPromoteRequest { id })
        .await;
    assert!(early.unwrap_err().message().contains("in sync with leader"));
    leader
        .is(
            "etcd_server_learner_promote_failures Reason=\"etcdserver:",
            1.0,
        )
        .await;
    noise.break_connections();
    arm(&cluster, 0, READING, "off").await;
    leader
        .rises(&format!(
            "etcd_network_snapshot_send_failures To=\"{id:x}\""
        ))
        .await;
    leader
        .rises(&format!("etcd_network_snapshot_send_success To=\"{id:x}\""))
        .await;
    leader.rises("quoin_raft_snapshots_resumed_total").await;

    let learner = observer.of(&cluster, first);
    let from = format!("From=\"{leader_id:x}\"");
    learner
        .rises(&format!("etcd_network_snapshot_receive_failures {from}"))
        .await;
    learner
        .rises(&format!("etcd_network_snapshot_receive_success {from}"))
        .await;
    for name in ["snap_db_fsync", "snap_db_save_total", "snap_fsync"] {
        learner
            .rises(&format!("etcd_{name}_duration_seconds_count"))
            .await;
    }
    learner.is("etcd_server_is_learner", 1.0).await;
    cluster.promote_member(0, first).await.unwrap();
    put(&cluster, first, "k", "v").await;
    learner.is("etcd_server_is_learner", 0.0).await;
    leader
        .is("etcd_server_learner_promote_successes", 1.0)
        .await;
}

/// Returns once the learner has read the member list, which the next addition changes.
async fn add_learner(cluster: &mut Cluster) -> usize {
    let position = cluster.add_member(0, true).await.unwrap();
    cluster.start_member(position).unwrap();
    let identity = cluster
        .member(position)
        .unwrap()
        .data
        .join("member/identity.json");
    wait::until_true("a learner to join", wait::DEADLINE, || identity.exists())
        .await
        .unwrap();
    position
}
