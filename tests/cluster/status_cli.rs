//! `quoinctl status`, above all without a quorum.

use std::time::Duration;

use quoin_client::{Client, Config, Get, ServerErrorKind};
use quoin_tests::cluster::{Cluster, Options, files_under};
use quoin_tests::{ports, wait};
use serde_json::Value;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::client_tls::{command, finish};
use crate::recovery_recorded::recording;
use crate::wrong_data::copy;

fn run(cluster: &Cluster, line: &str) -> (i32, String, String) {
    finish(
        &mut command(&format!("--endpoints={} {line}", cluster.url(0))),
        "",
    )
}

/// Waits until the first member leads to this exit status and these kinds of problems.
pub(crate) async fn wait_status(
    cluster: &Cluster,
    flags: &str,
    status: i32,
    kinds: &[&str],
) -> Value {
    let reported = wait::until("the status", wait::DEADLINE, async || {
        let (found, output, errors) = run(cluster, &format!("status -w json {flags}"));
        let report: Value = serde_json::from_str(&output).expect(&errors);
        let findings = report["findings"].as_array().unwrap().iter();
        let problems = findings
            .filter(|it| it["is_problem"] == true)
            .map(|it| &it["kind"]);
        (found == status && problems.eq(kinds))
            .then_some(report)
            .ok_or(output)
    });
    reported.await.unwrap()
}

#[tokio::test]
async fn it_follows_a_cluster_into_a_start_without_a_quorum_and_back() {
    let mut cluster = Cluster::start(Options::new(3)).await.unwrap();
    assert_eq!(
        wait_status(&cluster, "", 0, &[]).await["failures_tolerated"],
        1
    );
    cluster.kill(2).unwrap();
    assert_eq!(
        wait_status(&cluster, "", 1, &["no-answer"]).await["failures_tolerated"],
        0
    );
    cluster.terminate(0).await.unwrap();
    cluster.kill(1).unwrap();
    cluster.start_member(0).unwrap();
    let report = wait_status(&cluster, "", 2, &["no-quorum", "no-answer", "no-answer"]).await;
    assert_eq!(report["members"][0]["state"], "no leader");

    let address = cluster.url(0).replace("http://", "");
    let mut other = TcpStream::connect(address).await.unwrap();
    let opening = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    other.write_all(opening).await.unwrap();
    let inspector = Client::builder(Config::new([cluster.url(0)]))
        .for_inspection()
        .build()
        .unwrap();
    inspector.metrics().await.unwrap();
    let hasty = inspector.with_timeout(Duration::from_secs(1));
    let refused = wait::until("a refusal", wait::DEADLINE, async || {
        let error = hasty.get(Get::key("a").serializable()).await.unwrap_err();
        error.server_kind().ok_or(error.to_string())
    });
    assert_eq!(refused.await.unwrap(), ServerErrorKind::NoLeader);
    assert!(
        other.try_read(&mut [0]).is_err(),
        "another client got an answer"
    );

    cluster.start_member(1).unwrap();
    cluster.start_member(2).unwrap();
    wait_status(&cluster, "", 0, &[]).await;
    assert_eq!(other.peek(&mut [0]).await.unwrap(), 1);
}

#[tokio::test]
async fn a_password_that_nobody_can_check_does_not_hide_the_lost_quorum() {
    let mut cluster = Cluster::start(Options::new(2)).await.unwrap();
    for line in ["user add root:secret", "auth enable"] {
        assert_eq!(run(&cluster, &format!("--command-timeout=60s {line}")).0, 0);
    }
    wait_status(&cluster, "--user=root:secret", 0, &[]).await;
    wait_status(&cluster, "", 2, &["unchecked"]).await;
    cluster.kill(1).unwrap();
    let flags = "--user=root:secret --command-timeout=2s";
    wait_status(&cluster, flags, 2, &["no-quorum", "unchecked"]).await;
}

#[tokio::test]
async fn it_shows_the_backup_and_an_alarm() {
    let archive = tempfile::tempdir().unwrap();
    let url = format!("--archive=file://{}", archive.path().display());
    let options = Options::new(1).flags([&url, "--archive-interval=100ms"]);
    let mut cluster = Cluster::start(options).await.unwrap();
    let report = wait_status(&cluster, "", 0, &[]).await;
    assert!(
        report["backup"]["checked_at"]
            .as_str()
            .unwrap()
            .starts_with("20"),
        "{report}"
    );
    cluster.terminate(0).await.unwrap();
    cluster.set_flags(0, &["--quota-backend-bytes=1"]).unwrap();
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    assert_eq!(run(&cluster, "--command-timeout=60s put a 1").0, 1);
    wait_status(&cluster, "", 1, &["alarm", "quota"]).await;
    assert!(run(&cluster, "status").1.contains("quoinctl alarm disarm"));
}

#[tokio::test]
async fn a_disk_that_hangs_in_an_idle_cluster_is_found() {
    let cluster = Cluster::start(Options::new(3).interposed()).await.unwrap();
    wait_status(&cluster, "", 0, &[]).await;
    let follower = (cluster.wait_leader().await.unwrap() + 1) % 3;
    cluster.control(follower).unwrap().hang_syncs(true).unwrap();
    let (status, output, _) = run(&cluster, "status");
    assert!(status != 0 && output.contains("disk"), "{output}");
}

#[tokio::test]
async fn damage_is_reported_after_a_restart_until_a_scrub_finds_none() {
    let options = Options::new(1).flags(["--backend-scrub-interval=0"]);
    let mut cluster = Cluster::start(options).await.unwrap();
    assert_eq!(run(&cluster, "put key value").0, 0);
    cluster.terminate(0).await.unwrap();
    let data = cluster.member(0).unwrap().data.clone();
    let mut files = files_under(&data).into_iter();
    let blocks = files.find(|it| it.ends_with("blocks")).unwrap();
    let intact = std::fs::read(&blocks).unwrap();
    std::fs::write(&blocks, vec![0xff; intact.len()]).unwrap();
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    assert_ne!(run(&cluster, "get key").0, 0);
    let noted = wait::until("the file DAMAGED", wait::DEADLINE, async || {
        data.join("member/DAMAGED").metadata()
    });
    assert_eq!(noted.await.unwrap().len(), 0);

    cluster.kill(0).unwrap();
    std::fs::write(&blocks, intact).unwrap();
    cluster.start_all().unwrap();
    wait_status(&cluster, "", 1, &["damaged"]).await;
    cluster.kill(0).unwrap();
    cluster
        .set_flags(0, &["--backend-scrub-interval=1s"])
        .unwrap();
    cluster.start_all().unwrap();
    wait_status(&cluster, "", 0, &[]).await;
}

#[tokio::test]
async fn damage_that_the_replay_of_the_log_meets_is_blamed_on_the_state() {
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    assert_eq!(run(&cluster, "put key value").0, 0);
    cluster.terminate(0).await.unwrap();
    let files = files_under(&cluster.member(0).unwrap().data.join("member/backend"));
    let checkpoint = Vec::from_iter(files.iter().map(|it| std::fs::read(it).unwrap()));
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    assert_eq!(run(&cluster, "put key --ignore-value").0, 0);
    cluster.kill(0).unwrap();
    // As if the member had crashed before its next checkpoint, and the value was damaged since.
    for (path, mut bytes) in files.iter().zip(checkpoint) {
        if path.ends_with("blocks") {
            bytes.fill(0xff);
        }
        std::fs::write(path, bytes).unwrap();
    }
    cluster.start_all().unwrap();
    // The log records the commit with a later write, which may be that of the next start.
    let blamed = wait::until("a refused start", wait::DEADLINE, async || {
        let process = cluster.process(0).unwrap();
        let (has_ended, output) = (process.ended().is_some(), process.output());
        assert!(!output.contains("failed to open the write-ahead log"));
        if output.contains("failed to load the state") {
            return Ok(());
        }
        if has_ended {
            cluster.kill(0).unwrap();
            cluster.start_member(0).unwrap();
        }
        Err(output)
    });
    blamed.await.unwrap();
}

/// A read met a damaged block. The member was killed, and the block was put right.
#[tokio::test]
async fn a_recorded_mark_of_damage_is_reported() {
    let options = Options::new(1).flags(["--backend-scrub-interval=0"]);
    let mut cluster = Cluster::prepare(options).unwrap();
    let folder = recording("v10-damaged");
    copy(folder.path(), &cluster.member(0).unwrap().data);
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    assert_eq!(run(&cluster, "get key").1, "key\nrecorded\n");
    let (status, output, _) = run(&cluster, "status -w json");
    assert!(status != 0 && output.contains("\"damaged\""), "{output}");
}

#[tokio::test]
async fn a_quarantined_member_is_named_as_the_cause_also_of_a_failed_login() {
    let mut cluster = Cluster::start(Options::new(3)).await.unwrap();
    assert_eq!(run(&cluster, "auth init --user=root:secret").0, 0);
    cluster.terminate(0).await.unwrap();
    let file = cluster
        .member(0)
        .unwrap()
        .data
        .join("member/quarantine.json");
    std::fs::write(file, r#"{"format":1,"found_index":1,"differed_index":1}"#).unwrap();
    cluster.start_member(0).unwrap();
    let flags = "--user=root:secret --command-timeout=2s";
    for line in ["get key", "status"] {
        let named = wait::until("the cause", wait::DEADLINE, async || {
            let (_, output, errors) = run(&cluster, &format!("{line} {flags}"));
            let said = output + &errors;
            said.contains("is quarantined").then_some(()).ok_or(said)
        });
        named.await.unwrap();
    }
}

#[tokio::test]
async fn metrics_on_another_port_are_read_there() {
    let url = format!("http://127.0.0.1:{}", ports::free().unwrap());
    let options = Options::new(1).flags([format!("--listen-client-http-urls={url}")]);
    let mut cluster = Cluster::prepare(options).unwrap();
    cluster.start_all().unwrap();
    wait_status(&cluster, "", 1, &["unchecked"]).await;
    wait_status(&cluster, &format!("--metrics-endpoints={url}"), 0, &[]).await;
}

#[tokio::test]
async fn other_commands_do_not_succeed_without_their_answers() {
    let mut cluster = Cluster::start(Options::new(3)).await.unwrap();
    cluster.kill(2).unwrap();
    cluster.wait_leader().await.unwrap();
    let (status, output, _) = run(&cluster, "--command-timeout=60s encryption status");
    assert!(status == 1 && output.contains("unknown"), "{output}");
    let granted = run(&cluster, "--command-timeout=60s lease grant 5").1;
    let id = granted.split(' ').nth(1).unwrap();
    let mut keeper = command(&format!(
        "--endpoints={} lease keep-alive {id}",
        cluster.url(0)
    ));
    let mut keeper = keeper.stdout(std::process::Stdio::piped()).spawn().unwrap();
    std::io::Read::read_exact(keeper.stdout.as_mut().unwrap(), &mut [0]).unwrap();
    cluster.kill(0).unwrap();
    assert_eq!(keeper.wait().unwrap().code(), Some(2));
}
