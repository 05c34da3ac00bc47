//! The JSON gateway, where traces of etcd cannot show it: limits, full duplex over HTTP/1.1,
//! clients that go away, large replies, and shutdown.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use quoin_tests::{
    cluster::{Cluster, Options},
    conformance::{
        client::{Metadata, Stream},
        endpoint::Endpoint,
        web,
    },
    http, wait,
};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::support::{get, put};

/// Watches the key "a".
const WATCH: &str = r#"{"create_request": {"key": "YQ=="}}"#;
/// The limit for JSON with `--max-request-bytes=1024`.
const JSON_BYTES_MAX: usize = 2 * (1024 + 512 * 1024);

async fn start(flags: &[&str]) -> (Cluster, Endpoint) {
    let cluster = Cluster::start(Options::new(1).flags(flags)).await.unwrap();
    let endpoint = Endpoint::plain(&cluster.url(0));
    (cluster, endpoint)
}

/// The HTTP status and the lines of the response.
async fn post(endpoint: &Endpoint, path: &str, body: String) -> (Value, Vec<Value>) {
    let (target, headers) = (format!("POST {path}"), Metadata::new());
    let (head, lines) = web::call(endpoint, &target, &headers, body).await.unwrap();
    (head["status"].clone(), lines)
}

async fn open(endpoint: &Endpoint, target: &str, first: &str) -> Stream {
    let stream = web::open(endpoint, target, &Metadata::new(), None).unwrap();
    stream.send(first.to_owned().into()).await.unwrap();
    stream
}

/// The next line of a response, without its head.
async fn line(stream: &mut Stream) -> Value {
    loop {
        let line = web::parse(&stream.receive().await.unwrap().unwrap().unwrap());
        if line.get("status").is_none() {
            return line;
        }
    }
}

/// A keep-alive request of exactly `bytes` bytes.
fn padded(bytes: usize) -> String {
    format!(r#"{{"ID":7,"padding":"{}"}}"#, "x".repeat(bytes - 21))
}

#[tokio::test]
async fn requests_are_limited_in_bytes_and_in_nesting() {
    let (_cluster, endpoint) = start(&["--max-request-bytes=1024"]).await;
    let path = "/v3/lease/timetolive";
    assert_eq!(post(&endpoint, path, padded(JSON_BYTES_MAX)).await.0, 200);
    let (status, lines) = post(&endpoint, path, padded(JSON_BYTES_MAX + 1)).await;
    assert_eq!((status, &lines[0]["code"]), (json!(429), &json!(8)));

    // On a stream the limit is for each message, not for the body.
    let mut stream = open(
        &endpoint,
        "POST /v3/lease/keepalive",
        &padded(JSON_BYTES_MAX),
    )
    .await;
    for next in [100, JSON_BYTES_MAX + 1] {
        assert_eq!(line(&mut stream).await["result"]["ID"], "7");
        stream.send(padded(next).into()).await.unwrap();
    }
    assert_eq!(line(&mut stream).await["error"]["code"], 8);

    let mut socket = open(&endpoint, "WS /v3/watch", &padded(JSON_BYTES_MAX + 1)).await;
    socket.receive().await.unwrap().unwrap().unwrap_err();

    let nested = |depth| {
        let (open, close) = (r#"{"success":[{"request_txn":"#, "}]}");
        format!("{}{{}}{}", open.repeat(depth), close.repeat(depth))
    };
    assert_eq!(post(&endpoint, "/v3/kv/txn", nested(40)).await.0, 200);
    let (status, lines) = post(&endpoint, "/v3/kv/txn", nested(500)).await;
    assert_eq!(status, 400);
    assert!(lines[0].to_string().contains("nested deeper"), "{lines:?}");
    let many = format!(r#"{{"compare":[{}{{}}]}}"#, "{},".repeat(50_000));
    let (status, lines) = post(&endpoint, "/v3/kv/txn", many).await;
    assert_eq!(status, 400);
    assert!(lines[0].to_string().contains("100000 values"), "{lines:?}");
}

#[tokio::test]
async fn streams_are_full_duplex_and_end_with_their_client_or_their_server() {
    let (mut cluster, endpoint) = start(&[]).await;
    let port = cluster.member(0).unwrap().client_port;
    let http2 = Endpoint {
        is_http2: true,
        ..endpoint.clone()
    };
    let ways = [
        (&endpoint, "POST /v3/watch"),
        (&endpoint, "WS /v3/watch"),
        (&http2, "POST /v3beta/watch"),
    ];
    for (endpoint, target) in ways {
        let mut stream = open(endpoint, target, WATCH).await;
        assert_eq!(line(&mut stream).await["result"]["created"], true);
        put(&cluster, 0, "a", "1").await;
        assert_eq!(
            line(&mut stream).await["result"]["events"][0]["kv"]["value"],
            "MQ=="
        );
        stream.send(WATCH.into()).await.unwrap();
        assert_eq!(line(&mut stream).await["result"]["watch_id"], "1");
        drop(stream);
        let released = wait::until("watchers to end", wait::DEADLINE, async || {
            let count = http::metric(port, "etcd_debugging_mvcc_watcher_total")
                .await
                .unwrap();
            (count == 0.0).then_some(()).ok_or(count)
        });
        released.await.unwrap();

        let mut malformed = open(endpoint, target, WATCH).await;
        line(&mut malformed).await;
        malformed
            .send(r#"{"cancel_request": 1}"#.into())
            .await
            .unwrap();
        assert_eq!(line(&mut malformed).await["error"]["code"], 3);
    }
    let mut kept = Vec::new();
    for (endpoint, target) in ways {
        kept.push(open(endpoint, target, WATCH).await);
        line(kept.last_mut().unwrap()).await;
    }
    let log = cluster.terminate(0).await.unwrap();
    assert!(!log.contains("connections that did not end"), "{log}");
    for mut stream in kept {
        assert_eq!(line(&mut stream).await["error"]["code"], 14);
    }
}

#[tokio::test]
async fn a_waiter_that_disconnects_leaves_the_queue_of_a_lock() {
    let (cluster, endpoint) = start(&[]).await;
    put(&cluster, 0, "l/holder", "").await;
    post(&endpoint, "/v3/lease/grant", r#"{"ID":1,"TTL":600}"#.into()).await;
    let queued = async |expected: bool| {
        let seen = wait::until("the waiter's key", wait::DEADLINE, async || {
            let is_queued = get(&cluster, 0, "l/1").await.is_some();
            (is_queued == expected).then_some(()).ok_or(is_queued)
        });
        seen.await.unwrap();
    };
    for target in ["POST /v3/lock/lock", "WS /v3/lock/lock"] {
        let mut waiter = open(&endpoint, target, r#"{"name":"bA==","lease":1}"#).await;
        waiter.half_close();
        queued(true).await;
        drop(waiter);
        queued(false).await;
    }
}

#[tokio::test]
async fn a_large_range_and_a_snapshot_arrive_whole() {
    let (cluster, endpoint) = start(&[]).await;
    let value = |number: usize| format!("{number:04}").repeat(10_000);
    for number in 0..20 {
        put(&cluster, 0, &format!("k{number:02}"), &value(number)).await;
    }
    let decoded = |text: &Value| BASE64_STANDARD.decode(text.as_str().unwrap()).unwrap();
    let all = r#"{"key":"AA==","range_end":"AA=="}"#;
    let (_, lines) = post(&endpoint, "/v3/kv/range", all.into()).await;
    let found = lines[0]["kvs"].as_array().unwrap().iter();
    let found = found.map(|pair| decoded(&pair["value"]));
    assert!(found.eq((0..20).map(|number| value(number).into_bytes())));

    let (_, lines) = post(&endpoint, "/v3/maintenance/snapshot", String::new()).await;
    let blobs = lines
        .iter()
        .flat_map(|line| decoded(&line["result"]["blob"]));
    let file: Vec<u8> = blobs.collect();
    let (database, checksum) = file.split_at(file.len() - 32);
    assert!(database.len() > 800_000);
    assert_eq!(Sha256::digest(database).as_slice(), checksum);
}

/// Patroni keeps its connections, and reads streams with a client that insists on chunks.
#[tokio::test]
async fn a_connection_serves_many_requests_and_streams_are_chunked() {
    let (_cluster, endpoint) = start(&[]).await;
    let request = |path: &str, body: &str, connection: &str| {
        format!(
            "POST /v3/{path} HTTP/1.1\r\nHost: x\r\nConnection: {connection}\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        )
    };
    let ignored_tail = format!(r#"{{"key":"YQ=="}}{}"#, "x".repeat(500_000));
    let requests = [
        request("kv/put", &ignored_tail, "keep-alive"),
        request("kv/range", "{}", "keep-alive"),
        request("lease/keepalive", r#"{"ID":"7","retry":null}"#, "close"),
    ];
    let mut socket = TcpStream::connect(&endpoint.address).await.unwrap();
    socket
        .write_all(requests.concat().as_bytes())
        .await
        .unwrap();
    let mut text = String::new();
    socket.read_to_string(&mut text).await.unwrap();
    let responses: Vec<_> = text.split("HTTP/1.1 ").skip(1).collect();
    let statuses: Vec<_> = responses.iter().map(|response| &response[..3]).collect();
    assert_eq!(statuses, ["200", "400", "200"], "{text}");
    assert!(
        responses[2].contains("transfer-encoding: chunked"),
        "{text}"
    );
}

#[tokio::test]
async fn hosts_and_origins_are_checked_for_http2_and_websockets() {
    let flags = ["--host-whitelist=127.0.0.1", "--cors=http://a.example:80"];
    let (_cluster, mut endpoint) = start(&flags).await;
    let own = format!("http://{}", endpoint.address);
    for (origin, is_allowed) in [("http://a.example:80", true), (&own, true), ("null", false)] {
        let headers = Metadata::from([("Origin".to_owned(), origin.to_owned())]);
        let mut socket = web::open(&endpoint, "WS /v3/watch", &headers, None).unwrap();
        socket.send(WATCH.into()).await.unwrap();
        match socket.receive().await.unwrap().unwrap() {
            Ok(_) => assert!(is_allowed),
            Err(refusal) => assert!(!is_allowed && refusal.message().contains("403")),
        }
    }
    endpoint.is_http2 = true;
    for (host, status) in [("127.0.0.1:1", 200), ("other.example", 421)] {
        let headers = Metadata::from([("Host".to_owned(), host.to_owned())]);
        let response = web::call(&endpoint, "POST /v3/lease/leases", &headers, "").await;
        assert_eq!(response.unwrap().0["status"], status);
    }
}
