//! Directories that may hold the last copy of a write: members keep them, and `recover` reads them
//! without mixing histories.

use std::fs;
use std::path::{Path, PathBuf};

use quoin_proto::etcdserverpb::{MoveLeaderRequest, maintenance_client::MaintenanceClient};
use quoin_tests::cluster::{Cluster, Options, files_under};
use quoin_tests::{upgrade::recorded_cluster, wait};

use crate::client_tls::{command, succeed};
use crate::forks::{QUICK, stop};
use crate::managed::{MANAGED, separate_log, start, wait_ended, wait_logged};
use crate::recover::{plan, quarantine, recovered, refusal};
use crate::support::{get, put};
use crate::wrong_data::copy;

const SHORT_LOG: [&str; 3] = [
    "--snapshot-count=5",
    "--snapshot-catchup-entries=1",
    "--wal-segment-bytes=1048576",
];

fn data(cluster: &Cluster, position: usize) -> PathBuf {
    cluster.member(position).unwrap().data.clone()
}

fn assert_not_mixed(directories: &[&Path]) {
    let verdict = &plan(directories)["missing"];
    assert_eq!(verdict["verdict"], "unproven", "{verdict}");
    let target = format!("--data-dir={}.new", directories[0].display());
    let mut line = vec!["recover", "--apply", "--accept-missing-writes", &target];
    line.extend(directories.iter().map(|it| it.to_str().unwrap()));
    let text = refusal(&line);
    assert!(text.contains("have forked"), "{text}");
}

#[tokio::test]
async fn a_volume_that_returns_after_a_forced_cluster_is_kept_and_recovered_where_it_lies() {
    let mut cluster = Cluster::prepare(Options::new(3)).unwrap();
    let log = separate_log(&cluster, 1);
    cluster.set_flags(1, &[&log]).unwrap();
    start(&mut cluster, &[0, 1, 2]).await;
    cluster.kill(0).unwrap();
    put(&cluster, 1, "key", "last copy").await;
    // The kill leaves the write in the log alone.
    cluster.kill_all().unwrap();
    for flag in ["--force-new-cluster", MANAGED] {
        cluster.kill(0).unwrap();
        if flag == MANAGED {
            assert_eq!(
                plan(&[&data(&cluster, 0)])["missing"]["verdict"],
                "complete"
            );
            assert_not_mixed(&[&data(&cluster, 0), &data(&cluster, 2)]);
        }
        cluster.set_flags(0, &[flag]).unwrap();
        start(&mut cluster, &[0]).await;
        // The forced cluster passes the volume's revision and index.
        for _ in 0..5 {
            put(&cluster, 0, "key", "forced").await;
        }
    }

    cluster.set_flags(1, &[MANAGED, &log]).unwrap();
    cluster.start_member(1).unwrap();
    wait_ended(&mut cluster, 1).await;
    let volume = data(&cluster, 1);
    let both = format!("{0}={0}.wal", volume.display());
    assert_eq!(plan(&[Path::new(&both)])["directories"][0]["keys_count"], 1);
    fs::remove_file(volume.join("member.removed/removed")).unwrap();
    start(&mut cluster, &[1]).await;
    wait_logged(&cluster, "it has log entries that the cluster lacks").await;
    wait_logged(
        &cluster,
        &format!("--plan {}/member.removed.", volume.display()),
    )
    .await;

    let said = cluster.process(1).unwrap().output();
    let (_, advice) = said.rsplit_once("quoinctl recover --plan ").unwrap();
    let kept = Path::new(advice.split_once('"').unwrap().0);
    let (mut new, _) = recovered(&[kept], &["--accept-missing-writes"]);
    start(&mut new, &[0]).await;
    assert_eq!(get(&new, 0, "key").await.as_deref(), Some("last copy"));
}

#[tokio::test]
async fn set_aside_data_that_is_damaged_or_in_quarantine_is_kept() {
    let mut cluster = Cluster::start(Options::new(1).flags([MANAGED]))
        .await
        .unwrap();
    let (member, removed) = ["member", "member.removed"]
        .map(|it| data(&cluster, 0).join(it))
        .into();
    type Harm = fn(&Path);
    let faults: [(Harm, &str); 2] = [
        (
            |it| fs::remove_dir_all(it.join("member/wal")).unwrap(),
            "it cannot be checked",
        ),
        (quarantine, "it cannot be checked: in quarantine"),
    ];
    for (kept_count, (fault, reason)) in (1..).zip(faults) {
        cluster.terminate(0).await.unwrap();
        let other = data(&cluster, 0).with_extension("copy");
        copy(&member, &other.join("member"));
        fault(&other);
        fs::rename(other.join("member"), &removed).unwrap();
        start(&mut cluster, &[0]).await;
        wait_logged(&cluster, reason).await;
        let files = files_under(&data(&cluster, 0));
        assert_eq!(
            files.iter().filter(|it| it.ends_with("CURRENT")).count(),
            1 + kept_count
        );
    }
}

#[tokio::test]
async fn the_survivor_is_not_mixed_with_disks_that_were_rolled_back() {
    // The logs are purged, so only the ancestry shows the fork.
    let flags = ["--snapshot-count=5", "--snapshot-catchup-entries=1"];
    let mut cluster = Cluster::start(Options::new(3).flags(flags)).await.unwrap();
    let [one, two, survivor] = [0, 1, 2].map(|it| data(&cluster, it));
    cluster.kill_all().unwrap();
    for path in [&one, &two] {
        copy(path, &path.with_extension("old"));
    }
    start(&mut cluster, &[0, 1, 2]).await;
    put(&cluster, 2, "key", "today").await;
    cluster.terminate(2).await.unwrap();
    cluster.kill_all().unwrap();
    for path in [&one, &two] {
        fs::remove_dir_all(path).unwrap();
        fs::rename(path.with_extension("old"), path).unwrap();
    }
    start(&mut cluster, &[0, 1]).await;
    for _ in 0..40 {
        put(&cluster, 0, "key", "rolled back").await;
    }
    cluster.kill_all().unwrap();
    assert_not_mixed(&[&one, &two, &survivor]);
    quarantine(&survivor);
    assert_not_mixed(&[&survivor, &one]);
}

#[tokio::test]
async fn a_state_that_is_older_than_the_kept_epochs_proves_nothing() {
    let options = Options::new(2).flags(QUICK);
    let mut cluster = Cluster::start(options).await.unwrap();
    assert_forced_copy_is_doubted(&mut cluster, 140).await;
}

#[tokio::test]
async fn a_forced_state_without_epochs_proves_nothing() {
    let mut recorded = recorded_cluster(&crate::upgrade::recordings(), "v6-cluster").unwrap();
    start(&mut recorded.cluster, &[0, 1]).await;
    let url = recorded.cluster.url(0);
    succeed(&mut command(&format!(
        "--endpoints={url} --command-timeout=60s alarm disarm"
    )));
    assert_forced_copy_is_doubted(&mut recorded.cluster, 10).await;
}

/// Stops the cluster, and returns a copy of member 0 that has taken a write on its own.
async fn force_a_copy(cluster: &mut Cluster) -> PathBuf {
    let own = data(cluster, 0);
    let [old, forced] = ["old", "forced"].map(|it| own.with_extension(it));
    stop(cluster).await;
    copy(&own, &old);
    cluster.set_flags(0, &["--force-new-cluster"]).unwrap();
    start(cluster, &[0]).await;
    put(cluster, 0, "key", "last copy").await;
    stop(cluster).await;
    fs::rename(&own, &forced).unwrap();
    fs::rename(&old, &own).unwrap();
    cluster.set_flags(0, &[]).unwrap();
    forced
}

async fn assert_forced_copy_is_doubted(cluster: &mut Cluster, elections_count: usize) {
    cluster.set_flags(1, &SHORT_LOG).unwrap();
    let forced = force_a_copy(cluster).await;
    start(cluster, &[0, 1]).await;
    for _ in 0..elections_count {
        let leader = cluster.wait_leader().await.unwrap();
        let status = cluster.status(1 - leader).await.unwrap();
        let target_id = status.header.unwrap().member_id;
        let mut client = MaintenanceClient::new(cluster.channel(leader).unwrap());
        let _ = client.move_leader(MoveLeaderRequest { target_id }).await;
        put(cluster, 1 - leader, "key", "new term").await;
    }
    let files = files_under(&data(cluster, 1)).into_iter();
    let segment = files
        .filter(|it| it.extension() == Some("wal".as_ref()))
        .max()
        .unwrap();
    let purged = wait::until("a purge", wait::DEADLINE, async || {
        put(cluster, 0, "key", &"v".repeat(500_000)).await;
        (!segment.exists()).then_some(()).ok_or("the logs overlap")
    });
    purged.await.unwrap();
    stop(cluster).await;
    let verdict = &plan(&[&data(cluster, 1), &forced])["missing"];
    assert_eq!(verdict["verdict"], "unproven", "{verdict}");
    assert!(
        verdict.to_string().contains("could not be compared"),
        "{verdict}"
    );
}

#[tokio::test]
async fn a_state_that_has_lost_its_name_and_its_log_is_not_deleted() {
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    cluster.terminate(0).await.unwrap();
    let member = data(&cluster, 0).join("member");
    fs::remove_dir_all(member.join("wal")).unwrap();
    fs::remove_file(member.join("backend/CURRENT")).unwrap();
    cluster.start_member(0).unwrap();
    wait_ended(&mut cluster, 0).await;
    assert!(!files_under(&member.join("backend")).is_empty());
}
