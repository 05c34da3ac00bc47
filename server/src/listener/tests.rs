//! Both protocols on one port, and the end of both.

use std::future::{Ready, ready};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty};
use hyper_util::rt::{TokioExecutor, TokioIo};
use quoin_base::config::Url;
use quoin_base::connection::ConnectionInfo;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};

use super::{Bound, Options, RequestBody, Serving, Traffic};
use crate::ops::{HttpHandler, HttpRequest, HttpResponse, full_body};

/// Answers HTTP/2 requests with their path; `/wait` never.
async fn echo_grpc(request: http::Request<RequestBody>, _: Arc<ConnectionInfo>) -> HttpResponse {
    if request.uri().path() == "/wait" {
        return std::future::pending().await;
    }
    let body = format!("grpc {}", request.uri().path());
    HttpResponse::new(full_body(body))
}

pub(super) struct EchoHttp;

impl HttpHandler for EchoHttp {
    fn handle(
        &self,
        request: HttpRequest,
    ) -> Pin<Box<dyn Future<Output = HttpResponse> + Send + '_>> {
        let answer: Ready<HttpResponse> = ready(HttpResponse::new(full_body(format!(
            "http {}",
            request.uri().path()
        ))));
        Box::pin(answer)
    }
}

fn options(connections_max: usize) -> Options {
    Options {
        concurrent_streams_max: 100,
        keepalive_interval: Duration::ZERO,
        keepalive_timeout: Duration::ZERO,
        connections_max,
    }
}

fn serve(traffic: Traffic, connections_max: usize) -> (SocketAddr, Serving) {
    let bound = Bound::bind(&Url::parse("http://127.0.0.1:0").unwrap(), traffic, false).unwrap();
    let address = bound.address().parse().unwrap();
    let serving = Serving::new(options(connections_max));
    serving.serve(bound, echo_grpc, Arc::new(EchoHttp)).unwrap();
    (address, serving)
}

async fn http1(address: SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    // A refused connection ends or is reset, by what was still unread.
    let _ = stream.read_to_string(&mut answer).await;
    answer
        .split_once("\r\n\r\n")
        .map_or(answer.clone(), |(_, body)| body.to_owned())
}

type Http2 = hyper::client::conn::http2::SendRequest<Empty<Bytes>>;

async fn http2(address: SocketAddr) -> Http2 {
    let stream = TcpStream::connect(address).await.unwrap();
    let builder = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
    let (sender, connection) = builder.handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    sender
}

async fn call(sender: &mut Http2, path: &str) -> Result<String, hyper::Error> {
    let uri = format!("http://a{path}");
    let request = http::Request::post(uri).body(Empty::new()).unwrap();
    let body = sender
        .send_request(request)
        .await?
        .into_body()
        .collect()
        .await?
        .to_bytes();
    Ok(String::from_utf8(body.to_vec()).unwrap())
}

#[tokio::test]
async fn both_protocols_share_a_port() {
    let (address, serving) = serve(Traffic::GrpcAndHttp, 10);
    assert_eq!(http1(address, "/health").await, "http /health");
    let mut sender = http2(address).await;
    assert_eq!(
        call(&mut sender, "/etcdserverpb.KV/Put").await.unwrap(),
        "grpc /etcdserverpb.KV/Put"
    );
    assert_eq!(call(&mut sender, "/a").await.unwrap(), "grpc /a");
    assert_eq!(serving.shutdown(Duration::from_secs(10)).await, 0);
    assert!(
        TcpStream::connect(address).await.is_err(),
        "nobody listens any more"
    );
}

#[tokio::test]
async fn a_grpc_only_port_closes_on_http1() {
    let (address, _serving) = serve(Traffic::Grpc, 10);
    assert_eq!(http1(address, "/health").await, "");
    assert_eq!(
        call(&mut http2(address).await, "/a").await.unwrap(),
        "grpc /a"
    );
}

#[tokio::test]
async fn a_request_that_never_ends_is_cut_off_at_the_deadline() {
    let (address, serving) = serve(Traffic::GrpcAndHttp, 10);
    let mut sender = http2(address).await;
    assert_eq!(call(&mut sender, "/a").await.unwrap(), "grpc /a");
    let waiting = tokio::spawn(async move { call(&mut sender, "/wait").await });
    let cut_off_count = serving.shutdown(Duration::from_millis(50)).await;
    assert!(cut_off_count <= 1, "{cut_off_count}");
    assert!(waiting.await.unwrap().is_err());
}

/// The bytes of an HTTP/2 frame.
fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let length = u8::try_from(payload.len()).unwrap();
    let head = [0, 0, length, kind, flags, 0, 0, 0, stream];
    [&head[..], payload].concat()
}

#[tokio::test]
async fn many_small_messages_may_wait_to_be_read() {
    let [data, headers, settings, ping, go_away] = [0, 1, 4, 6, 7];
    let (address, _serving) = serve(Traffic::GrpcAndHttp, 10);
    let mut stream = TcpStream::connect(address).await.unwrap();
    // POST http://a/wait
    let request = b"\x83\x86\x04\x05/wait\x01\x01a";
    let mut sent = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    sent.extend(frame(settings, 0, 0, &[]));
    sent.extend(frame(headers, 4, 1, request));
    // Fewer bytes than the window that every stream begins with.
    sent.extend(frame(data, 0, 1, &[0; 5]).repeat(10_000));
    sent.extend(frame(ping, 0, 0, &[0; 8]));
    stream.write_all(&sent).await.unwrap();
    let answer = loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await.unwrap();
        let [_, high, low, kind, ..] = head;
        let mut payload = vec![0; usize::from(u16::from_be_bytes([high, low]))];
        stream.read_exact(&mut payload).await.unwrap();
        if [ping, go_away].contains(&kind) {
            break kind;
        }
    };
    assert_eq!(answer, ping, "the connection goes on");
}

#[tokio::test]
async fn past_the_limit_a_connection_waits_for_another_to_end() {
    let (address, _serving) = serve(Traffic::GrpcAndHttp, 1);
    let mut first = http2(address).await;
    assert_eq!(call(&mut first, "/a").await.unwrap(), "grpc /a");
    let second = tokio::spawn(http1(address, "/health"));
    drop(first);
    assert_eq!(second.await.unwrap(), "http /health");
}

#[tokio::test]
async fn a_unix_socket_is_served_and_its_file_removed() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("client.sock");
    let url = Url::parse(&format!("unix://{}", path.display())).unwrap();
    let bound = Bound::bind(&url, Traffic::GrpcAndHttp, false).unwrap();
    let serving = Serving::new(options(10));
    serving.serve(bound, echo_grpc, Arc::new(EchoHttp)).unwrap();
    let mut stream = UnixStream::connect(&path).await.unwrap();
    stream
        .write_all(b"GET /x HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        .await
        .unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.ends_with("http /x"), "{answer}");
    assert_eq!(serving.shutdown(Duration::from_secs(10)).await, 0);
    assert!(!path.exists());
}

#[test]
fn clients_that_come_together_have_room_to_wait() {
    let url = Url::parse("http://127.0.0.1:0").unwrap();
    let bound = Bound::bind(&url, Traffic::GrpcAndHttp, false).unwrap();
    let address: SocketAddr = bound.address().parse().unwrap();
    let connect = |_| std::net::TcpStream::connect_timeout(&address, Duration::from_secs(5));
    // Nobody accepts them, and std alone has room for 128.
    let clients: Result<Vec<_>, _> = (0..200).map(connect).collect();
    assert_eq!(clients.unwrap().len(), 200);
}

#[test]
fn a_taken_port_is_named() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    let url = Url::parse(&format!("http://{address}")).unwrap();
    let error = Bound::bind(&url, Traffic::Http, false).unwrap_err();
    assert_eq!(
        error.to_string(),
        format!("listen tcp {address}: bind: address already in use")
    );
}

#[test]
fn the_socket_options_apply_to_peer_client_and_metrics_ports() {
    for reuse_port in [false, true] {
        let arguments = [
            "--listen-peer-urls=http://127.0.0.1:0",
            "--listen-client-urls=http://127.0.0.1:0",
            "--advertise-client-urls=http://127.0.0.1:2379",
            "--listen-client-http-urls=http://localhost:0",
            "--listen-metrics-urls=http://0.0.0.0:0",
            &format!("--socket-reuse-port={reuse_port}"),
        ];
        let loaded = quoin_base::config::load(&arguments.map(str::to_owned), &[]).unwrap();
        let all = super::bind_all(&loaded.config).unwrap();
        let all: Vec<_> = [all.peer, all.client, all.metrics]
            .into_iter()
            .flatten()
            .collect();
        assert_eq!(all.len(), 4);
        for bound in &all {
            let super::Socket::Tcp(listener) = &bound.socket else {
                panic!("not a TCP socket");
            };
            assert!(socket2::SockRef::from(listener).reuse_address().unwrap());
            let url = Url::parse(&format!("http://{}", bound.address())).unwrap();
            let second = Bound::bind(&url, bound.traffic, true);
            assert_eq!(second.is_ok(), reuse_port, "{url:?}");
        }
    }
}

#[test]
fn a_unix_socket_replaces_no_file_with_data() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "data").unwrap();
    let url = Url::parse(&format!("unix://{}", file.path().display())).unwrap();
    assert!(Bound::bind(&url, Traffic::GrpcAndHttp, false).is_err());
    assert_eq!(std::fs::read(&file).unwrap(), b"data");
}

#[tokio::test]
async fn idle_connections_to_the_metrics_port_make_room_for_a_probe() {
    let url = Url::parse("http://127.0.0.1:0").unwrap();
    let bound = Bound::bind(&url, Traffic::Http, false).unwrap();
    let address = bound.address().parse().unwrap();
    let serving = Serving::new(options(10));
    serving.serve_http(bound, Arc::new(EchoHttp)).unwrap();
    let leak_and_probe = async {
        let mut leaked = Vec::new();
        for _ in 0..80 {
            let mut stream = TcpStream::connect(address).await.unwrap();
            let request = b"GET /metrics HTTP/1.1\r\nHost: a\r\n\r\n";
            stream.write_all(request).await.unwrap();
            assert_eq!(stream.read_u8().await.unwrap(), b'H');
            leaked.push(stream);
        }
        http1(address, "/livez").await
    };
    // An idle connection would end by itself after two minutes.
    let answer = tokio::time::timeout(Duration::from_secs(60), leak_and_probe).await;
    assert_eq!(answer.unwrap(), "http /livez");
}
