//! A second process runs on a copy of member 3's disks, at another address.

use std::sync::Arc;

use bytes::Bytes;

use super::forks::quick;
use super::harness::{Cluster, Net, TestMember, until, within};
use crate::transport::memory::MemoryNetwork;
use crate::{MembershipChange, StopReason, Witness};

/// The settings of a process that has another name and other URLs than its member.
#[derive(Debug)]
struct OtherFlags;

impl Witness for OtherFlags {
    fn point(&self) -> Bytes {
        Bytes::new()
    }

    fn is_forked(&self, _point: &[u8]) -> bool {
        false
    }

    fn has_run(&self, _member: u64) -> bool {
        false
    }

    fn has_derived_id(&self) -> bool {
        false
    }

    fn advertises(&self, _peer_urls: &[String]) -> bool {
        false
    }

    fn is_configured_as(&self, _peer_urls: &[String]) -> bool {
        false
    }
}

/// A cluster whose member 3 is stopped, and its clone.
async fn cloned(network: &MemoryNetwork, is_older: bool) -> (Cluster, TestMember) {
    let net = Net::Memory(network.clone());
    let started = Cluster::start(&net, 3, |config| {
        quick(config);
        config.is_older = is_older;
    });
    let mut cluster = started.await;
    cluster.propose(cluster.leader().await, "k=old").await;
    cluster.members[2].read("k").await;
    cluster.members[2].stop().await;
    let mut clone = cluster.members[2].copy();
    (clone.address, clone.config.is_older) = ("clone:1".into(), false);
    cluster.propose(cluster.leader().await, "k=new").await;
    (cluster, clone)
}

async fn assert_only_the_clone_stops(cluster: Cluster, clone: &mut TestMember) {
    let reason = within(clone.node().stopped()).await;
    assert!(matches!(reason, StopReason::Cloned { .. }), "{reason}");
    clone.stop().await;
    for member in &cluster.members {
        assert_eq!(member.read("k").await.unwrap(), "new");
    }
    cluster.stop().await;
}

async fn wait_until_it_stays_out(clone: &TestMember) {
    until(|| format!("{:?}", clone.node().links()).contains("does not answer at its")).await;
}

#[tokio::test]
async fn a_clone_stays_out_while_the_member_is_down_and_stops_when_it_returns() {
    for is_older in [false, true] {
        let (mut cluster, mut clone) = cloned(&MemoryNetwork::new(), is_older).await;
        clone.config.witness = Some(Arc::new(OtherFlags));
        clone.start().await;
        wait_until_it_stays_out(&clone).await;
        cluster.members[2].start().await;
        assert_only_the_clone_stops(cluster, &mut clone).await;
        assert_eq!(clone.value("k").unwrap(), "old");
    }
}

#[tokio::test]
async fn the_peers_stop_a_clone_that_cannot_reach_the_member() {
    let network = MemoryNetwork::new();
    let (mut cluster, mut clone) = cloned(&network, false).await;
    network.cut("clone:1", "member3:1");
    cluster.members[2].start().await;
    cluster.members[2].read("k").await;
    clone.start().await;
    assert_only_the_clone_stops(cluster, &mut clone).await;
    assert_eq!(clone.value("k").unwrap(), "old");
}

#[tokio::test]
async fn a_process_with_the_members_flags_serves_by_callbacks_until_another_answers() {
    let network = MemoryNetwork::new();
    let (mut cluster, mut clone) = cloned(&network, false).await;
    network.cut("clone:1", "member3:1");
    clone.start().await;
    assert_eq!(clone.read("k").await.unwrap(), "new");
    cluster.members[2].start().await;
    assert_only_the_clone_stops(cluster, &mut clone).await;
}

#[tokio::test]
async fn a_moved_member_serves_once_its_url_is_updated() {
    let (mut cluster, mut moved) = cloned(&MemoryNetwork::new(), false).await;
    moved.config.witness = Some(Arc::new(OtherFlags));
    moved.start().await;
    wait_until_it_stays_out(&moved).await;
    let mut member = moved.config.members[2].clone();
    member.peer_urls = vec!["http://clone:1".into()];
    let leader = cluster.members[cluster.leader().await].node();
    let update = leader.change_membership(MembershipChange::Update(member));
    within(update).await.unwrap();
    assert_eq!(moved.read("k").await.unwrap(), "new");
    // The old machine finds itself at the URL that it remembers, but its peers know better.
    let mut old = std::mem::replace(&mut cluster.members[2], moved);
    old.start().await;
    assert_only_the_clone_stops(cluster, &mut old).await;
}

#[tokio::test]
async fn members_with_new_flags_that_cannot_dial_themselves_confirm_each_other() {
    let network = MemoryNetwork::new();
    let (mut cluster, _) = cloned(&network, false).await;
    for member in &mut cluster.members {
        member.stop().await;
        member.config.witness = Some(Arc::new(OtherFlags));
        network.cut(&member.address, &member.address);
    }
    for member in &mut cluster.members {
        member.start().await;
    }
    for member in &cluster.members {
        assert_eq!(member.read("k").await.unwrap(), "new");
    }
    cluster.stop().await;
}
