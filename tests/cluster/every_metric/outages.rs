//! Scenarios on three members: a damaged connection, a lost leader, a lost quorum, a disk that
//! hangs, and a state that differs.

use quoin_tests::{
    cluster::{Cluster, Options},
    http,
};
use serde_json::json;

use super::{
    arm,
    observer::{Observer, Target},
};
use crate::{
    caller::Caller,
    digest::plant,
    support::{CALM, put},
};

pub(super) async fn members_fail(observer: &Observer) {
    let options = Options::new(3).flags(CALM).wired();
    let mut cluster = Cluster::start(options).await.unwrap();
    let leader = cluster.wait_leader().await.unwrap();
    let follower = (leader + 1) % 3;
    let leader_id = observer.of(&cluster, leader).id().await;
    let of_leader = |name: &str, label: &str| format!("{name} {label}=\"{leader_id:x}\"");
    let member = observer.of(&cluster, follower);
    member.is("etcd_network_active_peers", 2.0).await;
    member
        .rises(&of_leader("etcd_network_peer_sent_bytes_total", "To"))
        .await;
    member
        .rises(&of_leader("etcd_network_peer_received_bytes_total", "From"))
        .await;
    member
        .rises(&of_leader(
            "etcd_network_peer_round_trip_time_seconds_count",
            "To",
        ))
        .await;
    cluster.wires().unwrap().noise(follower).flip_next();
    put(&cluster, leader, "k", &"v".repeat(100_000)).await;
    member
        .rises("etcd_network_peer_received_failures_total")
        .await;
    put(&cluster, follower, "k", "v").await;

    let changes = "etcd_server_leader_changes_seen_total";
    let before = member.scrape().await.sum(changes);
    let term = cluster.status(follower).await.unwrap().raft_term;
    observer.of(&cluster, 3 - leader - follower).scrape().await;
    cluster.kill(leader).unwrap();
    let member = observer.of(&cluster, follower);
    member
        .is(&of_leader("etcd_network_active_peers", "Remote"), 0.0)
        .await;
    member
        .rises(&of_leader(
            "etcd_network_disconnected_peers_total",
            "Remote",
        ))
        .await;
    member
        .rises(&of_leader("etcd_network_peer_sent_failures_total", "To"))
        .await;
    put(&cluster, follower, "k", "v").await;
    // Each term has at most one leader; usually one term has passed.
    let terms = (cluster.status(follower).await.unwrap().raft_term - term) as f64;
    member.within(changes, before + 1.0..=before + terms).await;

    let leader = cluster.wait_leader().await.unwrap();
    let member = observer.of(&cluster, leader);
    member.is("etcd_server_is_leader", 1.0).await;
    member
        .rises("etcd_server_heartbeat_send_failures_total")
        .await;
    arm(
        &cluster,
        leader,
        "backend-checkpoint-before-commit",
        "pause",
    )
    .await;
    put(&cluster, leader, "k", "v").await;
    for other in cluster.running().into_iter().filter(|one| *one != leader) {
        cluster.kill(other).unwrap();
    }
    without_a_quorum(observer.of(&cluster, leader), &cluster, leader).await;
}

/// Clients give up long before the server's own timeout; their requests count as failed.
async fn without_a_quorum(member: Target<'_>, cluster: &Cluster, position: usize) {
    let caller = Caller::new(cluster, position);
    let before = member.scrape().await;
    arm(cluster, position, "wal-append-before-write", "pause").await;
    let mut calls = vec![caller.open("KV.Range", json!({"key": "k"})).await];
    for count in 1..=10 {
        // One at a time: each becomes an entry, until no more entries may be under way.
        calls.push(caller.open("KV.Put", json!({"key": "k"})).await);
        member
            .within("etcd_server_proposals_pending", f64::from(count)..)
            .await;
    }
    drop(calls);
    member.rises("quoin_raft_commit_wait_seconds").await;
    let grown = async |selector: &str, count: f64| {
        member
            .within(selector, before.sum(selector) + count..)
            .await;
    };
    grown("etcd_server_proposals_failed_total", 10.0).await;
    grown(
        "etcd_server_request_duration_seconds_count type=\"Put\" success=\"false\"",
        10.0,
    )
    .await;
    grown(
        "etcd_server_request_duration_seconds_count type=\"Range\" success=\"false\"",
        1.0,
    )
    .await;
    grown("etcd_server_slow_read_indexes_total", 1.0).await;
    grown("etcd_server_read_indexes_failed_total", 1.0).await;
    member.is("etcd_server_has_leader", 0.0).await;
    member.rises("quoin_raft_disk_stalls_total").await;
    member.rises("quoin_backend_step_seconds").await;
    member.rises("quoin_stall_seconds").await;
    member.constant("quoin_volume_available_bytes", 1e6..).await;
    member.constant("quoin_volume_shortfall_bytes", ..1.0).await;
}

pub(super) async fn a_state_differs(observer: &Observer) {
    // With a thread of their own, scrapes are answered while a failpoint holds apply.
    let flags = [CALM[0], "--state-digest-interval=200ms", "--rpc-threads=1"];
    let mut cluster = Cluster::start(Options::new(3).flags(flags)).await.unwrap();
    let leader = cluster.wait_leader().await.unwrap();
    let bad = (leader + 1) % 3;
    let member = observer.of(&cluster, bad);
    let (id, equal) = (member.id().await, "quoin_state_digest_equal_index");
    member.scrape().await;
    put(&cluster, leader, "k", "v").await;
    let index = cluster.status(leader).await.unwrap().raft_applied_index;
    put(&cluster, leader, "k", "v").await;
    member.within(equal, index as f64..).await;
    cluster.terminate(bad).await.unwrap();
    plant(&cluster, bad, "x").await;
    cluster.start_member(bad).unwrap();
    put(&cluster, leader, "k", "v").await;

    let member = observer.of(&cluster, bad);
    let port = cluster.member(bad).unwrap().client_port;
    let check = "etcd_server_healthcheck name=\"data_corruption\"";
    member.is("quoin_state_digest_quarantined", 1.0).await;
    member.rises("quoin_state_digest_differences_total").await;
    http::get(port, "/readyz").await.unwrap();
    member.is(check, 0.0).await;
    arm(&cluster, bad, "apply-install-before-watch", "pause").await;
    let request = json!({"member_id": id});
    let mut repair = Caller::new(&cluster, bad)
        .open("Repair.Repair", request)
        .await;
    let applying = "etcd_server_snapshot_apply_in_progress_total";
    member.is(applying, 1.0).await;
    arm(&cluster, bad, "apply-install-before-watch", "off").await;
    repair.next().await.unwrap();
    member.is(applying, 0.0).await;
    member.is("quoin_state_digest_repairs_total", 1.0).await;
    member.is("quoin_state_digest_quarantined", 0.0).await;
    http::get(port, "/readyz").await.unwrap();
    member.is(check, 1.0).await;
}
