//! quoinctl's diagnosis of outages, its mirror and checks, and its verbs for files.

use std::{path::Path, process::Child};

use quoin_client::{Client, Config, Get, Put, Txn};
use quoin_tests::{
    cluster::{Cluster, Options},
    ports, wait,
};

use crate::client_tls::{command, finish, succeed};

/// Killed when dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

async fn start() -> (Cluster, Client) {
    let cluster = Cluster::start(Options::new(1)).await.unwrap();
    let client = Client::new(Config::new(cluster.urls())).unwrap();
    (cluster, client)
}

/// A member writes a checkpoint when it is stopped.
async fn restart(cluster: &mut Cluster, client: &Client) {
    cluster.terminate(0).await.unwrap();
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    // A read finds the broken connection; a write would not be repeated.
    client.get("any").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_status_names_the_release_on_request() {
    let (cluster, client) = start().await;
    let (url, release) = (cluster.url(0), env!("CARGO_PKG_VERSION"));
    let status = |flags: &str| {
        let line = format!("--endpoints={url} endpoint status {flags}");
        let (code, output, errors) = finish(&mut command(line.trim_end()), "");
        assert_eq!(code, 0, "{errors}");
        output
    };
    assert_eq!(
        client.quoin_version().await.unwrap().as_deref(),
        Some(release)
    );
    assert!(status("--quoin-version").trim_end().ends_with(release));
    let json = format!(r#"[{{"Endpoint":"{url}","QuoinVersion":"{release}"}}]"#);
    assert_eq!(status("--quoin-version -w json").trim_end(), json);
    // Tools read the version of etcd's API from the third column.
    assert_eq!(status("").split(", ").nth(2), Some("3.7.3"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_timeout_comes_with_its_cause_and_the_next_step() {
    let flags = ["--heartbeat-interval=60", "--election-timeout=600"];
    let mut cluster = Cluster::start(Options::new(2).flags(flags)).await.unwrap();
    cluster.kill(1).unwrap();
    let (alone, peer) = (cluster.url(0), cluster.member(0).unwrap().peer_url());
    let closed = format!(":{}", ports::free().unwrap());
    let line =
        format!("--endpoints={alone},{peer}, get a --endpoints={closed} --command-timeout=1ms");
    let expected = [
        format!("Cause: {alone}: the member has no leader"),
        format!("Cause: {closed}: cannot connect: Connection refused"),
        "Next: start or reconnect members".to_owned(),
        "and not the port for peers".to_owned(),
        "Next: check that the member runs".to_owned(),
    ];
    // On a busy machine a probe can run out of time.
    let explained = wait::until("every cause", wait::DEADLINE, async || {
        let (status, _, errors) = finish(&mut command(&line), "");
        assert!(status == 1 && errors.starts_with("Error: context deadline exceeded"));
        let is_complete = expected.iter().all(|text| errors.contains(text));
        is_complete.then_some(()).ok_or(errors)
    });
    explained.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_mirror_copies_a_prefix_and_follows_it_revision_by_revision() {
    let ((from, source), (to, destination)) = tokio::join!(start(), start());
    for key in ["a/1", "a/2", "a/3", "b"] {
        source.put((key, key)).await.unwrap();
    }
    let line = format!("--endpoints={} make-mirror --prefix=a/", from.url(0));
    let alias = from.url(0).replace("127.0.0.1", "localhost");
    let (status, _, errors) = finish(&mut command(&format!("{line} {alias}")), "");
    assert!(
        status == 128 && errors.contains("its own writes"),
        "{errors}"
    );
    let line = format!("{line} --dest-prefix=x/ --max-txn-ops=2 {}", to.url(0));
    let _mirror = Running(command(&line).spawn().unwrap());
    let wait_for = async |expected: &[(&str, &str)]| {
        let mirrored = wait::until("the mirror", wait::DEADLINE, async || {
            let pairs = destination.get(Get::prefix("")).await.unwrap().kvs;
            let texts = pairs
                .iter()
                .map(|it| (it.key_str().unwrap(), it.value_str().unwrap()));
            match texts.eq(expected.iter().copied()) {
                true => Ok(pairs),
                false => Err(format!("{pairs:?}")),
            }
        });
        mirrored.await.unwrap()
    };
    wait_for(&[("x/1", "a/1"), ("x/2", "a/2"), ("x/3", "a/3")]).await;
    source.delete("a/1").await.unwrap();
    let both = Txn::new()
        .then(Put::new("a/2", "new"))
        .then(Put::new("a/3", "new"));
    source.txn(both).await.unwrap();
    let pairs = wait_for(&[("x/2", "new"), ("x/3", "new")]).await;
    assert_eq!(pairs[0].mod_revision, pairs[1].mod_revision);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_check_removes_its_own_keys_and_no_others() {
    let (cluster, client) = start().await;
    client.put(("mine/a", "1")).await.unwrap();
    let line = format!("--endpoints={} check perf --duration=1s", cluster.url(0));
    let (status, _, errors) = finish(&mut command(&format!("{line} --prefix=mine/")), "");
    assert!(status == 3 && errors.contains("has keys"), "{errors}");
    // The verdict depends on the machine.
    let (status, report, _) = finish(&mut command(&line), "");
    let verdict = if status == 0 { "\nPASS\n" } else { "\nFAIL\n" };
    assert!(
        report.contains(" writes/s\n") && report.ends_with(verdict),
        "{report}"
    );
    let all = client.get(Get::prefix("")).await.unwrap();
    assert!(
        all.count == 1 && all.header.unwrap().revision > 3,
        "{all:?}"
    );
}

#[test]
fn the_hash_of_a_file_is_the_one_that_etcdutl_prints() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/etcd_file");
    let recorded = std::fs::read_to_string(folder.join("small.txt")).unwrap();
    let hashes: Vec<_> = recorded
        .lines()
        .filter_map(|it| it.strip_prefix("hashkv "))
        .collect();
    let hash = |revision: &str| {
        let mut hash = command(&format!("hashkv --rev={revision}"));
        finish(hash.arg(folder.join("small.db")), "")
    };
    for expected in [hashes[0], hashes[hashes.len() - 1]] {
        let (_, printed, errors) = hash(expected.split(", ").nth(1).unwrap());
        assert_eq!(printed.trim_end(), expected, "{errors}");
    }
    let (status, _, errors) = hash("1000");
    assert!(status == 1 && errors.contains("future"), "{errors}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_a_stopped_member_is_defragmented_and_it_keeps_its_keys() {
    let (mut cluster, client) = start().await;
    for _ in 0..8 {
        client.put(("big", vec![7; 1 << 20])).await.unwrap();
    }
    let revision = client
        .put(("big", "small"))
        .await
        .unwrap()
        .header
        .unwrap()
        .revision;
    // The large values reach the backend before they are compacted.
    restart(&mut cluster, &client).await;
    client.compact(revision, true).await.unwrap();
    let data = cluster.member(0).unwrap().data.clone();
    let line = format!("defrag --data-dir={}", data.display());
    let (status, _, errors) = finish(&mut command(&line), "");
    assert!(status == 1 && errors.contains("in use"), "{errors}");
    // The compaction reaches the backend too; the last write stays in the log.
    restart(&mut cluster, &client).await;
    client.put(("last", "write")).await.unwrap();
    cluster.kill_all().unwrap();

    let report = succeed(&mut command(&line));
    let files = quoin_tests::cluster::files_under(&data.join("member/backend"));
    let blocks = |path: &std::path::PathBuf| {
        std::os::unix::fs::MetadataExt::blocks(&path.metadata().unwrap())
    };
    assert!(
        files.iter().map(blocks).sum::<u64>() * 512 < 4 << 20,
        "{report}"
    );
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    for (key, value) in [("big", "small"), ("last", "write")] {
        assert_eq!(client.get_text(key).await.unwrap().unwrap(), value);
    }
}

#[test]
fn version_and_completion_need_no_cluster() {
    let version = succeed(&mut command("--version"));
    assert!(version.starts_with("quoinctl version: "), "{version}");
    assert_eq!(version, succeed(&mut command("version")));
    for shell in ["bash", "zsh", "fish", "powershell"] {
        let script = succeed(&mut command(&format!("completion {shell}")));
        assert!(script.contains("make-mirror") && script.contains("keys-only"));
    }
    assert_eq!(finish(&mut command("completion csh"), "").0, 128);
}
