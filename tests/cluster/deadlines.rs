//! The server ends a call at its `grpc-timeout`, and counts how calls end.

use quoin_tests::{
    cluster::{Cluster, Options},
    http, wait,
};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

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
    caller.ok("Lock.Lock", json!({"name": "q"})).await;
    // Through the gateway, because a gRPC client would give up by its own timer.
    let port = cluster.member(0).unwrap().client_port;
    let mut socket = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let request = "POST /v3/lock/lock HTTP/1.1\r\nHost: localhost\r\nGrpc-Timeout: 200m\r\n\
        Connection: close\r\nContent-Length: 15\r\n\r\n{\"name\":\"cQ==\"}";
    socket.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 504"), "{response}");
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
