//! A quorum returns from older copies of its disks. These members record no ancestry, as in a
//! cluster whose upgrade is not finalized.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::storage::RaftLogStorage;

use super::harness::{Cluster, Net, TestMember, until, within};
use super::installs::Held;
use crate::protocol::types::log_id;
use crate::transport::memory::MemoryNetwork;
use crate::{Config, LogStore, StopReason};

pub(super) fn quick(config: &mut Config) {
    config.heartbeat_interval = Duration::from_millis(30);
    config.election_timeout = Duration::from_millis(400);
    config.wal.segment_bytes = 1 << 18;
    config.wal.unsafe_no_fsync = true;
}

fn purging(config: &mut Config) {
    (config.snapshot_count, config.kept_entries_count) = (5, 1);
    config.kept_bytes_max = 64;
}

/// The last members of `cluster` survive; the majority before them has `copies`.
struct Accident {
    network: MemoryNetwork,
    cluster: Cluster,
    copies: Vec<TestMember>,
}

impl Accident {
    /// The copies are made while all members are stopped, so both histories elect the same term.
    async fn prepare(count: usize, tune_survivor: fn(&mut Config)) -> Self {
        let network = MemoryNetwork::new();
        let mut accident = Self {
            cluster: Cluster::start(&Net::Memory(network.clone()), count as u64, quick).await,
            network,
            copies: Vec::new(),
        };
        accident.write("yesterday", 1).await;
        accident.stop(0..count).await;
        let members = &mut accident.cluster.members;
        accident.copies = members[..=count / 2].iter().map(TestMember::copy).collect();
        tune_survivor(&mut members[count - 1].config);
        accident.start(0..count).await;
        accident.write("today", 20).await;
        accident
    }

    async fn start(&mut self, places: Range<usize>) {
        for member in &mut self.cluster.members[places] {
            member.start().await;
        }
    }

    async fn stop(&mut self, places: Range<usize>) {
        for member in &mut self.cluster.members[places] {
            member.stop().await;
        }
    }

    /// Writes, and waits until every running member has applied it.
    async fn write(&self, value: &str, count: usize) {
        let leader = self.cluster.leader().await;
        for _ in 0..count {
            self.cluster.propose(leader, &format!("k={value}")).await;
        }
        for member in self.cluster.members.iter().filter(|it| it.node.is_some()) {
            assert_eq!(member.read("k").await.unwrap(), value);
        }
    }

    /// Raises the term by restarts.
    async fn elect(&mut self, places: Range<usize>, count: usize) {
        for _ in 0..count {
            self.stop(places.clone()).await;
            self.start(places.clone()).await;
            self.cluster.members[0].read("k").await;
        }
    }

    /// Takes the survivors out of `cluster`, and starts the copies where they cannot reach them.
    async fn roll_back(&mut self, tune: impl Fn(&mut Config)) -> Vec<TestMember> {
        let count = self.copies.len();
        let survivors = self.cluster.members.split_off(count);
        for copy in &mut self.copies {
            tune(&mut copy.config);
            for survivor in &survivors {
                self.network.cut(&copy.address, &survivor.address);
            }
        }
        self.stop(0..count).await;
        self.cluster.members = std::mem::take(&mut self.copies);
        self.start(0..count).await;
        self.cluster.members[0].read("k").await;
        survivors
    }

    /// Lets the histories meet: the survivors stop unchanged, and the others go on.
    async fn assert_both_are_kept(self, mut survivors: Vec<TestMember>) {
        let entries = |member: &TestMember| member.store.as_ref().unwrap().last();
        let before: Vec<_> = survivors.iter().map(entries).collect();
        self.network.heal();
        for (survivor, before) in survivors.iter_mut().zip(before) {
            if let Ok(read) = within(survivor.node().read_index(1)).await {
                assert!(read.index > before.unwrap().index, "a stale read");
            }
            let reason = within(survivor.node().stopped()).await;
            assert!(matches!(reason, StopReason::Forked { .. }), "{reason}");
            assert_eq!(entries(survivor), before);
            assert_eq!(survivor.value("k").unwrap(), "today");
            survivor.stop().await;
        }
        for member in &self.cluster.members {
            assert_eq!(member.read("k").await.unwrap(), "other");
        }
        self.cluster.stop().await;
    }
}

async fn restart(member: &mut TestMember) {
    member.stop().await;
    member.start().await;
}

#[tokio::test]
async fn equal_log_ids_do_not_hide_a_shorter_an_equal_or_a_longer_history() {
    for writes_count in [3, 20, 50] {
        let mut accident = Accident::prepare(3, |_| {}).await;
        let mut survivors = accident.roll_back(|_| {}).await;
        accident.write("other", writes_count).await;
        restart(&mut survivors[0]).await;
        accident.assert_both_are_kept(survivors).await;
    }
}

#[tokio::test]
async fn a_leader_of_an_older_release_is_checked_by_its_requests() {
    for writes_count in [3, 50] {
        let mut accident = Accident::prepare(3, |_| {}).await;
        let survivors = accident.roll_back(|config| config.is_older = true).await;
        accident.elect(0..2, 2).await;
        accident.write("other", writes_count).await;
        accident.assert_both_are_kept(survivors).await;
    }
}

#[tokio::test]
async fn a_snapshot_does_not_overwrite_a_survivor_when_both_logs_are_purged() {
    let mut accident = Accident::prepare(3, purging).await;
    let mut survivors = accident.roll_back(purging).await;
    accident.elect(0..2, 2).await;
    accident.write("other", 60).await;
    let purged = |member: &TestMember| member.store.as_ref().unwrap().purged_index();
    until(|| purged(&survivors[0]) > 10).await;
    within(async {
        while accident.cluster.members.iter().any(|it| purged(it) < 40) {
            accident.write("other", 20).await;
        }
    })
    .await;
    restart(&mut survivors[0]).await;
    accident.assert_both_are_kept(survivors).await;
}

/// The survivor has a later term, and its log begins after the other history ends.
async fn without_overlap() -> (Accident, Vec<TestMember>) {
    let mut accident = Accident::prepare(3, purging).await;
    accident.elect(0..3, 3).await;
    within(async {
        let store = accident.cluster.members[2].store.as_ref().unwrap();
        while store.purged_index() < 60 {
            accident.write("today", 20).await;
        }
    })
    .await;
    // The proof needs a leader, which a busy machine must not depose.
    let patient = |config: &mut Config| config.election_timeout = Duration::from_secs(1);
    let mut survivors = accident.roll_back(patient).await;
    accident.write("other", 3).await;
    restart(&mut survivors[0]).await;
    (accident, survivors)
}

#[tokio::test]
async fn a_survivor_whose_log_begins_after_the_other_history_ends_overwrites_nothing() {
    let (accident, survivors) = without_overlap().await;
    accident.assert_both_are_kept(survivors).await;
}

#[tokio::test]
async fn a_follower_remembers_a_fork_that_only_its_lost_leader_could_prove() {
    let (mut accident, mut survivors) = without_overlap().await;
    let leader = accident.cluster.leader().await;
    let members = &accident.cluster.members;
    survivors[0].stop().await;
    accident.network.heal();
    (accident.network).cut(&members[leader].address, &survivors[0].address);
    let is_refused =
        |it: &TestMember| format!("{:?}", it.node().links()).contains("different histories");
    survivors[0].start().await;
    until(|| is_refused(&survivors[0])).await;
    survivors[0].stop().await;
    accident.stop(leader..leader + 1).await;
    survivors[0].start().await;
    until(|| is_refused(&survivors[0])).await;
    accident.start(leader..leader + 1).await;
    accident.write("other", 1).await;
    accident.assert_both_are_kept(survivors).await;
}

/// Both copies run, and the second is held while it installs the stopped survivor's snapshot.
/// Only the copy `candidate` stands for election.
async fn installing_on_a_copy(candidate: usize) -> (Accident, Held) {
    let mut accident = Accident::prepare(3, purging).await;
    until(|| {
        accident.cluster.members[2]
            .store
            .as_ref()
            .unwrap()
            .purged_index()
            > 10
    })
    .await;
    accident.stop(0..3).await;
    let copies = std::mem::take(&mut accident.copies);
    accident.cluster.members.splice(0..2, copies);
    accident.cluster.members[1 - candidate].config.stands = false;
    let held = Held(accident.cluster.members[1].disk.clone());
    held.0.holds_installs.store(true, Ordering::Release);
    accident.start(1..3).await;
    until(|| held.0.gate.is_reached.load(Ordering::Acquire)).await;
    accident.stop(2..3).await;
    accident.start(0..1).await;
    (accident, held)
}

#[tokio::test]
async fn a_copy_does_not_lead_with_the_log_that_its_snapshot_replaces() {
    let (accident, held) = installing_on_a_copy(1).await;
    let members = &accident.cluster.members;
    let term = members[1].node().status().term;
    tokio::time::sleep(members[1].config.election_timeout * 3).await;
    assert_eq!(members[1].node().status().term, term);
    drop(held);
    assert_eq!(accident.cluster.leader().await, 1);
    assert_eq!(members[0].read("k").await.unwrap(), "today");
    accident.cluster.stop().await;
}

#[tokio::test]
async fn entries_that_have_waited_behind_a_snapshot_of_another_history_are_refused() {
    let (accident, held) = installing_on_a_copy(0).await;
    let [leader, installer] = [0, 1].map(|it| accident.cluster.members[it].node().clone());
    until(|| installer.status().leader == Some(leader.status().member_id)).await;
    // The leader's first entry waits behind the install, and so does this read.
    let read = tokio::time::timeout(Duration::from_millis(200), leader.read_index(1));
    read.await.unwrap_err();
    drop(held);
    let reason = within(installer.stopped()).await;
    assert!(matches!(reason, StopReason::Forked { .. }), "{reason}");
    assert_eq!(accident.cluster.members[1].value("k").unwrap(), "today");
    accident.cluster.stop().await;
}

#[tokio::test]
async fn two_running_survivors_of_five_with_a_higher_term_overwrite_nothing() {
    let mut accident = Accident::prepare(5, |_| {}).await;
    accident.elect(0..5, 3).await;
    accident.write("today", 1).await;
    let survivors = accident.roll_back(|_| {}).await;
    accident.write("other", 3).await;
    accident.assert_both_are_kept(survivors).await;
}

#[tokio::test]
async fn a_survivor_with_a_higher_term_gets_no_vote_from_a_member_without_a_leader() {
    let mut accident = Accident::prepare(3, |_| {}).await;
    accident.elect(0..3, 3).await;
    accident.write("today", 1).await;
    let mut survivors = accident.roll_back(|_| {}).await;
    accident.write("other", 3).await;
    accident.stop(0..2).await;
    restart(&mut survivors[0]).await;
    accident.start(0..1).await;
    accident.network.heal();
    until(|| format!("{:?}", survivors[0].node().links()).contains("different histories")).await;
    accident.start(1..2).await;
    accident.assert_both_are_kept(survivors).await;
}

#[tokio::test]
async fn the_entries_behind_a_lagging_commit_mark_are_kept() {
    let mut accident = Accident::prepare(3, |_| {}).await;
    let mut survivors = accident.roll_back(|_| {}).await;
    accident.elect(0..2, 1).await;
    accident.write("other", 30).await;
    survivors[0].stop().await;
    let mut log = LogStore::open(&survivors[0].config).unwrap();
    let last = log.last_id().unwrap();
    let mark = log_id(last.leader_id.term, last.index - 18);
    log.save_committed(Some(mark)).await.unwrap();
    log.close().unwrap();
    survivors[0].start().await;
    accident.assert_both_are_kept(survivors).await;
}

#[tokio::test]
async fn a_fork_is_noticed_on_connections_that_are_older_than_it() {
    // The survivor waits so long before it campaigns that the copies elect one of their own.
    let mut accident = Accident::prepare(3, |_| {}).await;
    accident.stop(0..3).await;
    let mut survivors = accident.cluster.members.split_off(2);
    survivors[0].config.election_timeout = Duration::from_secs(100);
    survivors[0].start().await;
    accident.cluster.members = std::mem::take(&mut accident.copies);
    accident.start(0..2).await;
    accident.write("other", 3).await;
    accident.assert_both_are_kept(survivors).await;
}

#[tokio::test]
async fn copies_that_have_not_forked_catch_up_from_the_survivor() {
    let mut accident = Accident::prepare(3, |_| {}).await;
    accident.stop(0..2).await;
    for (place, copy) in std::mem::take(&mut accident.copies).into_iter().enumerate() {
        let member = &mut accident.cluster.members[place];
        *member = copy;
        member.start().await;
        assert_eq!(member.read("k").await.unwrap(), "today");
    }
    accident.write("tomorrow", 1).await;
    accident.cluster.stop().await;
}
