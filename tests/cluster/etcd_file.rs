//! Files and data directories of etcd through the tools and the API: in, out, and in again.
//!
//! The other direction, into a real etcd, is part `etcd-files` of the interop
//! binary.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use quoin_proto::etcdserverpb::{
    HashKvRequest, HashKvResponse, LeaseTimeToLiveRequest, SnapshotRequest, WatchCreateRequest,
    maintenance_client::MaintenanceClient,
};
use quoin_tests::{
    binaries,
    cluster::{Cluster, Options, files_under},
    wait,
};
use tempfile::TempDir;
use tonic::Code;

use crate::support::{Watch, assert_members_agree, get, put, revision};

/// The newest revision of the file of a real etcd.
const NEWEST: i64 = 19;
/// Snapshots that a member sends at once.
const SNAPSHOTS_MAX: usize = 2;

fn testdata(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("testdata/etcd_file")
        .join(name)
}

/// (hash, hash revision, compact revision) as etcdutl printed them.
fn known_hashes() -> Vec<(u32, i64, i64)> {
    let text = std::fs::read_to_string(testdata("small.txt")).unwrap();
    let lines = text.lines().filter_map(|line| line.strip_prefix("hashkv "));
    let hashes = lines.map(|line| {
        let numbers: Vec<i64> = line
            .split(", ")
            .map(|number| number.parse().unwrap())
            .collect();
        (u32::try_from(numbers[0]).unwrap(), numbers[1], numbers[2])
    });
    let hashes: Vec<_> = hashes.collect();
    assert!(hashes.len() > 5);
    hashes
}

async fn hash_kv(cluster: &Cluster, member: usize, revision: i64) -> HashKvResponse {
    let mut client = MaintenanceClient::new(cluster.channel(member).unwrap());
    let reply = client.hash_kv(HashKvRequest { revision }).await;
    reply.unwrap().into_inner()
}

fn quoinctl(line: &[String]) -> Output {
    Command::new(binaries::quoinctl().unwrap())
        .args(line)
        .output()
        .unwrap()
}

fn succeed(line: &[String]) -> String {
    let output = quoinctl(line);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{line:?}: {errors}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// The complaint of a command that must fail, and its exit status.
fn fail(line: &[String]) -> (String, i32) {
    let output = quoinctl(line);
    assert!(!output.status.success(), "{line:?}");
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    (errors, output.status.code().unwrap())
}

fn words(line: &[&str], flags: &[String]) -> Vec<String> {
    let words = line.iter().map(|word| (*word).to_owned());
    words.chain(flags.iter().cloned()).collect()
}

/// Makes members with `verb` from a file and starts them.
async fn made(members_count: usize, line: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(Options::new(members_count)).unwrap();
    for member in 0..members_count {
        let flags = cluster.founding_flags(member).unwrap();
        succeed(&words(line, &flags));
    }
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    cluster
}

fn save(cluster: &Cluster, member: usize, path: &str) {
    let endpoint = format!("--endpoints={}", cluster.url(member));
    let text = succeed(&words(&["snapshot", "save", path, &endpoint], &[]));
    assert_eq!(
        text,
        format!("Snapshot saved at {path}\nServer version 3.7.0\n")
    );
}

#[tokio::test]
async fn a_cluster_imported_from_etcd_is_what_etcd_was_and_comes_back_from_its_own_file() {
    let from = format!("--from-etcd={}", testdata("small.db").display());
    let cluster = made(3, &["import", &from, "--accept-no-auth"]).await;
    for member in 0..3 {
        assert_eq!(revision(&cluster, member).await, NEWEST);
        for (hash, revision, compact_revision) in known_hashes() {
            let found = hash_kv(&cluster, member, revision).await;
            let found = (found.hash, found.hash_revision, found.compact_revision);
            assert_eq!(found, (hash, revision, compact_revision));
        }
        assert_eq!(get(&cluster, member, "k1").await.unwrap(), "newer");
        assert_eq!(get(&cluster, member, "k3").await, None);
    }
    let request = LeaseTimeToLiveRequest { id: 10, keys: true };
    let lease = cluster.lease(1).unwrap().lease_time_to_live(request).await;
    let lease = lease.unwrap().into_inner();
    assert_eq!(
        (lease.granted_ttl, &lease.keys[..]),
        (3600, &["leased".into()][..])
    );
    assert!((3500..=3600).contains(&lease.ttl), "{} s left", lease.ttl);
    put(&cluster, 2, "new", "written").await;
    assert_members_agree(&cluster).await;

    let folder = TempDir::new().unwrap();
    let path = folder.path().join("quoin.db").display().to_string();
    save(&cluster, 1, &path);
    let hash = hash_kv(&cluster, 0, 0).await;
    drop(cluster);
    let again = made(1, &["snapshot", "restore", &path, "--accept-no-auth"]).await;
    let found = hash_kv(&again, 0, 0).await;
    assert_eq!((found.hash, found.hash_revision), (hash.hash, NEWEST + 1));
    assert_eq!(get(&again, 0, "new").await.unwrap(), "written");
    let status = succeed(&words(&["snapshot", "status", &path], &[]));
    assert!(
        status.contains(&format!(", {}, 11, ", NEWEST + 1)),
        "{status}"
    );
}

#[tokio::test]
async fn watches_of_before_are_told_when_revisions_were_skipped() {
    let path = testdata("small.db").display().to_string();
    let line = [
        "snapshot",
        "restore",
        &path,
        "--accept-no-auth",
        "--bump-revision=1000",
    ];
    let cluster = made(1, &[&line[..], &["--mark-compacted"]].concat()).await;
    let skipped = NEWEST + 1000;
    assert_eq!(revision(&cluster, 0).await, skipped);
    let create = |start_revision| WatchCreateRequest {
        key: "a".into(),
        start_revision,
        ..WatchCreateRequest::default()
    };
    let mut old = Watch::open(&cluster, 0, create(NEWEST + 1)).await;
    let reply = old.next().await.unwrap();
    assert_eq!((reply.canceled, reply.compact_revision), (true, skipped));
    let mut new = Watch::open(&cluster, 0, create(skipped + 1)).await;
    assert_eq!(put(&cluster, 0, "a", "after").await, skipped + 1);
    assert_eq!(new.values(1).await, ["after"]);
}

#[tokio::test]
async fn files_that_are_not_whole_and_places_that_are_taken_are_refused() {
    let cluster = Cluster::prepare(Options::new(1)).unwrap();
    let flags = cluster.founding_flags(0).unwrap();
    let data = &cluster.member(0).unwrap().data;
    let folder = TempDir::new().unwrap();
    let path = folder.path().join("bad.db");
    let good = std::fs::read(testdata("small.db")).unwrap();
    let line = |verb: &[&str]| words(verb, &flags);
    let text = path.display().to_string();
    let from = format!("--from-etcd={text}");
    let write = |bytes: &[u8]| std::fs::write(&path, bytes).unwrap();

    write(&good);
    let (complaint, status) = fail(&line(&["import", &from, "--bump-revision=7"]));
    assert!(
        complaint.contains("--mark-compacted required"),
        "{complaint}"
    );
    assert_eq!(status, 128);
    let mut changed = good.clone();
    changed[9000] ^= 1;
    write(&changed);
    for verb in [&["import", &from][..], &["snapshot", "restore", &text]] {
        let (complaint, _) = fail(&line(verb));
        assert!(complaint.contains("expected sha256 ["), "{complaint}");
    }
    // As a member's own file: etcdutl wants to be told, import sees it.
    write(&good[..good.len() - 32]);
    let (complaint, _) = fail(&line(&["snapshot", "restore", &text, "--accept-no-auth"]));
    assert!(
        complaint.contains("snapshot missing hash but --skip-hash-check=false"),
        "{complaint}"
    );
    write(&good[..8192]);
    let (complaint, _) = fail(&line(&["import", &from]));
    assert!(
        complaint.contains("cut off") && complaint.contains(&text),
        "{complaint}"
    );
    assert!(!data.exists(), "a refused file left {}", data.display());

    write(&good[..good.len() - 32]);
    succeed(&line(&["import", &from, "--accept-no-auth"]));
    let (complaint, _) = fail(&line(&["import", &from, "--accept-no-auth"]));
    assert!(
        complaint.contains("not empty or could not be read"),
        "{complaint}"
    );
}

#[tokio::test]
async fn a_member_that_does_not_run_is_exported_with_the_end_of_its_log() {
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    let data = cluster.member(0).unwrap().data.display().to_string();
    let folder = TempDir::new().unwrap();
    let path = folder.path().join("offline.db").display().to_string();
    let (to, from) = (format!("--to-etcd={path}"), format!("--data-dir={data}"));
    let line = words(&["export", &to, &from], &[]);
    for number in 0..300 {
        put(&cluster, 0, &format!("key/{}", number % 40), "value").await;
    }
    let (complaint, _) = fail(&line);
    assert!(
        complaint.contains("in use by a running member"),
        "{complaint}"
    );
    let before = hash_kv(&cluster, 0, 0).await;
    // So that the last checkpoint is behind the log.
    cluster.kill_all().unwrap();
    let text = succeed(&line);
    let revision = before.hash_revision;
    let begin = format!("Exported to {path}: revision {revision}, ");
    assert!(text.starts_with(&begin), "{text}");
    let again = made(1, &["snapshot", "restore", &path]).await;
    let found = hash_kv(&again, 0, 0).await;
    assert_eq!((found.hash, found.hash_revision), (before.hash, revision));
    // Without its log the end is missing, which a script has to notice.
    let nowhere = TempDir::new().unwrap();
    let wal = format!("--wal-dir={}", nowhere.path().display());
    let (complaint, _) = fail(&words(&["export", &to, &from, &wal], &[]));
    assert!(complaint.contains("may be missing"), "{complaint}");
    // The directory was only read.
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    assert_eq!(hash_kv(&cluster, 0, 0).await.hash, before.hash);
}

/// `--from-etcd` with the database of the `killed` or the `stopped` etcd.
fn from_member(name: &str) -> String {
    let path = testdata(name).join("member/snap/db");
    format!("--from-etcd={}", path.display())
}

/// Waits until `member` logs a refusal that names all of `sources`.
async fn wait_refusal(cluster: &mut Cluster, member: usize, sources: [&str; 2]) {
    let process = cluster.process(member).unwrap();
    let line = process.wait_output("this member was made from", wait::DEADLINE);
    let line = line.await.unwrap();
    assert!(sources.iter().all(|source| line.contains(source)), "{line}");
}

fn identity(cluster: &Cluster, member: usize) -> (PathBuf, serde_json::Value) {
    let data = &cluster.member(member).unwrap().data;
    let path = data.join("member/identity.json");
    let stored = serde_json::from_slice(&std::fs::read(&path).unwrap());
    (path, stored.unwrap())
}

#[tokio::test]
async fn a_member_made_from_another_file_is_refused_until_it_is_made_again() {
    let options = Options::new(3).flags(["--strict-reconfig-check=false"]);
    let mut cluster = Cluster::prepare(options).unwrap();
    let flags = [0, 1, 2].map(|member| cluster.founding_flags(member).unwrap());
    let import = |member: usize, name| {
        let line = ["import", &from_member(name), "--accept-missing-writes"];
        succeed(&words(&line, &flags[member]))
    };
    for (member, name) in ["stopped", "stopped", "killed"].into_iter().enumerate() {
        import(member, name);
    }
    cluster.start_all().unwrap();
    for member in 0..2 {
        cluster.wait_member_ready(member).await.unwrap();
    }
    put(&cluster, 0, "new", "written").await;
    let sources = [
        "killed/member/snap/db at revision 1000000004",
        "stopped/member/snap/db at revision 9",
    ];
    wait_refusal(&mut cluster, 2, sources).await;
    let output = cluster.process(2).unwrap().output();
    assert!(!output.contains("ready to serve client requests"));

    // A joiner may lead one day, and must refuse the same member then.
    let joined = cluster.grow(0).await.unwrap();
    let fingerprint = |member| identity(&cluster, member).1["origin"]["fingerprint"].clone();
    assert_eq!(fingerprint(joined), fingerprint(0));
    assert_ne!(fingerprint(joined), fingerprint(2));

    cluster.kill(2).unwrap();
    let data = &cluster.member(2).unwrap().data;
    std::fs::rename(data, data.with_extension("aside")).unwrap();
    import(2, "stopped");
    cluster.start_member(2).unwrap();
    cluster.wait_member_ready(2).await.unwrap();
    assert_eq!(get(&cluster, 2, "late5").await.unwrap(), "v");
    assert_members_agree(&cluster).await;
}

#[tokio::test]
async fn a_restored_member_is_refused_by_an_older_cluster_that_was_founded_empty() {
    let mut cluster = Cluster::prepare(Options::new(3)).unwrap();
    let path = testdata("small.db").display().to_string();
    let flags = cluster.founding_flags(2).unwrap();
    succeed(&words(&["snapshot", "restore", &path], &flags));
    (0..2).for_each(|member| cluster.start_member(member).unwrap());
    cluster.wait_member_ready(0).await.unwrap();
    put(&cluster, 0, "new", "written").await;
    cluster.kill_all().unwrap();
    // As older builds left their directories.
    for member in 0..3 {
        let (path, mut stored) = identity(&cluster, member);
        stored.as_object_mut().unwrap().remove("origin").unwrap();
        stored.as_object_mut().unwrap().remove("checksum").unwrap();
        std::fs::write(path, stored.to_string()).unwrap();
    }
    cluster.start_all().unwrap();
    let sources = ["a backup at revision 19", "an empty data directory"];
    wait_refusal(&mut cluster, 2, sources).await;
    cluster.wait_member_ready(0).await.unwrap();
    assert_eq!(get(&cluster, 0, "new").await.unwrap(), "written");
}

#[test]
fn the_database_of_a_killed_etcd_is_taken_only_with_its_loss_accepted() {
    let folder = TempDir::new().unwrap();
    let into = |name: &str| [format!("--data-dir={}", folder.path().join(name).display())];
    let (killed, stopped) = (from_member("killed"), from_member("stopped"));
    let database = testdata("killed/member/snap/db");
    let restore = [
        "snapshot",
        "restore",
        database.to_str().unwrap(),
        "--skip-hash-check",
    ];
    for line in [&["import", &killed][..], &restore] {
        let (complaint, _) = fail(&words(line, &into("refused")));
        let told = ["lacks 5 of the writes", "etcdctl snapshot save"];
        assert!(
            told.iter().all(|text| complaint.contains(text)),
            "{complaint}"
        );
        assert!(!folder.path().join("refused").exists());
    }
    let accepted = ["import", &killed, "--accept-missing-writes"];
    let lacking = succeed(&words(&accepted, &into("a")));
    assert!(lacking.contains("NOT imported"), "{lacking}");
    assert!(lacking.contains("compacted up to 100000000"), "{lacking}");
    let whole = succeed(&words(&["import", &stopped], &into("b")));
    assert!(whole.starts_with("The file holds every write"), "{whole}");
    let snapshot = format!("--from-etcd={}", testdata("small.db").display());
    assert!(succeed(&words(&["import", &snapshot], &into("c"))).starts_with("Imported"));

    let bare = folder.path().join("db");
    std::fs::copy(&database, &bare).unwrap();
    let bare = format!("--from-etcd={}", bare.display());
    let warned = succeed(&words(&["import", &bare], &into("d")));
    assert!(
        warned.starts_with("Warning: the file is no snapshot"),
        "{warned}"
    );
    for (wal, told) in [("killed/member/wal", "lacks 5"), ("killed", "holds no log")] {
        let wal = format!("--etcd-wal-dir={}", testdata(wal).display());
        let (complaint, _) = fail(&words(&["import", &bare, &wal], &into("e")));
        assert!(complaint.contains(told), "{complaint}");
    }
}

#[tokio::test]
async fn a_snapshot_is_of_one_moment_and_its_places_are_few() {
    let cluster = Cluster::start(Options::new(1)).await.unwrap();
    // More than waits anywhere on the way to a client.
    for number in 0..12 {
        put(
            &cluster,
            0,
            &format!("large/{number}"),
            &"x".repeat(1_000_000),
        )
        .await;
    }
    let mut open = Vec::new();
    let ask = async || {
        let mut client = MaintenanceClient::new(cluster.channel(0).unwrap());
        client.snapshot(SnapshotRequest {}).await
    };
    for _ in 0..SNAPSHOTS_MAX {
        open.push(ask().await.unwrap().into_inner());
    }
    let refused = ask().await.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted);
    assert!(
        refused.message().contains("sending 2 snapshots already"),
        "{refused}"
    );
    // One that is dropped frees its place.
    open.pop();
    let freed = wait::until("a free place", wait::DEADLINE, ask).await;
    let mut stream = freed.unwrap().into_inner();
    // What is written from now on is not in it.
    let before = hash_kv(&cluster, 0, 0).await;
    for number in 0..12 {
        put(&cluster, 0, &format!("large/{number}"), "small").await;
    }
    let mut file = Vec::new();
    while let Some(piece) = stream.message().await.unwrap() {
        assert!(piece.blob.len() <= 32 * 1024);
        file.extend_from_slice(&piece.blob);
    }
    let folder = TempDir::new().unwrap();
    let path = folder.path().join("moment.db").display().to_string();
    std::fs::write(&path, file).unwrap();
    let again = made(1, &["snapshot", "restore", &path]).await;
    let found = hash_kv(&again, 0, 0).await;
    assert_eq!(
        (found.hash, found.hash_revision),
        (before.hash, before.hash_revision)
    );
    assert_eq!(get(&again, 0, "large/3").await.unwrap().len(), 1_000_000);
}

pub(crate) fn copy_recorded(name: &str, to: &Path) {
    let from = testdata(name);
    for file in files_under(&from) {
        let copy = to.join(file.strip_prefix(&from).unwrap());
        std::fs::create_dir_all(copy.parent().unwrap()).unwrap();
        std::fs::copy(file, copy).unwrap();
    }
}

/// Starts one member on a copy of a recorded directory.
async fn started_on(name: &str, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(Options::new(1).flags(flags.to_vec())).unwrap();
    copy_recorded(name, &cluster.member(0).unwrap().data);
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    cluster
}

/// Whether quoinctl succeeds, and all that it prints.
fn outcome(line: &[String]) -> (bool, String) {
    let output = quoinctl(line);
    let text = String::from_utf8([output.stdout, output.stderr].concat());
    (output.status.success(), text.unwrap())
}

#[tokio::test]
async fn a_killed_etcd_is_adopted_and_verify_finds_every_difference_from_a_restore() {
    let mut adopted = started_on("killed", &["--adopt-etcd-data"]).await;
    let restored = started_on("moved/restored", &[]).await;
    let header = adopted.status(0).await.unwrap().header.unwrap();
    let id = quoin_server::config::member_id(
        &["http://127.0.0.1:24794".to_owned()],
        "etcd-cluster",
        None,
    );
    assert_eq!(header.member_id, id);
    assert!(header.raft_term > 3, "etcd had reached term 3");
    let line = [
        "verify".to_owned(),
        format!("--endpoints={}", adopted.url(0)),
        format!("--against={}", restored.url(0)),
    ];
    let verify = |more: &[&str]| outcome(&[&line[..], &words(more, &[])].concat());
    // More than one page.
    for number in 0..20 {
        for cluster in [&adopted, &restored] {
            put(cluster, 0, &format!("key{number}"), "v").await;
        }
    }
    // The flag stays in the manifest, and must not bring etcd's state back.
    adopted.kill_all().unwrap();
    adopted.start_all().unwrap();
    adopted.wait_ready().await.unwrap();
    let (is_equal, text) = verify(&[]);
    assert!(
        is_equal && text.contains("28 keys at revision 29"),
        "{text}"
    );

    put(&adopted, 0, "a", "v").await;
    put(&restored, 0, "z", "v").await;
    put(&restored, 0, "key3", "secret").await;
    put(&restored, 0, "late5", "v").await;
    let (is_equal, text) = verify(&[]);
    let expected = "\"a\": only in --endpoints\n\
        \"key3\": differs in value (1 and 6 bytes), mod_revision (13 and 31), version (1 and 2)\n\
        \"late5\": differs in mod_revision (9 and 32), version (1 and 2)\n\
        \"z\": only in --against\n";
    assert!(!is_equal && text.starts_with(expected), "{text}");
    assert!(verify(&["--prefix=late", "--values-only"]).0);
    let (is_equal, text) = verify(&[&format!("--against={}", adopted.url(0))]);
    assert!(!is_equal && text.contains("name two clusters"), "{text}");
}

#[tokio::test]
async fn an_import_of_directories_needs_a_proof_or_consent_and_serves_the_freshest() {
    let mut cluster = Cluster::prepare(Options::new(1)).unwrap();
    let import = |names: &[&str]| {
        let mut line = vec!["import".to_owned()];
        let source = |name| format!("--from-etcd={}", testdata("moved").join(name).display());
        line.extend(names.iter().map(source));
        line.extend(cluster.founding_flags(0).unwrap());
        outcome(&line)
    };
    let (is_done, text) = import(&["m3"]);
    assert!(
        !is_done && text.contains("--accept-missing-writes"),
        "{text}"
    );
    let (is_done, text) = import(&["m3", "m1"]);
    let told = ["moved/m1.", "Proven", "2 of 3 voters", "revision 6"];
    assert!(is_done && told.iter().all(|it| text.contains(it)), "{text}");
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    assert_eq!(revision(&cluster, 0).await, 6);
    assert_eq!(get(&cluster, 0, "key5").await.unwrap(), "v");
}
