//! Authentication from the start, and snapshots that prove their series. The chart needs both.

use std::fs;
use std::io::{BufRead as _, BufReader};

use quoin_proto::quoinapipb::MovePhase;
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::moving::{as_etcd, following, start_follower, wait_phase};
use quoin_tests::{http, wait};

use super::ctl;
use crate::client_tls::{command, finish, succeed};
use crate::managed::{MANAGED, lose_disk, start};
use crate::support::{get, put, put_request};

#[tokio::test]
async fn no_client_is_served_before_authentication_is_on_and_root_keeps_its_password() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let flag = format!("--root-password-file={}", file.path().display());
    let mut cluster = Cluster::prepare(Options::new(3).flags([flag])).unwrap();
    for (password, valid) in [
        ("first\n", "first"),
        ("second", "first"),
        ("third", "third"),
    ] {
        fs::write(file.path(), password).unwrap();
        cluster.start_all().unwrap();
        let refused = wait::until("the refusal", wait::DEADLINE, async || {
            let status = cluster
                .kv(0)
                .unwrap()
                .put(put_request("k", "v"))
                .await
                .unwrap_err();
            status
                .message()
                .ends_with("user name is empty")
                .then_some(())
                .ok_or(status)
        });
        refused.await.unwrap();
        // A member that is still starting would enable it again.
        for member in 0..3 {
            let process = cluster.process(member).unwrap();
            process
                .wait_output("ready to serve client requests", wait::DEADLINE)
                .await
                .unwrap();
        }
        ctl(&cluster, &format!("--user=root:{valid} auth disable")).unwrap();
        if password == "second" {
            ctl(&cluster, "user delete root").unwrap();
            ctl(&cluster, "user add root --no-password").unwrap();
        }
        cluster.kill_all().unwrap();
    }
}

#[tokio::test]
async fn a_deleted_password_file_and_log_folder_are_reported_before_the_next_start() {
    let folder = tempfile::tempdir().unwrap();
    let audit = format!("--audit-log={}/audit", folder.path().display());
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), "secret").unwrap();
    let flag = format!("--root-password-file={}", file.path().display());
    let mut cluster = Cluster::prepare(Options::new(1).flags([flag, audit])).unwrap();
    cluster.start_all().unwrap();
    crate::managed::wait_logged(&cluster, "ready to serve client requests").await;
    drop((file, folder));
    for flag in ["root-password-file", "audit-log"] {
        crate::managed::wait_logged(&cluster, &format!(r#""flag":"{flag}""#)).await;
    }
    assert!(ctl(&cluster, "--user=root:secret get k").is_ok());
    assert!(ctl(&cluster, "--user=root:secret status").is_err());
}

#[tokio::test]
async fn a_series_of_snapshots_ends_with_its_history() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("new.db").display().to_string();
    let save = async |cluster: &Cluster| {
        put(cluster, 0, "k", "v").await;
        ctl(
            cluster,
            &format!("snapshot save {file} --series-file={file}.series"),
        )
        .unwrap();
        fs::read_to_string(format!("{file}.series")).unwrap()[..16].to_owned()
    };
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    let first = save(&cluster).await;
    cluster.kill(0).unwrap();
    start(&mut cluster, &[0]).await;
    assert_eq!(save(&cluster).await, first);
    lose_disk(&mut cluster, 0);
    start(&mut cluster, &[0]).await;
    // The new cluster has the same ids, and passes the old one's revision.
    for _ in 0..5 {
        put(&cluster, 0, "k", "v").await;
    }
    assert_ne!(save(&cluster).await, first);
}

#[tokio::test]
async fn a_series_ends_if_only_a_role_is_lost() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("new.db").display().to_string();
    let series = format!("{file}.series");
    let save = |cluster: &Cluster| {
        ctl(
            cluster,
            &format!("snapshot save {file} --series-file={series}"),
        )
        .unwrap();
        fs::read_to_string(&series).unwrap()[..16].to_owned()
    };
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    put(&cluster, 0, "k", "v").await;
    let (data, old) = (
        cluster.member(0).unwrap().data.clone(),
        folder.path().join("old"),
    );
    save(&cluster);
    cluster.process(0).unwrap().pause().unwrap();
    crate::wrong_data::copy(&data, &old);
    cluster.process(0).unwrap().resume().unwrap();
    ctl(&cluster, "role add reader").unwrap();
    let first = save(&cluster);
    cluster.kill(0).unwrap();
    fs::remove_dir_all(&data).unwrap();
    crate::wrong_data::copy(&old, &data);
    start(&mut cluster, &[0]).await;
    assert_ne!(save(&cluster), first);
    // The series file would describe another snapshot.
    ctl(&cluster, &format!("snapshot save {file}")).unwrap();
    assert!(!fs::exists(series).unwrap());
}

#[tokio::test]
async fn without_a_quorum_a_snapshot_is_saved_outside_any_series() {
    let folder = tempfile::tempdir().unwrap();
    let (file, series) = (
        folder.path().join("new.db"),
        folder.path().join("new.db.series"),
    );
    let mut cluster = Cluster::start(Options::new(2)).await.unwrap();
    cluster.kill(1).unwrap();
    let (url, path) = (cluster.url(0), file.display());
    let line = format!("--endpoints={url} --command-timeout=1s snapshot save {path}");
    let mut save = command(&line);
    succeed(save.arg("--series-file").arg(&series));
    assert!(file.exists() && !series.exists());
}

#[tokio::test]
async fn a_follower_that_must_authenticate_serves_nobody_until_its_source_does() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), "secret").unwrap();
    let source = Cluster::start(Options::new(1)).await.unwrap();
    put(&source, 0, "k", "v").await;
    let flags = [
        format!("--root-password-file={}", file.path().display()),
        format!("--follow={}", source.url(0)),
    ];
    let mut cluster = Cluster::prepare(Options::new(1).flags(flags)).unwrap();
    cluster.start_all().unwrap();
    wait_readiness(&cluster, 0, "the source has none").await;
    let refusal = ctl(&cluster, "get k --consistency=s").unwrap_err();
    assert!(refusal.contains("the source has none"), "{refusal}");
    let refusal = ctl(&cluster, "move rehearse").unwrap_err();
    assert!(refusal.contains("would lock the clients out"), "{refusal}");
}

#[tokio::test]
async fn of_the_copies_with_a_standby_only_a_former_primary_serves_without_authentication() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), "secret").unwrap();
    let mut first = Cluster::start(Options::new(1)).await.unwrap();
    put(&first, 0, "k", "v").await;
    let mut second = start_follower(Options::new(1), &first.urls())
        .await
        .unwrap();
    let follow = |source: &Cluster| format!("--follow={}", source.url(0));
    let third = [follow(&second), "--initial-cluster-token=third".to_owned()];
    let mut third = Cluster::prepare(Options::new(1).flags(third)).unwrap();
    third.start_all().unwrap();
    wait_phase(&third, MovePhase::Following).await.unwrap();
    let flag = format!("--root-password-file={}", file.path().display());
    let restart = async |cluster: &mut Cluster, flags: &[&str]| {
        cluster.terminate(0).await.unwrap();
        cluster.set_flags(0, flags).unwrap();
        cluster.start_member(0).unwrap();
    };
    restart(&mut second, &[&flag]).await;
    wait_readiness(&second, 0, "the source has none").await;
    restart(&mut second, &[]).await;
    wait_phase(&second, MovePhase::Following).await.unwrap();
    ctl(&second, "move status --wait").unwrap();
    ctl(&second, "move cut --yes --max-pause=20s").unwrap();
    restart(&mut first, &[&flag, &follow(&second)]).await;
    wait_phase(&first, MovePhase::Following).await.unwrap();
    let read = async || ctl(&first, "get k --consistency=s");
    let served = wait::until("a read", wait::DEADLINE, read);
    served.await.unwrap();
}

async fn wait_readiness(cluster: &Cluster, member: usize, text: &str) {
    let port = cluster.member(member).unwrap().client_port;
    let answered = wait::until(text, wait::DEADLINE, async || {
        let (_, body) = http::get(port, "/readyz?verbose").await.unwrap_or_default();
        body.contains(text).then_some(()).ok_or(body)
    });
    answered.await.unwrap();
}

#[tokio::test]
async fn a_guarded_cluster_starts_only_from_its_own_archive() {
    let folder = tempfile::tempdir().unwrap();
    let url = |name| format!("file://{}/{name}", folder.path().display());
    let own = format!("--archive={}", url("own"));
    let mut cluster = Cluster::prepare(Options::new(1).flags([MANAGED])).unwrap();
    cluster.set_flags(0, &[&own]).unwrap();
    start(&mut cluster, &[0]).await;
    put(&cluster, 0, "k", "v").await;
    crate::managed::wait_archived(&cluster, 2).await;
    for source in [
        MANAGED.to_owned(),
        format!("--archive={}", url("empty")),
        format!("--restore-from={}", url("own")),
        format!("--follow={}", cluster.url(0)),
    ] {
        lose_disk(&mut cluster, 0);
        cluster
            .set_flags(0, &["--forbid-empty-cluster", &source])
            .unwrap();
        cluster.start_all().unwrap();
        let process = cluster.process(0).unwrap();
        process
            .wait_output("forbids a new cluster", wait::DEADLINE)
            .await
            .unwrap();
    }
    lose_disk(&mut cluster, 0);
    cluster
        .set_flags(0, &["--forbid-empty-cluster", &own])
        .unwrap();
    start(&mut cluster, &[0]).await;
    assert_eq!(get(&cluster, 0, "k").await.unwrap(), "v");
}

#[tokio::test]
async fn a_lone_member_does_not_serve_beside_a_larger_cluster_on_its_hosts() {
    let mut cluster = Cluster::start(Options::new(3).flags([MANAGED]))
        .await
        .unwrap();
    cluster.kill_all().unwrap();
    let member = cluster.member(0).unwrap();
    let alone = format!(
        "--initial-cluster={}=http://127.0.0.1:{}",
        member.name, member.peer_port
    );
    fs::remove_dir_all(&member.data).unwrap();
    cluster
        .set_flags(0, &["--manage-membership=false", &alone])
        .unwrap();
    start(&mut cluster, &[0]).await;
    cluster.kill(0).unwrap();
    cluster.set_flags(0, &[MANAGED]).unwrap();
    start(&mut cluster, &[1, 2]).await;
    cluster.start_member(0).unwrap();
    let refused = wait::until("the refusal", wait::DEADLINE, async || {
        let put = cluster.kv(0).unwrap().put(put_request("k", "v")).await;
        let refusal = put.expect_err("a write before the first look");
        refusal
            .message()
            .contains("a larger cluster")
            .then_some(())
            .ok_or(refusal)
    });
    refused.await.unwrap();
    wait_readiness(&cluster, 0, "a larger cluster").await;
    (1..3).for_each(|member| lose_disk(&mut cluster, member));
    wait_readiness(&cluster, 0, "linearizable_read ok").await;
    start(&mut cluster, &[1, 2]).await;
}

#[tokio::test]
async fn a_repeated_restore_changes_nothing_and_calls_only_a_whole_file_intact() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name| folder.path().join(name).display().to_string();
    let cluster = Cluster::start(Options::new(1)).await.unwrap();
    put(&cluster, 0, "k", "qwertyuiop").await;
    ctl(&cluster, &format!("snapshot save {}", path("a"))).unwrap();
    let restore = |name| {
        let (file, data) = (path(name), path("data"));
        ctl(
            &cluster,
            &format!("snapshot restore {file} --once --data-dir={data}"),
        )
    };
    assert!(restore("a").unwrap().contains("restored snapshot"));
    assert!(restore("a").unwrap().contains("restored here before"));
    let later = restore("a --bump-revision=9 --mark-compacted");
    assert!(later.unwrap_err().contains("has other data"));
    let whole = fs::read(path("a")).unwrap();
    let mut flipped = whole.clone();
    flipped[memchr::memmem::find(&whole, b"qwertyuiop").unwrap()] ^= 1;
    for bytes in [&whole, &flipped, &whole[..whole.len() - 32]] {
        fs::write(path("b"), bytes).unwrap();
        let refusal = restore("b").unwrap_err();
        assert_eq!(refusal.contains("is intact"), bytes == whole, "{refusal}");
    }
}

#[tokio::test]
async fn any_guarded_member_keeps_the_cluster_from_starting_empty() {
    for guarded in 0..2 {
        let mut cluster = Cluster::prepare(Options::new(2).flags([MANAGED])).unwrap();
        cluster
            .set_flags(guarded, &["--forbid-empty-cluster"])
            .unwrap();
        cluster.start_all().unwrap();
        crate::managed::wait_logged(&cluster, "forbids a new cluster").await;
    }
}

#[tokio::test]
async fn a_managed_member_reports_a_list_with_which_it_could_not_replace_its_disk() {
    let mut cluster = Cluster::start(Options::new(3).flags([MANAGED]))
        .await
        .unwrap();
    cluster.terminate(0).await.unwrap();
    let outdated = "--initial-cluster=m0=http://127.0.0.1:1";
    // With this state, even an empty member would not compare its flags.
    let existing = "--initial-cluster-state=existing";
    cluster.set_flags(0, &[outdated, existing]).unwrap();
    start(&mut cluster, &[0]).await;
    let mut status = command(&format!("--endpoints={} status", cluster.url(0)));
    let is_told = || {
        finish(&mut status, "")
            .1
            .contains("could not replace a lost disk")
    };
    wait::until_true("the problem", wait::DEADLINE, is_told)
        .await
        .unwrap();
}

#[tokio::test]
async fn a_migration_reports_and_ends_its_watches_when_etcd_turns_authentication_off() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), "secret").unwrap();
    let etcd = as_etcd(Options::new(1)).flags(["--bcrypt-cost=4"]);
    let etcd = Cluster::start(etcd).await.unwrap();
    put(&etcd, 0, "k", "first").await;
    ctl(&etcd, "auth init --user=root:secret").unwrap();
    let flag = format!("--root-password-file={}", file.path().display());
    let options = Options::new(1).flags([flag.as_str(), "--follow-user=root:secret"]);
    let mut quoin = Cluster::prepare(following(options, &etcd.urls())).unwrap();
    quoin.start_all().unwrap();
    ctl(&quoin, "move status --wait --user=root:secret").unwrap();
    let line = format!(
        "--endpoints={} --user=root:secret watch k --rev=1",
        quoin.url(0)
    );
    let mut watcher = command(&line).spawn().unwrap();
    let mut events = BufReader::new(watcher.stdout.take().unwrap()).lines();
    assert!(events.any(|line| line.unwrap() == "first"));
    ctl(&etcd, "auth disable --user=root:secret").unwrap();
    let has_ended = || watcher.try_wait().unwrap().is_some();
    let ended = wait::until_true("the watch's end", wait::DEADLINE, has_ended).await;
    let _ = watcher.kill();
    let errors = String::from_utf8(watcher.wait_with_output().unwrap().stderr).unwrap();
    assert!(
        ended.is_ok() && errors.contains("the source has none"),
        "{errors}"
    );
    let is_told = || ctl(&quoin, "move status").is_ok_and(|it| it.contains("lock the clients out"));
    let told = wait::until_true("the problem", wait::DEADLINE, is_told);
    told.await.unwrap();
}

#[tokio::test]
async fn a_former_standby_whose_operator_has_turned_authentication_off_can_switch_over() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), "secret").unwrap();
    let first = Cluster::start(Options::new(1)).await.unwrap();
    let mut second = start_follower(Options::new(1), &first.urls())
        .await
        .unwrap();
    ctl(&second, "move cut --yes --max-pause=20s").unwrap();
    second.terminate(0).await.unwrap();
    let flag = format!("--root-password-file={}", file.path().display());
    second.set_flags(0, &[&flag, "--bcrypt-cost=4"]).unwrap();
    second.start_member(0).unwrap();
    let disable = async || ctl(&second, "--user=root:secret auth disable");
    let disabled = wait::until("authentication", wait::DEADLINE, disable);
    disabled.await.unwrap();
    let third = [
        format!("--follow={}", second.url(0)),
        "--initial-cluster-token=third".to_owned(),
    ];
    let mut third = Cluster::prepare(Options::new(1).flags(third)).unwrap();
    third.start_all().unwrap();
    ctl(&third, "move status --wait").unwrap();
    ctl(&third, "move cut --yes --force --max-pause=20s").unwrap();
    let read = async || ctl(&second, "get k --consistency=s");
    let served = wait::until("a read", wait::DEADLINE, read);
    served.await.unwrap();
}
