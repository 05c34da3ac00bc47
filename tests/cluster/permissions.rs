//! No call gets past the permissions: every method, and each way in which etcd was bypassed.

use std::{collections::BTreeSet, process::Stdio};

use quoin_tests::{
    binaries,
    cluster::{Cluster, Options},
    ports::Reservation,
    wait,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
};

use crate::{
    caller::{Caller, DESCRIPTORS, Reply},
    support::CALM,
};

const DENIED: &str = "etcdserver: permission denied";
/// Methods that read no token.
const PUBLIC: [&str; 4] = [
    "Auth.Authenticate",
    "Health.Check",
    "Health.List",
    "Health.Watch",
];

/// A member with the key `secret`, attached to lease 7, and a user who may read `r`, write `w`
/// and do both to `rw`.
struct Scene {
    cluster: Cluster,
    anonymous: Caller,
    root: Caller,
    user: Caller,
}

async fn scene() -> Scene {
    let options = Options::new(1).flags(["--bcrypt-cost=4"]);
    let cluster = Cluster::start(options).await.unwrap();
    let anonymous = Caller::new(&cluster, 0);
    let root = anonymous.enable_auth().await;
    let permissions = [
        ("READ", "r", ""),
        ("WRITE", "w", ""),
        ("READWRITE", "rw", ""),
    ];
    root.add_user("user", &permissions).await;
    root.ok("Lease.LeaseGrant", json!({"ID": 7, "TTL": 600}))
        .await;
    root.ok("KV.Put", json!({"key": "secret", "value": "s", "lease": 7}))
        .await;
    root.ok("KV.Put", json!({"key": "w", "value": "s"})).await;
    Scene {
        cluster,
        user: anonymous.login("user").await,
        anonymous,
        root,
    }
}

impl Scene {
    /// Runs `operation` as the user, in each branch and at each depth of a transaction.
    async fn in_transactions(&self, operation: Value) -> BTreeSet<Result<(), String>> {
        let mut results = BTreeSet::new();
        for branch in ["success", "failure"] {
            let mut txn = json!({branch: [operation]});
            for _depth in 0..3 {
                results.insert(self.user.call("KV.Txn", txn.clone()).await.map(drop));
                txn = json!({branch: [{"request_txn": txn}]});
            }
        }
        results
    }

    async fn assert_denied(&self, operation: Value) {
        let results = self.in_transactions(operation.clone()).await;
        assert_eq!(results, [Err(DENIED.to_owned())].into(), "{operation}");
    }

    async fn assert_allowed(&self, operation: Value) {
        let results = self.in_transactions(operation.clone()).await;
        assert_eq!(results, [Ok(())].into(), "{operation}");
    }
}

/// A refused watch is a response and not a status; this makes it an error like the others.
fn watch_error(reply: Reply) -> Reply {
    let reply = reply?;
    match reply["cancel_reason"].as_str() {
        Some(reason) => Err(reason.rsplit("desc = ").next().unwrap().to_owned()),
        None => Ok(reply),
    }
}

#[tokio::test]
async fn a_nested_transaction_needs_the_permissions_of_all_its_parts() {
    let scene = scene().await;
    let compare = |key| json!({"request_txn": {"compare": [{"key": key, "target": "VALUE"}]}});
    scene.assert_denied(compare("secret")).await;
    scene.assert_allowed(compare("r")).await;
    for (operation, permitted) in [
        ("request_range", "r"),
        ("request_put", "w"),
        ("request_delete_range", "w"),
    ] {
        scene
            .assert_denied(json!({operation: {"key": "secret"}}))
            .await;
        scene
            .assert_allowed(json!({operation: {"key": permitted}}))
            .await;
    }
    let secret = scene.root.ok("KV.Range", json!({"key": "secret"})).await;
    assert_eq!(secret["kvs"][0]["value"], "s");
}

#[tokio::test]
async fn previous_values_inside_a_transaction_need_read_permission() {
    let scene = scene().await;
    for operation in ["request_put", "request_delete_range"] {
        let with_previous = |key| json!({operation: {"key": key, "prev_kv": true}});
        scene.assert_denied(with_previous("w")).await;
        scene.assert_allowed(with_previous("rw")).await;
    }
}

#[tokio::test]
async fn a_lease_inside_a_transaction_needs_write_permission_on_its_keys() {
    let scene = scene().await;
    let attach = |lease| json!({"request_put": {"key": "w", "lease": lease}});
    scene.assert_denied(attach(7)).await;
    scene
        .user
        .ok("Lease.LeaseGrant", json!({"ID": 8, "TTL": 600}))
        .await;
    scene.assert_allowed(attach(8)).await;
}

#[tokio::test]
async fn a_watch_from_a_permitted_key_to_the_end_is_refused() {
    let scene = scene().await;
    for (range_end, expected) in [("\\x00", Err(DENIED)), ("t", Err(DENIED)), ("", Ok(()))] {
        let create = json!({"create_request": {"key": "r", "range_end": range_end}});
        let reply = watch_error(scene.user.call("Watch.Watch", create).await);
        assert_eq!(
            reply.map(drop),
            expected.map_err(str::to_owned),
            "{range_end}"
        );
    }
}

#[tokio::test]
async fn the_calls_that_etcd_left_unchecked_are_checked() {
    let scene = scene().await;
    for (name, request) in [
        ("Cluster.MemberList", json!({})),
        ("Maintenance.Status", json!({})),
        ("Maintenance.Alarm", json!({})),
        ("Lease.LeaseGrant", json!({"TTL": 5})),
        ("Lease.LeaseTimeToLive", json!({"ID": 7})),
    ] {
        let reply = scene.anonymous.call(name, request.clone()).await;
        assert_eq!(
            reply,
            Err("etcdserver: user name is empty".into()),
            "{name}"
        );
        scene.user.ok(name, request).await;
    }
    for (name, request) in [
        ("KV.Compact", json!({"revision": 2})),
        (
            "Maintenance.Alarm",
            json!({"action": "DEACTIVATE", "alarm": "NOSPACE"}),
        ),
        ("Lease.LeaseTimeToLive", json!({"ID": 7, "keys": true})),
        ("Lease.LeaseLeases", json!({})),
        ("Lease.LeaseKeepAlive", json!({"ID": 7})),
        ("Lease.LeaseRevoke", json!({"ID": 7})),
    ] {
        let reply = scene.user.call(name, request.clone()).await;
        assert_eq!(reply, Err(DENIED.into()), "{name}");
        scene.root.ok(name, request).await;
    }
}

/// A request that would read or change something that only `root` may.
fn request_for(name: &str) -> Value {
    let leader = json!({"name": "secret", "key": "secret", "rev": 2, "lease": 7});
    match name {
        "KV.Range" | "KV.RangeStream" | "KV.Put" | "KV.DeleteRange" | "Lock.Unlock" => {
            json!({"key": "secret"})
        }
        "Quoin.History" => json!({"key": "secret"}),
        "Quoin.Diff" => json!({"key": "secret", "from_revision": 1}),
        "Quoin.Revert" => json!({"key": "secret", "to_revision": 1, "seen_revision": 1}),
        "KV.Txn" => json!({"success": [{"request_range": {"key": "secret"}}]}),
        "Watch.Watch" => json!({"create_request": {"key": "secret"}}),
        "Lease.LeaseRevoke" | "Lease.LeaseKeepAlive" => json!({"ID": 7}),
        "Lease.LeaseTimeToLive" => json!({"ID": 7, "keys": true}),
        "Maintenance.Alarm" => json!({"action": "ACTIVATE", "alarm": "NOSPACE"}),
        "Auth.Authenticate" => json!({"name": "root", "password": "root"}),
        "Auth.UserGet" => json!({"name": "root"}),
        "Lock.Lock" | "Election.Campaign" => json!({"name": "secret", "lease": 7}),
        "Election.Proclaim" | "Election.Resign" => json!({"leader": leader}),
        _ => json!({}),
    }
}

fn method_names() -> Vec<String> {
    let mut names = Vec::new();
    for service in DESCRIPTORS.services() {
        let methods = service.methods();
        names.extend(methods.map(|method| format!("{}.{}", service.name(), method.name())));
    }
    names
}

#[tokio::test]
async fn headers_sent_before_authentication_was_enabled_admit_no_later_message() {
    let options = Options::new(1).flags(["--bcrypt-cost=4"]);
    let cluster = Cluster::start(options).await.unwrap();
    let anonymous = Caller::new(&cluster, 0);
    let mut names = method_names();
    names.retain(|name| !PUBLIC.contains(&name.as_str()) && name != "Auth.AuthStatus");
    let held: Vec<_> = names
        .iter()
        .map(|name| anonymous.open_silently(name))
        .collect();
    // On the same connection, so these calls follow all those headers.
    anonymous.enable_auth().await;
    for (name, mut call) in names.iter().zip(held) {
        call.send(request_for(name)).await;
        let reply = watch_error(call.next().await);
        assert_eq!(
            reply,
            Err("etcdserver: user name is empty".into()),
            "{name}"
        );
    }
}

#[tokio::test]
async fn every_method_refuses_nobody_a_user_without_rights_and_a_stale_token() {
    let for_users = [
        "Cluster.MemberList",
        "Maintenance.Status",
        "Lease.LeaseGrant",
        "Quoin.RevisionAt",
        "Topology.Links",
        "Move.Status",
        "Ancestry.Check",
    ];
    let scene = scene().await;
    scene.root.add_user("idle", &[]).await;
    scene.root.add_user("former", &[]).await;
    let grant = json!({"user": "former", "role": "root"});
    scene.root.ok("Auth.UserGrantRole", grant).await;
    let idle = scene.anonymous.login("idle").await;
    let stale = scene.anonymous.login("former").await;
    let change = json!({"name": "former", "password": "new"});
    scene.root.ok("Auth.UserChangePassword", change).await;
    let state = async || {
        let status = scene.root.ok("Auth.AuthStatus", json!({})).await;
        (
            status["header"]["revision"].clone(),
            status["authRevision"].clone(),
        )
    };
    let before = state().await;
    for name in method_names() {
        let name = name.as_str();
        let is_public = PUBLIC.contains(&name);
        let is_open = is_public || name == "Auth.AuthStatus";
        for (caller, is_allowed, refusal) in [
            (&scene.anonymous, is_open, "etcdserver: user name is empty"),
            (&idle, is_open || for_users.contains(&name), DENIED),
            (&stale, is_public, "etcdserver: invalid auth token"),
        ] {
            let reply = watch_error(caller.call(name, request_for(name)).await);
            let expected = if is_allowed { None } else { Some(refusal) };
            // The answer to a RevisionAt in 1970.
            let error = reply.err().filter(|text| !text.contains("no time mark"));
            assert_eq!(error.as_deref(), expected, "{name}");
        }
    }
    assert_eq!(state().await, before);
}

#[test]
fn the_method_table_has_exactly_the_methods_of_the_definitions() {
    let mut defined = BTreeSet::new();
    for service in DESCRIPTORS.services() {
        defined.extend(service.methods().map(|method| {
            let path = format!("/{}/{}", service.full_name(), method.name());
            (path, method.is_server_streaming())
        }));
    }
    let rows = quoin_server::service::METHODS.iter();
    let mut rows: Vec<_> = rows
        .map(|row| (row.path.to_owned(), row.is_streaming))
        .collect();
    rows.sort();
    assert_eq!(rows, Vec::from_iter(defined));
}

#[tokio::test]
async fn a_watcher_ends_with_its_permission_and_the_others_go_on() {
    let scene = scene().await;
    let create = |key, id| json!({"create_request": {"key": key, "watch_id": id}});
    let mut watch = scene.user.open("Watch.Watch", create("r", 1)).await;
    watch.send(create("rw", 2)).await;
    for _ in 0..2 {
        assert_eq!(watch_error(watch.next().await).unwrap()["created"], true);
    }
    // A running watcher needs its permission, not its token.
    let change = json!({"name": "user", "password": "new"});
    scene.root.ok("Auth.UserChangePassword", change).await;
    let revoke = json!({"role": "user", "key": "r"});
    scene.root.ok("Auth.RoleRevokePermission", revoke).await;
    let ended = watch.next().await.unwrap();
    assert_eq!(
        (&ended["watch_id"], &ended["canceled"]),
        (&json!(1), &json!(true))
    );
    assert_eq!(watch_error(Ok(ended)), Err(DENIED.into()));
    for key in ["r", "rw"] {
        scene.root.ok("KV.Put", json!({"key": key})).await;
    }
    assert_eq!(watch.next().await.unwrap()["events"][0]["kv"]["key"], "rw");
}

#[tokio::test]
async fn an_anonymous_watcher_ends_when_authentication_is_enabled() {
    let options = Options::new(1).flags(["--bcrypt-cost=4"]);
    let cluster = Cluster::start(options).await.unwrap();
    let anonymous = Caller::new(&cluster, 0);
    let create = json!({"create_request": {"key": "k"}});
    let mut watch = anonymous.open("Watch.Watch", create).await;
    assert_eq!(watch.next().await.unwrap()["created"], true);
    let root = anonymous.enable_auth().await;
    root.ok("KV.Put", json!({"key": "k"})).await;
    let ended = watch_error(watch.next().await);
    assert_eq!(ended, Err("etcdserver: user name is empty".into()));
}

#[tokio::test]
async fn a_token_and_a_permission_hold_at_once_on_every_member() {
    let options = Options::new(3).flags(["--bcrypt-cost=4", CALM[0]]);
    let cluster = Cluster::start(options).await.unwrap();
    let members: Vec<_> = (0..3).map(|member| Caller::new(&cluster, member)).collect();
    let root = members[0].enable_auth().await;
    for round in 0..6 {
        let name = format!("user{round}");
        root.add_user(&name, &[("READ", "k", "")]).await;
        let login = json!({"name": name, "password": name});
        let token = members[round % 3].ok("Auth.Authenticate", login).await;
        let user = members[(round + 1) % 3].with("token", token["token"].as_str().unwrap());
        user.ok("KV.Range", json!({"key": "k"})).await;
        root.ok("Auth.RoleDelete", json!({"role": name})).await;
        assert_eq!(
            user.call("KV.Range", json!({"key": "k"})).await,
            Err(DENIED.into())
        );
    }
}

/// etcd's #7165, #13883, #14355 and #14571: permissions from before a snapshot stayed in force.
#[tokio::test]
async fn a_snapshot_replaces_the_permissions_that_a_member_had() {
    let short_log = ["--snapshot-count=20", "--snapshot-catchup-entries=2"];
    let options = Options::new(3).flags(["--bcrypt-cost=4"]).flags(short_log);
    let mut cluster = Cluster::start(options).await.unwrap();
    let leader = cluster.wait_leader().await.unwrap();
    let follower = (leader + 1) % 3;
    let root = Caller::new(&cluster, leader).enable_auth().await;
    root.add_user("user", &[("READ", "old", "")]).await;
    let user = Caller::new(&cluster, follower).login("user").await;
    user.ok("KV.Range", json!({"key": "old"})).await;
    cluster.terminate(follower).await.unwrap();
    let revoke = json!({"role": "user", "key": "old"});
    root.ok("Auth.RoleRevokePermission", revoke).await;
    let grant = json!({"name": "user", "perm": {"key": "new"}});
    root.ok("Auth.RoleGrantPermission", grant).await;
    for _ in 0..100 {
        root.ok("KV.Put", json!({"key": "filler"})).await;
    }
    cluster.start_member(follower).unwrap();
    let user = login_once_ready(&cluster, follower, "user").await;
    let log = cluster.process(follower).unwrap().output();
    assert!(log.contains("applied snapshot"), "{log}");
    let reply = user.call("KV.Range", json!({"key": "old"})).await;
    assert_eq!(reply, Err(DENIED.into()));
    user.ok("KV.Range", json!({"key": "new"})).await;
}

/// etcd's #9630, #10407, #10594, #11643, #13503 and #13984: a restart applied auth commands again.
#[tokio::test]
async fn a_restart_leaves_the_auth_revision_as_it_was() {
    let mut scene = scene().await;
    for is_killed in [true, false] {
        // Granting this again has no other effect than a new auth revision.
        let grant = json!({"name": "user", "perm": {"key": "r"}});
        scene.root.ok("Auth.RoleGrantPermission", grant).await;
        let before = scene.root.ok("Auth.AuthStatus", json!({})).await;
        if is_killed {
            scene.cluster.kill(0).unwrap();
        } else {
            scene.cluster.terminate(0).await.unwrap();
        }
        scene.cluster.start_member(0).unwrap();
        scene.root = login_once_ready(&scene.cluster, 0, "root").await;
        let after = scene.root.ok("Auth.AuthStatus", json!({})).await;
        assert_eq!(after["authRevision"], before["authRevision"]);
    }
}

#[tokio::test]
async fn a_local_cluster_starts_again_after_authentication_was_enabled() {
    let (folder, ports) = (tempfile::tempdir().unwrap(), Reservation::pair().unwrap());
    let port = ports[0].port();
    let mut command = Command::new(binaries::quoin().unwrap());
    command.args(["local", "--members=1", &format!("--base-port={port}")]);
    command.current_dir(folder.path()).kill_on_drop(true);
    let mut first = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(first.stdout.take().unwrap()).lines();
    while !lines
        .next_line()
        .await
        .unwrap()
        .unwrap()
        .contains("Try next")
    {}
    Caller::to(&format!("http://127.0.0.1:{port}"))
        .enable_auth()
        .await;
    let pid = Pid::from_raw(first.id().unwrap().try_into().unwrap()).unwrap();
    kill_process(pid, Signal::TERM).unwrap();
    first.wait().await.unwrap();
    let second = command.arg("--exit-after-demo").output().await.unwrap();
    let text = String::from_utf8_lossy(&second.stdout);
    assert!(second.status.success(), "{second:?}");
    assert!(text.contains("Authentication is enabled"), "{text}");
}

async fn login_once_ready(cluster: &Cluster, member: usize, name: &str) -> Caller {
    let ready = wait::until("an answer", wait::DEADLINE, async || {
        let caller = Caller::new(cluster, member);
        caller.call("Auth.AuthStatus", json!({})).await?;
        Ok::<_, String>(caller)
    });
    ready.await.unwrap().login(name).await
}
