//! Member 1 leads a cluster of only itself, with the ids of a live cluster of three.

use super::forks::quick;
use super::harness::{Cluster, Net, TestMember, until, within};
use super::register::Register;
use crate::transport::memory::MemoryNetwork;
use crate::{LogStore, MembershipChange, StateMachine, StopReason};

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

/// Starts a forced copy of a stopped member in its place.
async fn force(member: &TestMember) -> TestMember {
    let mut forced = member.copy();
    let log = LogStore::open(&forced.config).unwrap();
    let applied = Register::open(forced.disk.clone(), None).applied();
    forced.config.refused_members = log.force_alone(&applied, forced.config.member_id).unwrap();
    log.close().unwrap();
    drop(log);
    forced.start().await;
    forced.read("k").await;
    forced
}

async fn three() -> Cluster {
    let cluster = Cluster::start(&Net::Memory(MemoryNetwork::new()), 3, quick).await;
    write(&cluster, "old").await;
    cluster
}

#[tokio::test]
async fn a_quorum_outlives_a_forced_leader_or_follower_and_a_restart_beside_it() {
    for offset in [0, 1] {
        let mut cluster = three().await;
        let place = (cluster.leader().await + offset) % 3;
        let others = [(place + 1) % 3, (place + 2) % 3];
        cluster.members[place].stop().await;
        let mut forced = force(&cluster.members[place]).await;
        for restarted in others {
            for other in others {
                wait_forked(&cluster.members[other], &[forced.config.member_id]).await;
            }
            cluster.members[restarted].stop().await;
            cluster.members[restarted].start().await;
        }
        write(&cluster, "new").await;
        assert_eq!(forced.read("k").await.unwrap(), "old");
        forced.stop().await;
        cluster.stop().await;
    }
}

#[tokio::test]
async fn old_members_that_start_after_a_forced_one_leave_without_an_election() {
    let mut cluster = three().await;
    for member in &mut cluster.members {
        member.stop().await;
    }
    let mut forced = force(&cluster.members[0]).await;
    for member in &mut cluster.members[1..] {
        member.start().await;
    }
    for member in &cluster.members[1..] {
        let reason = within(member.node().stopped()).await;
        assert!(matches!(reason, StopReason::Removed), "{reason}");
    }
    forced.stop().await;
    cluster.stop().await;
}
