//! Disks that do not answer while the network does.

use std::time::{Duration, Instant};

use bytes::Bytes;
use quoin_wal::storage::Loss;

use super::harness::{Cluster, Net, until, within};
use crate::Config;
use crate::transport::memory::MemoryNetwork;

fn quick(config: &mut Config) {
    config.heartbeat_interval = Duration::from_millis(50);
    config.election_timeout = Duration::from_millis(400);
}

/// etcd issue 14370: a cluster of one answered before its own sync, and power loss
/// took what it had acknowledged.
#[tokio::test]
async fn issue_14370_a_single_member_acknowledges_after_its_own_sync() {
    let mut cluster = Cluster::start_on_faulty_disks(&Net::Tcp, 1, quick).await;
    cluster.propose(0, "before=1").await;
    let disk = cluster.members[0].storage.clone().unwrap();
    disk.hang(true);
    let node = cluster.members[0].node().clone();
    let proposing = node.clone();
    let pending = tokio::spawn(async move { proposing.propose(Bytes::from("k=1")).await });
    // The watchdog has seen it hang: time enough for a wrong answer.
    until(|| node.metrics().disk_stalls.value() == 1).await;
    assert!(!pending.is_finished(), "acknowledged without a sync");
    assert_eq!(
        cluster.members[0].value("k"),
        None,
        "applied without a sync"
    );
    // Nobody could take over.
    assert!(node.watch_leader().borrow().is_leader);
    disk.hang(false);
    within(pending).await.unwrap().unwrap();
    let after = disk.after_crash(Loss::Drop);
    cluster.members[0].stop().await;
    cluster.members[0].storage = Some(after);
    cluster.members[0].start().await;
    for name in ["before", "k"] {
        assert_eq!(cluster.members[0].read(name).await.as_deref(), Some("1"));
    }
    cluster.stop().await;
}

/// A follower that is there but takes no entries does not make the leader's log grow.
#[tokio::test]
async fn a_follower_with_a_hanging_disk_does_not_hold_the_log_back() {
    let tune = |config: &mut Config| {
        quick(config);
        config.kept_bytes_max = 1 << 20;
    };
    let net = Net::Memory(MemoryNetwork::new());
    let cluster = Cluster::start_on_faulty_disks(&net, 3, tune).await;
    let leader = cluster.leader().await;
    let slow = (leader + 1) % 3;
    let disk = cluster.members[slow].storage.clone().unwrap();
    disk.hang(true);
    let log = cluster.members[leader].store.clone().unwrap();
    let value = "v".repeat(40_000);
    for _ in 0..500 {
        if log.first_index() > 0 {
            break;
        }
        cluster.propose(leader, &format!("k={value}")).await;
    }
    assert!(log.first_index() > 0, "twenty times the bound is kept");
    drop(log);
    disk.hang(false);
    assert_eq!(cluster.members[slow].read("k").await, Some(value));
    cluster.stop().await;
}

#[tokio::test]
async fn the_log_is_short_unless_a_member_is_away() {
    let tune =
        |config: &mut Config| (config.kept_bytes_max, config.snapshot_count) = (16 << 20, 20);
    let net = Net::Memory(MemoryNetwork::new());
    let mut cluster = Cluster::start_on_faulty_disks(&net, 3, tune).await;
    let leader = cluster.leader().await;
    let (away, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let logs = [leader, other].map(|place| cluster.members[place].store.clone().unwrap());
    let active_count = || -> u64 {
        let peers = logs.iter().flat_map(|log| log.metrics().peers());
        peers.map(|(_, peer)| peer.active.value()).sum()
    };
    let write = format!("k={}", "v".repeat(20_000));
    until(|| active_count() == 4).await;
    for _ in 0..150 {
        cluster.propose(leader, &write).await;
        cluster.members[away].read("k").await;
    }
    until(|| logs.iter().all(|log| log.first_index() > 0)).await;
    cluster.members[away].stop().await;
    until(|| active_count() == 2).await;
    for _ in 0..150 {
        cluster.propose(leader, &write).await;
    }
    assert!(logs.iter().all(|log| log.first_index() < 150));
    drop(logs);
    cluster.stop().await;
}

/// The leader asks on and on, and each answer waits for the disk.
#[tokio::test]
async fn heartbeats_do_not_pile_up_behind_a_hanging_disk() {
    let net = Net::Memory(MemoryNetwork::new());
    let cluster = Cluster::start_on_faulty_disks(&net, 3, quick).await;
    let leader = cluster.leader().await;
    let slow = &cluster.members[(leader + 1) % 3];
    let disk = slow.storage.clone().unwrap();
    disk.hang(true);
    cluster.propose(leader, "a=1").await;
    let timeout = slow.config.election_timeout;
    tokio::time::sleep(2 * timeout).await;
    let before = slow.node().tasks_count();
    tokio::time::sleep(5 * timeout).await;
    let more = slow.node().tasks_count().saturating_sub(before);
    // A dozen were sent meanwhile.
    assert!(more < 8, "{more} more tasks wait for the disk");
    disk.hang(false);
    cluster.stop().await;
}

/// A leader whose disk hangs loses the leadership, says so, and serves nothing
/// stale; the cluster goes on. The bound: the stall is seen within one and a
/// quarter election timeouts, handing over takes the round of an election.
#[tokio::test]
async fn a_leader_with_a_hanging_disk_is_replaced_and_says_so() {
    let net = Net::Memory(MemoryNetwork::new());
    let cluster = Cluster::start_on_faulty_disks(&net, 3, quick).await;
    let old = cluster.leader().await;
    cluster.propose(old, "a=1").await;
    let others: Vec<usize> = (0..3).filter(|place| *place != old).collect();
    let disk = cluster.members[old].storage.clone().unwrap();
    let node = cluster.members[old].node().clone();
    disk.hang(true);
    let begun = Instant::now();
    // The others commit it: the leader's own disk is not needed for that.
    cluster.propose(old, "a=2").await;
    let leads = |place: &usize| {
        let node = cluster.members[*place].node();
        node.watch_leader().borrow().is_leader
    };
    until(|| others.iter().any(leads)).await;
    let replaced = begun.elapsed();
    let bound = 4 * cluster.members[old].config.election_timeout;
    assert!(replaced < bound, "replaced after {replaced:?}");
    until(|| !node.watch_leader().borrow().is_leader).await;
    assert_eq!(node.metrics().disk_stalls.value(), 1);
    let reading = node.clone();
    let read = tokio::spawn(async move { reading.read_index(1).await.map(|at| at.index) });
    for number in 3..20 {
        cluster
            .propose(others[number % 2], &format!("a={number}"))
            .await;
    }
    disk.hang(false);
    let index = within(read).await.unwrap().unwrap();
    assert!(index > 1, "{index}");
    assert_eq!(cluster.members[old].read("a").await.as_deref(), Some("19"));
    cluster.propose(old, "a=20").await;
    for place in 0..3 {
        assert_eq!(
            cluster.members[place].read("a").await.as_deref(),
            Some("20")
        );
    }
    cluster.stop().await;
}

/// Whoever took over would need the vote of the slow member, which waits for the same disk.
#[tokio::test]
async fn a_leader_whose_disk_the_quorum_needs_leads_on() {
    let tune = |config: &mut Config| {
        quick(config);
        config.election_timeout = Duration::from_secs(1);
    };
    let net = Net::Memory(MemoryNetwork::new());
    let cluster = Cluster::start_on_faulty_disks(&net, 2, tune).await;
    let leader = cluster.leader().await;
    cluster.propose(leader, "a=1").await;
    let disk = cluster.members[leader].storage.clone().unwrap();
    let node = cluster.members[leader].node().clone();
    disk.hang(true);
    let proposing = node.clone();
    let pending = tokio::spawn(async move { proposing.propose(Bytes::from("a=2")).await });
    until(|| node.metrics().disk_stalls.value() == 1).await;
    // Time enough to give the leadership up.
    tokio::time::sleep(cluster.members[leader].config.election_timeout).await;
    for member in &cluster.members {
        assert_eq!(member.read("a").await.as_deref(), Some("1"));
    }
    disk.hang(false);
    within(pending).await.unwrap().unwrap();
    let value = cluster.members[leader].read("a").await;
    assert_eq!(value.as_deref(), Some("2"));
    cluster.stop().await;
}

#[tokio::test]
async fn a_follower_with_a_hanging_disk_is_not_heard_and_gets_no_leadership() {
    let net = Net::Memory(MemoryNetwork::new());
    let cluster = Cluster::start_on_faulty_disks(&net, 3, |_| {}).await;
    let leader = cluster.leader().await;
    let (node, hung) = (
        cluster.members[leader].node(),
        &cluster.members[(leader + 1) % 3],
    );
    cluster.propose(leader, "k=0").await;
    hung.wait_applied(node.status().applied_index).await;
    let (id, disk) = (hung.config.member_id, hung.storage.clone().unwrap());
    disk.hang(true);
    cluster.propose(leader, "k=1").await;
    let silence = hung.config.election_timeout * 2;
    until(|| !node.members_heard(silence).contains(&id)).await;
    let moved = node.transfer_leadership(Some(id), silence).await;
    assert_eq!(moved, Err(crate::TransferError::NoTarget));
    disk.hang(false);
    cluster.stop().await;
}

/// The cluster is idle, so no write of the leader shows that its disk hangs.
#[tokio::test]
async fn a_leader_that_cannot_read_what_a_follower_lacks_makes_way() {
    let tune = |config: &mut Config| {
        quick(config);
        config.cache_bytes_max = 0;
    };
    let net = Net::Memory(MemoryNetwork::new());
    let mut cluster = Cluster::start_on_faulty_disks(&net, 3, tune).await;
    let behind = (cluster.leader().await + 1) % 3;
    cluster.members[behind].stop().await;
    let leader = cluster.leader().await;
    for value in 0..20 {
        cluster.propose(leader, &format!("k={value}")).await;
    }
    let log = cluster.members[leader].store.clone().unwrap();
    until(|| log.writing_for().is_zero()).await;
    drop(log);
    let disk = cluster.members[leader].storage.clone().unwrap();
    disk.hang(true);
    cluster.members[behind].start().await;
    until(|| cluster.members[behind].value("k").as_deref() == Some("19")).await;
    disk.hang(false);
    cluster.stop().await;
}
