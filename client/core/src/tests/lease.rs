//! Lease keepers.

use std::time::Duration;

use tonic::Status;

use super::fake::{Cluster, Member, client_of_first};
use crate::{Client, Config, Error};

/// Longer than any test takes.
const PATIENCE: Duration = Duration::from_secs(30);

#[tokio::test]
async fn a_keeper_renews_until_the_lease_is_gone_and_then_says_so() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let client = Client::new(Config::new([member.endpoint()])).unwrap();
    cluster.state.lock().unwrap().renewals_left_count = 3;
    let mut keeper = client.keep_alive(7).await.unwrap();
    assert!(keeper.is_alive());
    for _ in 0..3 {
        let renewal = tokio::time::timeout(PATIENCE, keeper.renewed())
            .await
            .unwrap();
        assert_eq!(
            renewal.map(|renewal| (renewal.id, renewal.ttl)),
            Some((7, 1))
        );
    }
    let reason = tokio::time::timeout(PATIENCE, keeper.lost()).await.unwrap();
    assert!(
        matches!(*reason, Error::LeaseExpired { id: 7 }),
        "{reason:?}"
    );
    assert!(!keeper.is_alive());
    assert!(keeper.renewed().await.is_none());
}

#[tokio::test]
async fn a_lease_is_not_alive_after_a_time_in_which_nobody_could_renew_it() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let client = Client::new(Config::new([member.endpoint()])).unwrap();
    cluster.state.lock().unwrap().renewals_left_count = 100;
    let keeper = client.keep_alive(7).await.unwrap();
    assert!(keeper.is_alive());
    // Blocks the runtime, and with it the keeper's task.
    std::thread::sleep(Duration::from_millis(1_100));
    assert!(!keeper.is_alive());
}

#[tokio::test]
async fn a_renewal_whose_reply_is_lost_is_repeated() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let client = Client::new(Config::new([member.endpoint()])).unwrap();
    {
        let mut state = cluster.state.lock().unwrap();
        state.renewals_left_count = 100;
        state.replies_lost_count = 1;
    }
    assert_eq!(client.keep_alive_once(7).await.unwrap().ttl, 1);
}

#[tokio::test]
async fn a_keeper_without_a_member_gives_the_lease_up_after_its_time_to_live() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let client = Client::new(Config::new([member.endpoint()])).unwrap();
    cluster.state.lock().unwrap().renewals_left_count = 100;
    let mut keeper = client.keep_alive(7).await.unwrap();
    member.break_connections();
    drop(member);
    let reason = tokio::time::timeout(PATIENCE, keeper.lost()).await.unwrap();
    assert!(
        matches!(*reason, Error::LeaseExpired { id: 7 }),
        "{reason:?}"
    );
}

#[tokio::test]
async fn a_keeper_outlasts_refusals_and_members_that_do_not_answer() {
    let cluster = Cluster::new();
    let (one, other) = (Member::start(&cluster).await, Member::start(&cluster).await);
    let client = Client::new(Config::new([one.endpoint(), other.endpoint()])).unwrap();
    {
        let mut state = cluster.state.lock().unwrap();
        state.renewals_left_count = 100;
        state.ttl_seconds = 3;
    }
    let mut keeper = client.keep_alive(7).await.unwrap();
    assert!(keeper.renewed().await.is_some());
    let refusal = Status::unknown("etcdserver: too many requests");
    cluster.state.lock().unwrap().refusal = Some(refusal);
    assert!(keeper.renewed().await.is_some());
    cluster.state.lock().unwrap().replies_withheld_count = 1;
    assert!(keeper.renewed().await.is_some());
    assert!(keeper.is_alive());
}

#[tokio::test]
async fn a_first_renewal_that_took_long_is_as_good_as_any() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    cluster.state.lock().unwrap().renewals_left_count = 100;
    // Says nothing, and breaks the connection after more than the time to live.
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = silent.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((connection, _)) = silent.accept().await {
            tokio::time::sleep(Duration::from_millis(1_200)).await;
            drop(connection);
        }
    });
    let client = client_of_first(&Config::new([address, member.endpoint()]));
    let mut keeper = client.keep_alive(7).await.unwrap();
    for _ in 0..2 {
        assert!(keeper.renewed().await.is_some());
    }
}

#[tokio::test]
async fn an_unknown_lease_cannot_be_kept() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let client = Client::new(Config::new([member.endpoint()])).unwrap();
    let error = client.keep_alive(7).await.unwrap_err();
    assert!(matches!(error, Error::LeaseExpired { id: 7 }), "{error:?}");
}
