//! `--self-repair`: damage that stops a start, and damage that a running member finds.

use std::{fs, path::PathBuf};

use quoin_tests::cluster::{Cluster, Options, files_under};
use quoin_tests::{http, wait};

use crate::managed::{MANAGED, separate_log, start, wait_archived, wait_ended, wait_logged};
use crate::support::{get, put};

const MARK: &str = "qwertyuiopasdfghjklzxcvbnm";

/// Three stopped members with one key. The last has its log on a disk of its own.
async fn stopped(options: Options) -> Cluster {
    let flags = [MANAGED, "--self-repair", "--wal-segment-bytes=1048576"];
    let mut cluster = Cluster::prepare(options.flags(flags)).unwrap();
    cluster.set_flags(2, &[&separate_log(&cluster, 2)]).unwrap();
    start(&mut cluster, &[0, 1, 2]).await;
    write_mark(&cluster).await;
    for member in 0..3 {
        cluster.terminate(member).await.unwrap();
    }
    cluster
}

/// Each member answers its later puts only when it has the mark.
async fn write_mark(cluster: &Cluster) {
    put(cluster, 0, "k", MARK).await;
    for member in [0, 1, 2, 0, 1, 2] {
        put(cluster, member, "later", "").await;
    }
}

fn path(cluster: &Cluster, member: usize, name: &str) -> PathBuf {
    cluster.member(member).unwrap().data.join(name)
}

fn flip_mark(folder: PathBuf) {
    let mut flips_count = 0;
    for file in files_under(&folder) {
        let mut bytes = fs::read(&file).unwrap();
        while let Some(at) = memchr::memmem::find(&bytes, MARK.as_bytes()) {
            (bytes[at], flips_count) = (bytes[at] ^ 1, flips_count + 1);
            fs::write(&file, &bytes).unwrap();
        }
    }
    assert!(flips_count > 0);
}

fn damage_log(cluster: &Cluster, member: usize) {
    flip_mark(match member {
        2 => cluster.member(2).unwrap().data.with_extension("wal"),
        _ => path(cluster, member, "member/wal"),
    });
}

async fn assert_whole(cluster: &Cluster, member: usize) {
    assert_eq!(get(cluster, member, "k").await.unwrap(), MARK);
    let members = cluster.members(member).await.unwrap();
    assert!(
        members.len() == 3
            && members
                .iter()
                .all(|it| !it.is_learner && !it.name.is_empty())
    );
}

#[tokio::test]
async fn each_kind_of_damage_is_repaired_once_a_day_and_its_files_are_kept() {
    let mut cluster = stopped(Options::new(3)).await;
    start(&mut cluster, &[0, 1, 2]).await;
    for (member, cause) in [(2, "log"), (1, "state"), (0, "identity")] {
        cluster.terminate(member).await.unwrap();
        let files = files_under(&path(&cluster, member, "member"));
        let cut = |name, length| {
            let file = files.iter().find(|it| it.ends_with(name)).unwrap();
            fs::write(file, &fs::read(file).unwrap()[..length]).unwrap();
        };
        match cause {
            "log" => damage_log(&cluster, member),
            "state" => cut("state.redb", 5000),
            _ => cut("identity.json", 0),
        }
        start(&mut cluster, &[member]).await;
        assert_whole(&cluster, member).await;
        assert!(path(&cluster, member, "member.damaged/backend").exists());
        let name = format!("quoin_self_repair_timestamp_seconds{{cause=\"{cause}\"}}");
        let port = cluster.member(member).unwrap().client_port;
        assert!(http::sample(port, &name).await.unwrap() > 1e9);
    }
    write_mark(&cluster).await;
    cluster.terminate(0).await.unwrap();
    damage_log(&cluster, 0);
    cluster.start_member(0).unwrap();
    wait_logged(&cluster, "in the last 24 hours").await;
    wait_ended(&mut cluster, 0).await;
    fs::remove_file(path(&cluster, 0, "repair.json")).unwrap();
    start(&mut cluster, &[0]).await;
    assert!(path(&cluster, 0, "member.damaged.2/wal").exists());
}

#[tokio::test]
async fn a_cut_log_a_changed_id_and_a_damaged_keyring_count_as_damage() {
    let mut cluster = stopped(Options::new(3).encrypted()).await;
    start(&mut cluster, &[0, 1, 2]).await;
    for (member, name) in ["wal/0000000000000001.wal", "identity.json", "keyring"]
        .iter()
        .enumerate()
    {
        cluster.kill(member).unwrap();
        let file = path(&cluster, member, "member").join(name);
        let mut bytes = fs::read(&file).unwrap();
        match memchr::memmem::find(&bytes, b"member_id") {
            Some(at) => bytes[at + 16] = if bytes[at + 16] == b'0' { b'1' } else { b'0' },
            None => bytes.truncate((bytes.len() / 2).min(5001)),
        }
        fs::write(file, bytes).unwrap();
        start(&mut cluster, &[member]).await;
        assert!(path(&cluster, member, "member.damaged").exists(), "{name}");
        assert_whole(&cluster, member).await;
    }
}

#[tokio::test]
async fn a_missing_file_in_the_right_directory_counts_as_damage() {
    let mut cluster = stopped(Options::new(3)).await;
    start(&mut cluster, &[0, 1, 2]).await;
    for (member, name) in ["state.redb", "0000000000000001.wal", "identity.json"]
        .iter()
        .enumerate()
    {
        cluster.kill(member).unwrap();
        let files = files_under(&path(&cluster, member, "member"));
        fs::remove_file(files.iter().find(|it| it.ends_with(name)).unwrap()).unwrap();
        start(&mut cluster, &[member]).await;
        assert_whole(&cluster, member).await;
    }
}

#[tokio::test]
async fn a_member_whose_log_has_lost_its_end_does_not_vote_without_the_flag_either() {
    let mut cluster = Cluster::start(Options::new(3)).await.unwrap();
    write_mark(&cluster).await;
    cluster.kill_all().unwrap();
    let file = path(&cluster, 0, "member/wal/0000000000000001.wal");
    let bytes = fs::read(&file).unwrap();
    let last_frame = memchr::memmem::rfind(&bytes, b"QWF1").unwrap();
    fs::write(file, &bytes[..last_frame]).unwrap();
    cluster.start_member(0).unwrap();
    wait_logged(&cluster, "the file was truncated").await;
    wait_logged(&cluster, "quoinctl recover --plan").await;
    wait_ended(&mut cluster, 0).await;
}

#[tokio::test]
async fn nothing_is_renamed_before_a_quorum_has_replaced_the_member() {
    let mut cluster = stopped(Options::new(3)).await;
    damage_log(&cluster, 0);
    cluster.start_member(0).unwrap();
    cluster.start_member(1).unwrap();
    wait_logged(&cluster, "it has no leader; start the other members").await;
    assert!(!path(&cluster, 0, "member.damaged").exists());
    start(&mut cluster, &[2]).await;
    cluster.wait_ready().await.unwrap();
    assert_whole(&cluster, 0).await;
}

#[tokio::test]
async fn members_that_are_all_damaged_found_no_cluster_unless_they_rename_first() {
    let mut cluster = stopped(Options::new(3)).await;
    (0..3).for_each(|member| damage_log(&cluster, member));
    cluster.start_all().unwrap();
    for member in 0..3 {
        let process = cluster.process(member).unwrap();
        process
            .wait_output("the others have no leader", wait::DEADLINE)
            .await
            .unwrap();
        assert!(!path(&cluster, member, "member.damaged").exists());
    }
    cluster.kill_all().unwrap();
    let planted = [("QUOIN_FAILPOINTS", "repair-renames-first=on".to_owned())];
    (0..3).for_each(|member| cluster.start_member_with(member, &planted).unwrap());
    cluster.wait_ready().await.unwrap();
    assert_eq!(get(&cluster, 0, "k").await, None);
}

#[tokio::test]
async fn a_kill_at_each_step_ends_with_three_voters() {
    let mut cluster = stopped(Options::new(3).interposed()).await;
    start(&mut cluster, &[0, 1]).await;
    damage_log(&cluster, 2);
    // Each start gets one call further in what is left to do.
    let (mut phases, mut calls_count) = (vec![String::new()], 0);
    while phases.last().unwrap() != "done" {
        calls_count += 1;
        cluster.control(2).unwrap().kill_after(calls_count).unwrap();
        cluster.start_member(2).unwrap();
        wait_ended(&mut cluster, 2).await;
        let record = fs::read(path(&cluster, 2, "repair.json")).unwrap_or_default();
        let record: serde_json::Value = serde_json::from_slice(&record).unwrap_or_default();
        let phase = record["phase"].as_str().unwrap_or_default().to_owned();
        if phases.last() != Some(&phase) {
            phases.push(phase);
            calls_count = 0;
        }
    }
    assert_eq!(phases, ["", "applying", "admitted", "done"]);
    cluster.control(2).unwrap().heal().unwrap();
    start(&mut cluster, &[2]).await;
    assert_whole(&cluster, 2).await;
}

#[tokio::test]
async fn a_missing_log_a_newer_format_and_a_missing_key_change_nothing() {
    let mut cluster = stopped(Options::new(3).encrypted()).await;
    start(&mut cluster, &[1, 2]).await;
    let members = cluster.members(1).await.unwrap();
    let newer = r#"{"format":9,"cluster_id":"1","member_id":"1"}"#;
    for (name, text) in [
        ("wal", None),
        ("keyring", None),
        ("identity.json", Some(newer)),
    ] {
        let (file, aside) = (
            path(&cluster, 0, "member").join(name),
            path(&cluster, 0, name),
        );
        fs::rename(&file, &aside).unwrap();
        text.inspect(|text| fs::write(&file, text).unwrap());
        cluster.start_member(0).unwrap();
        wait_ended(&mut cluster, 0).await;
        assert!(!path(&cluster, 0, "repair.json").exists(), "{name}");
        fs::rename(aside, file).unwrap();
    }
    start(&mut cluster, &[0]).await;
    assert_eq!(cluster.members(0).await.unwrap(), members);
}

#[tokio::test]
async fn an_unreadable_value_is_repaired_in_place_and_a_differing_state_is_not() {
    let mut cluster = stopped(Options::new(3).flags(["--backend-scrub-interval=200ms"])).await;
    flip_mark(path(&cluster, 0, "member/backend"));
    let differs = r#"{"format":1,"found_index":1,"differed_index":1,"had_epochs":true}"#;
    fs::write(path(&cluster, 1, "member/quarantine.json"), differs).unwrap();
    cluster.start_all().unwrap();
    wait_logged(&cluster, "state of this member is repaired").await;
    assert_whole(&cluster, 0).await;
    assert!(!path(&cluster, 0, "member.damaged").exists());
    assert!(path(&cluster, 1, "member/quarantine.json").exists());
}

#[tokio::test]
async fn the_repair_of_the_uploader_leaves_one_unbroken_timeline() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("file://{}", folder.path().display());
    let flags = [
        &format!("--archive={url}"),
        "--archive-interval=200ms",
        "--backend-scrub-interval=200ms",
    ];
    let mut cluster = stopped(Options::new(3).flags(flags)).await;
    start(&mut cluster, &[0, 1, 2]).await;
    let leader = cluster.wait_leader().await.unwrap();
    wait_archived(&cluster, put(&cluster, leader, "before", "").await).await;
    cluster.terminate(leader).await.unwrap();
    flip_mark(path(&cluster, leader, "member/backend"));
    cluster.start_member(leader).unwrap();
    wait_logged(&cluster, "state of this member is repaired").await;
    wait_archived(&cluster, put(&cluster, leader, "after", "").await).await;
    let listed = super::ctl(&cluster, &format!("archive list {url}")).unwrap();
    assert_eq!(listed.matches("Timeline ").count(), 1, "{listed}");
}
