//! The limits of the manual, each on every transport.

mod transport;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use futures_util::future::join_all;
use quoin_tests::{
    cluster::{Cluster, Options},
    conformance::{client::Metadata, endpoint::Endpoint, web},
    wait,
};
use serde_json::{Value, json};
use tokio::{io::AsyncWriteExt as _, net::TcpStream};

use self::transport::{Call, Method, Transport};
use crate::{
    caller::Caller,
    overload::{SMALL_MEMBER, used_bytes},
    support,
};

const RANGE: Method = ("KV.Range", "kv/range");
const PUT: Method = ("KV.Put", "kv/put");
const TXN: Method = ("KV.Txn", "kv/txn");
const WATCH: Method = ("Watch.Watch", "watch");
const KEEP_ALIVE: Method = ("Lease.LeaseKeepAlive", "lease/keepalive");
const LOCK: Method = ("Lock.Lock", "lock/lock");
const CAMPAIGN: Method = ("Election.Campaign", "election/campaign");
const MEMBER_ADD: Method = ("Cluster.MemberAdd", "cluster/member/add");
const USER_ADD: Method = ("Auth.UserAdd", "auth/user/add");
const ROLE_ADD: Method = ("Auth.RoleAdd", "auth/role/add");
const REVERT: Method = ("Quoin.Revert", "quoin/revert");

/// A header without meaning.
const PLAIN: (&str, &str) = ("x-test", "1");
const TOO_LARGE: &str = "etcdserver: request is too large";
const ABOVE_MAX: &str = "larger than max";

async fn start(flags: &[&str]) -> Cluster {
    let options = Options::new(1).flags([SMALL_MEMBER, "--enable-console", "--unsafe-no-fsync"]);
    Cluster::start(options.flags(flags)).await.unwrap()
}

async fn wait_used(cluster: &Cluster, budget: &str, what: &str, is_due: impl Fn(f64) -> bool) {
    let due = wait::until(what, wait::DEADLINE, async || {
        let bytes = used_bytes(cluster, budget).await;
        is_due(bytes).then_some(()).ok_or(bytes)
    });
    due.await.unwrap();
}

/// So many zero bytes, in base64. `bytes` is a multiple of three.
fn zeros(bytes: usize) -> String {
    "AAAA".repeat(bytes / 3)
}

fn watch(key_bytes: usize) -> Value {
    json!({"create_request": {"key": zeros(key_bytes)}})
}

async fn begin(cluster: &Cluster, transport: Transport, method: Method) -> Call {
    transport.open(&cluster.url(0), method, PLAIN).await
}

async fn call(
    cluster: &Cluster,
    transport: Transport,
    method: Method,
    request: &Value,
) -> Result<String, String> {
    let mut call = begin(cluster, transport, method).await;
    call.send(request).await;
    call.reply().await
}

#[track_caller]
fn assert_refused(reply: &Result<String, String>, text: &str, case: impl std::fmt::Debug) {
    let is_refused = reply.as_ref().is_err_and(|error| error.contains(text));
    assert!(is_refused, "{case:?}: no {text:?} in {reply:.300?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn sizes_and_counts_are_limited_alike_on_every_transport() {
    let cluster = start(&["--max-request-bytes=65536", "--max-txn-ops=8"]).await;
    let put = |bytes| json!({"key": "aw==", "value": zeros(bytes)});
    let campaign = |bytes| json!({"name": "ZQ==", "value": zeros(bytes)});
    let txn = |count| json!({"compare": vec![json!({"key": "aw=="}); count]});
    let urls: Vec<_> = (1..=65)
        .map(|port| format!("http://127.0.0.1:{port}"))
        .collect();
    // With 512 KiB for its envelope, a message may have 589,824 bytes.
    let table = [
        (PUT, put(63_000), None),
        (PUT, put(66_000), Some(TOO_LARGE)),
        (PUT, put(600_000), Some(ABOVE_MAX)),
        (TXN, txn(8), None),
        (TXN, txn(9), Some("too many operations")),
        (WATCH, watch(66_000), None),
        (WATCH, watch(600_000), Some(ABOVE_MAX)),
        (LOCK, json!({"name": zeros(66_000)}), Some(TOO_LARGE)),
        (CAMPAIGN, campaign(66_000), Some(TOO_LARGE)),
        (CAMPAIGN, campaign(600_000), Some(ABOVE_MAX)),
        (
            MEMBER_ADD,
            json!({"peerURLs": urls}),
            Some("URLs are invalid"),
        ),
        (
            ROLE_ADD,
            json!({"name": "r".repeat(1025)}),
            Some("limited to 1024"),
        ),
        (
            USER_ADD,
            json!({"name": "u", "password": "p".repeat(73)}),
            Some("72 bytes"),
        ),
    ];
    for transport in Transport::ALL {
        for (row, (method, request, refusal)) in table.iter().enumerate() {
            let reply = call(&cluster, transport, *method, request).await;
            match refusal {
                None => assert!(reply.is_ok(), "{transport:?}, row {row}: {reply:?}"),
                Some(text) => assert_refused(&reply, text, (transport, row)),
            }
        }
        // Above twice the size of a message, as JSON.
        let reply = call(&cluster, transport, WATCH, &watch(885_000)).await;
        let is_websocket = transport == Transport::WebSocket;
        let text = if is_websocket {
            "closed with 1009"
        } else {
            ABOVE_MAX
        };
        assert_refused(&reply, text, transport);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn headers_deadlines_and_the_quota_hold_on_every_transport() {
    let cluster = start(&["--quota-backend-bytes=65536"]).await;
    support::put(&cluster, 0, "l/holder", "").await;
    let url = cluster.url(0);
    for transport in Transport::ALL {
        let mut waiter = transport.open(&url, LOCK, ("grpc-timeout", "50m")).await;
        waiter.send(&json!({"name": "bA=="})).await;
        assert_refused(&waiter.reply().await, "deadline exceeded", transport);
        for (bytes, is_served) in [(60_000, true), (66_000, false)] {
            let mut call = transport
                .open(&url, RANGE, ("x-test", &"0".repeat(bytes)))
                .await;
            call.send(&json!({"key": "aw=="})).await;
            let reply = call.reply().await;
            assert_eq!(
                reply.is_ok(),
                is_served,
                "{transport:?}, {bytes}: {reply:?}"
            );
        }
    }
    let put = json!({"key": "aw==", "value": zeros(66_000)});
    let campaign = json!({"name": "ZQ==", "value": zeros(66_000)});
    for transport in Transport::ALL {
        for (method, request) in [(PUT, &put), (CAMPAIGN, &campaign)] {
            let reply = call(&cluster, transport, method, request).await;
            assert_refused(&reply, "database space exceeded", (transport, method));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_client_that_stalls_in_a_request_is_cut_off_and_an_idle_stream_is_not() {
    let cluster = start(&["--client-stall-timeout=1s"]).await;
    let (large, mut idle) = (zeros(120_000), Vec::new());
    for transport in Transport::ALL {
        idle.push(begin(&cluster, transport, KEEP_ALIVE).await);
    }
    let table = [
        (PUT, json!({"key": large}), 100_000),
        (PUT, json!({"key": "aw=="}), 0),
        (WATCH, watch(120_000), 100_000),
        (WATCH, watch(600), 100),
        (LOCK, json!({"name": "bA=="}), 3),
        (CAMPAIGN, json!({"value": large}), 100_000),
    ];
    let check = async |transport: Transport, (method, request, bytes): &(Method, Value, usize)| {
        let mut call = begin(&cluster, transport, *method).await;
        call.send_start(request, *bytes).await;
        assert_refused(
            &call.reply().await,
            "the client stalled",
            (transport, method, bytes),
        );
    };
    let cases = Transport::ALL.map(|transport| table.each_ref().map(|row| check(transport, row)));
    join_all(cases.into_iter().flatten()).await;
    for mut stream in idle {
        stream.send(&json!({"ID": 1})).await;
        stream.reply().await.unwrap();
    }
    wait_used(&cluster, "calls", "all charges to return", |bytes| {
        bytes == 0.0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_stream_is_charged_for_an_unfinished_message_and_not_for_a_finished_one() {
    // After the first refusal, the member would cut the held messages off within 5 s.
    let cluster = start(&["--client-stall-timeout=10m"]).await;
    let (request, charge) = (watch(300_000), f64::from(256 << 10));
    for transport in Transport::ALL {
        let what = format!("{transport:?}");
        let mut unfinished = begin(&cluster, transport, WATCH).await;
        unfinished.send_start(&request, 290_000).await;
        wait_used(&cluster, "calls", &what, |bytes| bytes > charge).await;
        drop(unfinished);
        let mut idle = begin(&cluster, transport, WATCH).await;
        idle.send(&request).await;
        idle.reply().await.unwrap();
        wait_used(&cluster, "calls", &what, |bytes| bytes < charge).await;
    }

    // Four of these fill the budget's 8 MiB for large charges.
    let (request, mut held) = (watch(1_200_000), Vec::new());
    for count in 1..=4 {
        held.push(begin(&cluster, Transport::WebSocket, WATCH).await);
        held[count - 1].send_start(&request, 1_100_000).await;
        let is_charged = |bytes| bytes > (count << 21) as f64;
        wait_used(&cluster, "calls", "a full budget", is_charged).await;
    }
    for transport in Transport::ALL {
        let reply = call(&cluster, transport, WATCH, &watch(45_000)).await;
        assert_refused(&reply, "too many requests", transport);
        call(&cluster, transport, WATCH, &watch(3)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_json_reply_is_limited_and_one_that_is_not_taken_gives_way() {
    let cluster = start(&["--client-stall-timeout=3s"]).await;
    support::put(&cluster, 0, "k", &"v".repeat(1 << 20)).await;
    let reads = |count| json!({"success": vec![json!({"request_range": {"key": "aw=="}}); count]});
    for transport in Transport::ALL {
        let reply = call(&cluster, transport, TXN, &reads(22)).await;
        match transport.is_json() {
            true => assert_refused(&reply, "too large for JSON", transport),
            false => assert!(reply.is_ok(), "{transport:?}: {reply:?}"),
        }
    }

    // More than the sockets' buffers take, and than the budget has.
    let (large, small) = (reads(8), reads(1));
    let give_way = async |what| {
        wait_used(&cluster, "transcoding", what, |bytes| bytes > 8e6).await;
        let served = wait::until(what, wait::DEADLINE, async || {
            call(&cluster, Transport::Http1, TXN, &small).await
        });
        served.await.unwrap();
    };
    let mut socket = begin(&cluster, Transport::WebSocket, TXN).await;
    socket.send(&large).await;
    give_way("a WebSocket that is not read").await;
    let address = Endpoint::plain(&cluster.url(0)).address;
    let (mut socket, body) = (
        TcpStream::connect(address).await.unwrap(),
        large.to_string(),
    );
    let head = format!("POST /v3/kv/txn HTTP/1.1\r\nContent-Length: {}", body.len());
    let request = format!("{head}\r\n\r\n{body}");
    socket.write_all(request.as_bytes()).await.unwrap();
    give_way("a POST that is not read").await;
}

#[tokio::test]
async fn a_revert_may_exceed_the_size_of_a_message_with_gzip_too() {
    let cluster = start(&["--max-request-bytes=65536"]).await;
    for (transport, seen) in [(Transport::Grpc, 1), (Transport::Gzip, 2)] {
        let pair = |key: u8| json!({"key": BASE64_STANDARD.encode([key]), "value": zeros(60_000)});
        let pairs: Vec<_> = (1..=12).map(pair).collect();
        let revert =
            json!({"key": "AA==", "range_end": "AA==", "seen_revision": seen, "pairs": pairs});
        call(&cluster, transport, REVERT, &revert).await.unwrap();
    }
}

#[tokio::test]
async fn a_revert_is_charged_what_it_will_write() {
    let cluster = start(&["--quota-backend-bytes=4194304"]).await;
    let caller = Caller::new(&cluster, 0);
    for key in ["small", "large/1", "large/2", "large/3"] {
        let bytes = if key == "small" { 1 } else { 900_000 };
        support::put(&cluster, 0, key, &"v".repeat(bytes)).await;
    }
    caller
        .ok("KV.DeleteRange", json!({"key": "a", "range_end": "z"}))
        .await;
    let counted = wait::until("the size of the puts", wait::DEADLINE, async || {
        let bytes = cluster.status(0).await.unwrap().db_size;
        (bytes > 2_000_000).then_some(()).ok_or(bytes)
    });
    counted.await.unwrap();
    let revert = |key| json!({"key": key, "range_end": "z", "seen_revision": 6, "to_revision": 5});
    let refusal = caller.call("Quoin.Revert", revert("a")).await.unwrap_err();
    assert!(refusal.contains("database space exceeded"), "{refusal}");
    // Nothing was written, and no alarm refuses what fits.
    let reverted = caller.ok("Quoin.Revert", revert("small")).await;
    assert_eq!(
        (&reverted["put"], &reverted["header"]["revision"]),
        (&json!(1), &json!(7))
    );
}

#[tokio::test]
async fn base64_may_have_line_breaks_on_every_json_transport() {
    let cluster = start(&[]).await;
    let put = json!({"requestPut": {"key": "a\nw==", "value": "YW\r\nJj\n"}});
    let range = json!({"request_range": {"key": "\naw==", "rangeEnd": "bA=\n="}});
    let txn = json!({"success": [{"request_txn": {"success": [put]}}, range]});
    for transport in Transport::ALL.into_iter().filter(|it| it.is_json()) {
        let reply = call(&cluster, transport, TXN, &txn).await.unwrap();
        assert!(
            reply.contains(r#""key":"aw==""#) && reply.contains(r#""value":"YWJj""#),
            "{reply}"
        );
        let watch = json!({"create_request": {"key": "aw==\n"}});
        call(&cluster, transport, WATCH, &watch).await.unwrap();
        let reply = call(&cluster, transport, PUT, &json!({"key": "a w==\n"})).await;
        assert_refused(&reply, "invalid base64", transport);
    }
    // Text beside the bytes keeps its line breaks.
    let role = json!({"name": "r\n", "perm": {"key": "aw==\n"}});
    call(
        &cluster,
        Transport::Http1,
        ROLE_ADD,
        &json!({"name": "r\n"}),
    )
    .await
    .unwrap();
    let grant = ("Auth.RoleGrantPermission", "auth/role/grant");
    call(&cluster, Transport::Http1, grant, &role)
        .await
        .unwrap();
}

#[tokio::test]
async fn the_console_is_served_only_under_known_host_names() {
    let cluster = start(&["--host-whitelist=known.test"]).await;
    let endpoint = Endpoint::plain(&cluster.url(0));
    for target in [
        "POST /console/api/lease/leases",
        "GET /console/",
        "POST /v3/lease/leases",
    ] {
        for (host, status) in [("known.test:1", 200), ("other.test", 421)] {
            let headers = [("Host", host), ("X-Quoin-Console", "1")];
            let headers = Metadata::from(headers.map(|(name, it)| (name.into(), it.into())));
            let (head, _) = web::call(&endpoint, target, &headers, "").await.unwrap();
            assert_eq!(head["status"], status, "{target} on {host}");
        }
    }
}
