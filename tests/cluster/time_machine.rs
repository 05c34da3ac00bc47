//! History, diff, time marks and revert, as quoinctl and the client crate reach them.

use std::{fs, path::Path, time::Duration};

use quoin_client::{
    Client, Config, Credentials, Delete, Error, Get, Put, Txn, Watch,
    proto::mvccpb::KeyValue,
    proto::quoinapipb::{
        DiffRequest, HistoryRequest, ListRequest, RevertRequest, RevisionAtRequest,
    },
};
use quoin_tests::{
    cluster::{Cluster, Options},
    upgrade::users::{self, ALICE, ROOT},
    wait,
};
use serde_json::Value;

use crate::{
    client_tls::{command, finish, succeed},
    support::{CALM, assert_members_agree, put},
};

pub(crate) fn signed_in(cluster: &Cluster, (name, password): (&str, &str)) -> Client {
    let mut config = Config::new(cluster.urls());
    let (name, password) = (name.to_owned(), password.to_owned());
    config.credentials = Some(Credentials { name, password });
    config.request_timeout = Some(wait::DEADLINE);
    Client::new(config).unwrap()
}

async fn pairs(client: &Client, prefix: &str) -> Vec<(String, String)> {
    let found = client
        .get(Get::prefix(prefix.to_owned()))
        .await
        .unwrap()
        .kvs;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    found
        .iter()
        .map(|it| (text(&it.key), text(&it.value)))
        .collect()
}

/// The time of the first mark that has the last change of `key`.
async fn marked_time(ctl: &impl Fn(&str) -> String, key: &str) -> String {
    let time = || {
        let history: Value = serde_json::from_str(&ctl(&format!("history {key} -w json"))).unwrap();
        history["versions"][0]["time"].as_str().unwrap().to_owned()
    };
    // Before its mark, a change has the time of the question.
    let marked = wait::until("a time mark", wait::DEADLINE, async || {
        Some(time())
            .filter(|first| *first == time())
            .ok_or("not yet")
    });
    marked.await.unwrap()
}

async fn audit_line(log: &Path, revision: &Value) -> Value {
    let made_it = format!("\"revision\":{revision},");
    let line = wait::until("the audit line", wait::DEADLINE, async || {
        let text = fs::read_to_string(log).unwrap();
        let line = text.lines().find(|line| line.contains(&made_it));
        serde_json::from_str(line.ok_or("none")?).map_err(|_| "not whole")
    });
    line.await.unwrap()
}

async fn refusal(client: &Client, request: RevertRequest) -> String {
    client.revert(request).await.unwrap_err().to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prefix_deleted_under_load_is_traced_and_comes_back_from_history_and_from_a_backup() {
    let folder = tempfile::tempdir().unwrap();
    let (audit, backup) = (folder.path().join("audit"), folder.path().join("backup.db"));
    let flags = [
        CALM[0],
        "--bcrypt-cost=4",
        &format!("--audit-log={}", audit.display()),
    ];
    let cluster = Cluster::start(Options::new(3).flags(flags)).await.unwrap();
    users::enable(&cluster, 0).await.unwrap();
    let url = cluster.url(1);
    let run = |user: &str, line: &str| {
        command(&format!(
            "--endpoints={url} --command-timeout=60s --user={user} {line}"
        ))
    };
    let ctl = |line: &str| succeed(&mut run("root:rootpw", line));
    ctl("user add intern:internpw");
    ctl("user grant-role intern root");
    let client = signed_in(&cluster, ROOT);
    for batch in 0..80 {
        let numbers = batch * 125..(batch + 1) * 125;
        let puts = numbers.map(|it| Put::new(format!("/app/{it:05}"), format!("value {it}")));
        client.txn(puts.fold(Txn::new(), Txn::then)).await.unwrap();
    }
    let before = pairs(&client, "/app/").await;
    assert_eq!(before.len(), 10_000);
    ctl(&format!("snapshot save {}", backup.display()));
    let whole_at = marked_time(&ctl, "/app/09999").await;
    let writer = client.clone();
    let load = tokio::spawn(async move {
        for count in 0..=u32::MAX {
            let _ = writer.put(("/load", format!("{count}"))).await;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });

    assert_eq!(
        succeed(&mut run("intern:internpw", "del --prefix /app/")),
        "10000\n"
    );
    let history: Value = serde_json::from_str(&ctl("history /app/04711 -w json")).unwrap();
    let deletion = &history["versions"][0];
    assert_eq!(deletion["deleted"], true);
    assert!(deletion["time"].as_str().unwrap() > whole_at.as_str());
    let line = audit_line(&audit, &deletion["kv"]["mod_revision"]).await;
    assert_eq!(
        (&line["user"], &line["deleted"]),
        (&"intern".into(), &10_000.into())
    );

    let mut watcher = client.watch(Watch::prefix("/app/")).await.unwrap();
    let said = ctl(&format!("revert /app/ --prefix --to={whole_at} --yes"));
    assert!(said.contains(": 10000 put, 0 deleted"), "{said}");
    assert_eq!(pairs(&client, "/app/").await, before);
    let events = watcher.next().await.unwrap().unwrap().events;
    let revisions = events.iter().map(|it| it.kv.as_ref().unwrap().mod_revision);
    assert_eq!(events.len(), 10_000);
    assert_eq!(revisions.clone().min(), revisions.max());
    drop(watcher);

    client.delete(Delete::prefix("/app/")).await.unwrap();
    let stray = client.put(("/app/stray", "x")).await.unwrap();
    let last = stray.header.unwrap().revision;
    ctl(&format!("compaction {last}"));
    let line = format!("revert /app/ --prefix --to={whole_at} --yes");
    let (status, _, errors) = finish(&mut run("root:rootpw", &line), "");
    assert!(
        status == 1 && errors.contains("give a backup file"),
        "{errors}"
    );
    let said = ctl(&format!(
        "revert /app/ --prefix --to={} --yes",
        backup.display()
    ));
    assert!(said.contains(": 10000 put, 1 deleted"), "{said}");
    assert_eq!(pairs(&client, "/app/").await, before);
    load.abort();
    ctl("auth disable");
    assert_members_agree(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_revert_says_what_it_does_and_does_nothing_else() {
    let cluster = Cluster::start(Options::new(1)).await.unwrap();
    let client = Client::new(Config::new(cluster.urls())).unwrap();
    let run = |line: &str| command(&format!("--endpoints={} {line}", cluster.url(0)));
    let ctl = |line: &str| succeed(&mut run(line));
    let grant = async || client.grant(Duration::from_secs(600)).await.unwrap();
    let (kept, lost) = (grant().await, grant().await);
    for (key, lease) in [
        ("k/changed", 0),
        ("k/kept", kept),
        ("k/lost", lost),
        ("k/same", 0),
    ] {
        client.put(Put::new(key, "old").lease(lease)).await.unwrap();
    }
    let then = marked_time(&ctl, "k/same").await;
    for (key, value) in [
        ("k/changed", "new\x1b"),
        ("k/new", "new"),
        ("k/same", "old"),
    ] {
        client.put((key, value)).await.unwrap();
    }
    client.delete("k/kept").await.unwrap();
    client.revoke(lost).await.unwrap();

    assert_eq!(
        ctl(&format!("get k/changed --at={then}")),
        "k/changed\nold\n"
    );
    let diff = "changed k/changed\ndeleted k/kept\ndeleted k/lost\ncreated k/new\n";
    assert_eq!(ctl("diff k/ --from=5 --keys-only"), diff);
    assert_eq!(
        ctl("diff k/ --from=5 --to=6"),
        "changed k/changed\n  - old\n  + \"new\\x1b\"\n"
    );
    for (line, text) in [
        ("get a --at=2001-01-01T00:00:00Z", "no time mark"),
        ("get a --at=2999-01-01T00:00:00Z", "future"),
        ("history k/", "`quoinctl diff` takes a prefix"),
        ("revert k/ --to=5", "--prefix takes all"),
    ] {
        assert!(finish(&mut run(line), "").2.contains(text));
    }
    let (status, preview, _) = finish(&mut run("revert k/ --prefix --to=5"), "no\n");
    assert!(
        status == 1
            && preview
                .starts_with("delete  k/new\nchange  k/changed\nrestore k/kept\nleave   k/lost\n"),
        "{preview}"
    );
    assert_eq!(ctl("diff k/ --from=5 --keys-only"), diff);

    let seen_before_the_deletions = RevertRequest {
        key: "k/".into(),
        range_end: "k0".into(),
        seen_revision: 7,
        to_revision: 5,
        ..RevertRequest::default()
    };
    client.delete("k/new").await.unwrap();
    let refusal = refusal(&client, seen_before_the_deletions).await;
    assert!(
        refusal.contains("key \"k/new\" changed at revision 11"),
        "{refusal}"
    );

    let (status, said, _) = finish(&mut run("revert k/ --prefix --to=5"), "y\n");
    assert!(
        status == 0 && said.contains("revision 12: 2 put, 0 deleted, 1 whose lease is gone"),
        "{said}"
    );
    assert_eq!(ctl("diff k/ --from=5 --keys-only"), "deleted k/lost\n");
    ctl("revert k/lost --to=5 --without-lost-leases --yes");
    assert_eq!(client.get("k/lost").await.unwrap().kvs[0].lease, 0);
    client.revoke(kept).await.unwrap();
    assert!(client.get("k/kept").await.unwrap().kvs.is_empty());
    ctl("compaction 7");
    let history = ctl("history k/changed");
    let revisions: Vec<_> = history
        .lines()
        .filter_map(|it| it.split(' ').next())
        .collect();
    assert_eq!(revisions, ["REVISION", "12", "6"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn pages_join_up_and_stay_inside_a_namespace_and_a_permission() {
    let cluster = Cluster::start(Options::new(1).flags(["--bcrypt-cost=4"]))
        .await
        .unwrap();
    users::enable(&cluster, 0).await.unwrap();
    let (root, alice) = (signed_in(&cluster, ROOT), signed_in(&cluster, ALICE));
    for key in ["j", "k/a", "k/a/1", "k/a/2/x", "k/a0", "k/b/1", "l", "a"] {
        root.put((key, "v")).await.unwrap();
    }
    let inside = alice.namespace("k/");
    for (contains, expected) in [("", "a:1 a/:2 a0:1 b/:1 "), ("/1", "a/1:1 b/1:1 ")] {
        let (mut listed, contains) = (String::new(), contains.into());
        let mut request = ListRequest {
            limit: 1,
            contains,
            ..ListRequest::default()
        };
        while listed.is_empty() || !request.start_key.is_empty() {
            let page = inside.list(request.clone()).await.unwrap();
            listed += &format!(
                "{}:{} ",
                page.entries[0].key.escape_ascii(),
                page.entries[0].count
            );
            request.start_key = page.next_key;
        }
        assert_eq!(listed, expected);
    }
    let all = DiffRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        from_revision: 1,
        limit: 4,
        ..DiffRequest::default()
    };
    let page = inside.diff(all.clone()).await.unwrap();
    assert_eq!((page.changes.len(), &page.next_key[..]), (4, &b"b/1"[..]));

    let is_denied = |error: Error| error.to_string().contains("permission denied");
    let revert = |key: &'static str| RevertRequest {
        key: key.into(),
        seen_revision: 9,
        to_revision: 1,
        ..RevertRequest::default()
    };
    let history = HistoryRequest {
        key: "j".into(),
        ..HistoryRequest::default()
    };
    assert!(is_denied(alice.history(history).await.unwrap_err()));
    assert!(is_denied(alice.diff(all).await.unwrap_err()));
    assert!(is_denied(
        alice.list(ListRequest::default()).await.unwrap_err()
    ));
    assert!(is_denied(alice.revert(revert("k/a")).await.unwrap_err()));
    let outside = RevertRequest {
        to_revision: 0,
        deletions: vec!["j".into()],
        ..revert("a")
    };
    assert!(refusal(&alice, outside).await.contains("in the range"));
    let huge = RevertRequest {
        to_revision: 0,
        deletions: vec!["a".into(); 100_003],
        ..revert("a")
    };
    assert!(refusal(&alice, huge).await.contains("at most 100000 keys"));
    let pair = KeyValue {
        key: "a".into(),
        value: vec![0; 2 << 20].into(),
        ..KeyValue::default()
    };
    let large = RevertRequest {
        to_revision: 0,
        pairs: vec![pair],
        ..revert("a")
    };
    assert!(refusal(&alice, large).await.contains("too large"));
    assert_eq!(alice.revert(revert("a")).await.unwrap().deleted, 1);
}

#[tokio::test]
async fn keys_rewritten_with_the_same_value_count_towards_the_limit_of_a_revert() {
    let cluster = Cluster::start(Options::new(1)).await.unwrap();
    let value = "v".repeat(1 << 20);
    let mut revisions = [0; 2];
    for revision in &mut revisions {
        for number in 0..33 {
            *revision = put(&cluster, 0, &format!("k{number}"), &value).await;
        }
    }
    let request = RevertRequest {
        key: "k".into(),
        range_end: "l".into(),
        to_revision: revisions[0],
        seen_revision: revisions[1],
        ..RevertRequest::default()
    };
    let client = Client::new(Config::new(cluster.urls())).unwrap();
    let refusal = refusal(&client, request).await;
    assert!(refusal.contains("32 MiB"), "{refusal}");
}

#[tokio::test]
async fn a_leader_that_wakes_up_deposed_marks_no_old_revision() {
    let mut cluster = Cluster::start(Options::new(3)).await.unwrap();
    let old = cluster.wait_leader().await.unwrap();
    let other = (old + 1) % 3;
    put(&cluster, old, "k", "not marked yet").await;
    cluster.process(old).unwrap().pause().unwrap();
    let revision = put(&cluster, other, "k", "newer").await;
    // Longer than the skew between clocks that lookups allow for.
    tokio::time::sleep(Duration::from_secs(12)).await;
    cluster.process(old).unwrap().resume().unwrap();
    assert_members_agree(&cluster).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    let client = Client::new(Config::new([cluster.url(other)])).unwrap();
    let now = std::time::UNIX_EPOCH.elapsed().unwrap();
    let time = now.as_millis().try_into().unwrap();
    let found = client.revision_at(RevisionAtRequest { time }).await;
    assert_eq!(found.unwrap().revision, revision);
}

#[tokio::test]
async fn a_dry_run_changes_nothing_and_counts_what_the_revert_then_does() {
    let cluster = Cluster::start(Options::new(1)).await.unwrap();
    for (key, value) in [("k/a", "old"), ("k/a", "new"), ("k/b", "new")] {
        put(&cluster, 0, key, value).await;
    }
    let revert = format!(
        "revert k/ --prefix --to=2 --yes --endpoints={}",
        cluster.url(0)
    );
    let ctl = |more: &str| succeed(&mut command(&format!("{revert} {more}")));
    let said = ctl("--dry-run");
    assert!(said.starts_with("delete  k/b\nchange  k/a\n"), "{said}");
    assert!(said.ends_with("Dry run: nothing was changed.\n"), "{said}");
    let counts: Value = serde_json::from_str(&ctl("--dry-run -w json")).unwrap();
    assert!(counts["dry_run"] == true && counts["put"] == 1 && counts["deleted"] == 1);
    assert!(ctl("").contains("Reverted at revision 5: 1 put, 1 deleted"));
}

#[test]
fn a_local_time_in_a_zone_that_cannot_be_loaded_is_refused() {
    for (zone, is_refused) in [
        ("Europe/Atlantis", true),
        ("IST-2IDT,M3.4.4/26,M10.5.0", true),
        ("CET-1CEST,M3.5.0,M10.5.0/3", false),
    ] {
        let mut extract = command("archive extract . out.db --to=2026-01-31T14:05");
        let (_, _, errors) = finish(extract.env("TZ", zone), "");
        assert_eq!(errors.contains("install tzdata"), is_refused, "{errors}");
    }
}

#[tokio::test]
async fn a_revert_of_a_prefix_leaves_locks_to_their_holders() {
    let cluster = Cluster::start(Options::new(1)).await.unwrap();
    let ctl = |line: &str| {
        succeed(&mut command(&format!(
            "--endpoints={} {line}",
            cluster.url(0)
        )))
    };
    let claim = |value| {
        let granted = ctl("lease grant 600");
        let lease = granted.split(' ').nth(1).unwrap().trim_start_matches('0');
        let line = format!(
            "--endpoints={} put --lease={lease} app/lock/{lease}",
            cluster.url(0)
        );
        succeed(command(&line).arg(value));
        format!("app/lock/{lease}")
    };
    let (first, candidate) = (claim(""), claim("host"));
    let good = put(&cluster, 0, "app/config", "good").await;
    ctl(&format!("del {first}"));
    ctl(&format!("del {candidate}"));
    let second = claim("");
    ctl("put app/config bad");
    for (flags, holder) in [("--yes", &second), ("--yes --exact", &first)] {
        ctl(&format!("revert app/ --prefix --to={good} {flags}"));
        assert_eq!(
            ctl("get app/ --prefix").trim(),
            format!("app/config\ngood\n{holder}")
        );
        if holder == &second {
            ctl(&candidate.replace("app/lock/", "lease revoke "));
        }
    }
    ctl(&first.replace("app/lock/", "lease revoke "));
    ctl(&format!(
        "revert app/ --prefix --to={good} --yes --without-lost-leases"
    ));
    assert_eq!(ctl("get app/lock --prefix"), "");
}
