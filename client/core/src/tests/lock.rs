//! Locks.

use std::time::Duration;

use tokio::task::JoinHandle;
use tonic::Status;

use super::fake::{Cluster, Member};
use crate::recipe::{Mutex, MutexGuard, Session};
use crate::{Client, Config, Error, ServerErrorKind};

#[tokio::test]
async fn a_lock_is_released_even_if_the_reply_is_lost() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let client = Client::new(Config::new([member.endpoint()])).unwrap();
    let guard = Mutex::new(&client, "lock", 7).lock().await.unwrap();
    assert_eq!(guard.key(), "lock/7");
    cluster.state.lock().unwrap().replies_lost_count = 1;
    guard.unlock().await.unwrap();
}

#[tokio::test]
async fn a_lock_whose_first_reply_does_not_come_is_taken_once() {
    let cluster = Cluster::new();
    let (one, other) = (Member::start(&cluster).await, Member::start(&cluster).await);
    let mut config = Config::new([one.endpoint(), other.endpoint()]);
    config.request_timeout = Some(Duration::from_secs(2));
    let client = Client::new(config).unwrap();
    cluster.state.lock().unwrap().replies_lost_count = 1;
    let guard = Mutex::new(&client, "lock", 7).lock().await.unwrap();
    assert_eq!((guard.create_revision(), cluster.writes_count()), (2, 1));
    cluster.state.lock().unwrap().replies_withheld_count = 1;
    let guard = Mutex::new(&client, "lock", 7).lock().await.unwrap();
    assert_eq!((guard.create_revision(), cluster.writes_count()), (2, 1));
}

#[tokio::test]
async fn a_lock_that_may_be_taken_later_is_not_asked_for_twice() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let client = Client::new(Config::new([member.endpoint()])).unwrap();
    let refusal = Status::unavailable("etcdserver: request timed out");
    cluster.state.lock().unwrap().refusal = Some(refusal);
    let error = Mutex::new(&client, "lock", 7).lock().await.unwrap_err();
    assert_eq!(error.server_kind(), Some(ServerErrorKind::Timeout));
    assert_eq!(cluster.writes_count(), 0);
}

/// Waits for a lock that is held, and has begun to watch the holder's key.
async fn waiter(cluster: &Cluster, member: &Member) -> JoinHandle<Result<MutexGuard, Error>> {
    let client = Client::new(Config::new([member.endpoint()])).unwrap();
    // The holder. The fake finds one key, not a range: here that of the prefix.
    cluster.put("lock/", "");
    let mutex = Mutex::new(&client, "lock", 7);
    let waiting = tokio::spawn(async move { mutex.lock().await });
    while cluster.state.lock().unwrap().watch_starts.is_empty() {
        tokio::task::yield_now().await;
    }
    waiting
}

#[tokio::test]
async fn who_waits_for_a_lock_does_not_stay_with_a_member_that_is_cut_off() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let waiting = waiter(&cluster, &member).await;
    // What makes a member end the stream once it has lost its leader.
    assert!(cluster.state.lock().unwrap().leader_required);
    waiting.abort();
}

#[tokio::test]
async fn who_waits_for_a_lock_outlasts_a_compaction() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let waiting = waiter(&cluster, &member).await;
    cluster.forget("lock/");
    cluster.state.lock().unwrap().compact_revision = 100;
    member.break_connections();
    let guard = waiting.await.unwrap().unwrap();
    assert_eq!(guard.create_revision(), 3);
}

#[tokio::test]
async fn a_session_deletes_a_key_as_soon_as_its_late_write_lands() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let client = Client::new(Config::new([member.endpoint()])).unwrap();
    {
        let mut state = cluster.state.lock().unwrap();
        (state.renewals_left_count, state.ttl_seconds) = (1, 600);
    }
    let session = Session::new(&client, Duration::from_secs(600))
        .await
        .unwrap();
    let refusal = Status::unavailable("etcdserver: request timed out");
    cluster.state.lock().unwrap().refusal = Some(refusal);
    session.lock("lock").await.unwrap_err();
    let repeated = async {
        while cluster.state.lock().unwrap().watch_starts.is_empty() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(cluster.state.lock().unwrap().deletes_count, 0);
        cluster.put(&format!("lock/{:x}-0", session.lease()), "");
        while cluster.state.lock().unwrap().deletes_count == 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), repeated)
        .await
        .unwrap();
}
