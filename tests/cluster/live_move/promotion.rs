//! A standby keeps a copy that can be promoted, whatever becomes of its source.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use quoin_offline::archive::History;
use quoin_proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest, request_op::Request};
use quoin_proto::quoinapipb::{MovePhase, move_request::Verb};
use quoin_tests::cluster::{Cluster, Options, files_under};
use quoin_tests::{moving, wait};

use super::support::{
    assert_same, ctl, eventually, fill, force, grant, pair, problem, refusal, restart,
};
use crate::client_tls::{command, finish};
use crate::managed::{lose_disk, wait_logged};
use crate::support::{get, put, put_request};

/// Starts the standby with a failpoint, and kills its source once the standby has reached that.
async fn lose_source_at(source: &mut Cluster, standby: &mut Cluster, point: &str, action: &str) {
    let armed = [("QUOIN_FAILPOINTS", format!("{point}={action}"))];
    standby.start_member_with(0, &armed).unwrap();
    let (line, process) = (format!("failpoint {point}: "), standby.process(0).unwrap());
    process.wait_output(&line, moving::DEADLINE).await.unwrap();
    source.kill_all().unwrap();
}

/// The standby is stopped at revision 7, behind a compaction that changes each of its keys.
async fn behind_a_compaction(source: Options) -> (Cluster, Cluster, String) {
    let (source, mut standby) = pair(source, 1).await;
    let lease = grant(&source, 600);
    ctl(&source, &format!("put lock held --lease={lease}")).unwrap();
    assert_same(&source, &standby).await;
    standby.terminate(0).await.unwrap();
    for line in ["put kept 3", "del old", &format!("lease revoke {lease}")] {
        ctl(&source, line).unwrap();
    }
    let last = fill(&source, "new/", 20).await;
    ctl(&source, &format!("compaction {last} --physical")).unwrap();
    (source, standby, lease)
}

#[tokio::test]
async fn a_downloaded_snapshot_is_loaded_without_the_source() {
    let (mut source, mut standby, _) = behind_a_compaction(Options::new(1)).await;
    let point = "move-before-seed-batch";
    lose_source_at(&mut source, &mut standby, point, "sleep(500)").await;
    force(&standby, Verb::Promote).await;
    assert_eq!(moving::status(&standby, 0).await.unwrap().cut_revision, 30);
    assert_eq!(get(&standby, 0, "kept").await.unwrap(), "3");
}

#[tokio::test]
async fn the_old_copy_is_promoted_if_the_new_one_is_lost_half_way() {
    let (mut source, mut standby, lease) = behind_a_compaction(Options::new(1)).await;
    let point = "move-before-seed-batch";
    lose_source_at(&mut source, &mut standby, point, "2*off->pause").await;
    standby.kill_all().unwrap();
    standby.start_all().unwrap();
    eventually(&standby, "move status", "quoinctl move promote").await;
    let told = ctl(&standby, "move promote --yes").unwrap();
    assert!(told.contains("after revision 7 is lost"), "{told}");
    assert!(told.contains("a newer copy is unfinished"), "{told}");
    for _ in 0..2 {
        let keys = ctl(&standby, "get --from-key a").unwrap();
        assert_eq!(keys, "kept\n2\nlock\nheld\nold\n1");
        let kept = ctl(&standby, "get kept -w fields").unwrap();
        assert!(kept.contains("\"CreateRevision\" : 2\n") && kept.contains("\"Version\" : 2\n"));
        let held = ctl(&standby, &format!("lease timetolive {lease} --keys")).unwrap();
        assert!(
            held.contains("TTL(600s)") && held.contains("[lock]"),
            "{held}"
        );
        restart(&mut standby, &[]).await;
    }
}

#[tokio::test]
async fn etcds_later_writes_are_reported_after_the_old_copy_was_promoted() {
    let (mut etcd, mut quoin, _) = behind_a_compaction(moving::as_etcd(Options::new(1))).await;
    lose_source_at(
        &mut etcd,
        &mut quoin,
        "move-before-seed-batch",
        "2*off->pause",
    )
    .await;
    quoin.kill_all().unwrap();
    quoin.start_all().unwrap();
    eventually(&quoin, "move status", "quoinctl move promote").await;
    force(&quoin, Verb::Promote).await;
    etcd.start_all().unwrap();
    let counted = moving::wait_status(&quoin, "revisions 8 to 30", |it| it.stray_revisions == 23);
    assert!(counted.await.unwrap().problem.contains("compare all keys"));
}

#[tokio::test]
async fn a_promotion_during_a_catch_up_keeps_the_ttl_of_a_new_lease() {
    let (mut source, mut standby) = pair(Options::new(1), 1).await;
    standby.terminate(0).await.unwrap();
    let lease = grant(&source, 86_400);
    ctl(&source, &format!("put k v --lease={lease}")).unwrap();
    fill(&source, "later/", 20).await;
    let point = "move-before-changes";
    lose_source_at(&mut source, &mut standby, point, "2*off->pause").await;
    standby.kill_all().unwrap();
    standby.start_all().unwrap();
    eventually(&standby, "move status", "quoinctl move promote").await;
    force(&standby, Verb::Promote).await;
    assert_eq!(get(&standby, 0, "later/19").await, None);
    let held = ctl(&standby, &format!("lease timetolive {lease} --keys")).unwrap();
    assert!(
        held.contains("TTL(86400s)") && held.contains("[k]"),
        "{held}"
    );
}

#[tokio::test]
async fn a_revision_larger_than_an_entry_is_followed_and_seeded() {
    let (source, standby) = pair(Options::new(1), 1).await;
    let mut txn = TxnRequest::default();
    for key in (0..41).map(|n| format!("large/{n}")) {
        put(&source, 0, &key, &"v".repeat(1 << 20)).await;
        let request = Some(Request::RequestPut(PutRequest {
            ignore_value: true,
            ..put_request(&key, "")
        }));
        txn.success.push(RequestOp { request });
    }
    source.kv(0).unwrap().txn(txn).await.unwrap();
    let last = put(&source, 0, "after", "").await;
    let followed = moving::wait_status(&standby, "the revision", |it| it.revision == last);
    followed.await.unwrap();
    ctl(&source, &format!("compaction {last} --physical")).unwrap();
    assert_same(&source, &standby).await;
    let seeded = moving::start_follower(Options::new(1), &source.urls()).await;
    assert_same(&source, &seeded.unwrap()).await;
}

#[tokio::test]
async fn a_standby_keeps_the_writes_that_its_source_has_lost() {
    for (lost, is_compacted, sign) in [
        ("put a 1", false, "HashKV at revision 8"),
        ("put a 1", true, "has lost writes"),
        ("role add r", false, "has lost changes of users"),
    ] {
        let (mut source, mut standby) = pair(Options::new(1), 1).await;
        source.terminate(0).await.unwrap();
        let data = source.member(0).unwrap().data.clone();
        let old = data.with_extension("old");
        let copied = Command::new("cp").arg("-a").args([&data, &old]).status();
        assert!(copied.unwrap().success());
        source.start_all().unwrap();
        ctl(&source, lost).unwrap();
        put(&source, 0, "tail", "lost").await;
        assert_same(&source, &standby).await;
        standby.kill_all().unwrap();
        source.kill_all().unwrap();
        fs::remove_dir_all(&data).unwrap();
        fs::rename(old, &data).unwrap();
        source.start_all().unwrap();
        put(&source, 0, "other", "0").await;
        put(&source, 0, "other", "1").await;
        let last = put(&source, 0, "other", "2").await;
        if is_compacted {
            ctl(&source, &format!("compaction {last}")).unwrap();
        }
        standby.start_all().unwrap();
        problem(&standby, sign).await;
        eventually(&standby, "move status", "keep this copy").await;
        let later = put(&source, 0, "other", "3").await;
        eventually(&standby, "move promote", &format!("up to revision {later}")).await;
        force(&standby, Verb::Promote).await;
        assert_eq!(get(&standby, 0, "tail").await.unwrap(), "lost");
    }
}

#[tokio::test]
async fn a_source_with_a_standby_waits_for_leave_to_restore_and_is_deposed() {
    tokio::join!(restore_and_promote(false), restore_and_promote(true));
}

async fn restore_and_promote(is_restored_first: bool) {
    let archive = tempfile::tempdir().unwrap();
    let (mut source, mut standby, _) = pair_with_archive(archive.path()).await;
    put(&source, 0, "k", "v").await;
    assert_same(&source, &standby).await;
    lose_disk(&mut source, 0);
    if is_restored_first {
        restore_despite(&mut source, archive.path(), "had a standby").await;
        let restored = put(&source, 0, "k", "restored").await;
        eventually(&standby, "move promote", "a promotion deposes it").await;
        force(&standby, Verb::Promote).await;
        assert!(put(&standby, 0, "k", "promoted").await > restored + 1_000_000);
    } else {
        force(&standby, Verb::Promote).await;
        let promoted = put(&standby, 0, "k", "promoted").await;
        standby.kill_all().unwrap();
        restore_despite(&mut source, archive.path(), "had a standby").await;
        assert!(put(&source, 0, "k", "restored").await > promoted + 1_000_000);
        standby.start_all().unwrap();
    }
    let deposed = moving::wait_phase(&source, MovePhase::Deposed);
    deposed.await.unwrap();
    assert!(refusal(&source).await.contains("taken over"));
    let (url, folder) = (source.url(0), archive.path().display());
    let line = format!("--endpoints={url} snapshot save {folder}/saved.db");
    assert!(finish(&mut command(&line), "").2.contains("may lack some"));
    let line = format!("--endpoints={url} export --to-etcd={folder}/exported.db");
    assert_eq!(finish(&mut command(&line), "").0, 1);
    if !is_restored_first {
        problem(&standby, "watches miss writes here").await;
        source.kill_all().unwrap();
        let data = source.member(0).unwrap().data.display();
        let plan = finish(&mut command(&format!("recover --plan {data}")), "").1;
        assert!(plan.contains("another cluster took the writes"), "{plan}");
    }
    let calm = moving::wait_status(&standby, "no problem", |it| it.problem.is_empty());
    calm.await.unwrap();
}

#[tokio::test]
async fn a_source_that_has_left_its_writes_to_its_standby_does_not_restore_itself() {
    tokio::join!(
        supersede_and_lose(Verb::Promote),
        supersede_and_lose(Verb::Cut)
    );
}

async fn supersede_and_lose(verb: Verb) {
    let archive = tempfile::tempdir().unwrap();
    let (mut source, mut standby, url) = pair_with_archive(archive.path()).await;
    if verb == Verb::Promote {
        source.kill_all().unwrap();
    }
    force(&standby, verb).await;
    if verb == Verb::Promote {
        source.start_all().unwrap();
    }
    let record = wait_object(archive.path(), "/superseded.json").await;
    if verb == Verb::Promote {
        take_archive(&mut standby, &url, "100000000").await;
        source.kill_all().unwrap();
        fs::remove_dir_all(record.parent().unwrap()).unwrap();
    }
    standby.kill_all().unwrap();
    lose_disk(&mut source, 0);
    restore_despite(&mut source, archive.path(), "had left its writes").await;
    source.wait_ready().await.unwrap();
}

#[tokio::test]
async fn hosts_that_were_lost_before_the_promotion_do_not_restore_the_standbys_timeline() {
    let archive = tempfile::tempdir().unwrap();
    let (mut source, mut standby, url) = pair_with_archive(archive.path()).await;
    let record = wait_object(archive.path(), "/site-").await;
    lose_disk(&mut source, 0);
    force(&standby, Verb::Promote).await;
    take_archive(&mut standby, &url, "100000000").await;
    source.start_all().unwrap();
    wait_logged(&source, "had left its writes to a standby").await;
    // One host with the old record is enough, unless the owner has run on another that is listed.
    let history = History::find(quoin_archive::storage::open(&url.parse().unwrap()).unwrap());
    let (history, name) = (history.unwrap().unwrap(), record.file_stem().unwrap());
    let old = u64::from_str_radix(&name.to_str().unwrap()["site-".len()..], 16).unwrap();
    assert_eq!(history.superseded(&[1, old]).unwrap().len(), 1);
    history.newest.timeline.write_site(1).unwrap();
    assert!(history.superseded(&[1, old]).unwrap().is_empty());
    // The operator's word may mean that the promoted cluster is given up.
    fs::remove_file(record).unwrap();
    problem(&standby, "if it has replaced this one").await;
    put(&source, 0, "k", "restored").await;
}

#[tokio::test]
async fn hosts_do_not_restore_an_archive_that_other_hosts_have_restored() {
    let archive = tempfile::tempdir().unwrap();
    let flag = format!("--archive=file://{}", archive.path().display());
    let flags = ["--manage-membership", &flag, "--archive-interval=200ms"];
    let mut first = Cluster::start(Options::new(1).flags(flags)).await.unwrap();
    wait_object(archive.path(), "/site-").await;
    lose_disk(&mut first, 0);
    let second = Cluster::start(Options::new(1).flags(flags)).await.unwrap();
    wait_logged(&second, "read the archive back").await;
    first.start_all().unwrap();
    wait_logged(&first, "or to other hosts").await;
}

#[tokio::test]
async fn a_promoted_cluster_without_follow_reports_a_source_that_it_never_deposed() {
    for is_deposed in [false, true] {
        let (mut source, mut standby) = pair(Options::new(1), 1).await;
        source.kill_all().unwrap();
        force(&standby, Verb::Promote).await;
        restart(&mut standby, &["--follow=", "--follow-user="]).await;
        problem(&standby, "never deposed").await;
        assert!(ctl(&standby, "status").is_err());
        if is_deposed {
            restart(&mut standby, &[]).await;
            problem(&standby, "does not know yet").await;
            source.start_all().unwrap();
            let calm = moving::wait_status(&standby, "no problem", |it| it.problem.is_empty());
            calm.await.unwrap();
        } else {
            ctl(&standby, "move finish --yes").unwrap();
        }
        restart(&mut standby, &["--follow=", "--follow-user="]).await;
        assert_eq!(moving::status(&standby, 0).await.unwrap().problem, "");
    }
}

#[tokio::test]
async fn a_promotion_skips_the_revisions_of_a_restored_source_that_is_lost_again() {
    let archive = tempfile::tempdir().unwrap();
    let (mut source, mut standby, _) = pair_with_archive(archive.path()).await;
    lose_disk(&mut source, 0);
    restore_despite(&mut source, archive.path(), "had a standby").await;
    let restored = put(&source, 0, "k", "restored").await;
    problem(&standby, "not to the source").await;
    source.kill_all().unwrap();
    eventually(&standby, "move promote", "had reached revision").await;
    restart(&mut standby, &[]).await;
    force(&standby, Verb::Promote).await;
    assert!(put(&standby, 0, "k", "promoted").await > restored + 1_000_000);
}

#[tokio::test]
async fn a_primary_that_is_lost_twice_still_passes_its_standbys_revisions() {
    let (archive, work) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (mut source, _standby, url) = pair_with_archive(archive.path()).await;
    let line = format!(
        "snapshot restore {url} --data-dir={}/data --bump-revision=1000000000 --mark-compacted",
        work.path().display()
    );
    let (_, _, warning) = finish(&mut command(&line), "");
    assert!(warning.contains("--bump-revision=3000000000"), "{warning}");
    for skipped in [3_000_000_000, 6_000_000_000] {
        lose_disk(&mut source, 0);
        restore_despite(&mut source, archive.path(), "had a standby").await;
        assert!(put(&source, 0, "k", "v").await > skipped);
        let process = source.process(0).unwrap();
        process
            .wait_output("a restore will wait", wait::DEADLINE)
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn the_restore_of_a_standby_skips_a_promotion_that_its_archive_has_missed() {
    let archive = tempfile::tempdir().unwrap();
    let (mut source, mut standby) = pair(Options::new(1), 1).await;
    let url = format!("file://{}", archive.path().display());
    let flag = format!("--archive={url}");
    restart(&mut standby, &[&flag]).await;
    eventually(&standby, &format!("archive list {url}"), "Bases: 1").await;
    source.kill_all().unwrap();
    restart(&mut standby, &[]).await;
    force(&standby, Verb::Promote).await;
    let promoted = put(&standby, 0, "k", "promoted").await;
    lose_disk(&mut standby, 0);
    standby
        .set_flags(
            0,
            &[&flag, "--manage-membership", "--follow=", "--follow-user="],
        )
        .unwrap();
    standby.start_all().unwrap();
    assert!(put(&standby, 0, "k", "restored").await > promoted + 1_000_000);
}

/// A managed source with a base in `archive`, its standby, and the archive's URL.
pub(super) async fn pair_with_archive(archive: &Path) -> (Cluster, Cluster, String) {
    let url = format!("file://{}", archive.display());
    let flag = format!("--archive={url}");
    let options = Options::new(1).flags(["--manage-membership", &flag, "--archive-interval=200ms"]);
    let (source, standby) = pair(options, 1).await;
    eventually(&source, &format!("archive list {url}"), "Bases: 1").await;
    wait_object(archive, "/paired.json").await;
    (source, standby, url)
}

/// Starts the empty `cluster`, which must wait for `reason`, and deletes the objects that it names.
pub(super) async fn restore_despite(cluster: &mut Cluster, archive: &Path, reason: &str) {
    cluster.start_all().unwrap();
    let process = cluster.process(0).unwrap();
    process.wait_output(reason, wait::DEADLINE).await.unwrap();
    let output = process.output();
    let (_, named) = output.rsplit_once("deleting the object ").unwrap();
    for name in named.split('"').next().unwrap().split(" and ") {
        fs::remove_file(archive.join(name)).unwrap();
    }
}

pub(super) async fn wait_object(archive: &Path, name: &str) -> PathBuf {
    let is_named = |path: &str| path.contains(name) && path.ends_with(".json");
    let found = wait::until(name, wait::DEADLINE, async || {
        let mut files = files_under(archive).into_iter();
        files
            .find(|it| is_named(&it.to_string_lossy()))
            .ok_or("none")
    });
    found.await.unwrap()
}

/// Makes a promoted standby the owner of its source's archive, once that lists `revision`.
async fn take_archive(standby: &mut Cluster, url: &str, revision: &str) {
    restart(
        standby,
        &[&format!("--archive={url}"), "--archive-interval=200ms"],
    )
    .await;
    let list = format!("archive list {url}");
    eventually(standby, &list, revision).await;
    let listed = ctl(standby, &list).unwrap();
    let timelines = listed.lines().filter_map(|it| it.strip_prefix("Timeline "));
    let newest = timelines.max().unwrap().split(' ').next().unwrap();
    ctl(
        standby,
        &format!("archive take-over {url} --timeline={newest}"),
    )
    .unwrap();
}
