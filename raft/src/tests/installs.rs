//! Elections, writes and a crash while a member installs a snapshot.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;

use super::faults::{leave_one_behind, short_log};
use super::harness::{Cluster, Net, until};
use super::register::Disk;
use crate::Config;
use crate::transport::memory::MemoryNetwork;

/// The snapshot has 420 values of this length, about 420 KB.
const VALUE_BYTES: usize = 1000;
const KEPT_BYTES: u64 = 100_000;

/// Opens the gate also when a test fails, so that the member can end.
pub(super) struct Held(pub(super) Disk);

impl Drop for Held {
    fn drop(&mut self) {
        self.0.gate.open();
    }
}

/// Three members, of which the one at the returned place is held within an install.
async fn installing(tune: impl Fn(&mut Config)) -> (Cluster, usize, Held) {
    let tune = |config: &mut Config| {
        tune(config);
        config.wal.segment_bytes = 1 << 20;
    };
    let mut cluster = Cluster::start(&Net::Memory(MemoryNetwork::new()), 3, tune).await;
    let laggard = leave_one_behind(&mut cluster, &"v".repeat(VALUE_BYTES)).await;
    let held = Held(cluster.members[laggard].disk.clone());
    held.0.holds_installs.store(true, Ordering::Release);
    cluster.members[laggard].start().await;
    until(|| held.0.gate.is_reached.load(Ordering::Acquire)).await;
    (cluster, laggard, held)
}

fn steady(config: &mut Config) {
    short_log(config);
    config.heartbeat_interval = Duration::from_millis(100);
    config.election_timeout = Duration::from_millis(1500);
}

fn small_log(config: &mut Config) {
    short_log(config);
    config.kept_bytes_max = KEPT_BYTES;
    // Reservations are the leader's, so it must not change on a busy machine.
    config.election_timeout = Duration::from_secs(10);
}

/// Proposes `count` values through the leader, twenty at a time.
async fn write(cluster: &Cluster, leader: usize, count: usize) {
    let text = format!("k0={}", "v".repeat(VALUE_BYTES));
    for _ in 0..count / 20 {
        join_all((0..20).map(|_| cluster.propose(leader, &text))).await;
    }
    cluster.propose(leader, "written=1").await;
}

#[tokio::test]
async fn a_member_votes_while_it_installs_and_needs_no_second_snapshot() {
    let (mut cluster, laggard, held) = installing(steady).await;
    let old = cluster.leader().await;
    cluster.members[old].stop().await;
    let new = cluster.leader().await;
    assert!(new != old && new != laggard);
    let metrics = Arc::clone(cluster.members[laggard].node().metrics());
    assert_eq!(metrics.snapshots_installing.value(), 1);
    drop(held);
    cluster.propose(new, "after=1").await;
    let member = &mut cluster.members[laggard];
    assert_eq!(member.read("after").await.as_deref(), Some("1"));
    assert_eq!(metrics.snapshots_installing.value(), 0);
    assert_eq!(metrics.snapshots_received.value(), 1);
    member.stop().await;
    member.start().await;
    assert_eq!(member.read("after").await.as_deref(), Some("1"));
    assert_eq!(member.disk.live.lock().values.len(), 421);
    cluster.stop().await;
}

#[tokio::test]
async fn a_member_that_stops_between_the_install_and_the_purge_starts_again() {
    let (mut cluster, laggard, held) = installing(steady).await;
    let node = cluster.members[laggard].node().clone();
    let release = async {
        node.stopped().await;
        drop(held);
    };
    tokio::join!(cluster.members[laggard].stop(), release);
    let member = &mut cluster.members[laggard];
    until(|| member.disk.checkpoint.lock().values.contains_key("k299")).await;
    member.start().await;
    assert!(member.read("m119").await.is_some());
    assert_eq!(member.node().metrics().snapshots_received.value(), 0);
    cluster.stop().await;
}

#[tokio::test]
async fn writes_beyond_the_kept_bytes_do_not_cause_another_snapshot() {
    let (cluster, laggard, held) = installing(small_log).await;
    let leader = cluster.leader().await;
    let log = cluster.members[leader].store.clone().unwrap();
    write(&cluster, leader, 400).await;
    assert!(log.bytes_after(log.first_index()) > 3 * KEPT_BYTES);
    drop(held);
    let member = &cluster.members[laggard];
    assert!(member.read("written").await.is_some());
    assert_eq!(member.node().metrics().snapshots_received.value(), 1);
    // The extra log goes again.
    let first = log.first_index();
    write(&cluster, leader, 100).await;
    until(|| log.first_index() > first + 400).await;
    assert_eq!(log.metrics().snapshots_outrun.value(), 0);
    drop(log);
    cluster.stop().await;
}

#[tokio::test]
async fn the_log_stays_bounded_beside_an_install_that_never_ends() {
    let (cluster, laggard, held) = installing(small_log).await;
    let leader = cluster.leader().await;
    let log = cluster.members[leader].store.clone().unwrap();
    // Three times the snapshot.
    write(&cluster, leader, 3 * 420).await;
    until(|| log.bytes_after(log.first_index()) < 2 * KEPT_BYTES).await;
    assert_eq!(log.metrics().snapshots_outrun.value(), 1);
    drop((held, log));
    let member = &cluster.members[laggard];
    assert!(member.read("written").await.is_some());
    assert_eq!(member.node().metrics().snapshots_received.value(), 2);
    cluster.stop().await;
}
