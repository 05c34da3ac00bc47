//! Which calls move on to another member, and which must not.

use std::time::Duration;

use tonic::Status;

use super::fake::{Cluster, Member, client_of_first, closed_endpoint, silent_listener};
use crate::{Client, Config, Credentials, EndpointError, Error, Get, Put, ServerErrorKind};

#[tokio::test]
async fn calls_go_to_a_member_that_answers() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let endpoints = [
        closed_endpoint().await,
        member.endpoint(),
        closed_endpoint().await,
    ];
    // Whichever endpoint is asked first.
    for _ in 0..4 {
        let client = Client::new(Config::new(endpoints.clone())).unwrap();
        client.put(Put::new("a", "1")).await.unwrap();
        assert_eq!(client.get(Get::key("a")).await.unwrap().count, 1);
    }
    assert_eq!(cluster.writes_count(), 4);
}

#[tokio::test]
async fn a_read_is_repeated_when_its_reply_is_lost() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let client = Client::new(Config::new([member.endpoint()])).unwrap();
    cluster.put("a", "1");
    cluster.state.lock().unwrap().replies_lost_count = 2;
    assert_eq!(client.get(Get::key("a")).await.unwrap().count, 1);
    assert_eq!(cluster.state.lock().unwrap().reads_count, 3);
}

#[tokio::test]
async fn a_write_is_not_repeated_when_its_reply_is_lost() {
    let cluster = Cluster::new();
    let (one, other) = (Member::start(&cluster).await, Member::start(&cluster).await);
    let client = Client::new(Config::new([one.endpoint(), other.endpoint()])).unwrap();
    cluster.state.lock().unwrap().replies_lost_count = 1;
    let error = client.put(Put::new("a", "1")).await.unwrap_err();
    assert!(matches!(error, Error::Connection { .. }), "{error:?}");
    assert!(!error.certainly_not_executed());
    assert_eq!(cluster.writes_count(), 1);
    client.put(Put::new("a", "2")).await.unwrap();
}

#[tokio::test]
async fn a_connection_lost_between_calls_costs_a_write_nothing_once_noticed() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let client = Client::new(Config::new([member.endpoint()])).unwrap();
    client.put(Put::new("a", "1")).await.unwrap();
    member.break_connections();
    // The read notices and reconnects, however often it has to.
    client.get(Get::key("a")).await.unwrap();
    client.put(Put::new("a", "2")).await.unwrap();
    assert_eq!(cluster.writes_count(), 2);
}

#[tokio::test]
async fn a_write_refused_for_want_of_a_leader_is_sent_again() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let client = Client::new(Config::new([member.endpoint()])).unwrap();
    let refusal = Status::unavailable("etcdserver: no leader");
    cluster.state.lock().unwrap().refusal = Some(refusal);
    client.put(Put::new("a", "1")).await.unwrap();
    assert_eq!(cluster.writes_count(), 1);
}

#[tokio::test]
async fn a_write_that_timed_out_at_the_server_is_not_sent_again() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let client = Client::new(Config::new([member.endpoint()])).unwrap();
    let refusal = Status::unavailable("etcdserver: request timed out");
    cluster.state.lock().unwrap().refusal = Some(refusal);
    let error = client.put(Put::new("a", "1")).await.unwrap_err();
    assert_eq!(error.server_kind(), Some(ServerErrorKind::Timeout));
    assert_eq!(cluster.writes_count(), 0);
}

#[tokio::test]
async fn when_nobody_listens_the_error_says_that_nothing_was_sent() {
    let mut config = Config::new([closed_endpoint().await]);
    // Ends between the second attempt and the third, not during one.
    config.request_timeout = Some(Duration::from_millis(250));
    let client = Client::new(config).unwrap();
    let error = client.put(Put::new("a", "1")).await.unwrap_err();
    let Error::Timeout {
        source: Some(source),
        ..
    } = &error
    else {
        panic!("{error:?}")
    };
    assert!(matches!(**source, Error::Unreachable { .. }), "{source:?}");
    assert!(error.certainly_not_executed());
}

#[tokio::test]
async fn a_write_that_nobody_answered_may_have_been_executed() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let mut config = Config::new([closed_endpoint().await, member.endpoint()]);
    config.request_timeout = Some(Duration::from_secs(1));
    let client = client_of_first(&config);
    cluster.state.lock().unwrap().replies_withheld_count = 1;
    let error = client.put(Put::new("a", "1")).await.unwrap_err();
    assert!(matches!(error, Error::Timeout { .. }), "{error:?}");
    assert_eq!(cluster.writes_count(), 1);
    assert!(!error.certainly_not_executed());
}

#[tokio::test]
async fn calls_that_wait_for_a_silent_host_leave_it_together() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let (silent, _queue) = silent_listener().await;
    let silent = silent.local_addr().unwrap().to_string();
    let mut config = Config::new([silent, member.endpoint()]);
    config.dial_timeout = Duration::from_millis(300);
    // Enough for some dials, but not for one per call.
    config.request_timeout = Some(Duration::from_secs(5));
    let client = client_of_first(&config);
    let calls = (0..100).map(|_| client.put(Put::new("a", "1")));
    for result in futures_util::future::join_all(calls).await {
        result.unwrap();
    }
    assert_eq!(cluster.writes_count(), 100);
}

#[tokio::test]
async fn a_stream_of_pairs_opens_in_time_or_not_at_all() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let mut config = Config::new([member.endpoint()]);
    config.request_timeout = Some(Duration::from_millis(300));
    let client = Client::new(config).unwrap();
    cluster.state.lock().unwrap().replies_withheld_count = 1;
    let opening = tokio::time::timeout(Duration::from_secs(30), client.get_stream("a"));
    let error = opening.await.expect("the client's own limit").unwrap_err();
    assert!(matches!(error, Error::Timeout { .. }), "{error:?}");
}

#[tokio::test]
async fn a_member_that_cannot_serve_is_left_for_another_one() {
    let cluster = Cluster::new();
    let (one, other) = (Member::start(&cluster).await, Member::start(&cluster).await);
    let client = Client::new(Config::new([one.endpoint(), other.endpoint()])).unwrap();
    cluster.put("a", "1");
    let refuse = |status| cluster.state.lock().unwrap().refusal = Some(status);
    refuse(Status::data_loss("quoin: the state of this member differs"));
    assert_eq!(client.get(Get::key("a")).await.unwrap().count, 1);
    client.put(Put::new("a", "1")).await.unwrap();
    // A write is not sent again, but the next one goes elsewhere.
    let in_use = async || {
        client
            .core
            .balancer
            .connection()
            .await
            .unwrap()
            .place()
            .address
    };
    let refusing = in_use().await;
    refuse(Status::deadline_exceeded("context deadline exceeded"));
    let error = client.put(Put::new("a", "2")).await.unwrap_err();
    assert_eq!(error.server_kind(), Some(ServerErrorKind::DeadlineExceeded));
    client.put(Put::new("a", "3")).await.unwrap();
    assert_ne!(in_use().await, refusing);
}

#[tokio::test]
async fn who_is_not_recognised_signs_in_again() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let mut config = Config::new([member.endpoint()]);
    config.credentials = Some(Credentials {
        name: "root".to_owned(),
        password: "secret".to_owned(),
    });
    let client = Client::new(config).unwrap();
    let no_user = "etcdserver: user name is empty";
    for text in [no_user, "etcdserver: revision of auth store is old"] {
        cluster.state.lock().unwrap().refusal = Some(Status::invalid_argument(text));
        client.put(Put::new("a", "1")).await.unwrap();
    }
    // Watchers are refused in a response, which has the code in its text.
    let reason = "rpc error: code = InvalidArgument desc = etcdserver: user name is empty";
    cluster.state.lock().unwrap().watch_refusal = Some(reason);
    client.watch("a").await.unwrap();
    assert_eq!(cluster.state.lock().unwrap().sign_ins_count, 4);
}

#[tokio::test]
async fn large_replies_are_accepted() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let client = Client::new(Config::new([member.endpoint()])).unwrap();
    cluster.put("large", vec![7; 16 * 1024 * 1024]);
    let reply = client.get(Get::key("large")).await.unwrap();
    assert_eq!(reply.kvs[0].value.len(), 16 * 1024 * 1024);
}

#[tokio::test]
async fn a_leader_is_required_where_configured() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    for require_leader in [true, false] {
        let config = Config {
            require_leader,
            ..Config::new([member.endpoint()])
        };
        let client = Client::new(config).unwrap();
        client.get(Get::key("a")).await.unwrap();
        assert_eq!(
            cluster.state.lock().unwrap().leader_required,
            require_leader
        );
        cluster.state.lock().unwrap().refusal = Some(Status::unavailable("etcdserver: no leader"));
        let refused = client
            .get(Get::key("a"))
            .await
            .err()
            .and_then(|e| e.server_kind());
        assert_eq!(refused, require_leader.then_some(ServerErrorKind::NoLeader));
    }
}

#[tokio::test]
async fn endpoints_that_cannot_be_used_are_refused_at_once() {
    let refused =
        |endpoints: &[&str]| Client::new(Config::new(endpoints.iter().copied())).unwrap_err();
    assert_eq!(refused(&[]), EndpointError::None);
    let error = refused(&["127.0.0.1:1", "ftp://127.0.0.1:2"]);
    assert!(
        matches!(error, EndpointError::SchemeUnsupported { .. }),
        "{error:?}"
    );
}

#[tokio::test]
async fn a_held_write_is_not_sent_to_another_member_of_that_cluster() {
    let cluster = Cluster::new();
    let members = [Member::start(&cluster).await, Member::start(&cluster).await];
    let client = Client::new(Config::new(members.iter().map(Member::endpoint))).unwrap();
    client.get("a").await.unwrap();
    cluster.become_standby();
    let text = "quoin: a move held the call for too long; see `quoinctl move status`";
    cluster.state.lock().unwrap().refusal = Some(Status::unavailable(text));
    let error = client.put(("a", "1")).await.unwrap_err();
    assert!(error.certainly_not_executed());
    assert_eq!(error.to_string(), text);
}

#[tokio::test]
async fn an_oversized_request_is_not_executed_unlike_one_with_an_oversized_reply() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let mut config = Config::new([member.endpoint()]);
    config.send_bytes_max = 100;
    let client = Client::new(config).unwrap();
    let error = client.put(Put::new("a", vec![0; 100])).await.unwrap_err();
    assert!(
        error.certainly_not_executed() && error.to_string().contains("105 vs. 100"),
        "{error}"
    );
    for (bytes, is_request) in [(6, true), (5000, false)] {
        let text = format!("grpc: received message larger than max ({bytes} vs. 5)");
        cluster.state.lock().unwrap().refusal = Some(Status::resource_exhausted(text));
        let error = client.put(Put::new("a", "1")).await.unwrap_err();
        assert_eq!(error.certainly_not_executed(), is_request, "{error}");
    }
    let text = "grpc: received message larger than max (9 vs. 5)";
    cluster.state.lock().unwrap().refusal = Some(Status::resource_exhausted(text));
    for key in ["a".repeat(101), "a".to_owned()] {
        let error = client.watch(&key).await.unwrap_err();
        assert_eq!(error.server_kind(), Some(ServerErrorKind::RequestTooLarge));
    }
}
