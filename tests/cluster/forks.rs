//! Two of three volumes return from older copies, and a member's machine is cloned.

use std::fs;

use quoin_proto::etcdserverpb::MemberUpdateRequest;
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::wait;

use crate::digest::{plant, repair, wait_quarantined};
use crate::recover::{contents, recovered};
use crate::support::{assert_members_agree, get, put};
use crate::wrong_data::{assert_refused, copy, replace};

const QUICK: [&str; 3] = [
    "--heartbeat-interval=50",
    "--election-timeout=500",
    "--unsafe-no-fsync",
];
const FORKED: [&str; 2] = [
    "contradicts what this member has committed",
    "quoinctl recover --plan",
];
const CLONED: &str = "another process with this member's id answers";

async fn stop(cluster: &mut Cluster) {
    for position in cluster.running() {
        cluster.terminate(position).await.unwrap();
    }
}

async fn start(cluster: &mut Cluster, count: usize) {
    (0..count).for_each(|position| cluster.start_member(position).unwrap());
    for position in 0..count.min(3) {
        cluster.wait_member_ready(position).await.unwrap();
    }
}

/// Members 0 and 1 run on yesterday's volumes; the others are stopped, with today's key.
async fn roll_back(cluster: &mut Cluster, later_writes: usize) {
    let old = [0, 1].map(|position| {
        let data = cluster.member(position).unwrap().data.clone();
        (data, tempfile::tempdir().unwrap())
    });
    cluster.kill_all().unwrap();
    old.iter().for_each(|(data, old)| copy(data, old.path()));
    start(cluster, cluster.members_count()).await;
    for _ in 0..30 {
        put(cluster, 2, "key", "today").await;
    }
    let index = cluster.status(2).await.unwrap().raft_applied_index;
    let last = cluster.members_count() - 1;
    cluster.wait_applied(last, index).await.unwrap();
    cluster.kill_all().unwrap();
    old.iter().for_each(|(data, old)| replace(old.path(), data));
    start(cluster, 2).await;
    for _ in 0..later_writes {
        put(cluster, 0, "key", "other").await;
    }
}

#[tokio::test]
async fn a_survivor_and_a_learner_stop_for_good_and_can_be_recovered() {
    let mut cluster = Cluster::start(Options::new(3).flags(QUICK)).await.unwrap();
    let learner = cluster.add_member(0, true).await.unwrap();
    cluster.start_member(learner).unwrap();
    cluster.wait_applied(learner, 1).await.unwrap();
    roll_back(&mut cluster, 2).await;
    assert_refused(&mut cluster, 2, &FORKED).await;
    assert_refused(&mut cluster, learner, &FORKED).await;
    assert_eq!(get(&cluster, 1, "key").await.unwrap(), "other");
    cluster.kill_all().unwrap();

    let data = cluster.member(2).unwrap().data.clone();
    let before = contents(&data);
    assert_refused(&mut cluster, 2, &["HALTED", FORKED[1]]).await;
    assert!(contents(&data) == before, "a refused start changed a file");
    let (mut new, _) = recovered(&[&data], &["--accept-missing-writes"]);
    start(&mut new, 1).await;
    assert_eq!(get(&new, 0, "key").await.unwrap(), "today");

    for flags in [&["--force-new-cluster"][..], &[]] {
        cluster.set_flags(2, flags).unwrap();
        cluster.start_member(2).unwrap();
        cluster.wait_member_ready(2).await.unwrap();
        assert_eq!(get(&cluster, 2, "key").await.unwrap(), "today");
        stop(&mut cluster).await;
    }
}

#[tokio::test]
async fn epochs_keep_a_snapshot_off_a_managed_survivor_until_its_data_is_given_up() {
    let purging = ["--snapshot-count=10", "--snapshot-catchup-entries=1"];
    let options = Options::new(3).flags(QUICK).flags(purging);
    let mut cluster = Cluster::start(options.flags(["--manage-membership"]))
        .await
        .unwrap();
    roll_back(&mut cluster, 100).await;
    // A restart and a purge leave nothing in Raft that shows the fork.
    for _ in 0..2 {
        stop(&mut cluster).await;
        start(&mut cluster, 2).await;
        for _ in 0..15 {
            put(&cluster, 0, "key", "other").await;
        }
    }
    assert_refused(&mut cluster, 2, &FORKED).await;
    assert_refused(&mut cluster, 2, &["HALTED", "start the member again"]).await;
    let data = cluster.member(2).unwrap().data.clone();
    let aside = data.with_extension("aside");
    fs::rename(&data, &aside).unwrap();
    start(&mut cluster, 3).await;
    assert_eq!(get(&cluster, 2, "key").await.unwrap(), "other");
    let (mut new, _) = recovered(&[&aside], &["--accept-missing-writes"]);
    start(&mut new, 1).await;
    assert_eq!(get(&new, 0, "key").await.unwrap(), "today");
}

#[tokio::test]
async fn a_quarantine_from_before_the_epochs_is_repaired_only_with_equal_digests() {
    let mut cluster = Cluster::start(Options::new(3).flags(QUICK)).await.unwrap();
    let id = cluster.member_id(0, 2).await.unwrap();
    let data = cluster.member(2).unwrap().data.clone();
    for differs in [false, true] {
        cluster.terminate(2).await.unwrap();
        if differs {
            plant(&cluster, 2, "the last copy").await;
        }
        let marker = r#"{"format":1,"found_index":1,"differed_index":1}"#;
        fs::write(data.join("member/quarantine.json"), marker).unwrap();
        cluster.start_member(2).unwrap();
        wait_quarantined(&cluster, 2).await;
        match repair(&cluster, id) {
            Ok(text) => assert!(!differs, "{text}"),
            Err(text) => assert!(differs && text.contains("another history"), "{text}"),
        }
    }
}

/// Stops member 2, and starts a copy of it with another name and other ports.
async fn start_copy(cluster: &mut Cluster, flags: &[&str]) -> Cluster {
    cluster.terminate(2).await.unwrap();
    let mut other = Cluster::prepare(Options::new(1).flags(QUICK).flags(flags)).unwrap();
    let (from, to) = (cluster.member(2).unwrap(), other.member(0).unwrap());
    copy(&from.data, &to.data);
    other.start_all().unwrap();
    let process = other.process(0).unwrap();
    let waits = process.wait_output("stays out of the cluster", wait::DEADLINE);
    waits.await.unwrap();
    other
}

#[tokio::test]
async fn a_clone_never_publishes_itself_and_a_moved_member_serves_after_its_update() {
    for flags in [&[][..], &["--manage-membership"]] {
        let options = Options::new(3).flags(QUICK).flags(flags);
        let mut cluster = Cluster::start(options).await.unwrap();
        put(&cluster, 0, "key", "written").await;
        let id = cluster.member_id(0, 2).await.unwrap();
        let members = cluster.members(0).await.unwrap();
        let mut clone = start_copy(&mut cluster, flags).await;
        put(&cluster, 0, "key", "written").await;
        assert_eq!(cluster.members(0).await.unwrap(), members);
        start(&mut cluster, 3).await;
        assert_refused(&mut clone, 0, &[CLONED]).await;

        let mut moved = start_copy(&mut cluster, flags).await;
        assert_refused(&mut clone, 0, &["HALTED", CLONED]).await;
        let peer_urls = vec![moved.member(0).unwrap().peer_url()];
        let mut client = cluster.cluster(0).unwrap();
        let update = client.member_update(MemberUpdateRequest { id, peer_urls });
        update.await.unwrap();
        moved.wait_member_ready(0).await.unwrap();
        assert_eq!(get(&moved, 0, "key").await.unwrap(), "written");
    }
}

#[tokio::test]
async fn a_member_that_nobody_can_dial_serves_under_its_own_flags() {
    let mut cluster = Cluster::start(Options::new(3).flags(QUICK)).await.unwrap();
    cluster.terminate(2).await.unwrap();
    let port = quoin_tests::ports::free().unwrap();
    let elsewhere = format!("--listen-peer-urls=http://127.0.0.1:{port}");
    cluster.set_flags(2, &[&elsewhere]).unwrap();
    start(&mut cluster, 3).await;
    put(&cluster, 2, "key", "written").await;
    assert_members_agree(&cluster).await;
}
