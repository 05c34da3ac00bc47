//! The server ends a call at its `grpc-timeout`, and counts how calls end.

use quoin_tests::{
    cluster::{Cluster, Options},
    http, wait,
};
use serde_json::json;

use crate::caller::Caller;

/// Waits until one call of the method was counted with this code.
async fn counted_once(cluster: &Cluster, method: &str, code: &str) {
    let port = cluster.member(0).unwrap().client_port;
    let labels = format!("grpc_code=\"{code}\",grpc_method=\"{method}\"");
    let counted = wait::until(&labels, wait::DEADLINE, async || {
        let (_, text) = http::get(port, "/metrics").await.unwrap();
        let line = text.lines().find(|line| line.contains(&labels)).unwrap();
        line.ends_with(" 1").then_some(()).ok_or(line.to_owned())
    });
    counted.await.unwrap();
}

#[tokio::test]
async fn calls_and_streams_end_at_their_deadline_and_are_counted() {
    let cluster = Cluster::start(Options::new(1)).await.unwrap();
    let caller = Caller::new(&cluster, 0);
    let hurried = caller.with("grpc-timeout", "500m");
    caller.ok("Lock.Lock", json!({"name": "held"})).await;
    hurried
        .call("Lock.Lock", json!({"name": "held"}))
        .await
        .unwrap_err();
    counted_once(&cluster, "Lock", "DeadlineExceeded").await;

    // This client's timer stops with the response headers, so the server ends the stream.
    let create = json!({"create_request": {"key": "k"}});
    let hurried = caller.with("grpc-timeout", "2S");
    let mut watch = hurried.open("Watch.Watch", create.clone()).await;
    assert_eq!(watch.next().await.unwrap()["created"], true);
    assert_eq!(watch.next().await, Err("context deadline exceeded".into()));
    counted_once(&cluster, "Watch", "DeadlineExceeded").await;

    caller.ok("Watch.Watch", create).await;
    counted_once(&cluster, "Watch", "Canceled").await;

    let malformed = caller.with("grpc-timeout", "soon");
    let refusal = malformed.call("KV.Put", json!({"key": "k"})).await;
    assert_eq!(refusal, Err("malformed grpc-timeout: \"soon\"".into()));
}
