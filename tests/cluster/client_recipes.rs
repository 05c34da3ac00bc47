//! The client crate's sessions, locks, transactions, namespaces and cache, on a real member.

use std::time::Duration;

use futures_util::future::join_all;
use quoin_client::{
    Client, Compare, Config, Delete, Error, Get, Put, Txn, Watch,
    proto::etcdserverpb::LeaseTimeToLiveRequest,
    recipe::{Election, Mutex, PrefixCache, Session},
};
use quoin_tests::{
    cluster::{Cluster, Options},
    wait,
};

/// Longer than the tests: whatever ends with a session was not ended by its expiry.
const TTL: Duration = Duration::from_secs(600);

async fn start() -> (Cluster, Client) {
    let cluster = Cluster::start(Options::new(1)).await.unwrap();
    let client = Client::new(Config::new(cluster.urls())).unwrap();
    (cluster, client)
}

pub(crate) async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(wait::DEADLINE, future).await.unwrap()
}

async fn wait_keys(client: &Client, prefix: &str, count: i64) {
    let counted = wait::until("the number of keys", wait::DEADLINE, async || {
        let reply = client.get(Get::from(prefix).for_prefix()).await.unwrap();
        (reply.count == count).then_some(()).ok_or(reply.count)
    });
    counted.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_lock_has_one_holder_and_leaves_no_key_behind() {
    let (_cluster, client) = start().await;
    let session = Session::new(&client, TTL).await.unwrap();
    let first = session.try_lock("job").await.unwrap().unwrap();
    // Neither the same session nor a lock in etcd's layout gets it, and a refusal writes nothing.
    let plain = Mutex::new(&client, "job", client.grant(TTL).await.unwrap());
    assert!(session.try_lock("job").await.unwrap().is_none());
    assert!(plain.try_lock().await.unwrap().is_none());
    let revision = client.get("job").await.unwrap().header.unwrap().revision;
    assert_eq!(revision, first.create_revision());

    // One waiter is dropped in the queue, one before its key is written.
    tokio::select! {
        _ = session.lock("job") => unreachable!("the lock is held"),
        () = wait_keys(&client, "job/", 2) => {}
    }
    assert!(futures_util::poll!(Box::pin(session.lock("job"))).is_pending());
    let (held, token) = (first.is_held(), first.create_revision());
    drop(first);
    let second = soon(session.lock("job")).await.unwrap();
    assert!(second.create_revision() > token);
    assert!(!client.txn(Txn::new().when(held)).await.unwrap().succeeded);
    second.unlock().await.unwrap();
    wait_keys(&client, "job/", 0).await;
    let guard = soon(plain.lock()).await.unwrap();
    let again = plain.try_lock().await.unwrap().unwrap();
    assert_eq!(again.create_revision(), guard.create_revision());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_end_of_a_session_reaches_its_leader_and_its_waiters() {
    let (_cluster, client) = start().await;
    let session = async || Session::new(&client, TTL).await.unwrap();
    let (one, two, three) = (session().await, session().await, session().await);
    let mut observer = Election::new(&client, "chair").observe();
    let term = one.campaign("chair", "one").await.unwrap();
    term.proclaim("first").await.unwrap();
    assert_eq!(soon(observer.next()).await.unwrap().value(), "first");

    let close = async {
        wait_keys(&client, "chair/", 2).await;
        two.close().await.unwrap();
    };
    let (waited, ()) = tokio::join!(soon(two.campaign("chair", "two")), close);
    assert!(
        matches!(waited, Err(Error::LeaseExpired { .. })),
        "{waited:?}"
    );
    assert!(!two.is_alive());

    // Revoked from outside, long before the next renewal.
    let (_, revoked) = tokio::join!(soon(term.lost()), client.revoke(one.lease()));
    revoked.unwrap();
    assert!(matches!(
        term.proclaim("late").await,
        Err(Error::NotElected)
    ));
    assert!(matches!(
        one.lock("x").await,
        Err(Error::LeaseExpired { .. })
    ));

    // The lock keeps its session alive; after both, the lease is revoked.
    client
        .put(Put::new("own", "").lease(three.lease()))
        .await
        .unwrap();
    let term = three.campaign("chair", "three").await.unwrap();
    drop(three);
    term.proclaim("still").await.unwrap();
    drop(term);
    wait_keys(&client, "", 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn software_transactions_lose_no_update_and_read_one_snapshot() {
    let (_cluster, client) = start().await;
    let increments = (0..20).map(|_| {
        let client = client.clone();
        tokio::spawn(async move {
            let increment = client.transact(|stm| async move {
                let count = stm.get_text("a").await?.map_or(0, |a| a.parse().unwrap());
                stm.put("a", (count + 1).to_string());
                stm.put("b", stm.get("a").await?.unwrap());
                Ok::<i32, Error>(count)
            });
            increment.await.unwrap()
        })
    });
    let counts = join_all(increments).await.into_iter().map(Result::unwrap);
    let mut counts: Vec<_> = counts.collect();
    counts.sort_unstable();
    assert_eq!(counts, (0..20).collect::<Vec<_>>());

    // Both keys change between the reads; in the first attempt the snapshot is compacted too.
    let (other, mut attempts_count) = (&client, 0);
    let read = client.transact(|stm| {
        attempts_count += 1;
        let attempt = attempts_count;
        async move {
            let a = stm.get_text("a").await?;
            let put = |key| Put::from((key, format!("attempt {attempt}")));
            let written = other.txn(Txn::new().then(put("a")).then(put("b"))).await?;
            if attempt == 1 {
                other
                    .compact(written.header.unwrap().revision, false)
                    .await?;
            }
            Ok::<_, Error>([a, stm.get_text("b").await?].map(Option::unwrap))
        }
    });
    assert_eq!(read.await.unwrap(), ["attempt 1"; 2]);

    let aborted = client.transact(|stm| async move {
        stm.delete("a");
        Err::<(), _>(Error::Closed)
    });
    aborted.await.unwrap_err();
    assert_eq!(client.get_text("a").await.unwrap().unwrap(), "attempt 2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_namespace_sees_and_changes_only_its_own_keys() {
    let (_cluster, root) = start().await;
    let app = root.namespace("app").namespace("/");
    let mut watcher = app.watch(Watch::prefix("").prev_kv()).await.unwrap();
    let id = root.grant(TTL).await.unwrap();
    for key in ["a", "app0", "app/k"] {
        root.put(Put::new(key, vec![0xff]).lease(id)).await.unwrap();
    }
    assert!(matches!(
        app.get_text("k").await,
        Err(Error::NotText { .. })
    ));
    let request = LeaseTimeToLiveRequest { id, keys: true };
    assert_eq!(app.lease_time_to_live(request).await.unwrap().keys, ["k"]);

    let key = String::from("k");
    let nested = Txn::new().then(Put::from((&key, "text")));
    let txn = Txn::new().when(Compare::key(&key).exists()).then(nested);
    assert!(app.txn(txn).await.unwrap().succeeded);
    let all = app
        .get_stream(Get::prefix(""))
        .await
        .unwrap()
        .collect()
        .await;
    let all = all.unwrap().kvs;
    assert_eq!(all, app.get(key.as_str()).await.unwrap().kvs);
    assert_eq!(
        (all[0].key_str(), all[0].value_str()),
        (Ok("k"), Ok("text"))
    );
    let deleted = app.delete(Delete::from_key("").prev_kv()).await.unwrap();
    assert_eq!(deleted.prev_kvs, all);
    wait_keys(&root, "", 2).await;

    let mut keys = Vec::new();
    while keys.len() < 5 {
        for event in soon(watcher.next()).await.unwrap().unwrap().events {
            keys.extend(
                event
                    .kv
                    .into_iter()
                    .chain(event.prev_kv)
                    .map(|pair| pair.key),
            );
        }
    }
    assert_eq!(keys, ["k"; 5]);
    let session = Session::new(&app, TTL).await.unwrap();
    let _lock = session.lock("job").await.unwrap();
    wait_keys(&root, "app/job/", 1).await;
}

/// The cache has a runtime of its own, which stands still while the test does not drive it.
#[test]
fn a_cache_lists_in_pages_and_survives_compaction() {
    let runtime = || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_all().build().unwrap()
    };
    let (writing, caching) = (runtime(), runtime());
    let (mut cluster, client) = writing.block_on(start());
    let put = |key: &str| {
        let reply = writing.block_on(client.put((key, [7; 1000])));
        reply.unwrap().header.unwrap().revision
    };
    for number in 0..10 {
        put(&format!("c/{number}"));
    }
    let mut cache = caching.block_on(async {
        let mut config = Config::new(cluster.urls());
        config.receive_bytes_max = 4000;
        PrefixCache::new(&Client::new(config).unwrap(), "c/")
            .await
            .unwrap()
    });
    let assert_current = |cache: &PrefixCache| {
        caching.block_on(cache.sync()).unwrap();
        let stored = writing.block_on(client.get(Get::prefix("c/"))).unwrap();
        let revision = stored.header.unwrap().revision;
        assert_eq!(cache.list().unwrap(), (revision, stored.kvs));
    };
    assert_current(&cache);
    put("c/new");
    caching
        .block_on(async { soon(cache.changed()).await })
        .unwrap();
    assert!(cache.get("c/new").unwrap().is_some());
    writing.block_on(client.delete("c/1")).unwrap();
    put("elsewhere");
    assert_current(&cache);

    cluster.kill_all().unwrap();
    cluster.start_all().unwrap();
    writing.block_on(cluster.wait_ready()).unwrap();
    // A read finds the broken connection; a write would not be repeated.
    writing.block_on(client.get("c/2")).unwrap();
    writing.block_on(client.delete("c/2")).unwrap();
    writing
        .block_on(client.compact(put("c/newer"), true))
        .unwrap();
    assert_current(&cache);
    assert_eq!(cache.get("c/2").unwrap(), None);
}
