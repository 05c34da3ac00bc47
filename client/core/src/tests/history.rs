//! A changed history that only the headers show, as with etcd.

use std::time::Duration;

use tokio::time::timeout;

use super::fake::{Cluster, Member};
use crate::{Client, Config, Error, recipe::PrefixCache};

const PATIENCE: Duration = Duration::from_secs(30);

#[tokio::test]
async fn a_revision_that_has_gone_back_ends_a_watch() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let client = Client::new(Config::new([member.endpoint()])).unwrap();
    cluster.put("a", "lost");
    let mut watcher = client.watch("a").await.unwrap();
    cluster.state.lock().unwrap().history.clear();
    cluster.revision.send_replace(1);
    member.break_connections();
    let ended = timeout(PATIENCE, watcher.next()).await.unwrap().unwrap();
    assert!(
        matches!(ended, Err(Error::HistoryChanged { revision: 2 })),
        "{ended:?}"
    );
}

#[tokio::test]
async fn a_stream_that_goes_on_with_another_cluster_or_an_older_term_ends_its_watch() {
    for (id, term, is_changed) in [(2, 5, true), (1, 2, true), (1, 6, false)] {
        let cluster = Cluster::new();
        cluster.id.send_replace(1);
        cluster.term.send_replace(5);
        let member = Member::start(&cluster).await;
        let client = Client::new(Config::new([member.endpoint()])).unwrap();
        let mut watcher = client.watch("a").await.unwrap();
        cluster.id.send_replace(id);
        cluster.term.send_replace(term);
        cluster.put("a", "restored");
        let next = timeout(PATIENCE, watcher.next()).await.unwrap().unwrap();
        assert_eq!(
            matches!(next, Err(Error::HistoryChanged { .. })),
            is_changed,
            "{next:?}"
        );
    }
}

#[tokio::test]
async fn a_compaction_during_the_check_lets_no_event_of_another_history_through() {
    let cluster = Cluster::new();
    cluster.id.send_replace(1);
    let member = Member::start(&cluster).await;
    let client = Client::new(Config::new([member.endpoint()])).unwrap();
    let mut watcher = client.watch("a").await.unwrap();
    cluster.id.send_replace(2);
    cluster.state.lock().unwrap().compaction_at_next_read = Some(3);
    member.break_connections();
    client.core.balancer.in_use().unwrap().left().await;
    cluster.put("a", "restored");
    cluster.put("a", "restored");
    let ended = timeout(PATIENCE, watcher.next()).await.unwrap().unwrap();
    assert!(matches!(ended, Err(Error::Compacted { .. })), "{ended:?}");
}

#[tokio::test]
async fn a_cache_loads_again_although_its_stream_has_outlived_the_restore() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let client = Client::new(Config::new([member.endpoint()])).unwrap();
    cluster.put("a", "lost");
    let cache = PrefixCache::new(&client, "a").await.unwrap();
    assert!(cache.get("a").unwrap().is_some());
    cluster.state.lock().unwrap().history.clear();
    cluster.revision.send_replace(1);
    cache.sync().await.unwrap();
    assert_eq!(cache.get("a").unwrap(), None);
}

#[tokio::test]
async fn behind_a_proxy_a_sync_finds_a_restore_that_no_header_shows() {
    let cluster = Cluster::new();
    cluster.state.lock().unwrap().is_proxy = true;
    let member = Member::start(&cluster).await;
    let client = Client::new(Config::new([member.endpoint()])).unwrap();
    cluster.put("a", "lost");
    let cache = PrefixCache::new(&client, "a").await.unwrap();
    cluster.forget("a");
    cache.sync().await.unwrap();
    assert_eq!(cache.get("a").unwrap(), None);
}

#[tokio::test]
async fn a_header_that_a_proxy_has_made_up_is_no_restore() {
    let cluster = Cluster::new();
    cluster.state.lock().unwrap().is_proxy = true;
    let member = Member::start(&cluster).await;
    let client = Client::new(Config::new([member.endpoint()])).unwrap();
    let mut watcher = client.watch("a").await.unwrap();
    let left = client.core.balancer.in_use().unwrap().left();
    member.break_connections();
    left.await;
    cluster.put("a", "1");
    timeout(PATIENCE, watcher.next())
        .await
        .unwrap()
        .unwrap()
        .unwrap();
}

#[tokio::test]
async fn behind_a_proxy_an_idle_watcher_notices_another_cluster() {
    let cluster = Cluster::new();
    cluster.id.send_replace(1);
    cluster.state.lock().unwrap().is_proxy = true;
    let member = Member::start(&cluster).await;
    cluster.state.lock().unwrap().valid_token = Some(1);
    let builder = Client::builder(Config::new([member.endpoint()]));
    let client = builder.user("app", "secret").build().unwrap();
    let mut watcher = client.watch("a").await.unwrap();
    cluster.state.lock().unwrap().valid_token = Some(2);
    cluster.id.send_replace(2);
    let ended = timeout(PATIENCE, watcher.next()).await.unwrap().unwrap();
    assert!(
        matches!(ended, Err(Error::HistoryChanged { .. })),
        "{ended:?}"
    );
}

#[tokio::test]
async fn a_cache_outlasts_a_standby_that_knows_neither_its_user_nor_the_present() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let client = Client::new(Config::new([member.endpoint(), member.endpoint()])).unwrap();
    let cache = PrefixCache::new(&client, "a").await.unwrap();
    cluster.become_standby();
    client.get("a").await.unwrap_err();
    for text in [
        "etcdserver: authentication failed, invalid user ID or password",
        "quoin: this standby serves only",
        "etcdserver: permission denied",
    ] {
        cluster.state.lock().unwrap().refusal = Some(tonic::Status::failed_precondition(text));
        member.break_connections();
        while cluster.state.lock().unwrap().refusal.is_some() {
            cache.get("a").unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    cluster.state.lock().unwrap().is_standby = false;
    cache.wait_for(cluster.put("a", "1")).await.unwrap();
}

#[tokio::test]
async fn a_recipe_does_not_watch_from_a_read_of_another_connection() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let client = Client::new(Config::new([member.endpoint()])).unwrap();
    client.get("a").await.unwrap();
    let read = client.before_read();
    drop(read.watch("a".into()).await.unwrap());
    let left = client.core.balancer.in_use().unwrap().left();
    member.break_connections();
    left.await;
    let refused = read.watch("a".into()).await;
    assert!(matches!(refused, Err(Error::HistoryChanged { .. })));
}
