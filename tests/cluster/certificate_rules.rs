//! Revocation of open connections on real members, and where clients send their credentials.
//!
//! The rules for chains are tested in quoin-tls, against the recorded verdicts of etcd.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use futures_util::{SinkExt as _, StreamExt as _};
use prost::Message as _;
use quoin_client::{Client, Config, EndpointError, Error};
use quoin_proto::etcdserverpb::{ResponseHeader, WatchResponse};
use quoin_tests::{
    certificates::{Authority, Issued},
    cluster::{Cluster, Options},
    ports::Reservation,
    wait::{self, DEADLINE},
};
use quoin_tls::{Credentials, TlsStream};
use tokio::{
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tokio_tungstenite::{WebSocketStream, tungstenite::Message};

use crate::{
    caller::Caller,
    client_tls::{command, finish},
    peer_transport::logged,
};

type Secured = TlsStream<TcpStream>;

const WATCH: &str = r#"{"create_request":{"key":"aw=="}}"#;

async fn connect(holder: &Issued, port: u16, alpn: &str) -> Secured {
    let connector = Credentials::load(holder.settings())
        .unwrap()
        .connector(&[alpn]);
    let socket = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    connector.connect("localhost", socket).await.unwrap()
}

/// A WebSocket on which a watch of the key `k` has been created.
async fn watch_by_websocket(holder: &Issued, port: u16) -> WebSocketStream<Secured> {
    let stream = connect(holder, port, "http/1.1").await;
    let opened = tokio_tungstenite::client_async("wss://localhost/v3/watch", stream).await;
    let mut socket = opened.unwrap().0;
    socket.send(Message::text(WATCH)).await.unwrap();
    let created = socket.next().await.unwrap().unwrap();
    assert!(created.to_text().unwrap().contains("created"), "{created}");
    socket
}

/// The same over gRPC.
async fn watch_by_grpc(holder: &Issued, port: u16) -> (h2::SendStream<Bytes>, h2::RecvStream) {
    let (sender, connection) = h2::client::handshake(connect(holder, port, "h2").await)
        .await
        .unwrap();
    tokio::spawn(connection);
    let head = http::Request::post("https://localhost/etcdserverpb.Watch/Watch");
    let head = head
        .header("content-type", "application/grpc")
        .body(())
        .unwrap();
    let (response, mut requests) = sender
        .ready()
        .await
        .unwrap()
        .send_request(head, false)
        .unwrap();
    // A framed WatchRequest { create_request: { key: "k" } }.
    requests
        .send_data(Bytes::from_static(b"\0\0\0\0\x05\x0a\x03\x0a\x01k"), false)
        .unwrap();
    let mut responses = response.await.unwrap().into_body();
    responses.data().await.unwrap().unwrap();
    (requests, responses)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_revoked_client_loses_its_idle_watches_and_another_keeps_its_own() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "ca").unwrap();
    let [good, bad] = ["good", "bad"].map(|name| authority.client(name).unwrap());
    let list = authority.revoke("list", &[]).unwrap();
    let mut cluster = Cluster::prepare(Options::new(1)).unwrap();
    let reserved = Reservation::new().unwrap();
    let port = reserved.port();
    let mut flags = authority.member("member").unwrap().flags("");
    flags.push(format!("--client-crl-file={}", list.display()));
    flags.push(format!(
        "--listen-client-urls={},https://127.0.0.1:{port}",
        cluster.url(0)
    ));
    cluster
        .set_flags(0, &flags.iter().map(String::as_str).collect::<Vec<_>>())
        .unwrap();
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    let (mut kept, mut socket) = (
        watch_by_websocket(&good, port).await,
        watch_by_websocket(&bad, port).await,
    );
    let (_requests, mut responses) = watch_by_grpc(&bad, port).await;

    // No handshake follows, and no traffic.
    authority.revoke("list", &[&bad]).unwrap();
    let end = timeout(DEADLINE, responses.data()).await.unwrap();
    assert!(matches!(end, Some(Err(_))), "{end:?}");
    let end = timeout(DEADLINE, socket.next()).await.unwrap();
    assert!(!matches!(end, Some(Ok(_))), "{end:?}");
    logged(
        &mut cluster,
        0,
        &["closing a connection", r#""common-name":"bad""#],
    )
    .await;

    Client::new(Config::new(cluster.urls()))
        .unwrap()
        .put(("k", "v"))
        .await
        .unwrap();
    let event = timeout(DEADLINE, kept.next())
        .await
        .unwrap()
        .unwrap()
        .unwrap();
    assert!(event.to_text().unwrap().contains("events"), "{event}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_revoked_peer_is_cut_off_in_both_directions_until_it_has_a_new_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "ca").unwrap();
    let holders = ["m0", "m1"].map(|name| authority.member(name).unwrap());
    let list = authority.revoke("list", &[]).unwrap();
    let mut cluster = Cluster::prepare(Options::new(2)).unwrap();
    let urls = [0, 1].map(|one| {
        format!(
            "https://127.0.0.1:{}",
            cluster.member(one).unwrap().peer_port
        )
    });
    for (member, holder) in holders.iter().enumerate() {
        let mut flags = holder.flags("peer-");
        flags.push(format!("--listen-peer-urls={}", urls[member]));
        flags.push(format!("--initial-advertise-peer-urls={}", urls[member]));
        flags.push(format!("--initial-cluster=m0={},m1={}", urls[0], urls[1]));
        // Only m0 has the list, so it must end the connections that either member dialed.
        flags.extend((member == 0).then(|| format!("--peer-crl-file={}", list.display())));
        cluster
            .set_flags(
                member,
                &flags.iter().map(String::as_str).collect::<Vec<_>>(),
            )
            .unwrap();
    }
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();

    authority.revoke("list", &[&holders[1]]).unwrap();
    logged(
        &mut cluster,
        0,
        &["closing a connection", r#""common-name":"m1""#],
    )
    .await;
    // A member dials again only when it has lost its connection.
    logged(
        &mut cluster,
        0,
        &["rejected connection on peer endpoint", "revoked"],
    )
    .await;
    logged(
        &mut cluster,
        0,
        &["TLS handshake with peer failed", "revoked"],
    )
    .await;

    authority.member("m1").unwrap();
    let client = Client::new(Config::new(cluster.urls())).unwrap();
    let written = wait::until("a write", DEADLINE, async || client.put(("k", "v")).await);
    written.await.unwrap();
}

/// Answers as an etcd with authentication answers an anonymous client, and notes what it receives.
#[derive(Default)]
struct Stranger {
    cluster_id: AtomicU64,
    /// The paths of the calls that were logins or had a token.
    secrets: Mutex<Vec<String>>,
}

impl Stranger {
    async fn start() -> (Arc<Self>, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let stranger = Arc::new(Self::default());
        let served = Arc::clone(&stranger);
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&served).serve(socket));
            }
        });
        (stranger, url)
    }

    async fn serve(self: Arc<Self>, socket: TcpStream) -> Result<(), h2::Error> {
        let mut connection = h2::server::handshake(socket).await?;
        let mut open = Vec::new();
        while let Some((request, mut respond)) = connection.accept().await.transpose()? {
            let path = request.uri().path();
            if path.ends_with("/Authenticate") || request.headers().contains_key("token") {
                self.secrets.lock().unwrap().push(path.to_owned());
            }
            let head = http::Response::builder().header("content-type", "application/grpc");
            let is_watch = path.ends_with("/Watch");
            let head = match is_watch {
                true => head,
                false => head
                    .header("grpc-status", 3)
                    .header("grpc-message", "etcdserver: user name is empty"),
            };
            let mut body = respond.send_response(head.body(()).unwrap(), !is_watch)?;
            if is_watch {
                body.send_data(self.canceled_watch(), false)?;
            }
            open.push((request, body));
        }
        Ok(())
    }

    fn canceled_watch(&self) -> Bytes {
        let response = WatchResponse {
            header: Some(ResponseHeader {
                cluster_id: self.cluster_id.load(Ordering::Relaxed),
                ..ResponseHeader::default()
            }),
            canceled: true,
            ..WatchResponse::default()
        };
        let length = u32::try_from(response.encoded_len()).unwrap().to_be_bytes();
        [&[0], &length[..], &response.encode_to_vec()]
            .concat()
            .into()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_advertised_url_gets_no_credentials_until_the_same_cluster_has_answered_there() {
    let (stranger, url) = Stranger::start().await;
    let flags = [
        "--bcrypt-cost=4".to_owned(),
        format!("--advertise-client-urls={url}"),
    ];
    let cluster = Cluster::start(Options::new(1).flags(flags)).await.unwrap();
    let header = cluster.status(0).await.unwrap().header.unwrap();
    let anonymous = Caller::new(&cluster, 0);
    anonymous.enable_auth().await;
    let login = serde_json::json!({"name": "root", "password": "root"});
    let token = anonymous.ok("Auth.Authenticate", login).await["token"]
        .as_str()
        .map(str::to_owned);
    let config = Config::new(cluster.urls());
    let by_password = Client::builder(config.clone())
        .user("root", "root")
        .build()
        .unwrap();
    let by_token = Client::new(Config { token, ..config }).unwrap();
    for client in [&by_password, &by_token] {
        let error = client.sync_endpoints().await.unwrap_err();
        assert!(
            matches!(error, Error::Endpoint(EndpointError::Advertised { .. })),
            "{error:?}"
        );
    }
    let repair = format!("member repair {:x}", header.member_id);
    for verb in [
        "endpoint health --cluster",
        "endpoint status --cluster",
        "endpoint hashkv --cluster",
        "defrag --cluster",
        &repair,
    ] {
        let line = format!("--endpoints={} --user=root:root {verb}", cluster.url(0));
        let (status, _, errors) = finish(&mut command(&line), "");
        assert!(
            status != 0 && errors.contains("cluster 0 answers there"),
            "{verb}: {errors}"
        );
    }
    assert_eq!(*stranger.secrets.lock().unwrap(), [""; 0]);

    stranger
        .cluster_id
        .store(header.cluster_id, Ordering::Relaxed);
    by_token.sync_endpoints().await.unwrap();
    assert_eq!(by_token.current_endpoints(), [url]);
    by_token.get("k").await.unwrap_err();
    assert!(!stranger.secrets.lock().unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_learner_with_authentication_names_its_cluster_to_an_anonymous_client() {
    let mut cluster = Cluster::start(Options::new(1).flags(["--bcrypt-cost=4"]))
        .await
        .unwrap();
    let learner = cluster.add_member(0, true).await.unwrap();
    cluster.start_member(learner).unwrap();
    let published = wait::until("the learner's URL", DEADLINE, async || {
        let members = cluster.members(0).await.unwrap();
        members
            .iter()
            .all(|one| !one.client_urls.is_empty())
            .then_some(())
            .ok_or("none")
    });
    published.await.unwrap();
    let cluster_id = cluster.status(0).await.unwrap().header.unwrap().cluster_id;
    Caller::new(&cluster, 0).enable_auth().await;
    let refusing = wait::until("the learner to refuse", DEADLINE, async || {
        cluster.status(learner).await.err().ok_or("it answers")
    });
    refusing.await.unwrap();
    let client = Client::builder(Config::new([cluster.url(0)]))
        .user("root", "root")
        .build()
        .unwrap();
    client
        .with_advertised(&cluster.url(learner), cluster_id)
        .await
        .unwrap();
    let line = format!(
        "--endpoints={} --user=root:root endpoint status --cluster",
        cluster.url(0)
    );
    // The learner knows a token only once it has applied the login.
    let listed = wait::until("the status of both", DEADLINE, async || {
        let (status, output, errors) = finish(&mut command(&line), "");
        (status == 0).then_some(output).ok_or(errors)
    });
    assert_eq!(listed.await.unwrap().lines().count(), 2);
}
