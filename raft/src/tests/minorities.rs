//! Member 1 leads a cluster of only itself, with the ids of a live cluster of three.

use super::forks::quick;
use super::harness::{Cluster, Net, TestMember, until, within};
use crate::transport::memory::MemoryNetwork;
use crate::{MembershipChange, StopReason};

async fn write(cluster: &Cluster, value: &str) {
    let text = format!("k={value}");
    cluster.propose(cluster.leader().await, &text).await;
    for member in cluster.members.iter().filter(|it| it.node.is_some()) {
        assert_eq!(member.read("k").await.unwrap(), value);
    }
}

async fn wait_forked(member: &TestMember, peers: &[u64]) {
    until(|| member.node().forked_peers() == peers).await;
}

/// A stopped cluster that has grown from member 1, and a copy of that member from before.
async fn grown() -> (Cluster, TestMember) {
    let mut cluster = Cluster::new(&Net::Memory(MemoryNetwork::new()), 3, quick);
    let joiners = cluster.members[0].config.members.split_off(1);
    cluster.members[0].start().await;
    write(&cluster, "old").await;
    cluster.members[0].stop().await;
    let stale = cluster.members[0].copy();
    cluster.members[0].start().await;
    for (place, joiner) in (1..).zip(joiners) {
        let leader = cluster.members[cluster.leader().await].node().clone();
        cluster.members[place].config.members.clear();
        cluster.members[place].start().await;
        let add = leader.change_membership(MembershipChange::Add(joiner));
        within(add).await.unwrap();
        until(|| leader.voters().len() == place + 1).await;
    }
    until(|| {
        cluster
            .members
            .iter()
            .all(|it| it.node().voters_in_log().len() == 1)
    })
    .await;
    write(&cluster, "new").await;
    for member in &mut cluster.members {
        member.stop().await;
    }
    (cluster, stale)
}

#[tokio::test]
async fn a_lone_stale_leader_halts_nobody_and_stops_when_the_majority_has_a_leader() {
    let (mut cluster, mut stale) = grown().await;
    stale.start().await;
    assert_eq!(stale.read("k").await.unwrap(), "old");
    // Without a write, its log would be a prefix of the others', and it would catch up.
    within(stale.node().propose("k=stale".into()))
        .await
        .unwrap();
    cluster.members[1].start().await;
    wait_forked(&cluster.members[1], &[1]).await;
    wait_forked(&stale, &[2]).await;

    cluster.members[2].start().await;
    let reason = within(stale.node().stopped()).await;
    assert!(
        matches!(
            reason,
            StopReason::Forked {
                is_minority: true,
                ..
            }
        ),
        "{reason:?}"
    );
    stale.stop().await;
    write(&cluster, "newer").await;
    assert_eq!(cluster.members[1].node().forked_peers(), [1]);

    cluster.members[0].start().await;
    write(&cluster, "healed").await;
    for member in &cluster.members {
        wait_forked(member, &[]).await;
    }
    cluster.stop().await;
}
