//! The client crate's shared streams, and what it does when members are cut off or replaced.

use std::time::Duration;

use futures_util::future::join_all;
use quoin_client::{Client, Config, EndpointError, Error, Put, Txn, Watcher, recipe::Session};
use quoin_tests::{
    cluster::{Cluster, Options},
    http, wait,
    wires::{Line, Trouble, between},
};

use crate::client_recipes::soon;

const STREAMS: &str = "etcd_debugging_mvcc_watch_stream_total";
const WATCHERS: &str = "etcd_debugging_mvcc_watcher_total";

async fn metric(cluster: &Cluster, member: usize, name: &str) -> f64 {
    let port = cluster.member(member).unwrap().client_port;
    http::metric(port, name).await.unwrap()
}

async fn wait_metric(cluster: &Cluster, name: &str, expected: f64) {
    let reached = wait::until(name, wait::DEADLINE, async || {
        let value = metric(cluster, 0, name).await;
        (value == expected).then_some(()).ok_or(value)
    });
    reached.await.unwrap();
}

/// The values of the next events; a watcher that catches up gets several in one response.
async fn next_values(watcher: &mut Watcher, count: usize) -> Vec<String> {
    let mut values = Vec::new();
    while values.len() < count {
        let events = soon(watcher.next()).await.unwrap().unwrap().events;
        let pairs = events.into_iter().filter_map(|event| event.kv);
        values.extend(pairs.map(|pair| pair.value_str().unwrap().to_owned()));
    }
    values
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn watchers_share_one_stream_and_renewals_another() {
    let cluster = Cluster::start(Options::new(1)).await.unwrap();
    let client = Client::new(Config::new(cluster.urls())).unwrap();
    let keys: Vec<_> = (0..100).map(|number| number.to_string()).collect();
    let watchers = join_all(keys.iter().map(|key| client.watch(key))).await;
    let mut watchers: Vec<_> = watchers.into_iter().map(Result::unwrap).collect();
    assert_eq!(metric(&cluster, 0, STREAMS).await, 1.0);
    // A refused watcher disturbs no other.
    let empty = quoin_client::Watch::range("b", "a");
    client.watch(empty).await.unwrap_err();
    let puts = keys.iter().map(|key| Put::from((key, key)));
    client.txn(puts.fold(Txn::new(), Txn::then)).await.unwrap();
    for (watcher, key) in watchers.iter_mut().zip(&keys) {
        assert_eq!(next_values(watcher, 1).await, [key.as_str()]);
    }
    watchers.truncate(1);
    wait_metric(&cluster, WATCHERS, 1.0).await;
    watchers.clear();
    wait_metric(&cluster, STREAMS, 0.0).await;

    let mut keepers = Vec::new();
    for seconds in [600, 601, 602, 4] {
        let lease = client.grant(Duration::from_secs(seconds)).await.unwrap();
        let mut keeper = client.keep_alive(lease).await.unwrap();
        assert_eq!(keeper.renewed().await.unwrap().ttl.unsigned_abs(), seconds);
        keepers.push(keeper);
    }
    // A renewal in the background.
    assert_eq!(soon(keepers[3].renewed()).await.unwrap().ttl, 4);
    let port = cluster.member(0).unwrap().client_port;
    let (_, metrics) = http::get(port, "/metrics").await.unwrap();
    let mut started = metrics.lines().filter(|line| {
        line.starts_with("grpc_server_started_total") && line.contains("LeaseKeepAlive")
    });
    assert!(started.next().unwrap().ends_with(" 1"), "{metrics}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn watchers_leave_a_member_that_is_cut_off_and_its_lock_passes_on() {
    let flags = ["--heartbeat-interval=60", "--election-timeout=600"];
    let cluster = Cluster::start(Options::new(3).flags(flags).wired())
        .await
        .unwrap();
    let client = Client::new(Config::new(cluster.urls())).unwrap();
    let mut watchers = [
        client.watch("k").await.unwrap(),
        client.watch("k").await.unwrap(),
    ];
    let streams = join_all((0..3).map(|member| metric(&cluster, member, STREAMS))).await;
    let away = streams.iter().position(|count| *count > 0.0).unwrap();
    let only = |member: usize| client.with_endpoints([cluster.url(member % 3)]).unwrap();
    let (stranded, connected) = (only(away), only(away + 1));
    let mut stranded_watcher = stranded.watch("k").await.unwrap();
    let holder = Session::new(&stranded, Duration::from_secs(3))
        .await
        .unwrap();
    let waiter = Session::new(&connected, Duration::from_secs(600))
        .await
        .unwrap();
    let held = holder.lock("job").await.unwrap();
    connected.put(("k", "before")).await.unwrap();

    cluster.wires().unwrap().isolate(away, 0..3);
    // A write may be lost with the leader.
    let lock = wait::until("the lock", wait::DEADLINE, async || {
        waiter.lock("job").await
    });
    let lock = lock.await.unwrap();
    assert!(!holder.is_alive(), "two holders at once");
    assert!(lock.create_revision() > held.create_revision());
    soon(held.lost()).await;
    connected.put(("k", "after")).await.unwrap();
    for watcher in &mut watchers {
        assert_eq!(next_values(watcher, 2).await, ["before", "after"]);
        assert!(watcher.is_connected());
    }
    let noticed = || !stranded_watcher.is_connected();
    wait::until_true("a notice", wait::DEADLINE, noticed)
        .await
        .unwrap();
    cluster.wires().unwrap().mend();
    assert_eq!(
        next_values(&mut stranded_watcher, 2).await,
        ["before", "after"]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn endpoints_follow_a_cluster_that_replaces_its_only_member() {
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    let builder = Client::builder(Config::new([cluster.url(0)]));
    let client = builder.follow_members(Duration::ZERO).build().unwrap();
    let mut watcher = client.watch("k").await.unwrap();
    let wait_endpoints = async |mut urls: Vec<String>| {
        urls.sort();
        let is_synced = || client.current_endpoints() == urls;
        wait::until_true("endpoints", wait::DEADLINE, is_synced)
            .await
            .unwrap();
    };
    let new = cluster.grow(0).await.unwrap();
    wait_endpoints(vec![cluster.url(0), cluster.url(new)]).await;
    cluster.remove_member(new, 0).await.unwrap();
    wait_endpoints(vec![cluster.url(new)]).await;
    client.put(("k", "moved")).await.unwrap();
    assert_eq!(next_values(&mut watcher, 1).await, ["moved"]);
    assert!(client.endpoints().eq([cluster.url(0).as_str()]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn client_urls_that_lead_to_another_cluster_are_not_adopted() {
    let other = Cluster::start(Options::new(1)).await.unwrap();
    let flag = format!("--advertise-client-urls={}", other.url(0));
    let cluster = Cluster::start(Options::new(1).flags([flag])).await.unwrap();
    let client = Client::new(Config::new(cluster.urls())).unwrap();
    let error = client.sync_endpoints().await.unwrap_err();
    let is_refused = matches!(error, Error::Endpoint(EndpointError::Advertised { .. }));
    assert!(is_refused, "{error:?}");
    assert_eq!(client.current_endpoints(), cluster.urls());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_write_at_a_member_without_a_leader_is_certainly_not_executed() {
    let options = Options::new(2).flags(crate::forks::QUICK);
    let mut cluster = Cluster::start(options).await.unwrap();
    let client = Client::new(Config::new(cluster.urls())).unwrap();
    cluster.kill(1).unwrap();
    wait_metric(&cluster, "etcd_server_has_leader", 0.0).await;
    client
        .get(quoin_client::Get::key("k").serializable())
        .await
        .unwrap();
    // The limit may end an attempt whose refusal is on its way.
    let hasty = client.with_timeout(Duration::from_millis(500));
    soon(async {
        while !hasty
            .put(("k", "v"))
            .await
            .unwrap_err()
            .certainly_not_executed()
        {}
    })
    .await;
    cluster.start_member(1).unwrap();
    assert_eq!(
        client
            .with_timeout(wait::DEADLINE)
            .get("k")
            .await
            .unwrap()
            .count,
        0
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_leader_that_stops_fails_no_write_of_a_far_follower() {
    let options = Options::new(3)
        .wired()
        .flags(["--heartbeat-interval=600", "--election-timeout=3000"]);
    let mut cluster = Cluster::start(options).await.unwrap();
    let leader = cluster.wait_leader().await.unwrap();
    let (near, far) = ((leader + 1) % 3, (leader + 2) % 3);
    let line = Trouble::Line(Line {
        delay: Duration::from_millis(100),
        jitter: Duration::ZERO,
        loss_percent: 0,
        rate: None,
    });
    cluster
        .wires()
        .unwrap()
        .trouble(between(far, [leader, near]), line);
    let client = Client::new(Config::new([cluster.url(far)])).unwrap();
    let client = client.with_timeout(wait::DEADLINE);
    client.put(("k", "v")).await.unwrap();
    let put = async |turn: u32| {
        tokio::time::sleep(Duration::from_millis(20) * turn).await;
        client.put(("k", "v")).await.unwrap();
    };
    let stop = async {
        put(0).await;
        cluster.terminate(leader).await.unwrap();
    };
    tokio::join!(join_all((0..50).map(put)), stop);
}
