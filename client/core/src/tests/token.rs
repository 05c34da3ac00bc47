//! Logins and the renewal of tokens.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, future::join_all};

use super::fake::{Cluster, Member};
use crate::{Client, Config, Put, ServerErrorKind, Tls};

async fn start(password: &str) -> (Arc<Cluster>, Member, Client) {
    let cluster = Cluster::new();
    cluster.state.lock().unwrap().valid_token = Some(1);
    let member = Member::start(&cluster).await;
    let builder = Client::builder(Config::new([member.endpoint()]));
    let client = builder.user("app", password).build().unwrap();
    (cluster, member, client)
}

fn logins_count(cluster: &Cluster) -> usize {
    cluster.state.lock().unwrap().sign_ins_count
}

#[tokio::test]
async fn concurrent_calls_share_each_login() {
    let (cluster, _member, client) = start("secret").await;
    // Authentication is disabled, then enabled, then the token expires.
    for (round, token) in [None, Some(1), Some(2)].into_iter().enumerate() {
        cluster.state.lock().unwrap().valid_token = token;
        for result in join_all((0..50).map(|_| client.put(Put::new("a", "1")))).await {
            result.unwrap();
        }
        assert_eq!(logins_count(&cluster), round + 1);
    }
    assert_eq!(cluster.writes_count(), 150);
    let other = client.with_endpoints(client.endpoints()).unwrap();
    other.get("a").await.unwrap();
    assert_eq!(logins_count(&cluster), 3);
}

#[tokio::test]
async fn concurrent_calls_share_a_refused_login() {
    let (cluster, _member, client) = start("wrong").await;
    for result in join_all((0..50).map(|_| client.put(Put::new("a", "1")))).await {
        let error = result.unwrap_err();
        assert_eq!(error.server_kind(), Some(ServerErrorKind::AuthFailed));
        assert!(error.certainly_not_executed());
    }
    assert_eq!(logins_count(&cluster), 1);
    client.login().await.unwrap_err();
    assert_eq!(logins_count(&cluster), 2);
}

#[tokio::test]
async fn a_running_watch_resumes_with_a_new_token_and_ends_without_permission() {
    let (cluster, _member, client) = start("secret").await;
    let mut watcher = client.watch("a").await.unwrap();
    let stale =
        "rpc error: code = InvalidArgument desc = etcdserver: revision of auth store is old";
    for (token, reason) in [(2, stale), (3, "etcdserver: invalid auth token")] {
        {
            let mut state = cluster.state.lock().unwrap();
            state.valid_token = Some(token);
            state.watch_cancellation = Some(reason);
        }
        let revision = cluster.put("a", "1");
        let events = watcher.next().await.unwrap().unwrap().events;
        assert_eq!(events[0].kv.as_ref().unwrap().mod_revision, revision);
        assert_eq!(logins_count(&cluster), token);
    }
    let denied = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
    cluster.state.lock().unwrap().watch_cancellation = Some(denied);
    cluster.put("a", "secret");
    let error = watcher.next().await.unwrap().unwrap_err();
    assert_eq!(error.server_kind(), Some(ServerErrorKind::PermissionDenied));
    assert!(watcher.next().await.is_none());
    assert_eq!(logins_count(&cluster), 3);
}

#[tokio::test]
async fn a_lease_is_kept_alive_with_a_new_token() {
    let (cluster, _member, client) = start("secret").await;
    {
        let mut state = cluster.state.lock().unwrap();
        (state.renewals_left_count, state.ttl_seconds) = (10, 3);
    }
    let mut keeper = client.keep_alive(7).await.unwrap();
    keeper.renewed().await.unwrap();
    cluster.state.lock().unwrap().valid_token = Some(2);
    let renewed = tokio::time::timeout(Duration::from_secs(30), keeper.renewed());
    assert!(renewed.await.unwrap().is_some());
    assert_eq!(logins_count(&cluster), 2);
}

#[tokio::test]
async fn a_token_that_a_restored_etcd_waits_for_is_replaced() {
    let (cluster, member, client) = start("secret").await;
    let reconnect = async || {
        let left = client.core.balancer.in_use().unwrap().left();
        member.break_connections();
        left.await;
        client.put(("a", "1")).await.unwrap();
    };
    client.get("a").await.unwrap();
    reconnect().await;
    assert_eq!(logins_count(&cluster), 1);
    {
        let mut state = cluster.state.lock().unwrap();
        (state.valid_token, state.awaits_other_tokens) = (Some(2), true);
    }
    reconnect().await;
    assert_eq!(cluster.writes_count(), 2);
    // A new client inherits a token, and has no earlier connection.
    cluster.state.lock().unwrap().valid_token = Some(3);
    let other = client.with_endpoints(client.endpoints()).unwrap();
    other.get("a").await.unwrap();
    // Behind a proxy, no connection breaks, and the probe passes.
    {
        let mut state = cluster.state.lock().unwrap();
        (state.valid_token, state.is_proxy) = (Some(4), true);
    }
    let hasty = other.with_timeout(Duration::from_millis(200));
    let is_served = async |_| hasty.get("a").await.is_ok();
    assert!(futures_util::stream::iter(0..150).any(is_served).await);
}

#[tokio::test]
async fn a_given_token_is_not_renewed() {
    let (cluster, member, _) = start("secret").await;
    let mut config = Config::new([member.endpoint()]);
    config.token = Some("expired".to_owned());
    let client = Client::builder(config).user("app", "secret").build();
    let error = client.unwrap().get("a").await.unwrap_err();
    assert_eq!(error.server_kind(), Some(ServerErrorKind::InvalidAuthToken));
    assert_eq!(logins_count(&cluster), 0);
}

#[tokio::test]
async fn debug_output_has_no_secret() {
    let (_cluster, _member, client) = start("secret").await;
    client.login().await.unwrap();
    let mut config = client.config().clone();
    config.token = Some("secret".to_owned());
    let builder = Client::builder(config).tls(Tls::new().identity_pem("public", "secret"));
    let text = format!("{client:?} {builder:?}");
    assert!(text.contains("app"), "{text}");
    let bytes = format!("{:?}", b"secret").replace(['[', ']'], "");
    for secret in ["secret", "issued-", &bytes] {
        assert!(!text.contains(secret), "{text}");
    }
}

#[test]
fn debug_output_of_messages_has_no_secret() {
    use crate::proto::etcdserverpb as pb;

    let (name, secret) = (|| "app".to_owned(), || "secret".to_owned());
    let messages = (
        pb::AuthenticateRequest {
            name: name(),
            password: secret(),
        },
        pb::AuthenticateResponse {
            header: None,
            token: secret(),
        },
        pb::AuthUserAddRequest {
            name: name(),
            password: secret(),
            options: None,
            hashed_password: secret(),
        },
        pb::AuthUserChangePasswordRequest {
            name: name(),
            password: secret(),
            hashed_password: secret(),
        },
    );
    let text = format!("{messages:?}");
    assert!(text.contains("app") && !text.contains("secret"), "{text}");
}

#[tokio::test]
async fn logins_with_a_password_that_is_being_rotated_are_a_second_apart() {
    let (cluster, member, wrong) = start("wrong").await;
    let credentials = wrong.config().credentials.clone().unwrap();
    let builder = Client::builder(Config::new([member.endpoint()]));
    let client = builder
        .credentials_from(move || Ok(credentials.clone()))
        .build()
        .unwrap();
    let began = std::time::Instant::now();
    for _ in 0..3 {
        client.get("a").await.unwrap_err();
    }
    assert!(logins_count(&cluster) as u64 <= began.elapsed().as_secs() + 1);
}
