//! Watchers over members that come and go.

use std::sync::Arc;
use std::time::Duration;

use tonic::Status;

use super::fake::{Cluster, Member, closed_endpoint};
use crate::{Client, Config, Error, ServerErrorKind, Watch, Watcher};

/// Longer than any test takes; a watcher that stops is found by it.
const PATIENCE: Duration = Duration::from_secs(30);

/// Revisions of the next events, until there are `count` of them.
async fn revisions(watcher: &mut Watcher, count: usize) -> Vec<i64> {
    let mut revisions = Vec::new();
    while revisions.len() < count {
        let next = tokio::time::timeout(PATIENCE, watcher.next())
            .await
            .expect("an event is due");
        let response = next.expect("the watch goes on").unwrap();
        let events = response.events.iter().filter_map(|event| event.kv.as_ref());
        revisions.extend(events.map(|pair| pair.mod_revision));
    }
    revisions
}

async fn members(count: usize) -> (Arc<Cluster>, Vec<Member>, Client) {
    let cluster = Cluster::new();
    let mut members = Vec::new();
    for _ in 0..count {
        members.push(Member::start(&cluster).await);
    }
    let client = Client::new(Config::new(members.iter().map(Member::endpoint))).unwrap();
    (cluster, members, client)
}

#[tokio::test]
async fn watchers_that_nobody_reads_hold_up_no_other_call() {
    let (cluster, _members, client) = members(1).await;
    // More than a watcher queues, and then more than its stream may have in flight.
    for _ in 0..200 {
        cluster.put("k", "v");
    }
    for _ in 0..2 {
        cluster.put("k", vec![7; 1024 * 1024]);
    }
    let mut watchers = Vec::new();
    for _ in 0..24 {
        let watch = Watch::key("k").start_revision(2);
        watchers.push(client.watch(watch).await.unwrap());
    }
    // Until as much as may be is in flight.
    tokio::time::sleep(Duration::from_millis(500)).await;
    client.get("a").await.unwrap();
}

#[tokio::test]
async fn a_stream_that_a_proxy_ends_is_opened_again() {
    let (cluster, _members, client) = members(1).await;
    cluster.state.lock().unwrap().watches_cut_count = 2;
    let mut watcher = client.watch("k").await.unwrap();
    cluster.put("k", "v");
    assert_eq!(revisions(&mut watcher, 1).await, [2]);
}

#[tokio::test]
async fn every_event_comes_once_and_in_order_while_connections_break() {
    let (cluster, members, client) = members(3).await;
    let mut watcher = client.watch(Watch::prefix("k")).await.unwrap();
    let writer = {
        let cluster = cluster.clone();
        tokio::spawn(async move {
            for index in 0..100 {
                cluster.put(&format!("k{index}"), "v");
                tokio::task::yield_now().await;
            }
        })
    };
    let mut seen = Vec::new();
    while seen.len() < 100 {
        seen.extend(revisions(&mut watcher, 1).await);
        if seen.len() % 7 == 0 {
            members.iter().for_each(Member::break_connections);
        }
    }
    writer.await.unwrap();
    tokio::time::sleep(Duration::from_millis(1)).await;
    cluster.put("k", "after the last break");
    seen.extend(revisions(&mut watcher, 1).await);
    assert_eq!(seen, (2..103).collect::<Vec<_>>());
    let starts = cluster.state.lock().unwrap().watch_starts.clone();
    assert!(starts.len() > 1, "connections broke: {starts:?}");
}

#[tokio::test]
async fn changes_made_while_disconnected_are_delivered() {
    let (cluster, members, client) = members(1).await;
    cluster.put("k", "before");
    let mut watcher = client.watch("k").await.unwrap();
    cluster.put("k", "1");
    assert_eq!(revisions(&mut watcher, 1).await, [3]);
    members[0].break_connections();
    cluster.put("k", "2");
    cluster.put("k", "3");
    assert_eq!(revisions(&mut watcher, 2).await, [4, 5]);
}

#[tokio::test]
async fn a_watch_from_now_misses_nothing_if_its_connection_breaks_at_once() {
    let (cluster, members, client) = members(1).await;
    for _ in 0..3 {
        cluster.put("k", "before");
    }
    let mut watcher = client.watch("k").await.unwrap();
    members[0].break_connections();
    cluster.put("k", "after");
    assert_eq!(revisions(&mut watcher, 1).await, [5]);
    assert_eq!(cluster.state.lock().unwrap().watch_starts[0], 0);
}

#[tokio::test]
async fn a_watcher_overtaken_by_compaction_ends_with_the_oldest_revision() {
    let (cluster, members, client) = members(1).await;
    let mut watcher = client.watch("k").await.unwrap();
    cluster.put("k", "1");
    assert_eq!(revisions(&mut watcher, 1).await, [2]);
    cluster.state.lock().unwrap().compact_revision = 9;
    members[0].break_connections();
    let error = watcher.next().await.expect("an error first").unwrap_err();
    assert!(
        matches!(
            error,
            Error::Compacted {
                compact_revision: 9,
                ..
            }
        ),
        "{error:?}"
    );
    assert!(watcher.next().await.is_none());
}

#[tokio::test]
async fn a_watch_moves_past_a_member_that_is_down() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    for _ in 0..4 {
        let endpoints = [closed_endpoint().await, member.endpoint()];
        let client = Client::new(Config::new(endpoints)).unwrap();
        let mut watcher = client
            .watch(Watch::key("k").start_revision(1))
            .await
            .unwrap();
        let revision = cluster.put("k", "v");
        assert_eq!(
            revisions(&mut watcher, revision as usize - 1).await.last(),
            Some(&revision)
        );
    }
}

#[tokio::test]
async fn a_watch_moves_past_members_that_do_not_answer_or_cannot_serve() {
    let (cluster, members, _) = members(2).await;
    let mut config = Config::new(members.iter().map(Member::endpoint));
    config.request_timeout = Some(Duration::from_secs(2));
    let client = Client::new(config).unwrap();
    cluster.state.lock().unwrap().replies_withheld_count = 1;
    let mut watcher = client.watch("k").await.unwrap();
    let refusal = Status::data_loss("quoin: the state of this member differs");
    cluster.state.lock().unwrap().refusal = Some(refusal);
    members.iter().for_each(Member::break_connections);
    let revision = cluster.put("k", "v");
    assert_eq!(revisions(&mut watcher, 1).await, [revision]);
    assert!(cluster.state.lock().unwrap().refusal.is_none());
}

#[tokio::test]
async fn a_refusal_for_want_of_a_leader_is_waited_out() {
    let (cluster, members, client) = members(1).await;
    let mut watcher = client.watch("k").await.unwrap();
    let refusal = Status::unavailable("etcdserver: no leader");
    cluster.state.lock().unwrap().refusal = Some(refusal);
    members[0].break_connections();
    let revision = cluster.put("k", "v");
    assert_eq!(revisions(&mut watcher, 1).await, [revision]);
    assert!(cluster.state.lock().unwrap().refusal.is_none());
}

#[tokio::test]
async fn a_watcher_that_requires_a_leader_looks_for_one_before_it_ends() {
    let (cluster, _members, client) = members(2).await;
    let mut config = client.config().clone();
    config.require_leader = true;
    let mut watcher = Client::new(config).unwrap().watch("k").await.unwrap();
    let failure = Status::unavailable("etcdserver: no leader");
    cluster.state.lock().unwrap().stream_failure = Some(failure);
    let revision = cluster.put("k", "v");
    assert_eq!(revisions(&mut watcher, 1).await, [revision]);
    assert!(cluster.state.lock().unwrap().stream_failure.is_none());
}

#[tokio::test]
async fn a_watcher_that_requires_a_leader_outlasts_an_election_but_not_its_loss() {
    let (cluster, members, client) = members(2).await;
    let mut config = client.config().clone();
    config.require_leader = true;
    let client = Client::new(config).unwrap();
    let mut watcher = client.watch("k").await.unwrap();
    let begin_election = || {
        cluster.state.lock().unwrap().is_electing = true;
        members.iter().for_each(Member::break_connections);
    };
    begin_election();
    // This waits behind the first attempt to resume.
    assert!(client.watch("new").await.is_err());
    cluster.state.lock().unwrap().is_electing = false;
    let revision = cluster.put("k", "v");
    assert_eq!(revisions(&mut watcher, 1).await, [revision]);
    begin_election();
    let error = watcher.next().await.unwrap().unwrap_err();
    assert_eq!(error.server_kind(), Some(ServerErrorKind::NoLeader));
}

#[tokio::test]
async fn a_new_watcher_that_requires_a_leader_asks_again_during_a_handover() {
    let (cluster, _members, client) = members(1).await;
    let mut config = client.config().clone();
    config.require_leader = true;
    let client = Client::new(config).unwrap();
    client.get("k").await.unwrap();
    cluster.state.lock().unwrap().refusal = Some(Status::unavailable("etcdserver: no leader"));
    let mut watcher = client.watch("k").await.unwrap();
    let revision = cluster.put("k", "v");
    assert_eq!(revisions(&mut watcher, 1).await, [revision]);
}

#[tokio::test]
async fn progress_is_reported_when_asked_for() {
    let (cluster, _members, client) = members(1).await;
    let mut watcher = client.watch("k").await.unwrap();
    cluster.put("k", "1");
    assert_eq!(revisions(&mut watcher, 1).await, [2]);
    watcher.request_progress().unwrap();
    let response = tokio::time::timeout(PATIENCE, watcher.next())
        .await
        .unwrap();
    let response = response.expect("the watch goes on").unwrap();
    assert!(response.events.is_empty());
    assert_eq!(response.header.map(|header| header.revision), Some(2));
}

#[tokio::test]
async fn progress_is_reported_to_watchers_that_start_or_resume_after_the_latest_write() {
    let (cluster, members, client) = members(2).await;
    let mut resumed = client.watch("k").await.unwrap();
    cluster.put("k", "1");
    assert_eq!(revisions(&mut resumed, 1).await, [2]);
    members.iter().for_each(Member::break_connections);
    let expect_progress = async |watcher: &mut Watcher| {
        watcher.request_progress().unwrap();
        let response = tokio::time::timeout(PATIENCE, watcher.next()).await;
        let response = response.unwrap().unwrap().unwrap();
        assert!(response.events.is_empty(), "{response:?}");
        assert_eq!(response.header.map(|header| header.revision), Some(2));
    };
    expect_progress(&mut resumed).await;
    let next = Watch::key("k").start_revision(3);
    // Alone on its stream, so that no eviction reopens it.
    let other = Client::new(client.config().clone()).unwrap();
    let mut started = other.watch(next).await.unwrap();
    expect_progress(&mut started).await;
    cluster.put("k", "2");
    assert_eq!(revisions(&mut resumed, 1).await, [3]);
    assert_eq!(revisions(&mut started, 1).await, [3]);
}

#[tokio::test]
async fn a_watch_that_the_server_refuses_is_not_started() {
    let (cluster, _members, client) = members(1).await;
    let refusal = Status::permission_denied("etcdserver: permission denied");
    cluster.state.lock().unwrap().refusal = Some(refusal);
    let error = client.watch("k").await.unwrap_err();
    assert_eq!(error.server_kind(), Some(ServerErrorKind::PermissionDenied));
}

#[tokio::test]
async fn a_watcher_that_is_not_read_holds_up_no_other_and_loses_nothing() {
    let (cluster, _members, client) = members(1).await;
    let mut unread = client.watch("k").await.unwrap();
    let mut read = client.watch("k").await.unwrap();
    // More than the queues of a watcher hold.
    let written: Vec<_> = (0..400).map(|_| cluster.put("k", "v")).collect();
    assert_eq!(revisions(&mut read, 400).await, written);
    assert_eq!(revisions(&mut unread, 400).await, written);
}

#[tokio::test]
async fn a_response_that_is_too_large_ends_only_its_own_watcher() {
    let (cluster, members, _) = members(1).await;
    let mut config = Config::new(members.iter().map(Member::endpoint));
    config.receive_bytes_max = 1024;
    let client = Client::new(config).unwrap();
    cluster.put("k", vec![7; 2048]);
    let mut innocent = client.watch("k").await.unwrap();
    let mut large = client
        .watch(Watch::key("k").start_revision(2))
        .await
        .unwrap();
    large.next().await.unwrap().unwrap_err();
    let revision = cluster.put("k", "v");
    assert_eq!(revisions(&mut innocent, 1).await, [revision]);
}

#[tokio::test]
async fn progress_for_one_watcher_is_unseen_by_another_but_moves_its_start() {
    let (cluster, members, client) = members(1).await;
    let mut idle = client.watch("k").await.unwrap();
    let mut asking = client.watch("k").await.unwrap();
    // Revisions pass without events, and are compacted.
    cluster.put("other", "v");
    cluster.put("other", "v");
    cluster.forget("other");
    cluster.state.lock().unwrap().compact_revision = 3;
    asking.request_progress().unwrap();
    assert!(asking.next().await.unwrap().unwrap().events.is_empty());
    members[0].break_connections();
    cluster.put("k", "v");
    assert_eq!(idle.next().await.unwrap().unwrap().events.len(), 1);
}

#[tokio::test]
async fn a_watcher_outlives_the_runtime_that_opened_its_stream() {
    let (cluster, _members, client) = members(1).await;
    // The connection belongs to this runtime, and only the stream's reader to the other.
    client.get("k").await.unwrap();
    let other = tokio::runtime::Runtime::new().unwrap();
    let opener = client.clone();
    let first = other.spawn(async move { opener.watch("k").await });
    let _first = first.await.unwrap().unwrap();
    let mut watcher = client.watch("k").await.unwrap();
    let shutdown = tokio::task::spawn_blocking(move || drop(other));
    shutdown.await.unwrap();
    let revision = cluster.put("k", "v");
    assert_eq!(revisions(&mut watcher, 1).await, [revision]);
}

#[tokio::test]
async fn a_cache_outlasts_overload() {
    const OVERLOAD: &str = "etcdserver: too many requests";
    let (cluster, _members, client) = members(1).await;
    let mut cache = crate::recipe::PrefixCache::new(&client, "k").await.unwrap();
    cluster.state.lock().unwrap().watch_cancellation = Some(OVERLOAD);
    cluster.state.lock().unwrap().refusal = Some(Status::resource_exhausted(OVERLOAD));
    cluster.put("k", "v");
    let changed = tokio::time::timeout(PATIENCE, cache.changed()).await;
    changed.unwrap().unwrap();
    assert!(cache.get("k").unwrap().is_some());
}
