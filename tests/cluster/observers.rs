//! What a member tells of its calls: top, the audit log and traces. And the console's guards.

use std::{fs, time::Duration};

use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    service::TowerToHyperService,
};
use opentelemetry_proto::tonic::{
    collector::trace::v1::{
        ExportTraceServiceRequest, ExportTraceServiceResponse,
        trace_service_server::{TraceService, TraceServiceServer},
    },
    trace::v1::Span,
};
use quoin_client::{Client, Config, Delete, Put, Txn, Watch};
use quoin_proto::etcdserverpb::WatchCreateRequest;
use quoin_tests::{
    cluster::{Cluster, Options},
    http,
    upgrade::users::{self, ALICE, ROOT},
    wait,
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::mpsc,
};
use tonic::{Request, Response, Status};

use crate::{
    client_tls::{command, succeed},
    support::{self, CALM, put_request},
    time_machine::signed_in,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn top_adds_up_the_members_and_names_one_that_is_down() {
    let flags = [CALM[0], "--warning-unary-request-duration=1us"];
    let mut cluster = Cluster::start(Options::new(3).flags(flags)).await.unwrap();
    let leader = cluster.wait_leader().await.unwrap();
    let (asked, down) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.kill(down).unwrap();
    let create = WatchCreateRequest {
        key: "/big/one/value".into(),
        ..Default::default()
    };
    let _stalled = support::Watch::open(&cluster, leader, create).await;
    let (large, mut large_count) = ("x".repeat(1 << 20), 0);
    let line = format!("--endpoints={} top --once", cluster.url(asked));
    let report = wait::until("a full report", wait::DEADLINE, async || {
        for member in [leader, asked, leader] {
            support::put(&cluster, member, "/app/cache/hot", "v").await;
            support::get(&cluster, member, "/app/cache/hot").await;
        }
        if large_count < 24 {
            for _ in 0..4 {
                large_count += 1;
                support::put(&cluster, leader, "/big/one/value", &large).await;
            }
        }
        let report = succeed(&mut command(&format!("{line} -w json")));
        let report: Value = serde_json::from_str(&report).unwrap();
        let is_full = report["keys"][0]["name"] == "/app/cache/hot"
            && report["watchers"][0]["key"] == "/big/one/value";
        is_full.then(|| report.clone()).ok_or(report)
    });
    let report = report.await.unwrap();
    assert_eq!(report["prefixes"][0]["name"], "/app/cache/");
    assert_eq!(report["clients"][0]["name"], "127.0.0.1");
    assert_eq!(report["stored"][0]["prefix"], "/big/one/");
    assert!(report["stored"][0]["bytes"].as_i64().unwrap() >= 4 << 20);
    assert!(
        report["slow_calls"][0]["stages"][0]["name"].is_string(),
        "{report}"
    );
    let members = report["members"].as_array().unwrap();
    let silent: Vec<_> = members.iter().filter(|it| it["error"] != "").collect();
    assert_eq!((members.len(), silent.len()), (3, 1), "{report}");
    assert_eq!(silent[0]["name"], cluster.member(down).unwrap().name);
    assert!(succeed(&mut command(&line)).contains(" leader "));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_audit_log_has_writes_administration_and_refusals_but_no_secret() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("audit");
    let flags = [
        "--bcrypt-cost=4",
        &format!("--audit-log={}", path.display()),
    ];
    let mut cluster = Cluster::start(Options::new(1).flags(flags)).await.unwrap();
    users::enable(&cluster, 0).await.unwrap();
    let (root, alice) = (signed_in(&cluster, ROOT), signed_in(&cluster, ALICE));
    alice.put(("a", "secret value")).await.unwrap();
    alice.get("k/read").await.unwrap();
    alice.get("z\n").await.unwrap_err();
    alice.watch(Watch::key("watched")).await.unwrap_err();
    let txn = Txn::new()
        .then(Put::new(&b"\xff"[..], "secret value"))
        .otherwise(Delete::prefix("p"));
    root.txn(txn).await.unwrap();
    let long = |txn: Txn, _| txn.then(Delete::prefix("\x01".repeat(1024)));
    alice
        .txn((0..128).fold(Txn::new(), long))
        .await
        .unwrap_err();
    root.delete("absent").await.unwrap();
    for user in [("alice", "secret typo"), ("secret in the wrong field", "x")] {
        signed_in(&cluster, user).login().await.unwrap_err();
    }
    let port = cluster.member(0).unwrap().client_port;
    assert_eq!(
        http::metric(port, "quoin_audit_lost_lines_total")
            .await
            .unwrap(),
        0.0
    );
    cluster.terminate(0).await.unwrap();

    let text = fs::read_to_string(&path).unwrap();
    assert!(
        !["secret", "pw", "k/read"]
            .iter()
            .any(|it| text.contains(it)),
        "{text}"
    );
    assert!(text.len() < 128 << 10 && text.contains(r#""keys_cut":true"#));
    let lines: Vec<Value> = text
        .lines()
        .map(|it| serde_json::from_str(it).unwrap())
        .collect();
    for expected in [
        json!({"method": "/etcdserverpb.Auth/UserGrantRole", "role": "reader"}),
        json!({"user": "alice", "revision": 2, "keys": [{"key": "a", "op": "put"}]}),
        json!({"user": "alice", "outcome": "refused", "keys": [{"key": "z\n", "op": "get"}]}),
        json!({"user": "alice", "outcome": "refused", "method": "/etcdserverpb.Watch/Watch"}),
        json!({"user": "root", "revision": 3, "succeeded": true, "keys": [
            {"key_base64": "/w==", "op": "put", "branch": "success"},
            {"key": "p", "range_end": "q", "op": "delete", "branch": "failure"},
        ]}),
        json!({"revision": null, "keys": [{"key": "absent", "op": "delete"}]}),
        json!({"outcome": "refused", "target_user": "alice", "user": null}),
    ] {
        let fields = expected.as_object().unwrap();
        let found = lines
            .iter()
            .find(|line| fields.iter().all(|(name, it)| line[name] == *it));
        let found = found.unwrap_or_else(|| panic!("no {expected} in\n{text}"));
        assert!(found["address"].as_str().unwrap().starts_with("127.0.0.1:"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_write_whose_client_gave_up_is_audited_with_an_unknown_outcome() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("audit");
    let options = Options::new(2).flags([CALM[0], &format!("--audit-log={}", path.display())]);
    let mut cluster = Cluster::start(options).await.unwrap();
    cluster.kill(1).unwrap();
    let mut config = Config::new([cluster.url(0)]);
    config.request_timeout = Some(Duration::from_millis(200));
    let client = Client::new(config).unwrap();
    let audited = wait::until("the line", wait::DEADLINE, async || {
        client.put(("left", "v")).await.unwrap_err();
        let text = fs::read_to_string(&path).unwrap();
        let is_it = |line: &str| line.contains(r#""outcome":"unknown""#) && line.contains("left");
        text.lines().any(is_it).then_some(()).ok_or(text)
    });
    audited.await.unwrap();
}

#[tokio::test]
async fn a_write_over_the_quota_is_audited_with_an_unknown_outcome() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("audit");
    let audit = format!("--audit-log={}", path.display());
    let options = Options::new(1).flags(["--quota-backend-bytes=65536", &audit]);
    let mut cluster = Cluster::start(options).await.unwrap();
    let request = put_request("large", &"v".repeat(1 << 17));
    let refusal = cluster.kv(0).unwrap().put(request).await.unwrap_err();
    assert!(refusal.message().contains("space exceeded"), "{refusal}");
    cluster.terminate(0).await.unwrap();
    let text = fs::read_to_string(&path).unwrap();
    let line = text.lines().find(|line| line.contains("large")).unwrap();
    assert!(line.contains(r#""outcome":"unknown""#), "{line}");
}

struct Receiver(mpsc::Sender<Span>);

#[tonic::async_trait]
impl TraceService for Receiver {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let resources = request.into_inner().resource_spans.into_iter();
        for span in resources
            .flat_map(|it| it.scope_spans)
            .flat_map(|it| it.spans)
        {
            self.0.send(span).await.unwrap();
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_otlp_receiver_gets_the_stages_of_a_put_under_the_callers_trace() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!(
        "--distributed-tracing-address={}",
        listener.local_addr().unwrap()
    );
    let (sender, mut received) = mpsc::channel(64);
    let service = TowerToHyperService::new(TraceServiceServer::new(Receiver(sender)));
    tokio::spawn(async move {
        let stream = TokioIo::new(listener.accept().await.unwrap().0);
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        server.serve_connection(stream, service).await
    });
    let options = Options::new(1).flags(["--enable-distributed-tracing", &address]);
    let options = options.variable("OTEL_BSP_SCHEDULE_DELAY", "100");
    let cluster = Cluster::start(options).await.unwrap();
    support::put(&cluster, 0, "untraced", "v").await;
    for (trace, flags) in [("ee", "00"), ("ab", "01")] {
        let mut request = Request::new(put_request("k", "v"));
        let parent = format!("00-{}-{}-{flags}", trace.repeat(16), "cd".repeat(8));
        request
            .metadata_mut()
            .insert("traceparent", parent.parse().unwrap());
        cluster.kv(0).unwrap().put(request).await.unwrap();
    }

    let mut spans: Vec<Span> = Vec::new();
    while spans
        .last()
        .is_none_or(|last| last.name != "etcdserverpb.KV/Put")
    {
        let next = tokio::time::timeout(wait::DEADLINE, received.recv()).await;
        spans.push(next.unwrap().unwrap());
    }
    assert!(spans.iter().all(|span| span.trace_id == [0xab; 16]));
    let named = |name: &str| spans.iter().find(|span| span.name == name).unwrap();
    let put = named("etcdserverpb.KV/Put");
    assert_eq!(put.parent_span_id, [0xcd; 8]);
    for stage in ["queue", "commit", "apply", "reply"] {
        assert_eq!(named(stage).parent_span_id, put.span_id);
    }
    let fsync = named("fsync");
    assert_eq!(fsync.parent_span_id, named("commit").span_id);
    assert!(fsync.start_time_unix_nano < fsync.end_time_unix_nano);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn with_the_console_on_only_its_own_pages_make_a_browser_write() {
    let cluster = Cluster::start(Options::new(1).flags(["--enable-console"]))
        .await
        .unwrap();
    let port = cluster.member(0).unwrap().client_port;
    let post = async |path: &str, host: &str, headers: &str| {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{headers}\
             Content-Length: 14\r\n\r\n{{\"key\":\"aw==\"}}"
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).await.unwrap();
        String::from_utf8_lossy(&status[9..]).into_owned()
    };
    let from = |origin: &str| format!("X-Quoin-Console: 1\r\nOrigin: {origin}\r\n");
    for path in ["/console/api/kv/put", "/v3/kv/put"] {
        for (host, origin) in [
            ("localhost", "http://other.test"),
            ("localhost", "null"),
            ("rebound.test", "http://rebound.test"),
        ] {
            assert_eq!(
                post(path, host, &from(origin)).await,
                "403",
                "{path} from {origin}"
            );
        }
    }
    assert_eq!(post("/console/api/kv/put", "localhost", "").await, "403");
    assert_eq!(post("/v3/quoin/history", "localhost", "").await, "404");
    assert_eq!(support::get(&cluster, 0, "k").await, None);
    assert_eq!(
        post(
            "/console/api/kv/put",
            "localhost",
            &from("http://localhost")
        )
        .await,
        "200"
    );
    assert_eq!(post("/v3/kv/put", "rebound.test", "").await, "200");
    let (status, page) = http::get(port, "/console/").await.unwrap();
    assert!(status == 200 && page.contains("<script"), "{page}");
}
