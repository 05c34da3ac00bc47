//! Peers that lose bytes, go down or are removed: how the others recover and what they log.

use std::time::Duration;

use quoin_tests::{
    cluster::{Cluster, Options},
    http, wait,
    wires::{End, Trouble},
};
use serde_json::Value;
use tokio::time::Instant;

use crate::support::{CALM, assert_members_agree, put, put_request};

/// Lines that a follower of etcd writes in a minute with one of three members down. Its leader
/// writes 52, and more under load or without a quorum.
const LINES_MAX: usize = 23;

/// Frequent heartbeats, so that retries come quickly; and no lines about a slow machine.
const FAST: [&str; 2] = ["--heartbeat-interval=20", "--warning-apply-duration=1m"];

fn output(cluster: &mut Cluster, member: usize) -> String {
    cluster.process(member).unwrap().output()
}

async fn wait_line(cluster: &mut Cluster, member: usize, skip: usize, texts: &[&str]) {
    let process = cluster.process(member).unwrap();
    let found = wait::until(texts[0], wait::DEADLINE, async || {
        let output = process.output();
        let mut lines = output.lines().skip(skip);
        let is_wanted = |line: &str| texts.iter().all(|text| line.contains(text));
        lines.any(is_wanted).then_some(()).ok_or("no such line")
    });
    found.await.unwrap();
}

async fn hex_id(cluster: &Cluster, member: usize) -> String {
    let header = cluster.status(member).await.unwrap().header.unwrap();
    format!("{:x}", header.member_id)
}

/// Checks the lines after the first `skip`: few, without debug text or decimal ids.
fn assert_quiet(output: &str, skip: usize, ids: &[String]) {
    // A busy machine adds elections and slow requests; each is a line of its own by design.
    let is_of_the_machine = |line: &Value| {
        line["logger"] == "raft" && line["level"] == "info"
            || line["msg"] == "request stats" && line["error"].is_null()
    };
    let lines = output.lines().skip(skip);
    let lines = lines.filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let count = lines.filter(|line| !is_of_the_machine(line)).count();
    assert!(count <= LINES_MAX, "{count} lines:\n{output}");
    let decimal = |id: &String| u64::from_str_radix(id, 16).unwrap().to_string();
    let debug = ["Some(", "Err(", "Unreachable", "openraft", "quoin_", " { "];
    for text in ids.iter().map(decimal).chain(debug.map(String::from)) {
        let line = output.lines().find(|line| line.contains(&text));
        assert_eq!(line, None, "{text}");
    }
}

async fn heartbeat_failures(cluster: &Cluster, member: usize) -> f64 {
    let port = cluster.member(member).unwrap().client_port;
    let name = "etcd_server_heartbeat_send_failures_total";
    http::metric(port, name).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_catches_up_after_a_relay_discarded_bytes_in_either_direction() {
    let options = Options::new(3).flags(CALM).wired();
    let mut cluster = Cluster::start(options).await.unwrap();
    let leader = cluster.wait_leader().await.unwrap();
    let follower = (leader + 1) % 3;
    let (there, back) = (End::Member(leader), End::Member(follower));
    for way in [(there, back), (back, there)] {
        let skip = output(&mut cluster, leader).lines().count();
        let wires = cluster.wires().unwrap().clone();
        let discard = wires.trouble([way], Trouble::Discard(100));
        // More appends than may be unanswered, so that no later one exposes the gap.
        for number in 0..40 {
            put(&cluster, leader, &format!("key/{number}"), "v").await;
        }
        wires.lift(&discard);
        assert!(discard.bites() > 0);
        assert_members_agree(&cluster).await;
        let id = hex_id(&cluster, follower).await;
        // If the leader has not dialled again since the first round, it has no connection of its
        // own to lose, and closes the follower's.
        let warning = match way == (there, back) {
            true => ["lost TCP streaming connection with remote peer", &id],
            false => ["TCP streaming connection", &id],
        };
        wait_line(&mut cluster, leader, skip, &warning).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outages_are_logged_once_and_in_words() {
    let flags = FAST
        .into_iter()
        .chain(["--snapshot-count=50", "--snapshot-catchup-entries=5"]);
    let mut cluster = Cluster::start(Options::new(3).flags(flags)).await.unwrap();
    let leader = cluster.wait_leader().await.unwrap();
    let (down, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let mut ids = Vec::new();
    for member in 0..3 {
        ids.push(hex_id(&cluster, member).await);
        wait_line(&mut cluster, member, 0, &["elected leader"]).await;
    }
    for member in [leader, other] {
        wait_line(&mut cluster, member, 0, &["peer became active", &ids[down]]).await;
    }
    let skips = [0, 1, 2].map(|member| output(&mut cluster, member).lines().count());

    // One member down, under load, until it needs a snapshot and 100 heartbeats have failed.
    cluster.kill(down).unwrap();
    for number in 0..60 {
        put(&cluster, leader, &format!("key/{number}"), "v").await;
    }
    let failed = wait::until("heartbeats to fail", wait::DEADLINE, async || {
        let count = heartbeat_failures(&cluster, leader).await;
        let count = count + heartbeat_failures(&cluster, other).await;
        (count >= 100.0).then_some(()).ok_or(count)
    });
    failed.await.unwrap();
    for member in [leader, other] {
        let inactive = ["peer became inactive", &ids[down]];
        wait_line(&mut cluster, member, skips[member], &inactive).await;
        assert_quiet(&output(&mut cluster, member), skips[member], &ids);
    }

    // No quorum, with failing writes and health checks.
    let skip = output(&mut cluster, leader).lines().count();
    cluster.kill(other).unwrap();
    wait_line(&mut cluster, leader, skip, &["lost leader"]).await;
    let port = cluster.member(leader).unwrap().client_port;
    let puts = (0..100).map(async |number| {
        let request = put_request(&"k".repeat(number + 1), "v");
        let mut kv = cluster.kv(leader).unwrap();
        let (put, health) = tokio::join!(kv.put(request), http::get(port, "/health"));
        assert!(put.is_err() && health.unwrap().0 == 503);
    });
    futures_util::future::join_all(puts).await;
    assert_quiet(&output(&mut cluster, leader), skip, &ids);

    let skip = output(&mut cluster, leader).lines().count();
    cluster.start_member(down).unwrap();
    wait_line(
        &mut cluster,
        leader,
        skip,
        &["peer became active", &ids[down]],
    )
    .await;
    wait_line(&mut cluster, leader, skip, &["elected leader"]).await;
    cluster.wait_ready().await.unwrap();
    assert_quiet(&output(&mut cluster, leader), skip, &ids);
    assert_quiet(&output(&mut cluster, down), usize::MAX, &ids);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_is_logged_in_a_few_plain_lines() {
    let mut cluster = Cluster::start(Options::new(1).interposed()).await.unwrap();
    let ids = [hex_id(&cluster, 0).await];
    let process = cluster.process(0).unwrap().id();
    let skip = output(&mut cluster, 0).lines().count();
    let control = cluster.control(0).unwrap();
    control.wait_attached(process).await.unwrap();
    control.limit_space(Some(0)).unwrap();
    let value = "v".repeat(1 << 20);
    let mut kv = cluster.kv(0).unwrap();
    while kv.put(put_request("k", &value)).await.is_ok() {}
    let process = cluster.process(0).unwrap();
    process.wait_ended(wait::DEADLINE).await.unwrap();
    let output = process.output();
    assert!(output.contains("make room on this volume"), "{output}");
    assert_quiet(&output, skip, &ids);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_follower_exits_without_waiting_for_an_election_timeout() {
    const ELECTION: Duration = Duration::from_secs(20);
    let flag = format!("--election-timeout={}", ELECTION.as_millis());
    let mut cluster = Cluster::start(Options::new(3).flags([flag])).await.unwrap();
    let leader = cluster.wait_leader().await.unwrap();
    let removed = (leader + 1) % 3;
    let leaders_id = hex_id(&cluster, leader).await;
    wait_line(
        &mut cluster,
        removed,
        0,
        &["peer became active", &leaders_id],
    )
    .await;
    cluster.remove_member(leader, removed).await.unwrap();
    let began = Instant::now();
    let process = cluster.process(removed).unwrap();
    assert!(process.wait_ended(wait::DEADLINE).await.unwrap().success());
    assert!(began.elapsed() < ELECTION / 4, "{:?}", began.elapsed());
}
