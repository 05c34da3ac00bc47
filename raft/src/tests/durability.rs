//! Guards around openraft's known faults (decision 2), driven by a scripted leader.

use std::ops::RangeInclusive;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::entry::RaftEntry;
use quoin_wal::storage::{FaultyStorage, Loss, MemoryStorage};
use tokio::sync::mpsc;

use super::faults::quick;
use super::harness::{Cluster, Net, TestMember, Upper, until, within};
use super::register::{Disk, Register};
use crate::protocol::entry_codec::decode_stored_membership;
use crate::protocol::rpc::{self, AppendRequest, SnapshotBegin, SnapshotEnd, SnapshotReply};
use crate::protocol::types::{Entry, EntryBody, LogId, SnapshotMeta, Tag, Vote, log_id, shown};
use crate::transport::contract::patient_peers;
use crate::transport::frame::{Frame, Kind};
use crate::transport::memory::MemoryNetwork;
use crate::transport::{Class, LinkError, Peers, Stream};
use crate::{Applied, Blocking, LogStore, Node, Placement};

const TERM: u64 = 5;

/// Member 2 of three, and a test in the place of member 1.
struct Script {
    follower: TestMember,
    disk: FaultyStorage,
    peers: Peers,
}

/// An open stream and its answers.
struct Call(Stream, mpsc::Receiver<Result<Frame, LinkError>>);

impl Script {
    /// The follower has accepted the leader of [`TERM`].
    async fn start() -> Self {
        let network = MemoryNetwork::new();
        let mut cluster = Cluster::new(&Net::Memory(network.clone()), 3, quick);
        let mut follower = cluster.members.remove(1);
        let disk = FaultyStorage::new(0);
        follower.config.wal.segment_bytes = 1 << 20;
        follower.storage = Some(disk.clone());
        follower.start().await;
        let script = Self {
            follower,
            disk,
            peers: patient_peers(Arc::new(network.join("script:1"))),
        };
        script.append(1..=1, None).await.frame().await;
        script
    }

    fn call(&self, class: Class) -> Call {
        let urls = [format!("http://{}", self.follower.address)];
        let (stream, answers) = self.peers.link(2, class, &urls).stream(8);
        Call(stream, answers)
    }

    async fn append(&self, indexes: RangeInclusive<u64>, committed: Option<u64>) -> Call {
        let id = |index| log_id(if index == 0 { 0 } else { TERM }, index);
        let body = || EntryBody::new(Tag::Normal, Bytes::from_static(b"k=v"));
        let (head, body) = rpc::encode_append(&AppendRequest {
            vote: Vote::new_committed(TERM, 1),
            prev_log_id: Some(id(indexes.start() - 1)),
            entries: indexes.map(|index| Entry::new(id(index), body())).collect(),
            leader_commit: committed.map(id),
        });
        let mut call = self.call(Class::Bulk);
        call.0.send(Kind::Append, head, body).await.unwrap();
        call
    }

    /// Offers, as the leader of `term`, a snapshot that ends at `last`.
    async fn offer(&self, term: u64, last: LogId) -> Call {
        let state = Applied::founding(shown(&last), &self.follower.config.members).unwrap();
        let membership = decode_stored_membership(&state.membership.unwrap());
        let begin = SnapshotBegin {
            vote: Vote::new_committed(term, 1),
            id: 1,
            meta: SnapshotMeta {
                last_log_id: Some(last),
                last_membership: membership.unwrap(),
            },
        };
        let mut call = self.call(Class::Snapshot);
        let sent = call.0.send(Kind::SnapshotBegin, begin.encode(), Vec::new());
        sent.await.unwrap();
        call
    }

    /// The log as a loss of power would leave it now.
    fn log_after_crash(&self) -> LogStore {
        let disk = Arc::new(self.disk.after_crash(Loss::Drop));
        LogStore::open_on(disk, &self.follower.config).unwrap()
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        self.disk.hang(false);
    }
}

impl Call {
    async fn frame(&mut self) -> Frame {
        within(self.1.recv()).await.unwrap().unwrap()
    }

    async fn reply(&mut self) -> SnapshotReply {
        SnapshotReply::decode(self.frame().await.payload).unwrap()
    }
}

fn done(term: u64) -> SnapshotReply {
    SnapshotReply::Done(Vote::new_committed(term, 1))
}

#[tokio::test]
async fn a_skipped_snapshot_is_acknowledged_once_the_log_is_durable() {
    let mut script = Script::start().await;
    script.disk.hang(true);
    let _append = script.append(2..=5, Some(5)).await;
    script.follower.wait_applied(6).await;
    let mut offer = script.offer(TERM, log_id(TERM, 5)).await;
    // The watchdog has seen the disk hang: time enough for a wrong answer.
    until(|| script.follower.node().metrics().disk_stalls.value() == 1).await;
    assert!(offer.1.is_empty(), "acknowledged without a sync");
    script.disk.hang(false);
    assert_eq!(offer.reply().await, done(TERM));
    assert_eq!(script.log_after_crash().last().unwrap().index, 6);
    script.follower.stop().await;
}

#[tokio::test]
async fn a_skipped_snapshot_is_acknowledged_once_the_vote_is_durable() {
    let mut script = Script::start().await;
    script.append(2..=5, Some(5)).await.frame().await;
    script.follower.wait_applied(6).await;
    let reply = script.offer(TERM + 1, log_id(TERM, 5)).await.reply().await;
    assert_eq!(reply, done(TERM + 1));
    let deposed = script.offer(TERM, log_id(TERM, 50)).await.reply().await;
    assert_eq!(deposed, done(TERM + 1));
    let vote = script.log_after_crash().shared.state.lock().vote;
    assert_eq!(vote, Some(Vote::new_committed(TERM + 1, 1)));
    script.follower.stop().await;
}

#[tokio::test]
async fn a_snapshot_that_ends_inside_the_log_only_commits() {
    let mut script = Script::start().await;
    script.append(2..=9, None).await.frame().await;
    let reply = script.offer(TERM, log_id(TERM, 5)).await.reply().await;
    assert_eq!(reply, done(TERM));
    script.follower.wait_applied(6).await;
    script.append(10..=10, Some(10)).await.frame().await;
    script.follower.wait_applied(11).await;
    let metrics = script.follower.node().metrics();
    assert_eq!(metrics.snapshots_received.value(), 0);
    script.follower.stop().await;
}

/// openraft panics if it applies such entries after it has accepted the snapshot.
#[tokio::test]
async fn entries_below_a_snapshot_are_applied_before_it_is_installed() {
    let mut script = Script::start().await;
    script.append(2..=5, None).await.frame().await;
    let mut offer = script.offer(TERM, log_id(TERM, 50)).await;
    assert_eq!(offer.reply().await, SnapshotReply::Accepted(0));
    script.follower.wait_applied(6).await;
    let end = SnapshotEnd {
        chunks_count: 0,
        bytes: 0,
        crc: 0,
    };
    let sent = offer.0.send(Kind::SnapshotEnd, end.encode(), Vec::new());
    sent.await.unwrap();
    assert_eq!(offer.reply().await, done(TERM));
    script.append(51..=51, Some(51)).await.frame().await;
    script.follower.wait_applied(52).await;
    script.follower.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_founder_starts_once_its_first_membership_is_durable() {
    let network = MemoryNetwork::new();
    let cluster = Cluster::new(&Net::Memory(network.clone()), 3, quick);
    let mut config = cluster.members[1].config.clone();
    config.wal.segment_bytes = 1 << 20;
    config.placement = Placement::CallersRuntime;
    config.blocking = Blocking::InPlace(Arc::new(|| Duration::ZERO));
    let storage = Arc::new(MemoryStorage::new());
    let (log, pump) = LogStore::open_pumped(storage, &config, || {}).unwrap();
    let register = Register::open(Disk::default(), None);
    let transport = Arc::new(network.join(&cluster.members[1].address));
    let start = Node::start_on(config, log.clone(), register, transport, Arc::new(Upper));
    let mut start = pin!(start);
    let pause = Duration::from_secs(1);
    assert!(tokio::time::timeout(pause, &mut start).await.is_err());
    while tokio::time::timeout(pause, &mut start).await.is_err() {
        assert!(pump.begin() && pump.finish());
    }
    assert_eq!(log.durable().index(), 1);
}

#[tokio::test]
async fn a_state_that_ends_before_the_log_begins_is_refused() {
    let network = MemoryNetwork::new();
    let cluster = Cluster::new(&Net::Memory(network.clone()), 1, quick);
    let config = cluster.members[0].config.clone();
    LogStore::create_behind(&config, crate::LogId { term: 3, index: 12 }).unwrap();
    let log = LogStore::open(&config).unwrap();
    let register = Register::open(Disk::default(), None);
    let transport = Arc::new(network.join(&cluster.members[0].address));
    let started = Node::start_on(config, log, register, transport, Arc::new(Upper)).await;
    let error = started.unwrap_err().to_string();
    let expected = "it ends at entry 0, but the log begins after entry 12";
    assert!(error.contains(expected), "{error}");
}
