//! A member starts without one of its volumes, and so derives its old ids for new data.

use std::{fs, path::Path};

use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{http, wait};

use crate::client_tls::{command, finish};
use crate::forks::{QUICK, stop};
use crate::managed::{MANAGED, separate_log, start, wait_logged};
use crate::recover::{contents, plan, refusal};
use crate::support::{get, put};
use crate::wrong_data::{assert_refused, copy};

/// Exchanges a directory with its other version, as a mount or an unmount does.
fn swap(path: &Path) {
    let [other, between] = ["other", "between"].map(|it| path.with_added_extension(it));
    fs::create_dir_all(&other).unwrap();
    for (from, to) in [(path, &*between), (&other, path), (&between, &other)] {
        fs::rename(from, to).unwrap();
    }
}

fn with_separate_log() -> Cluster {
    let mut cluster = Cluster::prepare(Options::new(1)).unwrap();
    cluster.set_flags(0, &[&separate_log(&cluster, 0)]).unwrap();
    cluster
}

#[tokio::test]
async fn a_state_and_a_log_of_two_bootstraps_are_not_paired() {
    let mut cluster = with_separate_log();
    let data = cluster.member(0).unwrap().data.clone();
    let log = data.with_extension("wal");
    for value in ["good", "stray"] {
        start(&mut cluster, &[0]).await;
        put(&cluster, 0, "key", value).await;
        cluster.kill(0).unwrap();
        swap(&data);
        swap(&log);
    }
    for late in [&data, &log] {
        swap(late);
        let before = (contents(&data), contents(&log));
        assert_refused(&mut cluster, 0, &["has last run with another log"]).await;
        let both = format!("{}={}", data.display(), log.display());
        assert!(refusal(&["recover", "--plan", &both]).contains("another log"));
        assert!((contents(&data), contents(&log)) == before);
        swap(late);
    }
    start(&mut cluster, &[0]).await;
    assert_eq!(get(&cluster, 0, "key").await.unwrap(), "good");
}

#[tokio::test]
async fn a_state_is_not_rebuilt_under_the_mount_point_unless_the_operator_asks() {
    let mut cluster = with_separate_log();
    let data = cluster.member(0).unwrap().data.clone();
    let log = data.with_extension("wal");
    start(&mut cluster, &[0]).await;
    put(&cluster, 0, "key", "good").await;
    cluster.kill(0).unwrap();
    swap(&data);
    let before = contents(&log);
    assert_refused(&mut cluster, 0, &["Mount the volume"]).await;
    assert!(contents(&log) == before);
    // As a log of an earlier release.
    fs::remove_file(log.join("STARTS")).unwrap();
    assert_refused(&mut cluster, 0, &["Mount the volume"]).await;
    fs::create_dir(data.join("member/backend")).unwrap();
    start(&mut cluster, &[0]).await;
    assert_eq!(get(&cluster, 0, "key").await.unwrap(), "good");
}

#[tokio::test]
async fn a_log_from_an_older_snapshot_is_refused_until_the_right_one_returns() {
    let mut cluster = with_separate_log();
    let data = cluster.member(0).unwrap().data.clone();
    let log = data.with_extension("wal");
    start(&mut cluster, &[0]).await;
    cluster.process(0).unwrap().pause().unwrap();
    copy(&log, &log.with_added_extension("other"));
    cluster.process(0).unwrap().resume().unwrap();
    for _ in 0..5 {
        put(&cluster, 0, "key", "today").await;
    }
    stop(&mut cluster).await;
    swap(&log);
    let flags = [&separate_log(&cluster, 0), "--force-new-cluster"];
    for flags in [&flags[..], &flags[..1]] {
        cluster.set_flags(0, flags).unwrap();
        assert_refused(&mut cluster, 0, &["although this member led"]).await;
    }
    let both = format!("{}={}", data.display(), log.display());
    assert_eq!(plan(&[Path::new(&both)])["missing"]["verdict"], "unproven");
    swap(&log);
    start(&mut cluster, &[0]).await;
    assert_eq!(get(&cluster, 0, "key").await.unwrap(), "today");
}

#[tokio::test]
async fn a_start_before_the_log_is_moved_leaves_no_segment_in_its_way() {
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    let data = cluster.member(0).unwrap().data.clone();
    put(&cluster, 0, "key", "good").await;
    stop(&mut cluster).await;
    cluster.set_flags(0, &[&separate_log(&cluster, 0)]).unwrap();
    assert_refused(&mut cluster, 0, &["put the log back"]).await;
    // As 0.8.1 leaves the directory.
    for record in ["member/START", "member/wal/STARTS"] {
        fs::remove_file(data.join(record)).unwrap();
    }
    assert_refused(&mut cluster, 0, &["put the log back"]).await;
    let (current, away) = (data.join("member/backend/CURRENT"), data.join("away"));
    fs::rename(&current, &away).unwrap();
    assert_refused(&mut cluster, 0, &["put both back"]).await;
    fs::rename(away, current).unwrap();
    // This fails if the target has a file.
    fs::rename(data.join("member/wal"), data.with_extension("wal")).unwrap();
    start(&mut cluster, &[0]).await;
    assert_eq!(get(&cluster, 0, "key").await.unwrap(), "good");
}

#[tokio::test]
async fn wrong_flags_leave_no_identity_in_place_of_a_lost_one() {
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    let data = cluster.member(0).unwrap().data.clone();
    put(&cluster, 0, "key", "good").await;
    stop(&mut cluster).await;
    fs::remove_file(data.join("member/identity.json")).unwrap();
    cluster
        .set_flags(0, &["--initial-cluster-token=other"])
        .unwrap();
    assert_refused(&mut cluster, 0, &["write-ahead log"]).await;
    cluster.set_flags(0, &[]).unwrap();
    start(&mut cluster, &[0]).await;
    assert_eq!(get(&cluster, 0, "key").await.unwrap(), "good");
}

#[tokio::test]
async fn a_damaged_record_of_starts_leaves_a_recovery_unproven_until_that_state_is_read() {
    let mut cluster = Cluster::start(Options::new(3).flags(QUICK)).await.unwrap();
    let [one, two, damaged] = [0, 1, 2].map(|it| cluster.member(it).unwrap().data.clone());
    cluster.kill_all().unwrap();
    fs::write(damaged.join("member/START"), "damaged").unwrap();
    let verdict = |paths: &[&Path]| plan(paths)["missing"]["verdict"].clone();
    assert_eq!(verdict(&[&one, &two, &damaged]), "unproven");
    let empty = tempfile::tempdir().unwrap();
    let alone = format!("{}={}", damaged.display(), empty.path().display());
    assert_eq!(verdict(&[&one, &two, Path::new(&alone)]), "complete");
}

#[tokio::test]
async fn a_volume_that_was_bootstrapped_again_proves_no_recovery_complete() {
    let mut cluster = Cluster::start(Options::new(3).flags(QUICK)).await.unwrap();
    let [kept, lost] = [0, 2].map(|it| cluster.member(it).unwrap().data.clone());
    cluster.kill_all().unwrap();
    assert_eq!(plan(&[&kept, &lost])["missing"]["verdict"], "complete");
    swap(&lost);
    cluster.start_member(2).unwrap();
    wait_logged(&cluster, "no leader yet").await;
    cluster.kill(2).unwrap();
    assert!(plan(&[&lost]).to_string().contains("has never served"));
    let plan = plan(&[&kept, &lost]);
    assert_eq!(plan["missing"]["verdict"], "unproven");
    assert!(plan.to_string().contains("stand in for a lost volume"));
}

#[tokio::test]
async fn an_empty_founder_that_starts_first_elects_no_member_that_is_behind() {
    let mut cluster = Cluster::start(Options::new(3).flags(QUICK)).await.unwrap();
    let (current, behind, emptied) = (0, 1, 2);
    let data = cluster.member(emptied).unwrap().data.clone();
    put(&cluster, behind, "key", "old").await;
    cluster.terminate(behind).await.unwrap();
    put(&cluster, current, "key", "last").await;
    cluster.kill_all().unwrap();
    swap(&data);
    cluster.start_member(emptied).unwrap();
    let has_asked = || data.join("member/identity.json").exists();
    let founded = wait::until_true("a new identity", wait::DEADLINE, has_asked);
    founded.await.unwrap();
    cluster.start_member(behind).unwrap();
    let ended = cluster.process(emptied).unwrap().wait_ended(wait::DEADLINE);
    assert_eq!(ended.await.unwrap().code(), Some(1));
    cluster.kill_all().unwrap();
    assert_refused(&mut cluster, emptied, &["has already been bootstrapped"]).await;
    swap(&data);
    start(&mut cluster, &[emptied, behind]).await;
    assert_eq!(get(&cluster, behind, "key").await.unwrap(), "last");
}

#[tokio::test]
async fn a_founder_of_which_no_peer_has_heard_waits_for_a_leader() {
    let mut cluster = Cluster::prepare(Options::new(3).flags(QUICK)).unwrap();
    start(&mut cluster, &[0, 1]).await;
    put(&cluster, 0, "key", "good").await;
    cluster.kill_all().unwrap();
    cluster.start_member(1).unwrap();
    // Its id stays a derived one.
    for flags in [&[][..], &[MANAGED]] {
        cluster.set_flags(2, flags).unwrap();
        cluster.start_member(2).unwrap();
        let process = cluster.process(2).unwrap();
        let waits = process.wait_output("votes only after a leader", wait::DEADLINE);
        waits.await.unwrap();
        cluster.kill(2).unwrap();
    }
    start(&mut cluster, &[2, 0]).await;
    assert_eq!(get(&cluster, 2, "key").await.unwrap(), "good");
}

#[tokio::test]
async fn a_survivor_halts_beside_a_cluster_that_was_bootstrapped_again_and_has_purged_its_log() {
    meet_second_bootstrap(1, 200).await;
}

#[tokio::test]
async fn a_survivor_with_a_later_term_overwrites_no_cluster_that_was_bootstrapped_again() {
    meet_second_bootstrap(200, 40).await;
}

fn with_short_logs() -> Cluster {
    let short_log = ["--snapshot-count=10", "--snapshot-catchup-entries=5"];
    Cluster::prepare(Options::new(3).flags(QUICK).flags(short_log)).unwrap()
}

/// Restarts `members` until they are past `term`, then writes enough to purge their logs, and stops
/// them. Returns their term.
async fn go_past(cluster: &mut Cluster, members: &[usize], term: u64, value: &str) -> u64 {
    start(cluster, members).await;
    while cluster.status(0).await.unwrap().raft_term <= term {
        stop(cluster).await;
        start(cluster, members).await;
    }
    for _ in 0..20 * members.len() {
        put(cluster, members[0], "key", value).await;
    }
    let reached = cluster.status(0).await.unwrap().raft_term;
    stop(cluster).await;
    reached
}

#[tokio::test]
async fn a_survivor_overwrites_no_volumes_that_went_on_from_before_the_finalization() {
    let mut cluster = with_short_logs();
    let data = [0, 1].map(|it| cluster.member(it).unwrap().data.clone());
    go_past(&mut cluster, &[0, 1], 0, "early").await;
    for path in &data {
        copy(path, &path.with_added_extension("other"));
    }
    let mut term = 0;
    for (members, value) in [(&[2, 0, 1][..], "finalized"), (&[0, 1], "stray")] {
        term = go_past(&mut cluster, members, term, value).await;
        data.iter().for_each(|it| swap(it));
    }
    go_past(&mut cluster, &[2, 0, 1], term + 4, "good").await;
    data.iter().for_each(|it| swap(it));
    start(&mut cluster, &[0, 1]).await;
    assert_refused(&mut cluster, 2, &["contradicts what this member has"]).await;
    assert_eq!(get(&cluster, 0, "key").await.unwrap(), "stray");
}

#[tokio::test]
async fn a_log_without_a_state_proves_nothing_where_the_freshest_log_is_purged() {
    let mut cluster = with_short_logs();
    let [one, two, old] = [0, 1, 2].map(|it| cluster.member(it).unwrap().data.clone());
    let term = go_past(&mut cluster, &[2, 0, 1], 0, "early").await;
    go_past(&mut cluster, &[0, 1], term, "late").await;
    let verdict = || plan(&[&one, &two, &old])["missing"]["verdict"].clone();
    assert_eq!(verdict(), "complete");
    fs::write(old.join("member/backend/CURRENT"), "damaged").unwrap();
    assert_eq!(verdict(), "unproven");
}

async fn meet_second_bootstrap(first_puts_count: usize, second_puts_count: usize) {
    let mut cluster = with_short_logs();
    // The same two members elect both times, so that terms and leaders tell nothing.
    start(&mut cluster, &[0, 1]).await;
    start(&mut cluster, &[2]).await;
    for count in 0..first_puts_count {
        if count == 100 {
            stop(&mut cluster).await;
            start(&mut cluster, &[0, 1, 2]).await;
        }
        put(&cluster, 2, "key", "good").await;
    }
    cluster.terminate(2).await.unwrap();
    cluster.kill_all().unwrap();
    let data = [0, 1, 2].map(|it| cluster.member(it).unwrap().data.clone());
    data[..2].iter().for_each(|it| swap(it));
    start(&mut cluster, &[0, 1]).await;
    for _ in 0..second_puts_count {
        put(&cluster, 0, "key", "stray").await;
    }
    assert_refused(&mut cluster, 2, &["contradicts what this member has"]).await;
    assert_eq!(get(&cluster, 0, "key").await.unwrap(), "stray");
    cluster.kill_all().unwrap();
    assert!(
        plan(&[&data[0], &data[2]])
            .to_string()
            .contains("have forked")
    );
}

#[tokio::test]
async fn a_member_without_the_archives_mount_alerts_and_founds_no_empty_cluster() {
    // Each member has a working directory of its own, so one URL can name two directories.
    let root = tempfile::tempdir().unwrap();
    let flags = [
        MANAGED,
        "--archive=file:///proc/self/cwd/archive",
        "--archive-interval=100ms",
    ];
    let mut cluster = Cluster::prepare(Options::new(2).flags(QUICK).flags(flags)).unwrap();
    let (shared, home) = (root.path().join("shared"), |it| {
        root.path().join(format!("{it}"))
    });
    fs::create_dir(&shared).unwrap();
    for position in 0..2 {
        let binary = crate::support::server_in(&home(position));
        cluster.set_member_binary(position, Some(binary)).unwrap();
        std::os::unix::fs::symlink(&shared, home(position).join("archive")).unwrap();
    }
    let founder = (0..2)
        .min_by_key(|it| cluster.member(*it).unwrap().peer_url())
        .unwrap();
    let (mount, port) = (
        home(founder).join("archive"),
        cluster.member(founder).unwrap().client_port,
    );
    let shows = async |name: &str, value: f64| wait_metric(port, name, value).await;
    cluster
        .set_flags(founder, &["--leader-priority=0"])
        .unwrap();
    start(&mut cluster, &[0, 1]).await;
    shows("etcd_server_is_leader", 0.0).await;
    put(&cluster, 0, "key", "good").await;
    shows(
        "quoin_archive_revision",
        crate::support::revision(&cluster, 0).await as f64,
    )
    .await;
    shows("quoin_archive_owner", 1.0).await;
    shows("quoin_archive_check_failing", 0.0).await;
    swap(&mount);
    shows("quoin_archive_check_failing", 1.0).await;

    cluster.kill_all().unwrap();
    (0..2).for_each(|it| swap(&cluster.member(it).unwrap().data));
    cluster.start_all().unwrap();
    wait_logged(&cluster, "mount the same archive").await;
    swap(&mount);
    cluster.wait_ready().await.unwrap();
    assert_eq!(get(&cluster, 0, "key").await.unwrap(), "good");
}

#[tokio::test]
async fn members_whose_flags_would_keep_them_from_restoring_alert() {
    let root = tempfile::tempdir().unwrap();
    let archive = format!("--archive=file://{}", root.path().display());
    let flags = [MANAGED, &archive, "--archive-interval=100ms"];
    let options = Options::new(2).flags(QUICK).flags(flags);
    let mut cluster = Cluster::start(options).await.unwrap();
    let port = cluster.member(0).unwrap().client_port;
    for (flags, failing) in [(&["--restore-from=file:///seed"][..], 1.0), (&[], 0.0)] {
        cluster.terminate(1).await.unwrap();
        cluster.set_flags(1, flags).unwrap();
        start(&mut cluster, &[1]).await;
        wait_metric(port, "quoin_archive_check_failing", failing).await;
    }
    wait_logged(&cluster, "could not restore the archive together").await;

    let mut list = cluster.founding_flags(1).unwrap();
    list.retain(|it| it.starts_with("--initial-cluster="));
    let longer = format!("{},gone=http://127.0.0.1:1", list[0]);
    cluster.terminate(1).await.unwrap();
    cluster.set_flags(1, &[&longer]).unwrap();
    start(&mut cluster, &[1]).await;
    wait_logged(&cluster, "names hosts that are no members").await;
}

async fn wait_metric(port: u16, name: &str, value: f64) {
    let shown = wait::until(name, wait::DEADLINE, async || {
        match http::metric(port, name).await {
            Ok(found) if found == value => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    shown.await.unwrap();
}

#[tokio::test]
async fn status_reports_an_unmanaged_leader_that_archives_to_its_own_disk() {
    let root = tempfile::tempdir().unwrap();
    let url = |name| format!("--archive=file://{}", root.path().join(name).display());
    let options = Options::new(2).flags(QUICK);
    let mut cluster = Cluster::prepare(options.flags(["--archive-interval=100ms"])).unwrap();
    cluster.set_flags(0, &[&url("local")]).unwrap();
    let flags = [&url("shared"), "--leader-priority=0"];
    cluster.set_flags(1, &flags).unwrap();
    start(&mut cluster, &[0, 1]).await;
    let port = cluster.member(1).unwrap().client_port;
    wait_metric(port, "quoin_archive_check_failing", 1.0).await;
    let line = format!("--endpoints={} status", cluster.url(0));
    let (code, output, _) = finish(&mut command(&line), "");
    assert!(code != 0 && output.contains("archive verify"), "{output}");

    cluster.terminate(0).await.unwrap();
    cluster.set_flags(0, &[&url("shared")]).unwrap();
    start(&mut cluster, &[0]).await;
    wait_metric(port, "quoin_archive_check_failing", 0.0).await;
}
