//! `--manage-membership`: lost disks, scaling, and the return from an archive.

use std::fs;

use quoin_tests::cluster::{Cluster, Options, files_under};
use quoin_tests::workload::{Load, PREFIX};
use quoin_tests::{http, ports, wait};

use crate::support::{assert_members_agree, get, local, put, revision};

pub(crate) const MANAGED: &str = "--manage-membership";

pub(crate) fn lose_disk(cluster: &mut Cluster, position: usize) {
    cluster.kill(position).unwrap();
    let member = cluster.member(position).unwrap();
    fs::remove_dir_all(&member.data).unwrap();
    let _only_if_separate = fs::remove_dir_all(member.data.with_extension("wal"));
}

pub(crate) fn separate_log(cluster: &Cluster, position: usize) -> String {
    let path = cluster.member(position).unwrap().data.with_extension("wal");
    format!("--wal-dir={}", path.display())
}

/// Waits until a running member has logged `text`.
pub(crate) async fn wait_logged(cluster: &Cluster, text: &str) {
    let has_it = || cluster.logs().iter().any(|(_, log)| log.contains(text));
    wait::until_true(text, wait::DEADLINE, has_it)
        .await
        .unwrap();
}

pub(crate) async fn wait_archived(cluster: &Cluster, revision: i64) {
    let port = cluster.member(0).unwrap().client_port;
    let archived = wait::until("the archive", wait::DEADLINE, async || {
        let reached = http::metric(port, "quoin_archive_revision").await;
        reached
            .ok()
            .filter(|it| *it >= revision as f64)
            .ok_or("behind")
    });
    archived.await.unwrap();
}

pub(crate) async fn start(cluster: &mut Cluster, positions: &[usize]) {
    positions
        .iter()
        .for_each(|it| cluster.start_member(*it).unwrap());
    for position in positions {
        cluster.wait_member_ready(*position).await.unwrap();
    }
}

/// Starts a founder with a separate log, after killing it at two points of its restore.
async fn restore_despite_kills(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(Options::new(1).flags(flags)).unwrap();
    cluster.set_flags(0, &[&separate_log(&cluster, 0)]).unwrap();
    for point in [
        "offline-directory-before-identity",
        "offline-place-after-rename",
    ] {
        let armed = ("QUOIN_FAILPOINTS", format!("{point}=kill"));
        cluster.start_member_with(0, &[armed]).unwrap();
        wait_ended(&mut cluster, 0).await;
        let log = cluster.member(0).unwrap().data.with_extension("wal");
        assert!(log.join("PARTIAL").exists(), "{point}");
    }
    start(&mut cluster, &[0]).await;
    cluster
}

/// A learner refuses the read that `start` waits for.
async fn start_learner(cluster: &mut Cluster, position: usize) {
    cluster.start_member(position).unwrap();
    let status = wait::until("the learner", wait::DEADLINE, async || {
        cluster.status(position).await
    });
    assert!(status.await.unwrap().is_learner);
}

pub(crate) async fn wait_ended(cluster: &mut Cluster, position: usize) {
    let process = cluster.process(position).unwrap();
    assert!(!process.wait_ended(wait::DEADLINE).await.unwrap().success());
    cluster.kill(position).unwrap();
}

#[tokio::test]
async fn a_learner_returns_as_one_and_a_member_that_missed_its_removal_sets_its_data_aside() {
    let mut cluster = Cluster::start(Options::new(1).flags([MANAGED]))
        .await
        .unwrap();
    let learner = cluster.add_member(0, true).await.unwrap();
    start_learner(&mut cluster, learner).await;
    let former = cluster.member_id(0, learner).await.unwrap();
    lose_disk(&mut cluster, learner);
    start_learner(&mut cluster, learner).await;
    let members = cluster.members(0).await.unwrap();
    assert!(members.len() == 2 && members.iter().any(|it| it.is_learner && it.id != former));

    cluster.kill(learner).unwrap();
    cluster.remove_member(0, learner).await.unwrap();
    cluster.start_member(learner).unwrap();
    wait_ended(&mut cluster, learner).await;
    let data = &cluster.member(learner).unwrap().data;
    assert!(data.join("member.removed/identity.json").exists() && !data.join("member").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_return_after_a_lost_disk_and_after_a_removal_and_no_write_is_lost() {
    let mut cluster = Cluster::prepare(Options::new(4).flags([MANAGED])).unwrap();
    let all = cluster.founding_flags(0).unwrap().pop().unwrap();
    let (three, _) = all.rsplit_once(',').unwrap();
    (0..3).for_each(|it| cluster.set_flags(it, &[three]).unwrap());
    let (probes, log) = (ports::free().unwrap(), separate_log(&cluster, 3));
    let metrics = format!("--listen-metrics-urls=http://127.0.0.1:{probes}");
    cluster.set_flags(3, &[&metrics, &log]).unwrap();
    start(&mut cluster, &[0, 1, 2]).await;
    let load = Load::start(&cluster.urls()[..3]).unwrap();
    load.wait_acknowledged(20).await.unwrap();

    let leader = cluster.wait_leader().await.unwrap();
    let former = cluster.member_id(leader, leader).await.unwrap();
    lose_disk(&mut cluster, leader);
    start(&mut cluster, &[leader, 3]).await;
    assert_ne!(cluster.member_id(leader, leader).await.unwrap(), former);

    assert_eq!(cluster.remove_member(0, 3).await.unwrap().len(), 3);
    wait_logged(&cluster, "the cluster has removed this member").await;
    assert_eq!(http::get(probes, "/livez").await.unwrap().0, 200);
    let (status, reason) = http::get(probes, "/readyz").await.unwrap();
    assert!(
        status == 503 && reason.contains("restart it to join"),
        "{reason}"
    );
    let history = load.stop().await;
    let data = cluster.member(3).unwrap().data.clone();
    let aside = [data.with_extension("wal"), data].map(|it| it.join("member.removed"));
    assert!(aside.iter().all(|it| it.exists()));
    cluster.terminate(3).await.unwrap();
    // As if the clock had jumped ahead.
    for path in [aside[1].join("removed"), aside[1].clone()] {
        let file = fs::File::open(path).unwrap();
        file.set_modified(std::time::UNIX_EPOCH).unwrap();
    }
    cluster.start_member(3).unwrap();
    wait_logged(&cluster, "was just removed, and joins again in").await;
    cluster.kill(3).unwrap();
    fs::remove_file(aside[1].join("removed")).unwrap();
    start(&mut cluster, &[3]).await;
    let files = aside
        .iter()
        .flat_map(|it| files_under(it.parent().unwrap()));
    let left = Vec::from_iter(files.filter(|it| it.to_str().unwrap().contains("/member.")));
    assert!(left.is_empty(), "{left:?}");

    assert_eq!(cluster.members(3).await.unwrap().len(), 4);
    assert_members_agree(&cluster).await;
    let broken = history.broken_promises(&local(&cluster, 3, PREFIX).await);
    assert!(broken.is_empty(), "{broken:?}");
}

#[tokio::test]
async fn empty_members_wait_while_any_disk_is_left_and_then_restore_the_archive() {
    let archive = tempfile::tempdir().unwrap();
    let url = format!("--archive=file://{}", archive.path().display());
    let flags = [MANAGED, &url, "--archive-interval=100ms"];
    let mut cluster = Cluster::prepare(Options::new(3).encrypted().flags(flags)).unwrap();
    (0..3).for_each(|it| {
        cluster
            .set_flags(it, &[&separate_log(&cluster, it)])
            .unwrap()
    });
    start(&mut cluster, &[0, 1, 2]).await;
    let written = put(&cluster, 0, "key", "kept").await;
    wait_archived(&cluster, written).await;

    cluster.kill_all().unwrap();
    for position in [0, 1] {
        lose_disk(&mut cluster, position);
        fs::write(&cluster.member(position).unwrap().log, "").unwrap();
        cluster.start_member(position).unwrap();
    }
    wait_logged(&cluster, "confirm that it is empty: m2").await;
    cluster.start_member(2).unwrap();
    wait_logged(&cluster, "quoinctl recover").await;

    // The waiting members go on without a restart. Neither return may use a revision again.
    for (count, lost) in [(1, 2..3), (2, 0..3)] {
        lost.for_each(|it| lose_disk(&mut cluster, it));
        start(&mut cluster, &[0, 1, 2]).await;
        for position in 0..3 {
            assert_eq!(
                get(&cluster, position, "key").await.as_deref(),
                Some("kept")
            );
        }
        let expected = written + count * 1_000_000_000;
        assert_eq!(revision(&cluster, 0).await, expected);
        wait_archived(&cluster, expected).await;
    }

    let copy = url.replace("--archive", "--restore-from");
    let key = format!(
        "--encryption-key-file={}",
        cluster.key_file().unwrap().display()
    );
    let copy = restore_despite_kills(&[MANAGED, &copy, &key]).await;
    assert_eq!(get(&copy, 0, "key").await.as_deref(), Some("kept"));

    let nowhere = format!("--restore-from=file://{}/none", archive.path().display());
    let follow = format!("--follow={}", cluster.url(0));
    let refused: [(&[&str], _); 3] = [
        (&[&url], "cannot bootstrap the cluster from the archive"),
        (
            &[&url, &follow],
            "unknown whether the followed cluster is newer",
        ),
        (&[&nowhere], "has no archive"),
    ];
    for (flags, reason) in refused {
        let mut waiting = Cluster::prepare(Options::new(1).flags([MANAGED]).flags(flags)).unwrap();
        waiting.start_all().unwrap();
        wait_logged(&waiting, reason).await;
        assert!(
            !waiting
                .member(0)
                .unwrap()
                .data
                .join("member/identity.json")
                .exists()
        );
    }
}

#[tokio::test]
async fn a_cluster_admits_nobody_until_it_opts_in_and_only_with_its_token() {
    let mut cluster = Cluster::start(Options::new(3)).await.unwrap();
    put(&cluster, 0, "key", "kept").await;
    lose_disk(&mut cluster, 2);
    for (flags, reason) in [
        (
            &[MANAGED, "--initial-cluster-token=other"][..],
            "another --initial-cluster-token",
        ),
        (&[MANAGED], "the leader runs without --manage-membership"),
    ] {
        cluster.kill(2).unwrap();
        cluster.set_flags(2, flags).unwrap();
        cluster.start_member(2).unwrap();
        wait_logged(&cluster, reason).await;
    }
    for position in [0, 1] {
        cluster.kill(position).unwrap();
        cluster.set_flags(position, &[MANAGED]).unwrap();
    }
    start(&mut cluster, &[0, 1, 2]).await;
    assert_eq!(get(&cluster, 2, "key").await.as_deref(), Some("kept"));
}

#[tokio::test]
async fn a_member_that_lists_only_itself_warns_and_bootstraps_no_second_cluster() {
    let mut cluster = Cluster::prepare(Options::new(3).flags([MANAGED])).unwrap();
    let all = cluster.founding_flags(0).unwrap().pop().unwrap();
    cluster
        .set_flags(0, &[all.split_once(',').unwrap().0])
        .unwrap();
    start(&mut cluster, &[0]).await;
    start(&mut cluster, &[1, 2]).await;
    put(&cluster, 0, "key", "kept").await;
    wait_logged(&cluster, "--initial-cluster lacks voters").await;

    lose_disk(&mut cluster, 0);
    cluster.start_member(0).unwrap();
    wait_logged(&cluster, "has dialled this address").await;
    cluster.kill(0).unwrap();
    cluster.set_flags(0, &[]).unwrap();
    start(&mut cluster, &[0]).await;
    assert_eq!(get(&cluster, 0, "key").await.as_deref(), Some("kept"));
}

#[tokio::test]
async fn a_new_member_is_ready_only_once_it_counts_for_the_quorum() {
    let mut cluster = Cluster::start(Options::new(2)).await.unwrap();
    let new = cluster.add_member(0, false).await.unwrap();
    let promotions = async |cluster: &Cluster, action| {
        let path = "/debug/failpoints/raft-membership-before-submit";
        for old in [0, 1].map(|it| cluster.member(it).unwrap()) {
            assert_eq!(
                http::send_to(old, "PUT", path, action).await.unwrap().0,
                204
            );
        }
    };
    promotions(&cluster, "error(held)").await;
    let probes = ports::free().unwrap();
    let metrics = (
        "ETCD_LISTEN_METRICS_URLS",
        format!("http://127.0.0.1:{probes}"),
    );
    cluster.start_member_with(new, &[metrics]).unwrap();
    wait_logged(&cluster, "until the leader has made this member a voter").await;
    let (status, reason) = http::get(probes, "/readyz").await.unwrap();
    assert!(status == 503 && reason.contains("quorum"), "{reason}");

    promotions(&cluster, "off").await;
    cluster.wait_member_ready(new).await.unwrap();
    cluster.kill(0).unwrap();
    put(&cluster, new, "key", "written by two of three").await;
}
