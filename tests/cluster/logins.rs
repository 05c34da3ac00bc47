//! Logins and their tokens: JWTs that are ahead of a member, and what a queue of logins costs.

use std::{fs, pin::pin, time::Duration};

use futures_util::{FutureExt as _, future::join_all};
use quoin_tests::{
    cluster::{Cluster, Options},
    http, wait,
};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::{
    caller::Caller,
    overload::{SMALL_MEMBER, used_bytes},
    support::CALM,
};

const JWT: &str = concat!(
    "--auth-token=jwt,sign-method=ES256,priv-key=",
    env!("CARGO_MANIFEST_DIR"),
    "/testdata/jwt/p256.key"
);

/// A call for each place that checks a caller.
fn calls() -> [(&'static str, Value); 11] {
    [
        ("KV.Range", json!({"key": "k"})),
        ("KV.Range", json!({"key": "k", "serializable": true})),
        ("KV.RangeStream", json!({"key": "k"})),
        ("KV.Put", json!({"key": "k"})),
        ("Watch.Watch", json!({"create_request": {"key": "k"}})),
        ("Lease.LeaseGrant", json!({"TTL": 60})),
        ("Lease.LeaseKeepAlive", json!({"ID": 1})),
        ("Lock.Lock", json!({"name": "l"})),
        ("Quoin.History", json!({"key": "k"})),
        ("Auth.UserList", json!({})),
        ("Maintenance.Snapshot", json!({})),
    ]
}

/// The error of each of [`calls`], or the reason for which its watcher was cancelled.
async fn refusals(caller: &Caller) -> Vec<(&'static str, Option<String>)> {
    let refusal = async |(method, request)| match caller.call(method, request).await {
        Ok(reply) => (method, reply["cancel_reason"].as_str().map(str::to_owned)),
        Err(text) => (method, Some(text)),
    };
    join_all(calls().map(refusal)).await
}

/// Makes a new auth revision, and returns a token of it.
async fn later_token(root: &Caller) -> String {
    root.ok("Auth.RoleAdd", json!({"name": "later"})).await;
    let login = json!({"name": "root", "password": "root"});
    let reply = root.ok("Auth.Authenticate", login).await;
    reply["token"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn a_jwt_from_a_lost_auth_revision_is_refused_even_when_that_number_returns() {
    let start = || Cluster::start(Options::new(1).flags([JWT, "--bcrypt-cost=4"]));
    // The second cluster is in the state that a restore of the first one's backup gives.
    let (original, restored) = tokio::try_join!(start(), start()).unwrap();
    let token = later_token(&Caller::new(&original, 0).enable_auth().await).await;
    let root = Caller::new(&restored, 0).enable_auth().await;
    let holder = Caller::new(&restored, 0).with("token", &token);
    assert_stale(&holder).await;
    assert_eq!(
        root.ok("KV.Range", json!({"key": "k"})).await["count"],
        Value::Null
    );

    let change = json!({"name": "root", "password": "new"});
    root.ok("Auth.UserChangePassword", change).await;
    let at_original = Caller::new(&original, 0).with("token", &token);
    assert_eq!(
        root.ok("Auth.AuthStatus", json!({})).await["authRevision"],
        at_original.ok("Auth.AuthStatus", json!({})).await["authRevision"]
    );
    assert_stale(&holder).await;
}

async fn assert_stale(holder: &Caller) {
    let added = holder.call("Auth.RoleAdd", json!({"name": "r"})).await;
    let others = refusals(holder).await.into_iter();
    for (method, refusal) in others.chain([("Auth.RoleAdd", added.err())]) {
        let is_stale = |text: &String| text.ends_with("revision of auth store is old");
        assert!(
            refusal.as_ref().is_some_and(is_stale),
            "{method}: {refusal:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_jwt_that_is_ahead_of_a_lagging_member_works_once_that_has_caught_up() {
    let options = Options::new(3)
        .wired()
        .flags([CALM[0], JWT, "--bcrypt-cost=4"]);
    let cluster = Cluster::start(options).await.unwrap();
    let leader = cluster.wait_leader().await.unwrap();
    let (lagging, wires) = ((leader + 1) % 3, cluster.wires().unwrap());
    Caller::new(&cluster, lagging).enable_auth().await;
    let root = Caller::new(&cluster, leader).login("root").await;
    wires.isolate(lagging, [leader, (leader + 2) % 3]);
    let holder = Caller::new(&cluster, lagging).with("token", &later_token(&root).await);
    let mut refusals = pin!(refusals(&holder));
    // Longer than a member waits to catch up before it refuses an ordinary credential.
    let early = timeout(Duration::from_millis(1300), &mut refusals).await;
    assert!(early.is_err(), "{early:?}");
    wires.mend();
    for (method, refusal) in refusals.await {
        assert_eq!(refusal, None, "{method}");
    }
}

/// The nice value in a `stat` file of `/proc`.
fn nice(stat: &str) -> &str {
    stat.rsplit_once(')')
        .unwrap()
        .1
        .split_whitespace()
        .nth(16)
        .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queued_logins_hold_up_no_write_and_do_not_yield_to_other_programs() {
    let options = Options::new(1).flags([SMALL_MEMBER, "--bcrypt-cost=11"]);
    let mut cluster = Cluster::start(options).await.unwrap();
    let port = cluster.member(0).unwrap().client_port;
    let root = Caller::new(&cluster, 0).enable_auth().await;
    let received = "grpc_server_msg_received_total{grpc_method=\"Authenticate\",\
        grpc_service=\"etcdserverpb.Auth\",grpc_type=\"unary\"}";
    let (mut logins, mut count) = (Vec::new(), 1.0);
    // Together, the long passwords are larger than the `requests` budget.
    for (bytes, logins_count) in [(8, 400), (1 << 20, 5)] {
        let (stranger, login) = (
            Caller::new(&cluster, 0),
            json!({"password": "x".repeat(bytes)}),
        );
        for _ in 0..logins_count {
            logins.push(stranger.open("Auth.Authenticate", login.clone()).await);
            count += 1.0;
        }
        let queued = wait::until("the logins", wait::DEADLINE, async || {
            let seen = http::sample(port, received).await.unwrap();
            let used = used_bytes(&cluster, "requests").await;
            (seen == count && used == 0.0)
                .then_some(())
                .ok_or(format!("{seen}, {used} bytes"))
        });
        queued.await.unwrap();
    }
    root.ok(
        "KV.Put",
        json!({"key": "large", "value": "v".repeat(1 << 20)}),
    )
    .await;
    for _ in 0..20 {
        root.ok("KV.Put", json!({"key": "small"})).await;
    }
    if cfg!(target_os = "linux") {
        let process = format!("/proc/{}", cluster.process(0).unwrap().id());
        let own = fs::read_to_string(format!("{process}/stat")).unwrap();
        let threads = fs::read_dir(format!("{process}/task")).unwrap();
        let stats = threads.filter_map(|it| fs::read_to_string(it.ok()?.path().join("stat")).ok());
        for stat in stats.filter(|stat| !stat.contains("checkpoint")) {
            assert_eq!(nice(&stat), nice(&own), "{stat}");
        }
    }
    assert!(
        logins[399].next().now_or_never().is_none(),
        "the queue ran empty"
    );
}
