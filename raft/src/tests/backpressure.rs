//! A member whose state machine asks for backpressure lags, and takes part in Raft all the same.

use super::faults::{leave_one_behind, short_log};
use super::harness::{Cluster, Net, until, within};
use crate::transport::memory::MemoryNetwork;

#[tokio::test]
async fn a_saturated_follower_appends_and_votes_but_queues_nothing_for_apply() {
    let mut cluster = Cluster::start(&Net::Memory(MemoryNetwork::new()), 3, |_| {}).await;
    let leader = cluster.leader().await;
    let (slow, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let saturation = cluster.members[slow].disk.is_saturated.clone();
    saturation.send_replace(true);
    cluster.propose(leader, "k=first").await;
    until(|| saturation.receiver_count() > 0).await;
    // From here on every commit needs the saturated member.
    cluster.members[other].stop().await;
    for number in 0..50 {
        cluster.propose(leader, &format!("k={number}")).await;
    }
    let status = cluster.members[slow].node().status();
    assert!(status.committed_index + 40 < status.last_log_index);
    assert_eq!(cluster.members[slow].value("k"), None);

    let term = status.term;
    cluster.members[leader].stop().await;
    cluster.members[other].start().await;
    cluster.leader().await;
    assert!(cluster.members[slow].node().status().term > term);
    saturation.send_replace(false);
    until(|| cluster.members[slow].value("k").as_deref() == Some("49")).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_saturated_member_stops_and_its_replay_waits_too() {
    let mut cluster = Cluster::start(&Net::Memory(MemoryNetwork::new()), 1, |_| {}).await;
    cluster.leader().await;
    cluster.propose(0, "k=1").await;
    let member = &mut cluster.members[0];
    let saturation = member.disk.is_saturated.clone();
    saturation.send_replace(true);
    let proposal = member.node().propose("k=2".into());
    tokio::select! {
        result = proposal => panic!("applied under backpressure: {result:?}"),
        () = until(|| saturation.receiver_count() > 0) => {}
    }
    member.stop().await;
    let live = member.disk.live.clone();
    let relief = async {
        until(|| saturation.receiver_count() > 0).await;
        assert!(live.lock().values.is_empty());
        saturation.send_replace(false);
    };
    within(async { tokio::join!(member.start(), relief) }).await;
    until(|| member.value("k").as_deref() == Some("2")).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_saturated_member_that_needs_a_snapshot_catches_up() {
    let mut cluster = Cluster::start(&Net::Memory(MemoryNetwork::new()), 3, short_log).await;
    let slow = leave_one_behind(&mut cluster, "v").await;
    let saturation = cluster.members[slow].disk.is_saturated.clone();
    cluster.members[slow].start().await;
    saturation.send_replace(true);
    let leader = cluster.leader().await;
    // A snapshot may bring the first of these.
    within(async {
        while saturation.receiver_count() == 0 {
            cluster.propose(leader, "before=1").await;
        }
    })
    .await;
    cluster.propose(leader, "after=1").await;
    assert_eq!(cluster.members[slow].value("after"), None);
    saturation.send_replace(false);
    until(|| cluster.members[slow].value("after").is_some()).await;
    assert!(cluster.members[slow].value("k0").is_some());
    cluster.stop().await;
}
