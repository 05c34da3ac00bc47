//! The way back to etcd, the command lines of older etcds, and what a failed start says.
//!
//! Real etcds restore the exports in the interop case `etcd-releases`.

use std::{fs, os::unix::fs::symlink, path::Path, process::Command};

use quoin_proto::etcdserverpb::{CompactionRequest, LeaseGrantRequest, PutRequest, RangeRequest};
use quoin_tests::{
    binaries,
    cluster::{Cluster, Options},
    wait,
};
use serde_json::Value;
use tonic::Code;

use crate::client_tls::{command, finish};
use crate::support::{put, put_request};

fn quoinctl(line: &str) -> String {
    let mut command = Command::new(binaries::quoinctl().unwrap());
    let output = command.args(line.split(' ')).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{line}: {errors}");
    String::from_utf8(output.stdout).unwrap()
}

/// Which of the rows that make an older etcd exit, or that 3.4 leaves stale, the file has.
fn cluster_rows(file: &Path) -> [bool; 4] {
    let text = String::from_utf8_lossy(&fs::read(file).unwrap()).into_owned();
    ["clusterVersion", "storageVersion", "confState", "peerURLs"].map(|row| text.contains(row))
}

#[tokio::test]
async fn an_export_names_no_release_and_keeps_users_leases_and_a_pending_compaction() {
    let paused = [
        "--compaction-batch-limit=1",
        "--compaction-sleep-interval=1h",
    ];
    let mut cluster = Cluster::start(Options::new(1).flags(paused)).await.unwrap();
    let endpoints = format!("--endpoints={}", cluster.url(0));
    let grant = LeaseGrantRequest { id: 7, ttl: 3600 };
    cluster.lease(0).unwrap().lease_grant(grant).await.unwrap();
    let leased = PutRequest {
        lease: 7,
        ..put_request("leased", "v")
    };
    cluster.kv(0).unwrap().put(leased).await.unwrap();
    let mut revision = 0;
    for number in 0..20 {
        revision = put(&cluster, 0, &format!("key/{}", number % 5), "v").await;
    }
    let compaction = CompactionRequest {
        revision,
        physical: false,
    };
    cluster.kv(0).unwrap().compact(compaction).await.unwrap();
    quoinctl(&format!("{endpoints} user add alice --no-password"));
    let observe = |url: String| {
        let lines = ["get --prefix key/ -w fields", "user list", "lease list"];
        let text = lines.map(|line| quoinctl(&format!("--endpoints={url} {line}")));
        let is_data = |line: &&str| !line.contains("ID\"") && !line.contains("RaftTerm");
        text.concat().lines().filter(is_data).collect::<String>()
    };
    let expected = observe(cluster.url(0));

    let folder = tempfile::tempdir().unwrap();
    let [snapshot, online, offline] = ["a", "b", "c"].map(|name| folder.path().join(name));
    wait::until("the cluster's version", wait::DEADLINE, async || {
        quoinctl(&format!("{endpoints} snapshot save {}", snapshot.display()));
        let rows = cluster_rows(&snapshot);
        (rows == [true; 4]).then_some(()).ok_or(format!("{rows:?}"))
    })
    .await
    .unwrap();
    quoinctl(&format!(
        "{endpoints} export --to-etcd={}",
        online.display()
    ));
    cluster.kill_all().unwrap();
    let data = cluster.member(0).unwrap().data.display();
    quoinctl(&format!(
        "export --data-dir={data} --to-etcd={}",
        offline.display()
    ));
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 3);

    for file in [online, offline] {
        assert_eq!(cluster_rows(&file), [false; 4]);
        let mut restored = Cluster::prepare(Options::new(1)).unwrap();
        let flags = restored.founding_flags(0).unwrap().join(" ");
        quoinctl(&format!("snapshot restore {} {flags}", file.display()));
        restored.start_all().unwrap();
        restored.wait_ready().await.unwrap();
        assert_eq!(observe(restored.url(0)), expected);
        let compacted = RangeRequest {
            key: "leased".into(),
            revision: revision - 1,
            ..RangeRequest::default()
        };
        let refusal = restored.kv(0).unwrap().range(compacted).await.unwrap_err();
        assert_eq!(refusal.code(), Code::OutOfRange);
    }
}

#[tokio::test]
async fn a_member_without_a_quorum_gives_its_data_and_says_that_writes_may_be_missing() {
    let mut cluster = Cluster::start(Options::new(2)).await.unwrap();
    cluster.kill(1).unwrap();
    let folder = tempfile::tempdir().unwrap();
    for (verb, expected) in [("snapshot save ", 0), ("export --to-etcd=", 1)] {
        let (url, file) = (cluster.url(0), format!("{expected}.db"));
        let mut command = command(&format!(
            "--endpoints={url} --command-timeout=1s {verb}{file}"
        ));
        let (status, _, errors) = finish(command.current_dir(&folder), "");
        assert_eq!(status, expected, "{errors}");
        assert!(errors.contains("may lack some writes"), "{errors}");
        assert!(folder.path().join(file).exists());
    }
    cluster.kill(0).unwrap();
    let data = cluster.member(1).unwrap().data.display();
    let mut command = command(&format!("export --data-dir={data} --to-etcd=stopped.db"));
    let (status, _, errors) = finish(command.current_dir(&folder), "");
    assert_eq!(status, 0, "{errors}");
    assert!(errors.contains("recover --plan"), "{errors}");
}

#[tokio::test]
async fn the_status_of_a_snapshot_fails_if_its_restore_would() {
    let cluster = Cluster::start(Options::new(1)).await.unwrap();
    put(&cluster, 0, "key", "precious").await;
    let (url, folder) = (cluster.url(0), tempfile::tempdir().unwrap());
    let path = folder.path().join("saved.db");
    let status = format!("snapshot status {}", path.display());
    quoinctl(&format!(
        "--endpoints={url} snapshot save {}",
        path.display()
    ));
    quoinctl(&status);
    let mut bytes = fs::read(&path).unwrap();
    let value = bytes.windows(8).position(|it| it == b"precious").unwrap();
    bytes[value] ^= 1;
    let length = bytes.len();
    bytes.push(b'\n');
    for (length, expected, text) in [
        (length, 1, "sha256"),
        (length + 1, 1, "bytes follow its end"),
        (length - 1, 1, "cut off"),
        (length - 32, 0, "has no SHA-256"),
    ] {
        fs::write(&path, &bytes[..length]).unwrap();
        let (code, _, errors) = finish(&mut command(&status), "");
        assert!(code == expected && errors.contains(text), "{errors}");
    }
}

#[tokio::test]
async fn a_command_line_of_an_older_etcd_starts_a_member_with_one_warning() {
    let options = Options::new(1).variable("ETCD_ENABLE_V2", "true").flags([
        "--experimental-initial-corrupt-check=true",
        "--experimental-watch-progress-notify-interval=5s",
        "--logger=capnslog",
        "--proxy=off",
    ]);
    let mut cluster = Cluster::start(options).await.unwrap();
    let process = cluster.process(0).unwrap();
    let start = process.wait_output("starting an etcd server", wait::DEADLINE);
    assert!(start.await.unwrap().contains("InitialCorruptCheck=true"));
    let output = process.output();
    let warnings: Vec<_> = output
        .lines()
        .filter(|it| it.contains("no effect"))
        .collect();
    assert_eq!(warnings.len(), 1, "{output}");
    assert!(
        warnings[0].contains("\"logger,enable-v2,proxy\""),
        "{output}"
    );
}

/// A link to itself fails every access, also for root, which permissions do not stop.
#[tokio::test]
async fn a_failed_start_names_the_step_and_the_path() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("loop");
    symlink(&path, &path).unwrap();
    let path = path.display().to_string();
    for (flags, summary) in [
        ("--data-dir=@", "failed to list data directory"),
        (
            "--data-dir=@ --adopt-etcd-data",
            "failed to list data directory",
        ),
        ("--wal-dir=@", "failed to open the write-ahead log"),
        ("--config-file=@", "failed to verify flags"),
        ("--log-outputs=@", "failed to open log outputs"),
        ("--audit-log=@", "failed to set up the audit log"),
        ("--encryption-key-file=@", "failed to set up encryption"),
        (
            "--peer-cert-file=@ --peer-key-file=@",
            "failed to load TLS files",
        ),
        (
            "--auth-token=jwt,sign-method=RS256,priv-key=@",
            "failed to load the keys",
        ),
        ("--listen-metrics-urls=unix://@/socket", "failed to listen"),
    ] {
        let flags = flags.replace('@', &path);
        let mut cluster = Cluster::prepare(Options::new(1).flags(flags.split(' '))).unwrap();
        assert_start_fails(&mut cluster, summary, &path).await;
    }
}

#[tokio::test]
async fn an_unreadable_part_of_the_data_directory_is_named() {
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    // A stop writes a checkpoint, and so the engine's file.
    put(&cluster, 0, "k", "v").await;
    cluster.terminate(0).await.unwrap();
    let member = cluster.member(0).unwrap().data.join("member");
    for (part, summary, named) in [
        (
            "backend/state-1/state.redb",
            "failed to load the state",
            "/backend",
        ),
        (
            "identity.json",
            "failed to open data directory",
            "/identity.json",
        ),
        ("../member", "failed to list data directory", ""),
    ] {
        let path = member.join(part).canonicalize().unwrap();
        fs::rename(
            &path,
            member.with_file_name(named.replace('/', "") + ".aside"),
        )
        .unwrap();
        symlink(&path, &path).unwrap();
        let named = format!("{}{named}", member.display());
        assert_start_fails(&mut cluster, summary, &named).await;
    }
}

async fn assert_start_fails(cluster: &mut Cluster, summary: &str, path: &str) {
    cluster.start_all().unwrap();
    let process = cluster.process(0).unwrap();
    let status = process.wait_ended(wait::DEADLINE).await.unwrap();
    let output = process.output();
    assert_eq!(status.code(), Some(1), "{output}");
    let last = output.lines().last().unwrap();
    // Without log outputs the line is plain text.
    let fields: Value = serde_json::from_str(last).unwrap_or_default();
    let text = |name: &str| fields[name].as_str().unwrap_or(last);
    assert!(text("msg").starts_with(summary), "{summary}: {last}");
    assert!(text("error").contains(path), "{path}: {last}");
    cluster.kill(0).unwrap();
}

#[tokio::test]
async fn a_sound_member_is_exported_while_another_is_quarantined() {
    let mut cluster = Cluster::start(Options::new(3)).await.unwrap();
    put(&cluster, 0, "k", "v").await;
    cluster.terminate(2).await.unwrap();
    let data = cluster.member(2).unwrap().data.clone();
    let quarantine = r#"{"format":1,"found_index":1,"differed_index":1}"#;
    fs::write(data.join("member/quarantine.json"), quarantine).unwrap();
    cluster.start_member(2).unwrap();
    let run = |line: &str| {
        let line = format!("--endpoints={} {line}", cluster.url(0));
        finish(&mut command(&line), "")
    };
    let is_raised = || run("alarm list").1.contains("CORRUPT");
    let raised = wait::until_true("the alarm", wait::DEADLINE, is_raised);
    raised.await.unwrap();
    let file = data.with_extension("db");
    let (status, _, errors) = run(&format!("export --to-etcd={}", file.display()));
    assert!(status == 0 && !errors.contains("CORRUPT"), "{errors}");
}
