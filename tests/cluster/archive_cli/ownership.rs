//! Drills, clones and restores that share one archive.

use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, path::Path, process::Command};

use quoin_archive::Timeline;
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{upgrade::unpack, wait};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::fixture::{Site, wait_gauge};
use crate::client_tls::{command, finish};
use crate::support::{get, put};

pub(super) const MANAGED: &str = "--manage-membership";
pub(super) const BUMP: &str = "--bump-revision=1000000000 --mark-compacted";

impl Site {
    /// Another member with the same archive, which is not started yet.
    pub(super) fn prepare_other(&self, flags: &[&str]) -> Cluster {
        Cluster::prepare(Options::new(1).flags(&self.flags).flags(flags)).unwrap()
    }

    /// Waits until the timelines have these roles, and returns their ids.
    pub(super) async fn wait_roles(&self, roles: &[&str]) -> Vec<String> {
        let listed = wait::until("the roles", wait::DEADLINE, async || {
            let listed = self.json("archive list archive");
            let all = listed["timelines"].as_array().unwrap().iter();
            let column = |name: &str| {
                Vec::from_iter(all.clone().map(|it| it[name].as_str().unwrap().to_owned()))
            };
            (column("role") == roles)
                .then(|| column("timeline"))
                .ok_or(listed.to_string())
        });
        listed.await.unwrap()
    }

    pub(super) fn lose_disk(&mut self) {
        self.cluster.kill_all().unwrap();
        fs::remove_dir_all(&self.cluster.member(0).unwrap().data).unwrap();
        self.cluster.start_all().unwrap();
    }

    pub(super) async fn served(&mut self) -> String {
        self.cluster.wait_ready().await.unwrap();
        get(&self.cluster, 0, "who").await.unwrap()
    }
}

pub(super) async fn start_and_write(cluster: &mut Cluster, value: &str) {
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    let revision = put(cluster, 0, "who", value).await;
    wait_gauge(cluster, "revision", |it| it >= revision).await;
}

pub(super) async fn production() -> Site {
    let site = Site::start(Options::new(1).flags([MANAGED])).await;
    site.write(&["put who production"]).await;
    wait_gauge(&site.cluster, "owner", |it| it == 1).await;
    site
}

pub(super) async fn drill(site: &Site) {
    let mut drill = site.prepare_other(&[]);
    let member = drill.founding_flags(0).unwrap().join(" ");
    site.says(
        &format!("snapshot restore archive {member} {BUMP}"),
        0,
        "does not own",
    );
    start_and_write(&mut drill, "drill").await;
    wait_gauge(&drill, "check_failing", |it| it == 1).await;
    wait_gauge(&drill, "owner", |it| it == 0).await;
    drill.kill_all().unwrap();
}

#[tokio::test]
async fn production_that_has_outlived_a_drill_returns_with_its_own_data() {
    let mut site = production().await;
    drill(&site).await;
    let ids = site.wait_roles(&["owner", "copy"]).await;
    fs::remove_dir_all(site.path("archive").join(&ids[1]).join("base")).unwrap();
    site.says("archive verify archive", 0, "No restore needs");
    assert_eq!(
        site.json("archive extract archive a.db --to=0s")["revision"],
        2
    );
    site.lose_disk();
    assert_eq!(site.served().await, "production");
    site.wait_roles(&["former owner", "copy", "owner"]).await;
}

#[tokio::test]
async fn a_drill_while_production_is_down_makes_the_restore_wait_for_an_operator() {
    let mut site = production().await;
    site.cluster.kill_all().unwrap();
    drill(&site).await;
    let ids = site.wait_roles(&["owner", "successor"]).await;
    site.says("archive extract archive a.db", 0, "If it is a drill's");
    site.lose_disk();
    site.wait_logged("has not taken the archive over").await;
    site.says("archive take-over archive", 128, "needs --timeline");
    // The member restores and inherits before the command reads its decision back.
    let owner = site.path("archive/owner.json");
    let written = || fs::metadata(&owner).unwrap().modified().unwrap();
    let (before, line) = (
        written(),
        format!("archive take-over archive --timeline={}", ids[0]),
    );
    let mut take_over = command(&line).current_dir(site.path("")).spawn().unwrap();
    let decided = wait::until_true("the decision", wait::DEADLINE, || written() != before);
    decided.await.unwrap();
    kill_process(Pid::from_child(&take_over), Signal::STOP).unwrap();
    assert_eq!(site.served().await, "production");
    wait_gauge(&site.cluster, "owner", |it| it == 1).await;
    kill_process(Pid::from_child(&take_over), Signal::CONT).unwrap();
    assert!(take_over.wait().unwrap().success());
}

#[tokio::test]
async fn a_drill_is_not_restored_unattended_after_the_record_of_the_owner_is_lost() {
    for has_source in [true, false] {
        let mut site = production().await;
        site.cluster.kill_all().unwrap();
        drill(&site).await;
        let ids = site.wait_roles(&["owner", "successor"]).await;
        fs::remove_file(site.path("archive/owner.json")).unwrap();
        if !has_source {
            fs::remove_file(site.path(&format!("archive/{}/source.json", ids[1]))).unwrap();
        }
        site.says("archive extract archive a.db", 0, "If it is a drill's");
        site.lose_disk();
        site.wait_logged("has not taken the archive over").await;
        let line = format!("archive take-over archive --timeline={}", ids[0]);
        site.run(&line, 0);
        assert_eq!(site.served().await, "production");
    }
}

#[tokio::test]
async fn a_live_owner_contests_the_unattended_restore_of_a_copy() {
    let mut site = production().await;
    site.cluster.kill_all().unwrap();
    let mut copy = site.prepare_other(&[MANAGED]);
    start_and_write(&mut copy, "copy").await;
    wait_gauge(&copy, "owner", |it| it == 1).await;
    site.cluster.start_all().unwrap();
    let ids = site.wait_roles(&["rival", "rival"]).await;
    for cluster in [&site.cluster, &copy] {
        wait_gauge(cluster, "owner", |it| it == 0).await;
    }
    copy.kill_all().unwrap();
    for line in ["archive verify archive", "archive extract archive a.db"] {
        site.says(line, 1, "archive take-over");
    }
    site.run(
        &format!("archive take-over archive --timeline={}", ids[0]),
        0,
    );
    wait_gauge(&site.cluster, "check_failing", |it| it == 0).await;
    site.wait_roles(&["owner", "copy"]).await;
}

#[tokio::test]
async fn a_restore_to_the_past_that_takes_over_is_what_returns() {
    let mut site = production().await;
    site.write(&["put who mistake"]).await;
    site.restore("--to=2 --take-over").await;
    site.says("archive list archive", 0, "from revision 2");
    site.lose_disk();
    assert_eq!(site.served().await, "production");
}

#[tokio::test]
async fn a_cluster_does_not_start_empty_while_the_owners_folder_is_away() {
    let mut site = production().await;
    site.cluster.kill_all().unwrap();
    let folder = site
        .path("archive")
        .join(&site.wait_roles(&["owner"]).await[0]);
    fs::rename(&folder, site.path("away")).unwrap();
    site.lose_disk();
    site.wait_logged("Put the folder back").await;
    fs::rename(site.path("away"), folder).unwrap();
    assert_eq!(site.served().await, "production");
}

/// Production's intent covers the clone's segment, so positions alone cannot tell them apart.
async fn clone_during_an_outage(mut site: Site) {
    site.cluster.terminate(0).await.unwrap();
    let mut clone = site.prepare_other(&[]);
    let [from, to] = [&site.cluster, &clone].map(|it| &it.member(0).unwrap().data);
    assert!(
        Command::new("cp")
            .arg("-aT")
            .args([from, to])
            .status()
            .unwrap()
            .success()
    );
    let refused = (
        "QUOIN_FAILPOINTS",
        "archive-before-object=error(denied)".to_owned(),
    );
    site.cluster.start_member_with(0, &[refused]).unwrap();
    site.cluster.wait_ready().await.unwrap();
    for key in ["first", "second", "who"] {
        put(&site.cluster, 0, key, "production").await;
    }
    let failures = wait_gauge(&site.cluster, "failures_total", |_| true).await;
    wait_gauge(&site.cluster, "failures_total", |it| it > failures + 1).await;
    site.cluster.kill_all().unwrap();
    start_and_write(&mut clone, "clone").await;
    clone.kill_all().unwrap();
    let cloned = site.json("archive extract archive a.db");

    site.cluster.start_all().unwrap();
    site.cluster.wait_ready().await.unwrap();
    site.wait_archived().await;
    let ids = site.wait_roles(&["rival", "rival"]).await;
    wait_gauge(&site.cluster, "check_failing", |it| it == 1).await;
    site.run(
        &format!("archive take-over archive --timeline={}", ids[1]),
        0,
    );
    let line = format!(
        "archive extract archive a.db --to={}",
        cloned["time"].as_str().unwrap()
    );
    site.says(&line, 1, "the writes of a clone");
    site.restore("").await;
    assert_eq!(get(&site.cluster, 0, "first").await.unwrap(), "production");
}

#[tokio::test]
async fn a_leader_does_not_continue_the_segments_of_a_clone() {
    clone_during_an_outage(Site::start(Options::new(1)).await).await;
}

#[tokio::test]
async fn a_clone_is_noticed_before_the_upgrade_is_finalized() {
    let mut site = Site::prepare(Options::new(1));
    let recording = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/upgrade/v1-redb-0.tar.gz");
    unpack(&recording, &site.cluster.member(0).unwrap().data).unwrap();
    site.cluster.start_all().unwrap();
    site.cluster.wait_ready().await.unwrap();
    site.write(&["alarm disarm", "put who production"]).await;
    let head = fs::read_to_string(site.head()).unwrap();
    assert!(head.starts_with(r#"{"format":1,"#), "{head}");
    clone_during_an_outage(site).await;
}

#[tokio::test]
async fn a_live_owner_drops_an_heir_that_died_between_its_base_and_its_claim() {
    let mut site = production().await;
    site.cluster.kill_all().unwrap();
    let mut copy = site.prepare_other(&[MANAGED]);
    // The third head is the one after the base.
    let dies = (
        "QUOIN_FAILPOINTS",
        "archive-before-head=2*off->1*kill".to_owned(),
    );
    copy.start_member_with(0, &[dies]).unwrap();
    site.wait_roles(&["former owner", "owner"]).await;
    site.cluster.start_all().unwrap();
    site.wait_roles(&["owner", "copy"]).await;
}

#[tokio::test]
async fn a_member_whose_restored_volume_is_not_mounted_does_not_inherit() {
    let mut site = production().await;
    // The empty member's put may precede its timeline, and must not reach production's revision.
    site.write(&["put who production"]).await;
    site.cluster.kill_all().unwrap();
    let mut heir = site.prepare_other(&[]);
    let member = heir.founding_flags(0).unwrap().join(" ");
    site.run(
        &format!("snapshot restore archive {member} {BUMP} --take-over"),
        0,
    );
    fs::remove_dir_all(&heir.member(0).unwrap().data).unwrap();
    start_and_write(&mut heir, "empty").await;
    let ids = site.wait_roles(&["owner", "rival"]).await;
    let line = format!("archive take-over archive --timeline={}", ids[1]);
    site.says(&line, 0, "started empty by mistake");
}

#[tokio::test]
async fn a_former_owner_that_cannot_be_read_does_not_block_the_restore() {
    let mut site = production().await;
    site.restore(&format!("{BUMP} --take-over")).await;
    wait_gauge(&site.cluster, "owner", |it| it == 1).await;
    let head = site.head();
    fs::remove_file(&head).unwrap();
    fs::create_dir(head).unwrap();
    site.says("archive extract archive a.db --to=2", 1, "may be whole");
    site.lose_disk();
    assert_eq!(site.served().await, "production");
}

#[tokio::test]
async fn a_former_owner_does_not_expire_the_past_of_the_present_one() {
    let mut site = production().await;
    site.cluster.kill_all().unwrap();
    drill(&site).await;
    let ids = site.wait_roles(&["owner", "successor"]).await;
    let oldest = site.objects("db").remove(0);
    site.run(
        &format!("archive take-over archive --timeline={}", ids[1]),
        0,
    );
    let flags = ["--archive-retention=100ms", "--archive-base-interval=400ms"];
    site.cluster.set_flags(0, &flags).unwrap();
    start_and_write(&mut site.cluster, "former").await;
    // These bases span many retentions.
    while wait_gauge(&site.cluster, "bases_total", |_| true).await < 6 {
        site.write(&["put who former"]).await;
    }
    assert!(oldest.exists());
    site.run(
        &format!("archive take-over archive --timeline={}", ids[0]),
        0,
    );
    wait::until_true("the expiry", wait::DEADLINE, || !oldest.exists())
        .await
        .unwrap();
}

#[tokio::test]
async fn a_take_over_keeps_its_source_as_its_past_also_without_the_record() {
    let mut site = production().await;
    let mut times = Vec::new();
    // Both are made from the owner, so the first is not the second's past.
    for (value, bump) in [("first", 1_000_000_000), ("second", 2_000_000_000)] {
        let flags = format!("--to=2 --bump-revision={bump} --mark-compacted");
        site.restore(&flags).await;
        site.write(&[&format!("put who {value}")]).await;
        times.push(site.json("archive extract archive a.db"));
    }
    site.restore(&format!("{BUMP} --take-over")).await;
    wait_gauge(&site.cluster, "owner", |it| it == 1).await;
    site.wait_roles(&["former owner", "copy", "former owner", "owner"])
        .await;
    let [first, second] = [0, 1].map(|it| {
        format!(
            "archive extract archive a.db --to={}",
            times[it]["time"].as_str().unwrap()
        )
    });
    site.says(&first, 1, times[0]["timeline"].as_str().unwrap());
    assert_eq!(site.json(&second)["revision"], times[1]["revision"]);
    fs::remove_file(site.path("archive/owner.json")).unwrap();
    assert_eq!(site.json(&second)["revision"], times[1]["revision"]);
}

#[tokio::test]
async fn a_discarded_take_over_passes_to_no_drill_and_can_be_repeated() {
    let mut site = production().await;
    site.write(&["put who later"]).await;
    site.cluster.kill_all().unwrap();
    let mut heir = site.prepare_other(&[]);
    let member = heir.founding_flags(0).unwrap().join(" ");
    for (flags, status, text) in [
        (
            &*format!("--to=2 {BUMP} --take-over"),
            0,
            "owns the archive",
        ),
        (&format!("--to=2 {BUMP}"), 1, "made this very member"),
        ("--to=2", 0, "does not own"),
        ("--to=2 --take-over", 0, "owns the archive"),
    ] {
        let _ = fs::remove_dir_all(&heir.member(0).unwrap().data);
        let line = format!("snapshot restore archive {member} {flags}");
        site.says(&line, status, text);
    }
    let line = format!("snapshot restore archive {member} --data-dir=other");
    site.says(&line, 1, "--to=2");
    start_and_write(&mut heir, "heir").await;
    wait_gauge(&heir, "owner", |it| it == 1).await;
}

#[tokio::test]
async fn the_other_members_of_an_heir_need_no_take_over() {
    let mut site = production().await;
    site.cluster.kill_all().unwrap();
    let mut heir = Cluster::prepare(Options::new(2).flags(&site.flags)).unwrap();
    for (position, flag) in [(0, "--take-over"), (1, "")] {
        let member = heir.founding_flags(position).unwrap().join(" ");
        let line = format!("snapshot restore archive {member} {BUMP} {flag}");
        site.says(&line, 0, "owns the archive as soon as");
    }
    // 0.8.0 takes a record with any other field for damaged, and overwrites it.
    let record: Value =
        serde_json::from_slice(&fs::read(site.path("archive/owner.json")).unwrap()).unwrap();
    let names = |it: &Value| Vec::from_iter(it.as_object().unwrap().keys().cloned()).join(" ");
    let (owner, named) = (&record["content"], &record["content"]["heir"]);
    assert_eq!(
        [owner, named, &named["parent"]].map(names),
        [
            "line is_presumed heir contested_by",
            "cluster_id first_revision timeline parent is_presumed origin",
            "timeline revision index"
        ]
    );
    start_and_write(&mut heir, "heir").await;
    wait_gauge(&heir, "owner", |it| it == 1).await;
}

#[tokio::test]
async fn a_copy_of_an_older_releases_volume_does_not_shorten_the_retention() {
    let mut site = Site::prepare(Options::new(1).flags(["--archive-retention=100ms"]));
    let name = "testdata/upgrade/v5-archive-plain.tar.gz";
    let recording = Path::new(env!("CARGO_MANIFEST_DIR")).join(name);
    for folder in [&site.path(""), &site.cluster.member(0).unwrap().data] {
        unpack(&recording, folder).unwrap();
    }
    site.cluster.start_all().unwrap();
    site.wait_logged("shorter --archive-retention has no effect")
        .await;
}

#[tokio::test]
async fn a_clone_does_not_shorten_the_retention_while_production_is_down() {
    let mut site = production().await;
    site.cluster.terminate(0).await.unwrap();
    let flags = ["--archive-retention=100ms", "--archive-base-interval=400ms"];
    let (mut clone, oldest) = (site.prepare_other(&flags), site.objects("db").remove(0));
    let [from, to] = [&site.cluster, &clone].map(|it| it.member(0).unwrap().data.clone());
    crate::wrong_data::copy(&from, &to);
    start_and_write(&mut clone, "clone").await;
    // These bases span many retentions.
    while wait_gauge(&clone, "bases_total", |_| true).await < 6 {
        let revision = put(&clone, 0, "who", "clone").await;
        wait_gauge(&clone, "revision", |it| it >= revision).await;
    }
    assert!(oldest.exists());
    assert!(clone.logs()[0].1.contains("shorter --archive-retention"));

    // The log's advice, for a member that has moved.
    let (id, url) = (
        clone.members(0).await.unwrap()[0].id,
        clone.member(0).unwrap().peer_url(),
    );
    let update = format!("member update {id:x} --peer-urls={url}");
    site.run_at(&clone.url(0), &update, 0);
    clone.terminate(0).await.unwrap();
    clone.start_all().unwrap();
    wait::until_true("the expiry", wait::DEADLINE, || !oldest.exists())
        .await
        .unwrap();
}

#[tokio::test]
async fn the_users_of_a_rolled_back_branch_need_its_timeline() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put who production"]).await;
    site.cluster.terminate(0).await.unwrap();
    let data = site.cluster.member(0).unwrap().data.clone();
    crate::wrong_data::copy(&data, &site.path("old"));
    site.cluster.start_all().unwrap();
    site.served().await;
    let count = site.objects("seg").len();
    site.write(&["role add tester"]).await;
    wait::until_true("the role", wait::DEADLINE, || {
        site.objects("seg").len() > count
    })
    .await
    .unwrap();
    site.cluster.terminate(0).await.unwrap();
    let time = site.json("archive extract archive a.db")["time"].clone();
    crate::wrong_data::replace(&site.path("old"), &data);
    site.cluster.start_all().unwrap();
    let ids = site.wait_roles(&["rival", "rival"]).await;
    let line = format!(
        "archive extract archive a.db --to={}",
        time.as_str().unwrap()
    );
    wait_gauge(&site.cluster, "bases_total", |it| it > 0).await;
    site.says(&line, 1, "the history forks after revision 2");
    assert_eq!(
        site.json("archive extract archive a.db --to=2")["timeline"],
        ids[0]
    );
}

#[tokio::test]
async fn an_unreadable_owner_is_red_and_an_unreadable_stray_blocks_nothing() {
    let mut site = production().await;
    wait_gauge(
        &site.cluster,
        "check_last_success_timestamp_seconds",
        |it| it > 0,
    )
    .await;
    let (owner, stray) = (
        site.path("archive/owner.json"),
        "20991228T120501.507Z-8898e7ef",
    );
    let id = site.wait_roles(&["owner"]).await.remove(0);
    let own = Timeline::new(site.storage(), &id);
    std::os::unix::fs::symlink(".", site.path("unreadable")).unwrap();
    fs::rename(site.path("unreadable"), &owner).unwrap();
    wait_gauge(&site.cluster, "check_failing", |it| it == 1).await;
    let line = format!("archive extract archive a.db --timeline={id}");
    site.says(&line, 0, "other timelines");
    fs::remove_file(&owner).unwrap();
    wait::until_true("the owner", wait::DEADLINE, || owner.exists())
        .await
        .unwrap();

    fs::create_dir_all(site.path(&format!("archive/{stray}/timeline.json"))).unwrap();
    let is_outlived = || own.outlived().unwrap().contains_key(stray);
    let looked = wait::until_true("a look", wait::DEADLINE, is_outlived);
    looked.await.unwrap();
    site.lose_disk();
    assert_eq!(site.served().await, "production");
}

#[tokio::test]
async fn a_copy_that_was_named_by_mistake_does_not_become_the_past() {
    let mut site = production().await;
    drill(&site).await;
    let ids = site.wait_roles(&["owner", "copy"]).await;
    for id in [&ids[1], &ids[0]] {
        site.run(&format!("archive take-over archive --timeline={id}"), 0);
    }
    site.wait_roles(&["owner", "copy"]).await;
    site.restore("--bump-revision=2000000000 --mark-compacted")
        .await;
    let new = site
        .wait_roles(&["owner", "copy", "successor"])
        .await
        .remove(2);
    site.says(
        &format!("archive take-over archive --timeline={}", ids[1]),
        0,
        "a drill's",
    );
    site.run(&format!("archive take-over archive --timeline={new}"), 0);
    site.says(
        "archive extract archive a.db --to=1000000003",
        1,
        "may not descend",
    );
    assert_eq!(
        site.json("archive extract archive a.db --to=2")["timeline"],
        ids[0]
    );
}

#[tokio::test]
async fn a_forced_cluster_continues_its_parent_from_before_its_bump() {
    let mut site = production().await;
    site.cluster.terminate(0).await.unwrap();
    let flags = [
        "--manage-membership=false",
        "--force-new-cluster",
        "--force-new-cluster-bump-amount=1000",
    ];
    site.cluster.set_flags(0, &flags).unwrap();
    start_and_write(&mut site.cluster, "forced").await;
    site.wait_roles(&["former owner", "owner"]).await;
    assert_eq!(
        site.json("archive list archive")["timelines"][1]["parent"]["revision"],
        2
    );
}

#[tokio::test]
async fn a_take_over_that_a_leader_overwrites_fails() {
    let mut site = production().await;
    site.cluster.kill_all().unwrap();
    drill(&site).await;
    let ids = site.wait_roles(&["owner", "successor"]).await;
    let (owner, copy) = (site.path("archive/owner.json"), site.path("owner.json"));
    let (before, has_ended) = (fs::read(&owner).unwrap(), AtomicBool::new(false));
    let line = format!("archive take-over archive --timeline={}", ids[1]);
    fs::write(&copy, &before).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while fs::read(&owner).unwrap() == before && !has_ended.load(Ordering::Relaxed) {
                std::thread::sleep(std::time::Duration::from_millis(5));
            }
            fs::rename(&copy, &owner).unwrap();
        });
        let (status, _, errors) = finish(command(&line).current_dir(site.path("")), "");
        has_ended.store(true, Ordering::Relaxed);
        assert_eq!(status, 1, "{errors}");
        assert!(errors.contains("repeat the command"), "{errors}");
    });
    assert!(!site.run(&line, 0).1.contains("their watches"));
    site.wait_roles(&["former owner", "owner"]).await;
    let back = format!("archive take-over archive --timeline={}", ids[0]);
    site.says(&back, 0, "--bump-revision=3000000000 --mark-compacted");
}
