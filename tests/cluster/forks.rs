//! Volumes return from older copies or late, members are forced, and a machine is cloned.

use std::fs;

use quoin_proto::etcdserverpb::MemberUpdateRequest;
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::wait;

use crate::client_tls::{command, finish, succeed};
use crate::digest::{plant, repair, wait_quarantined};
use crate::finalize::ctl;
use crate::managed::{self, MANAGED, wait_logged};
use crate::recover::{contents, plan, recovered};
use crate::support::{assert_members_agree, get, put, revision};
use crate::wrong_data::{assert_refused, copy, replace};

pub(crate) const QUICK: [&str; 3] = [
    "--heartbeat-interval=50",
    "--election-timeout=500",
    "--unsafe-no-fsync",
];
const FORKED: [&str; 2] = [
    "contradicts what this member has committed",
    "quoinctl recover --plan",
];
const CLONED: &str = "another process with this member's id answers";

pub(crate) async fn stop(cluster: &mut Cluster) {
    for position in cluster.running() {
        cluster.terminate(position).await.unwrap();
    }
}

pub(crate) async fn start(cluster: &mut Cluster, count: usize) {
    (0..count).for_each(|position| cluster.start_member(position).unwrap());
    for position in 0..count.min(3) {
        cluster.wait_member_ready(position).await.unwrap();
    }
}

/// Waits until the member has exited as a removed one does.
pub(crate) async fn wait_left(cluster: &mut Cluster, position: usize) {
    let process = cluster.process(position).unwrap();
    assert!(process.wait_ended(wait::DEADLINE).await.unwrap().success());
    cluster.kill(position).unwrap();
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
    for (data, old) in &old {
        fs::rename(data, data.with_extension("today")).unwrap();
        copy(old.path(), data);
    }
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
        assert!(!is_closed_to_older_releases(&cluster, 2));
        stop(&mut cluster).await;
    }
}

/// 0.7.1 starts on no other format.
fn is_closed_to_older_releases(cluster: &Cluster, position: usize) -> bool {
    let path = cluster
        .member(position)
        .unwrap()
        .data
        .join("member/identity.json");
    !fs::read_to_string(path).unwrap().contains("\"format\": 1,")
}

/// Waits until a status names a fork, or until none does.
pub(crate) async fn wait_reported(cluster: &Cluster, positions: &[usize], is_forked: bool) {
    let reported = wait::until("the status", wait::DEADLINE, async || {
        let mut errors = String::new();
        for position in positions {
            errors.extend(cluster.status(*position).await.unwrap().errors);
        }
        (errors.contains("has another history") == is_forked)
            .then_some(())
            .ok_or(errors)
    });
    reported.await.unwrap();
}

#[tokio::test]
async fn a_halt_is_reported_voids_the_proof_of_a_recovery_and_ends_with_the_right_volumes() {
    let mut cluster = Cluster::start(Options::new(3).flags(QUICK)).await.unwrap();
    let [one, two, survivor] = [0, 1, 2].map(|it| cluster.member(it).unwrap().data.clone());
    roll_back(&mut cluster, 50).await;
    let right = one.with_extension("today");
    assert_eq!(plan(&[&survivor, &right])["missing"]["verdict"], "complete");
    assert_refused(&mut cluster, 2, &["right volumes return", "member/HALTED"]).await;
    assert!(is_closed_to_older_releases(&cluster, 2));
    wait_reported(&cluster, &[0, 1], true).await;

    assert_eq!(plan(&[&survivor, &right])["missing"]["verdict"], "unproven");
    let (mut new, _) = recovered(&[&survivor, &right], &["--accept-missing-writes"]);
    start(&mut new, 1).await;
    assert!(revision(&new, 0).await > revision(&cluster, 0).await);

    cluster.kill_all().unwrap();
    for data in [one, two] {
        replace(&data.with_extension("today"), &data);
    }
    fs::remove_file(survivor.join("member/HALTED")).unwrap();
    start(&mut cluster, 3).await;
    assert_eq!(get(&cluster, 2, "key").await.unwrap(), "today");
    assert!(!is_closed_to_older_releases(&cluster, 2));
}

#[tokio::test]
async fn a_first_member_without_its_volume_stops_alone_and_returns_with_it() {
    let mut cluster = Cluster::start(Options::new(1).flags(QUICK)).await.unwrap();
    for _ in 0..2 {
        cluster.grow(0).await.unwrap();
    }
    put(&cluster, 2, "key", "today").await;
    stop(&mut cluster).await;
    let first = cluster.member(0).unwrap();
    let (data, volume) = (first.data.clone(), first.data.with_extension("volume"));
    let alone = format!("--initial-cluster={}={}", first.name, first.peer_url());
    fs::rename(&data, &volume).unwrap();
    cluster.set_flags(0, &[&alone]).unwrap();
    start(&mut cluster, 1).await;
    managed::start(&mut cluster, &[1, 2]).await;
    managed::wait_ended(&mut cluster, 0).await;
    wait_logged(&cluster, "Mount this member's right volume").await;
    wait_reported(&cluster, &[1, 2], true).await;
    replace(&volume, &data);
    start(&mut cluster, 1).await;
    assert_eq!(get(&cluster, 0, "key").await.unwrap(), "today");
    wait_reported(&cluster, &[0, 1, 2], false).await;
}

#[tokio::test]
async fn a_removed_member_that_leads_alone_at_its_successors_url_is_reported() {
    let mut cluster = Cluster::start(
        Options::new(1)
            .flags(QUICK)
            .flags(["--strict-reconfig-check=false"]),
    )
    .await
    .unwrap();
    for _ in 0..2 {
        cluster.grow(0).await.unwrap();
    }
    let first = cluster.member(0).unwrap();
    let (data, url) = (first.data.clone(), first.peer_url());
    cluster.terminate(0).await.unwrap();
    cluster.remove_member(1, 0).await.unwrap();
    succeed(&mut command(&format!(
        "--endpoints={} member add m0 --learner --peer-urls={url}",
        cluster.url(1)
    )));
    fs::remove_dir_all(data).unwrap();
    cluster
        .set_flags(0, &[&format!("--initial-cluster=m0={url}")])
        .unwrap();
    start(&mut cluster, 1).await;
    wait_reported(&cluster, &[1, 2], true).await;
}

#[tokio::test]
async fn a_removed_member_that_leads_alone_at_a_url_of_the_initial_cluster_is_reported() {
    let mut cluster = Cluster::start(Options::new(1).flags(QUICK)).await.unwrap();
    for _ in 0..2 {
        cluster.grow(0).await.unwrap();
    }
    let first = cluster.member(0).unwrap();
    let (data, alone) = (
        first.data.clone(),
        format!("--initial-cluster=m0={}", first.peer_url()),
    );
    cluster.remove_member(1, 0).await.unwrap();
    wait_left(&mut cluster, 0).await;
    fs::remove_dir_all(data).unwrap();
    cluster.set_flags(0, &[&alone]).unwrap();
    start(&mut cluster, 1).await;
    wait_reported(&cluster, &[1, 2], true).await;
}

#[tokio::test]
async fn another_cluster_at_a_members_url_is_reported_but_no_removed_member_that_waits() {
    let options = Options::new(4)
        .flags(QUICK)
        .flags([MANAGED, "--strict-reconfig-check=false"]);
    let mut cluster = Cluster::start(options).await.unwrap();
    let [stray, waiting] = [2, 3].map(|it| cluster.member(it).unwrap().peer_url());
    cluster.remove_member(0, 3).await.unwrap();
    succeed(&mut ctl(
        &cluster,
        &format!("member add m3 --learner --peer-urls={waiting}"),
    ));
    cluster.terminate(2).await.unwrap();
    fs::remove_dir_all(&cluster.member(2).unwrap().data).unwrap();
    let alone = format!("--initial-cluster=m2={stray}");
    cluster
        .set_flags(2, &[&alone, "--manage-membership=false"])
        .unwrap();
    managed::start(&mut cluster, &[2]).await;
    wait_reported(&cluster, &[0], true).await;
    let id = cluster.members(2).await.unwrap()[0].id;
    let mut errors = cluster.status(0).await.unwrap().errors;
    errors.retain(|it| it.contains("another history") && !it.contains(&format!("{id:x}")));
    assert!(errors.is_empty(), "{errors:?}");
}

#[tokio::test]
async fn a_managed_member_joins_no_lone_copy_that_advertises_its_originals_url() {
    let original = Cluster::prepare(Options::new(1)).unwrap();
    let url = original.member(0).unwrap().peer_url();
    let mut drill = Cluster::prepare(Options::new(2).flags(QUICK).flags([MANAGED])).unwrap();
    let (advertised, list) = (
        format!("--initial-advertise-peer-urls={url}"),
        format!("--initial-cluster=m0={url}"),
    );
    drill.set_flags(0, &[&advertised, &list]).unwrap();
    start(&mut drill, 1).await;
    drill.start_member(1).unwrap();
    wait_logged(&drill, "does not answer at its listed peer URL").await;
    let (id, own) = (
        drill.members(0).await.unwrap()[0].id,
        drill.member(0).unwrap().peer_url(),
    );
    succeed(&mut ctl(
        &drill,
        &format!("member update {id:x} --peer-urls={own}"),
    ));
    drill.wait_member_ready(1).await.unwrap();
}

#[tokio::test]
async fn two_forced_members_report_each_other_and_an_empty_one_joins_neither() {
    let mut cluster = Cluster::start(Options::new(3).flags(QUICK)).await.unwrap();
    cluster.kill_all().unwrap();
    for (position, value) in [(0, "stale"), (1, "chosen")] {
        cluster
            .set_flags(position, &["--force-new-cluster"])
            .unwrap();
        managed::start(&mut cluster, &[position]).await;
        put(&cluster, position, "key", value).await;
        cluster.terminate(position).await.unwrap();
        cluster.set_flags(position, &[MANAGED]).unwrap();
        managed::start(&mut cluster, &[position]).await;
    }
    fs::remove_dir_all(&cluster.member(2).unwrap().data).unwrap();
    cluster.set_flags(2, &[MANAGED]).unwrap();
    cluster.start_member(2).unwrap();
    wait_logged(&cluster, "different clusters").await;
    for position in [0, 1] {
        wait_reported(&cluster, &[position], true).await;
    }
    cluster.kill(0).unwrap();
    cluster.wait_member_ready(2).await.unwrap();
    assert_eq!(get(&cluster, 2, "key").await.unwrap(), "chosen");
}

#[tokio::test]
async fn a_forced_copy_takes_its_own_peer_url_only_beside_the_original_and_then_grows() {
    let mut cluster = Cluster::start(Options::new(2).flags(QUICK)).await.unwrap();
    put(&cluster, 0, "key", "production").await;
    stop(&mut cluster).await;
    let mut drill = Cluster::prepare(Options::new(1).flags(QUICK)).unwrap();
    let (from, to) = (cluster.member(0).unwrap(), drill.member(0).unwrap());
    copy(&from.data, &to.data);
    for (running_count, url) in [(0, from.peer_url()), (2, to.peer_url())] {
        stop(&mut drill).await;
        start(&mut cluster, running_count).await;
        drill.set_flags(0, &["--force-new-cluster"]).unwrap();
        start(&mut drill, 1).await;
        assert_eq!(drill.members(0).await.unwrap()[0].peer_urls, [url]);
        if running_count == 0 {
            let add = "member add m9 --learner --peer-urls=http://127.0.0.1:9";
            let (status, _, errors) = finish(&mut ctl(&drill, add), "");
            assert!(status == 1 && errors.contains("member update"), "{errors}");
        }
    }
    drill.grow(0).await.unwrap();
    stop(&mut drill).await;
    drill.set_flags(0, &[]).unwrap();
    start(&mut drill, 2).await;
    put(&drill, 1, "key", "drill").await;
    assert_eq!(get(&cluster, 0, "key").await.unwrap(), "production");
    assert!(cluster.status(0).await.unwrap().errors.is_empty());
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
