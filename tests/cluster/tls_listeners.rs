//! TLS on the listeners of real members: protocols, certificate forms, rotation and refusals.

use std::{
    error::Error,
    fs,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use prost::Message;
use quoin_proto::etcdserverpb::{PutRequest, RangeRequest};
use quoin_tests::{
    certificates::{Authority, Profile},
    cluster::{Cluster, Options},
    http as plain,
    ports::Reservation,
    wait::{self, DEADLINE},
};
use quoin_tls::{Credentials, Identity, Settings, TlsStream};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpStream, UnixStream},
    time::timeout,
};

type Outcome<T> = Result<T, Box<dyn Error>>;

async fn connect(settings: &Settings, port: u16, alpn: &str) -> Outcome<TlsStream<TcpStream>> {
    let connector = Credentials::load(settings.clone())?.connector(&[alpn]);
    let socket = TcpStream::connect(("127.0.0.1", port)).await?;
    let stream = connector.connect("localhost", socket).await?;
    assert_eq!(stream.alpn(), Some(alpn.as_bytes()));
    Ok(stream)
}

/// The whole response to an HTTP/1.1 request on `stream`.
async fn get_on(mut stream: impl AsyncRead + AsyncWrite + Unpin, path: &str) -> Outcome<String> {
    let request = format!("GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut response = String::new();
    timeout(DEADLINE, stream.read_to_string(&mut response)).await??;
    Ok(response)
}

async fn get(settings: &Settings, port: u16, path: &str) -> Outcome<String> {
    get_on(connect(settings, port, "http/1.1").await?, path).await
}

/// The body of the response to an HTTP/2 request: a gRPC call with `message`, else a GET.
async fn request(
    settings: &Settings,
    port: u16,
    path: &str,
    message: Option<Vec<u8>>,
) -> Outcome<Vec<u8>> {
    let mut builder = h2::client::Builder::new();
    // Windows so large that only the socket holds the server back.
    builder
        .initial_window_size(1 << 30)
        .initial_connection_window_size(1 << 30);
    let (sender, connection) = builder
        .handshake(connect(settings, port, "h2").await?)
        .await?;
    tokio::spawn(connection);
    let head = match message {
        Some(_) => http::Request::post(path).header("content-type", "application/grpc"),
        None => http::Request::get(path),
    };
    let head = head.uri(format!("https://localhost{path}")).body(())?;
    let (response, mut body) = sender
        .ready()
        .await?
        .send_request(head, message.is_none())?;
    if let Some(message) = message {
        let length = u32::try_from(message.len())?.to_be_bytes();
        body.send_data(Bytes::from([&[0], &length[..], &message].concat()), true)?;
    }
    let (mut body, mut all) = (timeout(DEADLINE, response).await??.into_body(), Vec::new());
    while let Some(chunk) = timeout(DEADLINE, body.data()).await? {
        all.extend(chunk?);
    }
    match all.is_empty() {
        true => Err("no body in the response".into()),
        false => Ok(all),
    }
}

async fn put(settings: &Settings, port: u16, key: &str, length: usize) -> Outcome<Vec<u8>> {
    let message = PutRequest {
        key: key.to_owned().into(),
        value: vec![7; length].into(),
        ..PutRequest::default()
    };
    request(
        settings,
        port,
        "/etcdserverpb.KV/Put",
        Some(message.encode_to_vec()),
    )
    .await
}

async fn log_line(cluster: &mut Cluster, member: usize, text: &str) -> String {
    let process = cluster.process(member).unwrap();
    process.wait_output(text, DEADLINE).await.unwrap()
}

/// One ready member with `flags`, in which `PORT` stands for its client port, and that port.
async fn start(flags: &[String]) -> (Cluster, u16) {
    let mut cluster = Cluster::prepare(Options::new(1)).unwrap();
    let port = cluster.member(0).unwrap().client_port;
    let flags: Vec<_> = flags
        .iter()
        .map(|flag| flag.replace("PORT", &port.to_string()))
        .collect();
    let flags: Vec<_> = flags.iter().map(String::as_str).collect();
    cluster.set_flags(0, &flags).unwrap();
    cluster.start_all().unwrap();
    log_line(&mut cluster, 0, "serving client traffic securely").await;
    (cluster, port)
}

const HTTPS: &str = "--listen-client-urls=https://127.0.0.1:PORT";

#[tokio::test]
async fn one_port_serves_grpc_and_http_in_plain_text_and_in_tls() {
    let both = "--listen-client-urls=http://127.0.0.1:PORT,https://127.0.0.1:PORT";
    let (cluster, port) = start(&[both.to_owned(), "--auto-tls".to_owned()]).await;
    let generated = cluster
        .member(0)
        .unwrap()
        .data
        .join("fixtures/client/cert.pem");
    let settings = Settings {
        trusted_ca: Some(generated.into()),
        server_name: Some("127.0.0.1".to_owned()),
        ..Settings::default()
    };
    assert_eq!(plain::get(port, "/version").await.unwrap().0, 200);
    crate::support::put(&cluster, 0, "a", "plain").await;
    assert!(
        get(&settings, port, "/version")
            .await
            .unwrap()
            .contains("etcdserver")
    );
    let version = request(&settings, port, "/version", None).await.unwrap();
    assert!(version.starts_with(br#"{"etcdserver""#));
    // A response larger than the socket's buffers: its tail must not stay in the TLS layer.
    for key in ["k1", "k2", "k3", "k4", "k5", "k6"] {
        put(&settings, port, key, 1 << 20).await.unwrap();
    }
    let range = RangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        ..RangeRequest::default()
    };
    let all = request(
        &settings,
        port,
        "/etcdserverpb.KV/Range",
        Some(range.encode_to_vec()),
    );
    assert!(all.await.unwrap().len() > 6 << 20);
}

#[tokio::test]
async fn a_revocation_takes_effect_on_every_listener_without_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "ca").unwrap();
    let (good, bad) = (
        authority.client("good").unwrap(),
        authority.client("bad").unwrap(),
    );
    let (list, socket) = (
        authority.revoke("list", &[]).unwrap(),
        folder.path().join("socket"),
    );
    let reserved = [Reservation::new().unwrap(), Reservation::new().unwrap()];
    let [http_port, metrics_port] = reserved.each_ref().map(Reservation::port);
    let mut flags = authority.member("member").unwrap().flags("");
    flags.extend([
        HTTPS.to_owned(),
        format!(
            "--listen-client-http-urls=https://127.0.0.1:{http_port},unixs://{}",
            socket.display()
        ),
        format!("--listen-metrics-urls=https://127.0.0.1:{metrics_port}"),
        format!("--client-crl-file={}", list.display()),
    ]);
    let (mut cluster, port) = start(&flags).await;
    let served = async |settings: Settings| {
        let connector = Credentials::load(settings.clone()).unwrap().connector(&[]);
        let unix = UnixStream::connect(&socket).await.unwrap();
        let unix = connector.connect("localhost", unix).await.unwrap();
        let is_ok = |response: Outcome<String>| response.is_ok_and(|text| text.contains(" 200 "));
        [
            put(&settings, port, "key", 1).await.is_ok(),
            is_ok(get(&settings, http_port, "/version").await),
            request(&settings, http_port, "/version", None)
                .await
                .is_ok(),
            is_ok(get_on(unix, "/version").await),
            is_ok(get(&settings, metrics_port, "/livez").await),
            request(&settings, metrics_port, "/livez", None)
                .await
                .is_ok(),
        ]
    };
    assert_eq!(served(bad.settings()).await, [true; 6]);
    authority.revoke("list", &[&bad]).unwrap();
    assert_eq!(served(bad.settings()).await, [false; 6]);
    assert_eq!(served(authority.settings()).await, [false; 6]);
    assert_eq!(served(good.settings()).await, [true; 6]);
    let line = log_line(&mut cluster, 0, "revoked").await;
    assert!(line.contains(r#""common-name":"bad""#), "{line}");
}

#[tokio::test]
async fn refusals_are_logged_with_address_and_cause_but_not_each_repetition() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "ca").unwrap();
    let expired = authority
        .issue("old", &Profile::client("old").expired())
        .unwrap();
    let foreign = Authority::new(folder.path(), "other")
        .unwrap()
        .client("foreign")
        .unwrap();
    let foreign = Settings {
        identity: foreign.settings().identity,
        ..authority.settings()
    };
    let metrics = Reservation::new().unwrap();
    let mut flags = authority.member("member").unwrap().flags("");
    flags.push(HTTPS.to_owned());
    flags.push(format!(
        "--listen-metrics-urls=http://127.0.0.1:{}",
        metrics.port()
    ));
    let (mut cluster, port) = start(&flags).await;
    for _ in 0..20 {
        plain::get(port, "/version").await.unwrap_err();
    }
    for (settings, port, seen, logged) in [
        (
            expired.settings(),
            port,
            "tls: expired certificate",
            "certificate has expired",
        ),
        (
            foreign,
            port,
            "unknown certificate authority",
            "signed by unknown authority",
        ),
        (
            authority.settings(),
            port,
            "certificate required",
            "didn't provide a certificate",
        ),
        (
            authority.settings(),
            metrics.port(),
            "plain text",
            "to a plain-text port",
        ),
    ] {
        let error = get(&settings, port, "/version")
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains(seen), "{error}");
        let line = log_line(&mut cluster, 0, logged).await;
        assert!(
            line.contains("rejected connection on client endpoint"),
            "{line}"
        );
        assert!(line.contains(r#""remote-addr":"127.0.0.1:"#), "{line}");
    }
    let log = cluster.process(0).unwrap().output();
    let lines = log.matches("plain text to a TLS port").count();
    assert!((1..5).contains(&lines), "{lines}");
}

#[tokio::test]
async fn a_rotation_shows_in_the_expiry_metric_and_a_broken_file_is_reported_once() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "ca").unwrap();
    let client = authority.client("client").unwrap().settings();
    let ending = Profile {
        days_left: 10,
        ..Profile::member("first")
    };
    let member = authority.issue("member", &ending).unwrap();
    let (mut cluster, port) = start(&[member.flags(""), vec![HTTPS.to_owned()]].concat()).await;
    let line = log_line(&mut cluster, 0, "TLS certificate expires soon").await;
    assert!(line.contains("member.crt"), "{line}");
    let served = async || {
        let stream = connect(&client, port, "http/1.1").await.unwrap();
        let name = stream.peer().unwrap().common_name.clone();
        let metrics = get_on(stream, "/metrics").await.unwrap();
        let sample = r#"quoin_tls_certificate_expiry_days{kind="cert",side="client"} "#;
        let days = metrics.lines().find_map(|line| line.strip_prefix(sample));
        let is_failing = metrics.contains(r#"quoin_tls_reload_failing{side="client"} 1"#);
        (
            name,
            days.unwrap().parse::<f64>().unwrap().round(),
            is_failing,
        )
    };
    assert_eq!(served().await, ("first".to_owned(), 10.0, false));
    let file = fs::File::options()
        .write(true)
        .open(&member.certificate)
        .unwrap();
    file.set_len(200).unwrap();
    for _ in 0..3 {
        assert_eq!(served().await, ("first".to_owned(), 10.0, true));
    }
    authority
        .issue("member", &Profile::member("second"))
        .unwrap();
    assert_eq!(served().await, ("second".to_owned(), 365.0, false));
    log_line(&mut cluster, 0, "reloaded TLS file").await;
    let log = cluster.process(0).unwrap().output();
    assert_eq!(log.matches("the file is incomplete").count(), 1);
}

#[tokio::test]
async fn silent_connections_do_not_keep_a_client_out() {
    let metrics = Reservation::new().unwrap();
    let url = format!("--listen-metrics-urls=https://127.0.0.1:{}", metrics.port());
    let (mut cluster, _) = start(&[HTTPS.to_owned(), url, "--auto-tls".to_owned()]).await;
    // A metrics listener holds 64 connections.
    let mut silent = Vec::new();
    for _ in 0..100 {
        silent.push(
            TcpStream::connect(("127.0.0.1", metrics.port()))
                .await
                .unwrap(),
        );
    }
    let settings = Settings {
        skip_verify: true,
        ..Settings::default()
    };
    assert!(
        get(&settings, metrics.port(), "/livez")
            .await
            .unwrap()
            .contains(" 200 ")
    );
    log_line(&mut cluster, 0, "a newer connection needed its place").await;
}

fn forms() -> Vec<PathBuf> {
    let all = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/certificates");
    let paths = fs::read_dir(all)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    paths.filter(|path| path.is_dir()).collect()
}

/// The first member keeps running and reloads each form; the second restarts, so that the peer
/// connections are made anew.
#[tokio::test]
async fn members_and_clients_connect_with_every_form_of_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let file = |flag, name| format!("--{flag}={}", folder.path().join(name).display());
    let options = Options::new(2).tls().flags([
        file("cert-file", "server.crt"),
        file("key-file", "server.key"),
        file("trusted-ca-file", "ca.crt"),
        file("peer-cert-file", "server.crt"),
        file("peer-key-file", "server.key"),
        file("peer-client-cert-file", "client.crt"),
        file("peer-client-key-file", "client.key"),
        file("peer-trusted-ca-file", "ca.crt"),
    ]);
    let mut cluster = Cluster::prepare(options).unwrap();
    assert_eq!(forms().len(), 13);
    for form in forms() {
        for entry in fs::read_dir(&form).unwrap().map(Result::unwrap) {
            fs::write(
                folder.path().join(entry.file_name()),
                fs::read(entry.path()).unwrap(),
            )
            .unwrap();
        }
        cluster.start_all().unwrap();
        let client = Settings {
            identity: Some(Identity::new(
                form.join("client.crt"),
                form.join("client.key"),
            )),
            trusted_ca: Some(form.join("ca.crt").into()),
            ..Settings::default()
        };
        for member in 0..2 {
            let port = cluster.member(member).unwrap().client_port;
            let what = format!("a put with {}", form.display());
            let put = async || put(&client, port, "key", 1).await;
            wait::until(&what, DEADLINE, put).await.unwrap();
        }
        cluster.kill(1).unwrap();
    }
}
