//! The audit log's file: one that blocks, and the path that the manual suggests.

use std::{
    fs::File,
    io::{BufRead as _, BufReader},
    process::Command,
};

use quoin_tests::{cluster::Cluster, http, wait};
use serde_json::json;

use super::Log;
use crate::caller::Caller;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_pipe_that_nobody_reads_stops_neither_calls_nor_the_end_of_the_member() {
    let log = Log::new();
    assert!(
        Command::new("mkfifo")
            .arg(&log.path)
            .status()
            .unwrap()
            .success()
    );
    // For writing too, so that opening does not wait for the member.
    let pipe = File::options().read(true).write(true).open(&log.path);
    let mut cluster = Cluster::start(log.options()).await.unwrap();
    let (caller, port) = (
        Caller::new(&cluster, 0),
        cluster.member(0).unwrap().client_port,
    );
    // JSON takes six bytes for each of these, so that the line has 750 KiB.
    let put = |number| json!({"request_put": {"key": format!("{number}{}", "\x01".repeat(1000))}});
    let large = json!({"success": (0..128).map(put).collect::<Vec<_>>()});
    let lost = wait::until("a lost line", wait::DEADLINE, async || {
        caller.ok("KV.Txn", large.clone()).await;
        let lost = http::metric(port, "quoin_audit_lost_lines_total").await;
        (lost.unwrap() > 0.0).then_some(()).ok_or("none")
    });
    lost.await.unwrap();
    let reported = wait::until("a report", wait::DEADLINE, async || {
        caller.ok("KV.Put", json!({"key": "k"})).await;
        let output = cluster.process(0).unwrap().output();
        let is_reported = output.contains("cannot write the audit log");
        is_reported.then_some(()).ok_or(output)
    });
    reported.await.unwrap();
    assert_eq!(
        http::metric(port, "quoin_audit_failing").await.unwrap(),
        1.0
    );

    let lost = http::metric(port, "quoin_audit_lost_lines_total").await;
    let mut lines = BufReader::new(pipe.unwrap()).lines();
    let gap = lines.find(|line| line.as_ref().unwrap().len() < 100);
    let gap = gap.unwrap().unwrap();
    assert!(
        gap.ends_with(&format!("\"lost_lines\":{}}}", lost.unwrap())),
        "{gap}"
    );

    caller.ok("KV.Txn", large).await;
    let output = cluster.terminate(0).await.unwrap();
    assert!(output.contains("its last lines are lost"), "{output}");
}

#[test]
fn the_systemd_unit_allows_the_path_that_the_manual_suggests() {
    let page = include_str!("../../../docs/audit.md");
    let unit = include_str!("../../../server/packaging/systemd/quoin.service");
    let (_, path) = page.split_once("--audit-log=/var/log/").unwrap();
    let setting = format!("LogsDirectory={}", path.split_once('/').unwrap().0);
    assert!(unit.lines().any(|line| line == setting), "no {setting}");
}
