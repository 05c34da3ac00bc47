//! Encryption at rest on real members: turning it on, refusals, rotation, backups, offline verbs.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use memchr::memmem;
use quoin_tests::{
    cluster::{Cluster, Options, files_under},
    upgrade::unpack,
    wait,
};

use crate::{
    client_tls::{command, finish, succeed},
    support::{CALM, assert_members_agree, get, put},
};

/// In every key, value and user name; long enough to be no accident, and not compressible.
const SECRET: &str = "Zq7classifiedX9v";

fn ctl(line: &str) -> String {
    succeed(&mut command(line))
}

fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let files = files_under(folder).into_iter();
    files
        .map(|path| (path.clone(), fs::read(path).unwrap()))
        .collect()
}

fn files_with_secret(folder: &Path) -> Vec<PathBuf> {
    let mut files = contents(folder);
    files.retain(|_, bytes| memmem::find(bytes, SECRET.as_bytes()).is_some());
    files.into_keys().collect()
}

async fn restart(cluster: &mut Cluster, member: usize, flags: &[&str]) {
    cluster.set_flags(member, flags).unwrap();
    cluster.start_member(member).unwrap();
    cluster.wait_ready().await.unwrap();
}

async fn assert_refused(cluster: &mut Cluster, flags: &[&str], said: &str) {
    cluster.set_flags(0, flags).unwrap();
    cluster.start_member(0).unwrap();
    let process = cluster.process(0).unwrap();
    let status = process.wait_ended(wait::DEADLINE).await.unwrap();
    let output = process.output();
    cluster.kill(0).unwrap();
    assert!(
        status.code() == Some(1) && output.contains(said),
        "{output}"
    );
}

#[tokio::test]
async fn a_wrong_start_leaves_no_plain_text_behind_and_hides_no_missing_file() {
    for has_checkpoint in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str| folder.path().join(name).display().to_string();
        ctl(&format!("encryption new-key {}", file("key")));
        let key = format!("--encryption-key-file={}", file("key"));
        let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
        let data = cluster.member(0).unwrap().data.clone();
        let keyring = data.join("member/keyring");
        put(&cluster, 0, SECRET, SECRET).await;
        let elsewhere = format!("--wal-dir={}", file("unmounted"));
        if has_checkpoint {
            cluster.terminate(0).await.unwrap();
            assert_refused(&mut cluster, &["--encryption-key-file="], "is empty").await;
            assert_refused(&mut cluster, &[&key, &elsewhere], "unmounted").await;
            assert!(!keyring.exists());
        } else {
            cluster.kill(0).unwrap();
            assert_refused(&mut cluster, &[&key, &elsewhere], "unmounted").await;
            // A directory of 0.8.1 does not show that it has run.
            for record in ["member/START", "member/wal/STARTS"] {
                fs::remove_file(data.join(record)).unwrap();
            }
            cluster.set_flags(0, &[&key, &elsewhere]).unwrap();
            cluster.start_member(0).unwrap();
            let process = cluster.process(0).unwrap();
            let is_on = process.wait_output("encryption at rest is on", wait::DEADLINE);
            is_on.await.unwrap();
            cluster.kill(0).unwrap();
        }
        restart(&mut cluster, 0, &[&key]).await;
        assert_eq!(get(&cluster, 0, SECRET).await.as_deref(), Some(SECRET));
        cluster.kill(0).unwrap();
        assert_eq!(files_with_secret(&data), [] as [PathBuf; 0]);
        fs::remove_file(&keyring).unwrap();
        assert_refused(&mut cluster, &[&key], "is missing; put that back").await;
        assert!(!keyring.exists());
    }
}

#[tokio::test]
async fn a_conversion_that_fills_the_disk_loses_nothing_and_resumes() {
    let folder = tempfile::tempdir().unwrap();
    let key = folder.path().join("key").display().to_string();
    ctl(&format!("encryption new-key {key}"));
    let flag = format!("--encryption-key-file={key}");
    let mut cluster = Cluster::start(Options::new(1).interposed()).await.unwrap();
    let value = SECRET.repeat(1 << 16);
    put(&cluster, 0, SECRET, &value).await;
    cluster.terminate(0).await.unwrap();
    // Room for the keyring, but not for a second copy of the state.
    let control = cluster.control(0).unwrap();
    control.limit_space(Some(256 << 10)).unwrap();
    assert_refused(&mut cluster, &[&flag], "make room").await;
    cluster.control(0).unwrap().heal().unwrap();
    restart(&mut cluster, 0, &[&flag]).await;
    assert!(get(&cluster, 0, SECRET).await.unwrap() == value);
    cluster.terminate(0).await.unwrap();
    let data = &cluster.member(0).unwrap().data;
    assert_eq!(files_with_secret(data), [] as [PathBuf; 0]);
}

#[tokio::test]
async fn an_etcd_directory_is_left_alone_if_the_key_file_is_unusable() {
    let mut cluster = Cluster::prepare(Options::new(1)).unwrap();
    let data = cluster.member(0).unwrap().data.clone();
    crate::etcd_file::copy_recorded("killed", &data);
    let before = contents(&data);
    let flag = format!("--encryption-key-file={}/absent", data.display());
    assert_refused(&mut cluster, &["--adopt-etcd-data", &flag], "absent").await;
    assert!(contents(&data) == before, "a refusal changed the directory");
}

#[test]
fn rotations_at_the_same_time_keep_each_others_keys() {
    let folder = tempfile::tempdir().unwrap();
    let key = folder.path().join("key").display().to_string();
    ctl(&format!("encryption new-key {key}"));
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| ctl(&format!("encryption rotate {key}")));
        }
    });
    assert_eq!(fs::read_to_string(key).unwrap().matches("# key").count(), 9);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_turns_it_on_member_by_member_and_rotates_without_a_stop() {
    let folder = tempfile::tempdir().unwrap();
    let key = folder.path().join("key").display().to_string();
    ctl(&format!("encryption new-key {key}"));
    let flag = format!("--encryption-key-file={key}");
    let options = Options::new(3).flags([CALM[0], "--wal-segment-bytes=65536", "--bcrypt-cost=4"]);
    let mut cluster = Cluster::prepare(options).unwrap();
    let engines = [
        "--backend-engine=redb",
        "--backend-engine=sled",
        "--backend-engine=redb",
    ];
    (0..3).for_each(|member| cluster.set_flags(member, &[engines[member]]).unwrap());
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    let endpoints = format!(
        "--endpoints={} --command-timeout=30s",
        cluster.urls().join(",")
    );
    ctl(&format!("{endpoints} user add {SECRET}:password"));
    for (member, engine) in engines.into_iter().enumerate() {
        put(&cluster, member, &format!("{SECRET}{member}"), SECRET).await;
        cluster.terminate(member).await.unwrap();
        let data = cluster.member(member).unwrap().data.clone();
        assert!(
            files_with_secret(&data).len() >= 2,
            "log and state are plain before"
        );
        restart(&mut cluster, member, &[engine, &flag]).await;
    }

    let rotated = ctl(&format!("encryption rotate {key}"));
    let id = rotated.split(' ').nth(2).unwrap();
    let changed = wait::until_true("the new key everywhere", wait::DEADLINE, || {
        finish(&mut command(&format!("{endpoints} encryption status")), "")
            .1
            .matches(id)
            .count()
            == 3
    });
    changed.await.unwrap();
    put(&cluster, 0, &format!("{SECRET}3"), SECRET).await;
    cluster.kill_all().unwrap();
    let text = fs::read_to_string(&key).unwrap();
    fs::write(&key, text.lines().nth(1).unwrap()).unwrap();
    for member in 0..3 {
        assert_eq!(
            files_with_secret(&cluster.member(member).unwrap().data),
            [""; 0].map(PathBuf::from)
        );
    }
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    for number in 0..4 {
        let value = get(&cluster, number % 3, &format!("{SECRET}{number}")).await;
        assert_eq!(value.as_deref(), Some(SECRET));
    }
    assert_members_agree(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn without_its_key_nothing_opens_or_changes_and_with_it_every_offline_verb_works() {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str| folder.path().join(name).display().to_string();
    let [right, wrong] = ["right", "wrong"].map(|name| {
        ctl(&format!("encryption new-key {}", file(name)));
        format!("--encryption-key-file={}", file(name))
    });
    let mut cluster = Cluster::prepare(Options::new(1)).unwrap();
    restart(&mut cluster, 0, &[&right]).await;
    put(&cluster, 0, SECRET, SECRET).await;
    let (endpoint, backup) = (format!("--endpoints={}", cluster.url(0)), file("backup"));
    ctl(&format!("{endpoint} snapshot save {backup} {right}"));
    put(&cluster, 0, SECRET, "later").await;
    let diff = ctl(&format!("{endpoint} diff {SECRET} --from={backup} {right}"));
    assert_eq!(diff, format!("changed {SECRET}\n  - {SECRET}\n  + later\n"));
    let export = format!("{endpoint} export --to-etcd={} {right}", file("plain"));
    let (status, _, errors) = finish(&mut command(&export), "");
    assert!(status != 0 && errors.contains("plain text"), "{errors}");
    cluster.kill(0).unwrap();

    let data = cluster.member(0).unwrap().data.clone();
    let before = contents(&data);
    let verbs = [
        format!("snapshot status {backup}"),
        format!("hashkv {backup}"),
        format!("snapshot restore {backup} --data-dir={}", file("restored")),
        format!(
            "recover --apply {} --data-dir={}",
            data.display(),
            file("recovered")
        ),
        format!(
            "export --data-dir={} --to-etcd={}",
            data.display(),
            file("exported")
        ),
        format!("defrag --data-dir={}", data.display()),
    ];
    for (flags, said) in [
        (vec![], "give --encryption-key-file"),
        (vec![&*wrong], "is not in"),
    ] {
        assert_refused(&mut cluster, &flags, said).await;
        for verb in &verbs {
            let (status, _, errors) =
                finish(&mut command(&format!("{verb} {}", flags.concat())), "");
            assert!(status == 1 && errors.contains(said), "{verb}: {errors}");
        }
    }
    assert!(contents(&data) == before, "a refusal changed the directory");

    for verb in &verbs {
        ctl(&format!("{verb} {right}"));
    }
    assert_eq!(
        files_with_secret(folder.path()),
        [folder.path().join("exported")]
    );
    for (made, value) in [("restored", SECRET), ("recovered", "later")] {
        let mut cluster = Cluster::prepare(Options::new(1)).unwrap();
        fs::rename(file(made), &cluster.member(0).unwrap().data).unwrap();
        restart(&mut cluster, 0, &[&right]).await;
        assert_eq!(get(&cluster, 0, SECRET).await.as_deref(), Some(value));
    }
}

/// The member rotated its key once, made a revert after its last checkpoint, and was killed.
#[tokio::test]
async fn a_recorded_encrypted_directory_and_backup_open_with_everything() {
    let mut cluster = Cluster::prepare(Options::new(1)).unwrap();
    let data = cluster.member(0).unwrap().data.clone();
    let archive =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/upgrade/v4-encrypted.tar.gz");
    unpack(&archive, &data).unwrap();
    let flag = format!("--encryption-key-file={}", data.join("test.key").display());
    restart(&mut cluster, 0, &[&flag]).await;
    let ctl = |line: &str| ctl(&format!("--endpoints={} {line}", cluster.url(0)));
    assert_eq!(ctl("get --prefix k"), "k1\nbefore\nk2\nrotated\n");
    assert_eq!(ctl("history k1").lines().count(), 1 + 3);
    assert_eq!(
        ctl("get --prefix k --at=2026-12-26T20:56:21.601Z"),
        "k1\nbefore\n"
    );
    let backup = data.join("backup.db");
    assert_eq!(
        ctl(&format!(
            "diff k --keys-only --from={} {flag}",
            backup.display()
        )),
        "created k2\n"
    );
}

/// The member took a put, a defragmentation and two more puts, and was stopped.
#[tokio::test]
async fn a_recorded_sealed_block_file_opens_with_everything() {
    let mut cluster = Cluster::prepare(Options::new(1)).unwrap();
    let data = cluster.member(0).unwrap().data.clone();
    unpack(
        &crate::upgrade::recordings().join("v9-encrypted.tar.gz"),
        &data,
    )
    .unwrap();
    let flag = format!("--encryption-key-file={}", data.join("test.key").display());
    restart(&mut cluster, 0, &[&flag]).await;
    let ctl = |line: &str| ctl(&format!("--endpoints={} {line}", cluster.url(0)));
    assert_eq!(ctl("get --prefix k"), "k1\nagain\nk2\nafter\n");
    assert_eq!(ctl("get --prefix k --rev=2"), "k1\nbefore\n");
}

#[tokio::test]
async fn a_running_member_writes_its_lost_keyring_again() {
    let mut cluster = Cluster::start(Options::new(1).encrypted()).await.unwrap();
    put(&cluster, 0, "k", "v").await;
    fs::remove_file(cluster.member(0).unwrap().data.join("member/keyring")).unwrap();
    crate::managed::wait_logged(&cluster, "is written again").await;
    cluster.kill_all().unwrap();
    cluster.start_all().unwrap();
    assert_eq!(get(&cluster, 0, "k").await.unwrap(), "v");
}

#[tokio::test]
async fn a_rotation_waits_for_room_without_blaming_the_key_file() {
    let options = Options::new(1).encrypted().interposed();
    let cluster = Cluster::start(options).await.unwrap();
    let (disk, file) = (cluster.control(0).unwrap(), cluster.key_file().unwrap());
    disk.limit_space(Some(0)).unwrap();
    ctl(&format!("encryption rotate {}", file.display()));
    crate::managed::wait_logged(&cluster, "until the volume has room").await;
    let page = quoin_tests::http::send_to(cluster.member(0).unwrap(), "GET", "/metrics", "").await;
    assert!((page.unwrap().1).contains("\nquoin_encryption_key_file_failing 0"));
    disk.heal().unwrap();
    crate::managed::wait_logged(&cluster, "rotated encryption key").await;
}

#[tokio::test]
async fn a_running_member_replaces_a_keyring_from_before_a_rotation() {
    let mut cluster = Cluster::start(Options::new(1).encrypted()).await.unwrap();
    let keyring = cluster.member(0).unwrap().data.join("member/keyring");
    let old = fs::read(&keyring).unwrap();
    ctl(&format!(
        "encryption rotate {}",
        cluster.key_file().unwrap().display()
    ));
    crate::managed::wait_logged(&cluster, "rotated encryption key").await;
    put(&cluster, 0, "k", "v").await;
    fs::write(keyring, old).unwrap();
    crate::managed::wait_logged(&cluster, "is written again").await;
    cluster.kill_all().unwrap();
    cluster.start_all().unwrap();
    assert_eq!(get(&cluster, 0, "k").await.unwrap(), "v");
}

#[tokio::test]
async fn no_defragmentation_overtakes_a_rotation() {
    let mut cluster = Cluster::start(Options::new(1).encrypted()).await.unwrap();
    let file = cluster.key_file().unwrap().display().to_string();
    put(&cluster, 0, "k", "v").await;
    for count in 1..=2 {
        ctl(&format!("encryption rotate {file}"));
        ctl(&format!("--endpoints={} defrag", cluster.url(0)));
        let status = ctl(&format!("--endpoints={} encryption status", cluster.url(0)));
        let newest = quoin_offline::KeyFile::read(Path::new(&file)).unwrap();
        assert!(status.contains(&newest.id()), "{count}: {status}");
    }
    cluster.terminate(0).await.unwrap();
    ctl(&format!("encryption rotate {file}"));
    let data = cluster.member(0).unwrap().data.display();
    let offline = format!("defrag --data-dir={data} --encryption-key-file={file}");
    let (status, _, errors) = finish(&mut command(&offline), "");
    assert!(status == 1 && errors.contains("start it once"), "{errors}");
    cluster.start_member(0).unwrap();
    cluster.wait_ready().await.unwrap();
    ctl(&format!("--endpoints={} defrag", cluster.url(0)));
    cluster.terminate(0).await.unwrap();
    ctl(&offline);
}

#[tokio::test]
async fn a_defragmentation_fails_while_the_key_file_is_unusable() {
    let cluster = Cluster::start(Options::new(1).encrypted()).await.unwrap();
    fs::write(cluster.key_file().unwrap(), "half a file").unwrap();
    let line = format!("--endpoints={} defrag", cluster.url(0));
    let (status, _, errors) = finish(&mut command(&line), "");
    assert!(status != 0 && errors.contains("an old key"), "{errors}");
}
