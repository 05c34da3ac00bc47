//! Lost leaders, restarts, partitions, laggards, damage.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;

use super::harness::{Cluster, Net, TestMember, until, within};
use super::register::{LONG, POISON};
use crate::transport::memory::MemoryNetwork;
use crate::{Config, ProposeError, StopReason};

pub(super) fn quick(config: &mut Config) {
    config.heartbeat_interval = Duration::from_millis(50);
    config.election_timeout = Duration::from_millis(400);
}

pub(super) fn short_log(config: &mut Config) {
    quick(config);
    config.snapshot_count = 40;
    config.kept_entries_count = 10;
}

async fn survives_the_loss_of_each_leader(net: Net) {
    let mut cluster = Cluster::start(&net, 3, quick).await;
    for round in 0..3 {
        let leader = cluster.leader().await;
        cluster.members[leader].stop().await;
        let next = (leader + 1) % 3;
        cluster.propose(next, &format!("round{round}=x")).await;
        cluster.members[leader].start().await;
        let read = cluster.members[leader].read(&format!("round{round}")).await;
        assert_eq!(read.as_deref(), Some("x"));
    }
    for member in &cluster.members {
        assert_eq!(member.read("round0").await.as_deref(), Some("x"));
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_lost_leader_is_replaced_over_memory() {
    survives_the_loss_of_each_leader(Net::Memory(MemoryNetwork::new())).await;
}

#[tokio::test]
async fn a_lost_leader_is_replaced_over_tcp() {
    survives_the_loss_of_each_leader(Net::Tcp).await;
}

#[tokio::test]
async fn all_members_restart_together_and_keep_everything() {
    let mut cluster = Cluster::start(&Net::Tcp, 3, quick).await;
    for number in 0..50 {
        cluster.propose(number % 3, &format!("k{number}=v")).await;
    }
    for member in &mut cluster.members {
        member.stop().await;
    }
    for member in &mut cluster.members {
        member.start().await;
    }
    for member in &cluster.members {
        assert_eq!(member.read("k49").await.as_deref(), Some("v"));
        assert_eq!(member.disk.live.lock().values.len(), 50);
    }
    cluster.stop().await;
}

/// Stops one follower, writes until what it needs is purged; its place.
pub(super) async fn leave_one_behind(cluster: &mut Cluster, value: &str) -> usize {
    let leader = cluster.leader().await;
    let laggard = (leader + 1) % 3;
    cluster.members[laggard].stop().await;
    let rounds = (0..300).map(|number| {
        let payload = Bytes::from(format!("k{number}={value}"));
        cluster.members[leader].node().propose(payload)
    });
    let results = within(futures_util::future::join_all(rounds)).await;
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    for place in (0..3).filter(|place| *place != laggard) {
        let checkpoints = cluster.members[place].node().metrics().clone();
        until(|| checkpoints.checkpoints.value() >= 1).await;
    }
    // One more checkpoint past the laggard, wherever the leader went.
    for number in 0..120 {
        cluster.propose(leader, &format!("m{number}={value}")).await;
    }
    let is_purged = |member: &TestMember| {
        let store = member.store.as_ref();
        store.is_none_or(|store| store.first_index() > 50)
    };
    until(|| cluster.members.iter().all(is_purged)).await;
    laggard
}

#[tokio::test]
async fn a_laggard_past_the_purge_catches_up_by_snapshot() {
    let mut cluster = Cluster::start(&Net::Tcp, 3, short_log).await;
    let laggard = leave_one_behind(&mut cluster, "v").await;
    cluster.members[laggard].start().await;
    assert_eq!(
        cluster.members[laggard].read("m119").await.as_deref(),
        Some("v")
    );
    let metrics = cluster.members[laggard].node().metrics().clone();
    assert!(metrics.snapshots_received.value() >= 1);
    assert_eq!(cluster.members[laggard].disk.live.lock().values.len(), 420);
    // It follows normally afterwards, and survives a restart.
    cluster.propose(laggard, "after=1").await;
    cluster.members[laggard].stop().await;
    cluster.members[laggard].start().await;
    assert_eq!(
        cluster.members[laggard].read("after").await.as_deref(),
        Some("1")
    );
    cluster.stop().await;
}

#[tokio::test]
async fn a_damaged_snapshot_is_refused_and_sent_again() {
    let network = MemoryNetwork::new();
    let mut cluster = Cluster::start(&Net::Memory(network.clone()), 3, short_log).await;
    // 420 values of 2 KiB: several chunks.
    let laggard = leave_one_behind(&mut cluster, &"v".repeat(2048)).await;
    network.corrupt_next(&cluster.members[laggard].address, 30_000);
    cluster.members[laggard].start().await;
    assert!(cluster.members[laggard].read("m119").await.is_some());
    let received = cluster.members[laggard].node().metrics().clone();
    assert!(received.snapshots_received.value() >= 1);
    let failed: u64 = cluster
        .members
        .iter()
        .map(|member| member.node().metrics().snapshots_send_failed.value())
        .sum();
    assert!(failed >= 1, "the damage hit a snapshot");
    assert_eq!(cluster.members[laggard].disk.live.lock().values.len(), 420);
    cluster.stop().await;
}

#[tokio::test]
async fn a_leader_cut_off_is_replaced_and_serves_no_stale_reads() {
    let network = MemoryNetwork::new();
    let cluster = Cluster::start(&Net::Memory(network.clone()), 3, quick).await;
    let old = cluster.leader().await;
    cluster.propose(old, "a=1").await;
    let address = |place: usize| cluster.members[place].address.as_str();
    let others: Vec<usize> = (0..3).filter(|place| *place != old).collect();
    for other in &others {
        network.cut(address(old), address(*other));
    }
    let isolated = cluster.members[old].node().clone();
    let stale_read = tokio::spawn(async move { isolated.read_index(1).await.map(|at| at.index) });
    // A proposal that is forwarded to the old leader has an unknown outcome.
    let old_id = cluster.members[old].node().status().member_id;
    let follower = cluster.members[others[0]].node();
    until(|| follower.status().leader.is_some_and(|id| id != old_id)).await;
    cluster.propose(others[0], "a=2").await;
    assert!(!stale_read.is_finished(), "no quorum, no read");
    network.heal();
    let index = within(stale_read).await.unwrap().unwrap();
    cluster.members[old].wait_applied(index).await;
    assert_eq!(cluster.members[old].value("a").as_deref(), Some("2"));
    cluster.propose(old, "a=3").await;
    assert_eq!(
        cluster.members[others[1]].read("a").await.as_deref(),
        Some("3")
    );
    cluster.stop().await;
}

#[tokio::test]
async fn broken_connections_and_delay_lose_nothing_acknowledged() {
    let network = MemoryNetwork::new();
    let cluster = Cluster::start(&Net::Memory(network.clone()), 3, quick).await;
    network.delay(Duration::from_millis(2));
    let mut acknowledged = Vec::new();
    for round in 0..20 {
        let place = round % 3;
        let node = cluster.members[place].node();
        let proposals = (0..20).map(|number| {
            let name = format!("r{round}n{number}");
            let payload = Bytes::from(format!("{name}=x"));
            async move { (name, node.propose(payload).await) }
        });
        let breaking = async {
            tokio::task::yield_now().await;
            network.break_connections(&cluster.members[(place + 1) % 3].address);
        };
        let both = async { tokio::join!(futures_util::future::join_all(proposals), breaking) };
        for (name, result) in within(both).await.0 {
            match result {
                Ok(()) => acknowledged.push(name),
                Err(ProposeError::Unknown(_)) => {}
                Err(other) => panic!("{other}"),
            }
        }
    }
    network.heal();
    assert!(acknowledged.len() >= 100, "{}", acknowledged.len());
    for member in &cluster.members {
        member.read("x").await;
        let live = member.disk.live.lock();
        assert!(
            acknowledged
                .iter()
                .all(|name| live.values.contains_key(name))
        );
    }
    cluster.stop().await;
}

/// etcd issue 8214: an error while applying was logged and passed over, and one
/// member kept old data. Whatever fails here for one member alone stops it.
#[tokio::test]
async fn a_failing_state_machine_stops_the_member_and_says_so() {
    let cluster = Cluster::start(&Net::Tcp, 1, quick).await;
    let node = cluster.members[0].node();
    let result = within(node.propose(Bytes::from(POISON))).await;
    assert!(
        matches!(result, Err(ProposeError::Unknown(_))),
        "{result:?}"
    );
    let reason = within(node.stopped()).await;
    assert!(matches!(reason, StopReason::Fatal(_)), "{reason}");
    until(|| !node.status().running).await;
    assert!(within(node.propose(Bytes::from("a=1"))).await.is_err());
    assert!(within(node.read_index(1)).await.is_err());
}

#[tokio::test]
async fn a_long_entry_leaves_the_leader_and_its_quorum_alone() {
    let cluster = Cluster::start(&Net::Tcp, 3, quick).await;
    let leader = cluster.leader().await;
    let node = cluster.members[leader].node().clone();
    let term = node.status().term;
    let proposing = node.clone();
    let payload = Bytes::from(format!("{LONG}=1"));
    let long = tokio::spawn(async move { proposing.propose(payload).await });
    for member in &cluster.members {
        until(|| member.disk.gate.is_reached.load(Ordering::Acquire)).await;
    }
    // All three apply it. Each of these rounds needs an answer of a quorum.
    let begun = std::time::Instant::now();
    let mut rounds = 0;
    while begun.elapsed() < 3 * cluster.members[leader].config.election_timeout {
        within(node.read_index(1)).await.unwrap();
        rounds += 1;
    }
    assert!(rounds > 2 && !long.is_finished());
    assert_eq!(cluster.members[leader].value(LONG), None);
    cluster
        .members
        .iter()
        .for_each(|member| member.disk.gate.open());
    within(long).await.unwrap().unwrap();
    assert_eq!(
        cluster.members[leader].read(LONG).await.as_deref(),
        Some("1")
    );
    assert_eq!((node.status().term, cluster.leader().await), (term, leader));
    cluster.stop().await;
}

/// Members on several continents, or on slow machines, while nobody writes.
#[tokio::test]
async fn a_quorum_that_answers_after_the_next_heartbeat_is_due_is_one() {
    let network = MemoryNetwork::new();
    let tune = |config: &mut Config| config.heartbeat_interval = Duration::from_millis(50);
    let cluster = Cluster::start(&Net::Memory(network.clone()), 3, tune).await;
    let leader = cluster.leader().await;
    let node = cluster.members[leader].node();
    let term = node.status().term;
    network.delay(Duration::from_millis(40));
    let begun = std::time::Instant::now();
    while begun.elapsed() < 2 * cluster.members[leader].config.election_timeout {
        within(node.read_index(1)).await.unwrap();
    }
    assert_eq!((node.status().term, cluster.leader().await), (term, leader));
    cluster.stop().await;
}

#[tokio::test]
async fn a_proposal_without_a_quorum_waits_and_may_be_given_up() {
    let mut cluster = Cluster::start(&Net::Tcp, 3, quick).await;
    cluster.leader().await;
    cluster.members[1].stop().await;
    cluster.members[2].stop().await;
    let node = cluster.members[0].node().clone();
    let waiting = node.propose(Bytes::from("a=1"));
    assert!(
        tokio::time::timeout(Duration::from_millis(100), waiting)
            .await
            .is_err()
    );
    until(|| node.metrics().proposals_pending.value() == 0).await;
    cluster.members[1].start().await;
    cluster.propose(0, "b=1").await;
    cluster.stop().await;
}
