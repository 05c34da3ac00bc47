//! The ports of a member that serves: requests of clients, HTTP/2 and HTTP/1.1 as bytes.
//!
//! The member runs in this process, over real sockets, and serves many inputs; what
//! an earlier input left in its store can matter. After calls that change what a member
//! is, and after so many inputs, there is a new one.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prost::Message;
use quoin_proto::etcdserverpb as api;
use quoin_proto::etcdserverpb::watch_request::RequestUnion;
use quoin_server::bootstrap;
use quoin_server::config;
use quoin_server::telemetry::metrics::Metrics;
use quoin_tests::ports;
use tempfile::TempDir;
use tokio::sync::oneshot;

use crate::fuzz::parts::{Parts, put_part};
use crate::fuzz::{Shape, Target, Verdict};

pub(super) const TARGETS: &[Target] = &[
    Target {
        name: "calls",
        about: "every call of the API with any message, to a member that serves: each stream ends \
                that does in etcd, and the member serves on",
        run: call,
        seeds: call_seeds,
        shape: Shape::Protobuf(2),
        words: &[],
        bytes_max: 2 << 10,
    },
    Target {
        name: "http2",
        about: "frames of HTTP/2 with calls, metadata and messages in them: the connection ends \
                when the client has ended it, and the member serves on",
        run: http2,
        seeds: http2_seeds,
        shape: Shape::Bytes,
        words: HTTP2_WORDS,
        bytes_max: 4 << 10,
    },
    Target {
        name: "http1",
        about: "HTTP/1.1 on the client port and the metrics port: as above",
        run: http1,
        seeds: http1_seeds,
        shape: Shape::Text,
        words: HTTP1_WORDS,
        bytes_max: 4 << 10,
    },
];

/// What stands in requests.
#[rustfmt::skip]
const HTTP2_WORDS: &[&str] = &[
    ":path", ":method", "/etcdserverpb.KV/Range", "grpc-timeout", "99999999H", "1n", "0S",
    "grpc-encoding", "gzip", "content-type", "application/grpc", "te", "trailers",
    "authorization", "hasleader", "true", "POST", "user-agent", "client-api-version",
];

#[rustfmt::skip]
const HTTP1_WORDS: &[&str] = &[
    "GET ", "POST ", "OPTIONS ", "/health", "/version", "/metrics", "/debug/vars",
    "/health?serializable=true&exclude=NOSPACE", "/readyz", "/livez", "/v3/kv/range", "?verbose",
    "Host: a", "Origin: http://a", "Content-Length: 5", "PRI * HTTP/2.0",
    "Transfer-Encoding: chunked", "Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c",
    "Content-Type: application/grpc", "Content-Type: application/json", " HTTP/1.1\r\n",
    "If-None-Match: *", "Accept-Encoding: gzip", "Expect: 100-continue",
];

/// The calls, by the first byte of an input.
#[rustfmt::skip]
const CALLS: &[&str] = &[
    "etcdserverpb.KV/Range", "etcdserverpb.KV/RangeStream", "etcdserverpb.KV/Put",
    "etcdserverpb.KV/DeleteRange", "etcdserverpb.KV/Txn", "etcdserverpb.KV/Compact",
    "etcdserverpb.Watch/Watch", "etcdserverpb.Lease/LeaseGrant",
    "etcdserverpb.Lease/LeaseRevoke", "etcdserverpb.Lease/LeaseKeepAlive",
    "etcdserverpb.Lease/LeaseTimeToLive", "etcdserverpb.Lease/LeaseLeases",
    "etcdserverpb.Cluster/MemberAdd", "etcdserverpb.Cluster/MemberRemove",
    "etcdserverpb.Cluster/MemberUpdate", "etcdserverpb.Cluster/MemberList",
    "etcdserverpb.Cluster/MemberPromote", "etcdserverpb.Maintenance/Alarm",
    "etcdserverpb.Maintenance/Status", "etcdserverpb.Maintenance/Defragment",
    "etcdserverpb.Maintenance/Hash", "etcdserverpb.Maintenance/HashKV",
    "etcdserverpb.Maintenance/Snapshot", "etcdserverpb.Maintenance/MoveLeader",
    "etcdserverpb.Maintenance/Downgrade", "etcdserverpb.Auth/AuthStatus",
    "etcdserverpb.Auth/UserAdd", "etcdserverpb.Auth/RoleAdd", "grpc.health.v1.Health/Check",
    "grpc.health.v1.Health/Watch", "v3lockpb.Lock/Lock", "v3lockpb.Lock/Unlock",
    "v3electionpb.Election/Campaign", "v3electionpb.Election/Leader",
    "v3electionpb.Election/Observe", "v3electionpb.Election/Proclaim",
    "v3electionpb.Election/Resign", "quoinrepairpb.Repair/Repair",
];

/// After these there is a new member.
const CHANGING: &[&str] = &["Cluster/", "Alarm", "Downgrade", "Repair"];

/// These go on after the last message of the client. Source: observed etcd 3.7.
const ENDLESS: &[&str] = &["/Watch", "/Observe", "Lock/Lock", "/Campaign"];

/// A member in this process.
struct Member {
    client: SocketAddr,
    metrics: SocketAddr,
    has_ended: Arc<AtomicBool>,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<std::thread::JoinHandle<()>>,
    served: u32,
}

static MEMBER: Mutex<Option<Member>> = Mutex::new(None);

impl Drop for Member {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// The addresses for clients and for metrics of a member that serves.
fn member() -> Result<(SocketAddr, SocketAddr), String> {
    let mut member = MEMBER.lock();
    let is_spent =
        |member: &Member| member.served >= SERVED_MAX || member.has_ended.load(Ordering::SeqCst);
    if member.as_ref().is_some_and(is_spent) {
        *member = None;
    }
    if member.is_none() {
        *member = Some(start()?);
    }
    let Some(member) = member.as_mut() else {
        return Err("there is no member".into());
    };
    member.served += 1;
    Ok((member.client, member.metrics))
}

fn start() -> Result<Member, String> {
    let port = || ports::free().map_err(|error| error.to_string());
    let (client, peer, metrics) = (port()?, port()?, port()?);
    let directory = TempDir::new().map_err(|error| error.to_string())?;
    let url = |port: u16| format!("http://127.0.0.1:{port}");
    let (client_url, peer_url) = (url(client), url(peer));
    let arguments = [
        "--name=m1".to_owned(),
        format!("--data-dir={}", directory.path().join("data").display()),
        format!("--listen-client-urls={client_url}"),
        format!("--advertise-client-urls={client_url}"),
        format!("--listen-peer-urls={peer_url}"),
        format!("--initial-advertise-peer-urls={peer_url}"),
        format!("--initial-cluster=m1={peer_url}"),
        format!("--listen-metrics-urls={}", url(metrics)),
        "--heartbeat-interval=50".to_owned(),
        "--election-timeout=500".to_owned(),
        "--backend-engine=memory".to_owned(),
        "--unsafe-no-fsync".to_owned(),
    ];
    let loaded = config::load(&arguments, &[]).map_err(|error| format!("{error:?}"))?;
    let has_ended = Arc::new(AtomicBool::new(false));
    let (stop, stopped) = oneshot::channel();
    let (ready, is_ready) = std::sync::mpsc::channel();
    let ended = Arc::clone(&has_ended);
    let thread = std::thread::spawn(move || {
        let end = serve(loaded.config, stopped, &ready);
        ended.store(true, Ordering::SeqCst);
        let _ = ready.send(end);
        drop(directory);
    });
    is_ready
        .recv_timeout(ANSWER_MAX)
        .map_err(|error| error.to_string())??;
    let local = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
    Ok(Member {
        client: local(client),
        metrics: local(metrics),
        has_ended,
        stop: Some(stop),
        thread: Some(thread),
        served: 0,
    })
}

/// Serves until it is told to stop, or stops by itself.
fn serve(
    config: config::ServerConfig,
    stopped: oneshot::Receiver<()>,
    ready: &std::sync::mpsc::Sender<Result<(), String>>,
) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| error.to_string())?;
    let metrics = Metrics::new(false).map_err(|error| error.to_string())?;
    let result = runtime.block_on(async {
        let started = bootstrap::start(Arc::new(config), Arc::new(metrics)).await;
        let mut server = started.map_err(|error| error.to_string())?;
        server.ready().await.map_err(|error| error.to_string())?;
        let _ = ready.send(Ok(()));
        tokio::select! {
            _ = stopped => {}
            _ = server.stopped() => {}
        }
        server.shutdown(Duration::ZERO).await;
        Ok(())
    });
    runtime.shutdown_timeout(Duration::from_secs(1));
    result
}

/// The member is to go, because an input may have changed what it is.
fn spend() {
    if let Some(member) = MEMBER.lock().as_mut() {
        member.served = SERVED_MAX;
    }
}

/// It answers a plain request.
fn serves_on(address: SocketAddr) -> Verdict {
    let mut stream = connect(address)?;
    let request = b"GET /version HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
    let text = |error: std::io::Error| format!("it does not serve on: {error}");
    stream.write_all(request).map_err(text)?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).map_err(text)?;
    match answer.starts_with(b"HTTP/1.1 200") {
        true => Ok(()),
        false => Err(format!("it answers {:?}", String::from_utf8_lossy(&answer))),
    }
}

fn connect(address: SocketAddr) -> Result<TcpStream, String> {
    let stream = TcpStream::connect_timeout(&address, ANSWER_MAX);
    let stream = stream.map_err(|error| format!("it does not accept: {error}"))?;
    let set = stream
        .set_read_timeout(Some(ANSWER_MAX))
        .and_then(|()| stream.set_write_timeout(Some(ANSWER_MAX)))
        .and_then(|()| stream.set_nodelay(true));
    set.map_err(|error| error.to_string())?;
    Ok(stream)
}

/// Messages of a call: which, switches, and the message.
fn call(input: &[u8]) -> Verdict {
    let mut parts = Parts::of(input);
    let (number, switches) = (usize::from(parts.byte()), parts.byte());
    let name = CALLS.get(number % CALLS.len()).copied().unwrap_or_default();
    let message = parts.rest();
    let (address, _) = member()?;
    let mut data = framed_message(switches & 1, message);
    if switches & 16 != 0 {
        let mut packed = Vec::new();
        let _ = flate2::read::GzEncoder::new(message, flate2::Compression::fast())
            .read_to_end(&mut packed);
        data = framed_message(1, &packed);
    }
    if switches & 2 != 0 {
        data.extend(framed_message(0, message));
    }
    let mut metadata = vec![("grpc-timeout", "100m")];
    if switches & 4 != 0 {
        metadata.push(("hasleader", "true"));
    }
    if switches & (8 | 16) != 0 {
        metadata.push(("grpc-encoding", "gzip"));
    }
    let mut bytes = opening();
    put_frame(
        &mut bytes,
        HEADERS,
        END_HEADERS,
        1,
        &headers(name, &metadata),
    );
    // Smaller than any peer's limit; the end of the stream comes with the last.
    let chunks: Vec<_> = data.chunks(FRAME_BYTES_MAX).collect();
    for (number, chunk) in chunks.iter().enumerate() {
        let flags = u8::from(number + 1 == chunks.len());
        put_frame(&mut bytes, DATA, flags, 1, chunk);
    }
    if CHANGING.iter().any(|part| name.contains(part)) {
        spend();
    }
    let mut stream = connect(address)?;
    let sent = stream.write_all(&bytes);
    sent.map_err(|error| format!("{name}: not sent: {error}"))?;
    let is_endless = ENDLESS.iter().any(|part| name.ends_with(part));
    if is_endless {
        let set = stream.set_read_timeout(Some(LOOK_AT_ENDLESS));
        set.map_err(|error| error.to_string())?;
    }
    match ends(&mut stream) {
        Err(_) if is_endless => serves_on(address),
        ended => ended.map_err(|error| format!("{name}: {error}")),
    }
}

/// Reads until stream 1 has ended.
fn ends(stream: &mut TcpStream) -> Verdict {
    let began = Instant::now();
    loop {
        let mut head = [0; 9];
        if let Err(error) = stream.read_exact(&mut head) {
            return match error.kind() {
                std::io::ErrorKind::WouldBlock | std::io::ErrorKind::TimedOut => {
                    Err("the stream does not end".into())
                }
                // The member stopped: it may have removed itself.
                _ => Ok(()),
            };
        }
        let [l0, l1, l2, kind, flags, ..] = head;
        let mut payload = vec![0; u32::from_be_bytes([0, l0, l1, l2]) as usize];
        if stream.read_exact(&mut payload).is_err() {
            return Ok(());
        }
        let is_last = match kind {
            DATA | HEADERS => head[8] == 1 && flags & END_STREAM != 0,
            RST_STREAM | GOAWAY => true,
            _ => false,
        };
        if is_last {
            return Ok(());
        }
        if began.elapsed() > ANSWER_MAX {
            return Err("the stream goes on and on".into());
        }
    }
}

/// Switches, then frames: kind, flags, stream and payload; or, with a switch, bytes.
fn http2(input: &[u8]) -> Verdict {
    let mut parts = Parts::of(input);
    let switches = parts.byte();
    let mut bytes = match switches & 1 {
        0 => opening(),
        _ => Vec::new(),
    };
    while switches & 2 == 0 && !parts.is_empty() {
        let (kind, flags, stream) = (parts.byte(), parts.byte(), parts.byte());
        put_frame(&mut bytes, kind, flags, stream, parts.part());
    }
    bytes.extend_from_slice(parts.rest());
    let (client, _) = member()?;
    exchange(client, &bytes)?;
    serves_on(client)
}

fn http1(input: &[u8]) -> Verdict {
    let mut parts = Parts::of(input);
    let (client, metrics) = member()?;
    let address = match parts.byte() {
        b'm' => metrics,
        _ => client,
    };
    let text = parts.rest();
    // Profiles take as long as they are asked to.
    if text
        .windows(5)
        .any(|word| word.eq_ignore_ascii_case(b"pprof"))
    {
        return Ok(());
    }
    exchange(address, text)?;
    serves_on(client)
}

/// Sends bytes, ends the connection, and waits for its other end.
fn exchange(address: SocketAddr, bytes: &[u8]) -> Verdict {
    let mut stream = connect(address)?;
    // A member may close before it has read everything.
    let _ = stream.write_all(bytes);
    let _ = stream.shutdown(Shutdown::Write);
    let mut buffer = [0; 16 << 10];
    let began = Instant::now();
    loop {
        match stream.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(_) if began.elapsed() > ANSWER_MAX => {
                return Err("the connection goes on and on".into());
            }
            Ok(_) => {}
            Err(error) => match error.kind() {
                std::io::ErrorKind::WouldBlock | std::io::ErrorKind::TimedOut => {
                    return Err("the connection does not end".into());
                }
                _ => return Ok(()),
            },
        }
    }
}

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const GOAWAY: u8 = 7;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// Preface, settings, and a window for whatever comes back. Source: RFC 9113.
fn opening() -> Vec<u8> {
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    put_frame(&mut bytes, 4, 0, 0, &[0, 4, 0x7f, 0xff, 0xff, 0xff]);
    put_frame(&mut bytes, 8, 0, 0, &[0x7f, 0, 0, 0]);
    bytes
}

fn put_frame(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u8, payload: &[u8]) {
    out.extend_from_slice(&(payload.len() as u32).to_be_bytes()[1..]);
    out.extend_from_slice(&[kind, flags, 0, 0, 0, stream]);
    out.extend_from_slice(payload);
}

/// Header fields as literals without any table. Source: RFC 7541, section 6.2.2.
fn headers(call: &str, metadata: &[(&str, &str)]) -> Vec<u8> {
    let path = format!("/{call}");
    let fields = [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", &path),
        (":authority", "a"),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ];
    let mut block = Vec::new();
    for (name, value) in fields.iter().chain(metadata) {
        block.push(0);
        for text in [name, value] {
            block.push(u8::try_from(text.len()).unwrap_or(0));
            block.extend_from_slice(text.as_bytes());
        }
    }
    block
}

fn framed_message(flag: u8, message: &[u8]) -> Vec<u8> {
    let mut framed = vec![flag];
    framed.extend_from_slice(&(message.len() as u32).to_be_bytes());
    framed.extend_from_slice(message);
    framed
}

fn call_seeds() -> Vec<Vec<u8>> {
    let number = |name: &str| {
        let at = CALLS.iter().position(|call| call.ends_with(name));
        at.and_then(|at| u8::try_from(at).ok()).unwrap_or(0)
    };
    let seed = |name: &str, message: Vec<u8>| [&[number(name), 0][..], &message].concat();
    let range = api::RangeRequest {
        key: "a".into(),
        range_end: "\0".into(),
        limit: 3,
        sort_order: 1,
        sort_target: 2,
        ..api::RangeRequest::default()
    };
    let put = api::PutRequest {
        key: "a".into(),
        value: "b".into(),
        prev_kv: true,
        ..api::PutRequest::default()
    };
    let create = api::WatchCreateRequest {
        key: "a".into(),
        range_end: "\0".into(),
        start_revision: 1,
        prev_kv: true,
        fragment: true,
        filters: vec![0],
        ..api::WatchCreateRequest::default()
    };
    let of_watch = |request_union| api::WatchRequest {
        request_union: Some(request_union),
    };
    let watch = of_watch(RequestUnion::CreateRequest(create));
    let cancel = of_watch(RequestUnion::CancelRequest(api::WatchCancelRequest {
        watch_id: 1,
    }));
    let operation = api::RequestOp {
        request: Some(api::request_op::Request::RequestPut(put.clone())),
    };
    let txn = api::TxnRequest {
        compare: vec![api::Compare {
            key: "a".into(),
            range_end: "c".into(),
            ..api::Compare::default()
        }],
        success: vec![operation.clone()],
        failure: vec![operation],
    };
    let member = api::MemberAddRequest {
        peer_urls: vec!["http://127.0.0.1:1".into()],
        is_learner: true,
    };
    let alarm = api::AlarmRequest {
        action: 1,
        member_id: 1,
        alarm: 1,
    };
    let mut seeds = vec![
        seed("/Range", range.encode_to_vec()),
        seed("/RangeStream", range.encode_to_vec()),
        seed("/Put", put.encode_to_vec()),
        seed("/Txn", txn.encode_to_vec()),
        seed("/Compact", b"\x08\x01\x10\x01".to_vec()),
        seed("/Watch", watch.encode_to_vec()),
        seed("/Watch", cancel.encode_to_vec()),
        seed("/LeaseGrant", b"\x08\x09\x10\x07".to_vec()),
        seed("/LeaseTimeToLive", b"\x08\x07\x10\x01".to_vec()),
        seed("/MemberAdd", member.encode_to_vec()),
        seed("/Alarm", alarm.encode_to_vec()),
        seed("/HashKV", b"\x08\x01".to_vec()),
        seed("/Lock", b"\x0a\x01l\x10\x07".to_vec()),
        seed("/Campaign", b"\x0a\x01e\x10\x07\x1a\x01v".to_vec()),
    ];
    // Every call with a message of one number, and with an empty one.
    for number in 0..CALLS.len() {
        seeds.push(vec![number as u8, 0, 8, 7]);
        seeds.push(vec![number as u8, 4]);
    }
    seeds
}

fn http2_seeds() -> Vec<Vec<u8>> {
    let frame = |input: &mut Vec<u8>, kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        input.extend_from_slice(&[kind, flags, stream]);
        put_part(input, payload);
    };
    let message = framed_message(0, b"\x0a\x01a");
    let mut range = vec![0];
    let block = headers(CALLS[0], &[("grpc-timeout", "1S")]);
    frame(&mut range, HEADERS, END_HEADERS, 1, &block);
    frame(&mut range, DATA, END_STREAM, 1, &message);
    let mut several = range.clone();
    frame(&mut several, 6, 0, 0, &[1; 8]);
    frame(&mut several, 2, 0, 3, &[0, 0, 0, 0, 16]);
    frame(&mut several, HEADERS, 0, 3, &block[..20]);
    frame(&mut several, 9, END_HEADERS, 3, &block[20..]);
    frame(&mut several, DATA, 0, 3, &message[..4]);
    frame(&mut several, DATA, END_STREAM, 3, &message[4..]);
    frame(&mut several, 8, 0, 3, &[0, 0, 1, 0]);
    frame(&mut several, RST_STREAM, 0, 3, &[0, 0, 0, 8]);
    frame(&mut several, 4, 0, 0, &[0, 3, 0, 0, 0, 1]);
    frame(&mut several, GOAWAY, 0, 0, &[0; 8]);
    let mut watch = vec![0];
    frame(
        &mut watch,
        HEADERS,
        END_HEADERS,
        1,
        &headers(CALLS[6], &[("hasleader", "true")]),
    );
    frame(
        &mut watch,
        DATA,
        0,
        1,
        &framed_message(0, b"\x0a\x03\x0a\x01a"),
    );
    frame(
        &mut watch,
        DATA,
        0,
        1,
        &framed_message(1, b"\x12\x02\x08\x01"),
    );
    let raw = [&[2][..], b"\0\0\x04\x08\0\0\0\0\0\0\0\0\x01"].concat();
    vec![range, several, watch, raw]
}

fn http1_seeds() -> Vec<Vec<u8>> {
    let head = "HTTP/1.1\r\nHost: a\r\n";
    [
        format!("cGET /health {head}\r\n"),
        format!("mGET /metrics {head}\r\n"),
        format!("cGET /readyz?verbose&exclude=data_corruption {head}Origin: http://a\r\n\r\n"),
        format!("cPOST /v3/kv/range {head}Content-Length: 2\r\n\r\n{{}}GET /version {head}\r\n"),
        format!("cOPTIONS /version {head}Origin: *\r\n\r\n"),
        format!("cGET /debug/vars {head}Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n"),
    ]
    .map(String::into_bytes)
    .to_vec()
}

/// Inputs that one member serves.
const SERVED_MAX: u32 = 2000;
/// What of an endless stream is looked at.
const LOOK_AT_ENDLESS: Duration = Duration::from_millis(30);
/// Longest time that anything is waited for.
const ANSWER_MAX: Duration = Duration::from_secs(20);
const FRAME_BYTES_MAX: usize = 8 << 10;
