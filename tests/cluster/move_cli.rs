//! `quoinctl move`, and what the other verbs say in each phase.
#![cfg(debug_assertions)]

use std::{
    ffi::OsString,
    process::{Command, Stdio},
};

use quoin_proto::quoinapipb::MovePhase;
use quoin_tests::{
    binaries,
    cluster::{Cluster, Options},
    moving,
    process::Process,
    wait,
};
use serde_json::Value;

use crate::{
    caller::Caller,
    client_tls::{command, finish},
    every_metric::arm,
    support::{Watch, get, key, put_once},
};

/// A later `--command-timeout` in `line` wins.
fn aimed_at(cluster: &Cluster, line: &str) -> String {
    format!(
        "--endpoints={} --command-timeout=60s {line}",
        cluster.url(0)
    )
}

/// The command must end with `status`, and print each of `texts`. Returns its stdout.
#[track_caller]
fn check(command: &mut Command, input: &str, status: i32, texts: &[&str]) -> String {
    let (found, output, errors) = finish(command, input);
    let missing = texts
        .iter()
        .find(|it| !output.contains(**it) && !errors.contains(**it));
    assert_eq!(
        (found, missing),
        (status, None),
        "{command:?}\n{output}{errors}"
    );
    output
}

#[track_caller]
fn says(cluster: &Cluster, line: &str, status: i32, texts: &[&str]) -> String {
    check(&mut command(&aimed_at(cluster, line)), "", status, texts)
}

#[track_caller]
fn json(cluster: &Cluster, line: &str, status: i32) -> Value {
    serde_json::from_str(&says(cluster, &format!("{line} -w json"), status, &[])).unwrap()
}

/// util-linux's `script` provides the terminal.
fn on_terminal(cluster: &Cluster, line: &str) -> Command {
    let mut script = Command::new("script");
    script.args([
        "-qec",
        &format!("\"$PROGRAM\" {}", aimed_at(cluster, line)),
        "/dev/null",
    ]);
    script.env("PROGRAM", binaries::quoinctl().unwrap());
    script.stdin(Stdio::piped()).stdout(Stdio::piped());
    script
}

fn spawn(cluster: &Cluster, line: &str) -> Process {
    let words: Vec<OsString> = aimed_at(cluster, line).split(' ').map(Into::into).collect();
    let log = cluster.member(0).unwrap().log.with_extension("quoinctl");
    let _ = std::fs::remove_file(&log);
    Process::spawn(
        "quoinctl",
        &binaries::quoinctl().unwrap(),
        &words,
        &[],
        &log,
    )
    .unwrap()
}

async fn ends(mut process: Process, status: i32, text: &str) {
    let found = process.wait_ended(moving::DEADLINE).await.unwrap().code();
    let output = process.output();
    assert!(
        found == Some(status) && output.contains(text),
        "{found:?}\n{output}"
    );
}

/// A source with one key, and its follower.
async fn pair(options: Options) -> (Cluster, Cluster) {
    let source = Cluster::start(options).await.unwrap();
    put_once(&source, 0, "k", "first").await;
    let follower = moving::start_follower(Options::new(1), &source.urls()).await;
    (source, follower.unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_move_goes_there_and_back_and_stops_at_obstacles() {
    let (etcd, quoin) = pair(moving::as_etcd(Options::new(1))).await;
    for line in ["move status --wait", "move cut --yes"] {
        says(&etcd, line, 1, &["this is an etcd or a Quoin before"]);
    }
    says(
        &quoin,
        "move status --wait",
        0,
        &["Phase: following", "Source: etcd", "Lag: 0", "Next: "],
    );
    says(&quoin, "move back", 1, &["following already"]);

    let _client = Watch::open(&etcd, 0, key("k")).await;
    says(&quoin, "move cut --help", 0, &["etcd stays fenced"]);
    says(
        &quoin,
        "move rehearse --reverse-replication",
        1,
        &["without a fence"],
    );
    let cut = "move cut --yes --max-pause=30s";
    says(
        &quoin,
        cut,
        1,
        &["Obstacle: ", "watch streams", "estimated", "give --force"],
    );
    says(
        &quoin,
        &format!("{cut} --force"),
        0,
        &["measured", "Phase: open", "Way back until"],
    );
    says(&quoin, "move cut", 1, &["open already"]);
    says(&quoin, "move finish", 1, &["give --yes"]);
    put_once(&quoin, 0, "k", "second").await;

    let back = json(&quoin, "move back --yes --force --max-pause=30s", 0);
    assert_eq!(back["status"]["phase"], "following");
    assert_eq!(back["is_pause_measured"], true);
    assert_eq!(get(&etcd, 0, "k").await.unwrap(), "second");
    let last = json(&quoin, &format!("{cut} --force --way-back=0"), 0);
    assert_eq!(last["status"]["way_back_until"], 0);
    assert!(!last.to_string().contains("rollback"), "{last}");
    says(
        &quoin,
        "move finish --yes",
        0,
        &["OK: the way back is closed"],
    );
}

#[tokio::test]
async fn a_cut_needs_a_yes_from_a_terminal() {
    let (source, standby) = pair(Options::new(1)).await;
    says(
        &standby,
        "move rehearse --max-pause=30s",
        0,
        &["OK: ", "estimated", "Next: "],
    );
    let cut = "move cut --max-pause=30s";
    says(
        &standby,
        cut,
        1,
        &["estimated", "without a terminal, give --yes"],
    );
    check(
        &mut on_terminal(&standby, cut),
        "n\n",
        1,
        &["nothing was changed"],
    );
    put_once(&source, 0, "k", "second").await;
    check(
        &mut on_terminal(&standby, cut),
        "y\n",
        0,
        &["[y/N]", "Phase: open"],
    );
}

#[tokio::test]
async fn a_standby_is_healthy_and_is_promoted_only_without_its_source() {
    let (mut source, standby) = pair(Options::new(1)).await;
    says(&standby, "endpoint health --cluster", 0, &["is healthy"]);
    says(&standby, "endpoint status --cluster", 0, &[]);
    says(&standby, "get k --consistency=s", 0, &["first"]);
    for line in ["get k", "put k v", "lease keep-alive 1"] {
        let (status, _, errors) = finish(&mut command(&aimed_at(&standby, line)), "");
        assert!(
            status != 0 && errors.contains("Error: quoin: this standby"),
            "{line}: {errors}"
        );
    }
    says(
        &standby,
        "move promote --yes",
        1,
        &["Failure: the source answers"],
    );
    source.kill(0).unwrap();
    says(
        &standby,
        "move promote",
        1,
        &["after revision 2", "give --yes"],
    );
    let promoted = json(&standby, "move promote --yes --bump-revision=1000", 0);
    assert_eq!(promoted["findings"][0]["kind"], "obstacle");
    assert_eq!(promoted["status"]["revision"], 1002);
}

#[tokio::test]
async fn a_promotion_ends_a_cut_that_waits_for_a_lost_source() {
    let (mut source, standby) = pair(Options::new(1)).await;
    arm(&standby, 0, "move-before-intent", "pause").await;
    let cut = spawn(&standby, "move cut --yes");
    let waits = wait::until("the cut", moving::DEADLINE, async || match cut.output() {
        output if output.contains("cutting") => Ok(()),
        output => Err(output),
    });
    waits.await.unwrap();
    says(&standby, "move promote --yes", 1, &["the source answers"]);

    source.kill(0).unwrap();
    says(&standby, "move promote", 1, &["give --yes"]);
    says(&standby, "move cut --yes", 1, &["another verb"]);
    let promoted = wait::until("a promotion", moving::DEADLINE, async || {
        match finish(&mut command(&aimed_at(&standby, "move promote --yes")), "") {
            (0, ..) => Ok(()),
            (_, _, errors) => Err(errors),
        }
    });
    promoted.await.unwrap();
    ends(cut, 1, "ended by `quoinctl move promote`").await;
    says(&standby, "get k", 0, &["first"]);
}

#[tokio::test]
async fn a_promoted_cluster_reports_a_source_that_has_forgotten_it_and_takes_writes() {
    let (mut source, standby) = pair(Options::new(1)).await;
    source.kill(0).unwrap();
    says(&standby, "move promote --yes", 0, &[]);
    // The promoted cluster keeps watching a source that it has deposed.
    source.start_all().unwrap();
    crate::managed::wait_logged(&source, "Deposed").await;
    source.kill(0).unwrap();
    std::fs::remove_dir_all(&source.member(0).unwrap().data).unwrap();
    assert_reported_open(&mut source, &standby).await;
}

#[tokio::test]
async fn a_source_that_reopens_after_a_cut_is_reported_with_its_old_id_or_a_new_one() {
    for is_rolled_back in [true, false] {
        let (mut source, standby) = pair(Options::new(1)).await;
        let data = source.member(0).unwrap().data.clone();
        source.process(0).unwrap().pause().unwrap();
        crate::wrong_data::copy(&data, &data.with_extension("old"));
        source.process(0).unwrap().resume().unwrap();
        says(&standby, "move cut --yes", 0, &[]);
        source.kill(0).unwrap();
        std::fs::remove_dir_all(&data).unwrap();
        match is_rolled_back {
            true => std::fs::rename(data.with_extension("old"), &data).unwrap(),
            false => source.set_flags(0, &[crate::managed::MANAGED]).unwrap(),
        }
        assert_reported_open(&mut source, &standby).await;
    }
}

#[tokio::test]
async fn a_reopened_source_stays_open_when_a_cut_from_the_promoted_cluster_falls_back() {
    let (mut source, mut standby) = pair(Options::new(1)).await;
    source.kill(0).unwrap();
    says(&standby, "move promote --yes", 0, &[]);
    source.start_all().unwrap();
    crate::managed::wait_logged(&source, "Deposed").await;
    says(&source, "move abort --force", 0, &[]);
    let mut third = moving::start_follower(Options::new(1), &standby.urls())
        .await
        .unwrap();
    arm(&third, 0, "move-before-open", "pause").await;
    // That report is an obstacle to the cut.
    wait_reported_open(&standby).await;
    let _cut = spawn(&third, "move cut --yes --force");
    crate::managed::wait_logged(&standby, "Fenced").await;
    let request = quoin_proto::etcdserverpb::MemberListRequest { linearizable: true };
    let probed = standby
        .cluster(0)
        .unwrap()
        .member_list(request)
        .await
        .unwrap();
    assert_eq!(probed.metadata().get("quoin-reason").unwrap(), "moving");
    let probed = third
        .cluster(0)
        .unwrap()
        .member_list(request)
        .await
        .unwrap();
    assert_eq!(probed.metadata().get("quoin-reason").unwrap(), "standby");
    says(
        &standby,
        "status",
        1,
        &["a move keeps the cluster from taking writes"],
    );
    third.kill(0).unwrap();
    third.start_all().unwrap();
    let reopened = wait::until_true("the fall-back", moving::DEADLINE, || {
        finish(&mut command(&aimed_at(&standby, "put k promoted")), "").0 == 0
    });
    reopened.await.unwrap();
    // The restart clears the earlier report.
    standby.kill(0).unwrap();
    standby.start_all().unwrap();
    wait_reported_open(&standby).await;
    put_once(&source, 0, "k", "reopened").await;
}

async fn assert_reported_open(source: &mut Cluster, standby: &Cluster) {
    source.start_all().unwrap();
    source.wait_ready().await.unwrap();
    wait_reported_open(standby).await;
}

async fn wait_reported_open(standby: &Cluster) {
    let reported = wait::until("the problem", moving::DEADLINE, async || {
        match finish(&mut command(&aimed_at(standby, "move status")), "") {
            (_, output, _) if output.contains("takes writes too") => Ok(()),
            (_, output, _) => Err(output),
        }
    });
    reported.await.unwrap();
}

#[tokio::test]
async fn a_verb_outlasts_the_timeout_and_is_not_repeated_after_a_lost_answer() {
    let (_source, mut standby) = pair(Options::new(1)).await;
    let line = "move cut --yes --max-pause=5m --command-timeout=3s";
    arm(&standby, 0, "move-before-fence", "pause").await;
    let cut = spawn(&standby, line);
    // Progress lines are two seconds apart.
    let outlasted = wait::until("progress", moving::DEADLINE, async || match cut.output() {
        output if output.matches("cutting: ").count() >= 3 => Ok(()),
        output => Err(output),
    });
    outlasted.await.unwrap();
    says(
        &standby,
        "move cut --yes",
        1,
        &["Error: rpc error", "another verb"],
    );
    says(&standby, "move abort", 0, &["Phase: following"]);
    ends(cut, 1, "move cut failed").await;

    let cut = spawn(&standby, "move cut --yes --max-pause=5m");
    moving::wait_phase(&standby, MovePhase::Cutting)
        .await
        .unwrap();
    standby.kill(0).unwrap();
    standby.start_all().unwrap();
    ends(cut, 1, "the outcome of move cut is unknown").await;
    moving::wait_phase(&standby, MovePhase::Following)
        .await
        .unwrap();
}

#[tokio::test]
async fn a_wait_survives_the_start_and_the_arrival_of_users_but_no_lasting_problem() {
    let mut source = Cluster::start(Options::new(1).flags(["--bcrypt-cost=4"]))
        .await
        .unwrap();
    Caller::new(&source, 0).enable_auth().await;
    source.kill(0).unwrap();
    let options = Options::new(1).flags(["--follow-user=root:root"]);
    let mut standby = Cluster::prepare(moving::following(options, &source.urls())).unwrap();
    let line = "move status --wait --user=root:root --command-timeout=1s --problem-timeout=5m";
    let mut waiting = spawn(&standby, line);
    waiting
        .wait_output("Problem: ", wait::DEADLINE)
        .await
        .unwrap();
    standby.start_all().unwrap();
    waiting
        .wait_output("seeding: ", wait::DEADLINE)
        .await
        .unwrap();

    says(
        &standby,
        "move status --wait --problem-timeout=1s",
        1,
        &["Phase: seeding", "gave up"],
    );
    says(&standby, "put k v", 1, &["copying its source"]);
    says(
        &standby,
        "endpoint health --command-timeout=2s",
        1,
        &["copying its source"],
    );
    says(&standby, "endpoint status", 0, &[]);

    source.start_all().unwrap();
    ends(waiting, 0, "Phase: following").await;
    says(&standby, "move status --wait", 1, &["needs --user"]);
    says(
        &standby,
        "move status --wait --user=root:wrong",
        2,
        &["authentication failed"],
    );
}

#[tokio::test]
async fn bad_arguments_are_refused_and_move_leader_keeps_its_abbreviations() {
    let cluster = Cluster::start(Options::new(1)).await.unwrap();
    for (line, status, text) in [
        ("move status", 0, "Phase: none"),
        ("move status --wait", 1, "follows no other"),
        ("move abort", 1, "follows no other"),
        ("move staus", 1, "move expects status"),
        ("move cut --force false", 128, "takes no arguments"),
        ("move cut --max-pause=0", 128, "above 0"),
        ("move cut --max-pause=2000h", 128, "at most"),
        ("move cut --way-back=soon", 1, "invalid duration"),
        ("move promote --bump-revision=0", 128, "from 1 to"),
        ("move status -w fields", 4, "not supported"),
    ] {
        says(&cluster, line, status, &[text]);
    }
    let id = cluster.member_id(0, 0).await.unwrap();
    for verb in ["mo", "mov", "move", "move-"] {
        says(
            &cluster,
            &format!("{verb} {id:x}"),
            0,
            &["Leadership transferred"],
        );
    }
}

#[tokio::test]
async fn a_watcher_of_the_client_crate_resumes_on_the_other_side_of_a_cut() {
    let (mut source, mut standby) = pair(Options::new(1)).await;
    let config = quoin_client::Config::new([source.url(0), standby.url(0)]);
    let client = quoin_client::Client::new(config).unwrap();
    standby.process(0).unwrap().pause().unwrap();
    let mut watcher = client.watch("moved").await.unwrap();
    standby.process(0).unwrap().resume().unwrap();
    says(&standby, "move cut --yes --force", 0, &[]);
    source.kill(0).unwrap();
    put_once(&standby, 0, "moved", "yes").await;
    assert_eq!(watcher.next().await.unwrap().unwrap().events.len(), 1);
}

#[tokio::test]
async fn a_follower_that_is_over_its_quota_stands_in_the_way_of_a_cutover() {
    let source = Cluster::start(Options::new(1)).await.unwrap();
    put_once(&source, 0, "k", &"v".repeat(100_000)).await;
    let mut standby = moving::start_follower(Options::new(1), &source.urls())
        .await
        .unwrap();
    let small = standby.add_member(0, true).await.unwrap();
    standby
        .set_flags(small, &["--quota-backend-bytes=50000"])
        .unwrap();
    standby.start_member(small).unwrap();
    let has_copy = wait::until("the copy", wait::DEADLINE, async || {
        let status = standby.status(small).await.map_err(|it| it.to_string())?;
        (status.db_size_in_use > 100_000)
            .then_some(())
            .ok_or(format!("{status:?}"))
    });
    has_copy.await.unwrap();
    for line in ["move rehearse", "move cut --yes"] {
        says(&standby, line, 1, &["% of its quota"]);
    }
    says(&standby, "move status", 0, &["% of its quota"]);
    let wait = "move status --wait --problem-timeout=1s";
    says(&standby, wait, 1, &["% of its quota"]);
    says(&standby, "move promote --yes", 1, &["Warning: member"]);
    standby.kill(small).unwrap();
    says(&standby, "move status", 0, &["its volumes are unchecked"]);
    standby.start_member(small).unwrap();
    let is_back = async || standby.status(small).await.map_err(|it| it.to_string());
    let back = wait::until("the member", wait::DEADLINE, is_back);
    back.await.unwrap();
    says(&standby, "move cut --yes --force", 0, &["% of its quota"]);
}

#[tokio::test]
async fn a_follower_that_would_lock_the_clients_out_stands_in_the_way_of_a_cutover() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "secret").unwrap();
    let source = Cluster::start(Options::new(1)).await.unwrap();
    put_once(&source, 0, "k", "v").await;
    let standby = moving::start_follower(Options::new(1), &source.urls()).await;
    let mut standby = standby.unwrap();
    let strict = standby.add_member(0, true).await.unwrap();
    let flag = format!("--root-password-file={}", file.path().display());
    standby.set_flags(strict, &[&flag]).unwrap();
    standby.start_member(strict).unwrap();
    let is_told = || says(&standby, "move status", 0, &[]).contains("has --root-password-file");
    let told = wait::until_true("the problem", wait::DEADLINE, is_told);
    told.await.unwrap();
    says(&standby, "move cut --yes", 1, &["has --root-password-file"]);
}
