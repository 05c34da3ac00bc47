//! Slow readers and backups beside compactions.

use std::time::Duration;

use prost::Message as _;
use quoin_proto::etcdserverpb::{
    CompactionRequest, PutRequest, RangeRequest, RangeResponse, SnapshotRequest,
    maintenance_client::MaintenanceClient,
};
use quoin_tests::{
    cluster::{Cluster, Options},
    wait::DEADLINE,
};
use tokio::{net::TcpStream, time::timeout};
use tonic::{Code, Status};

use crate::{overload::SMALL_MEMBER, support::put_request};

/// With 256 KiB each, more than the budget keeps of one reply.
const LIST_COUNT: usize = 24;

/// A member with a list of 6 MiB, and a quota of 32 MiB.
async fn member() -> Cluster {
    let flags = [
        SMALL_MEMBER,
        "--quota-backend-bytes=33554432",
        "--client-stall-timeout=10m",
    ];
    let cluster = Cluster::start(Options::new(1).flags(flags)).await.unwrap();
    for number in 0..LIST_COUNT {
        put_large(&cluster, &format!("list/{number:02}")).await;
    }
    cluster
}

async fn put_large(cluster: &Cluster, key: &str) -> i64 {
    let request = PutRequest {
        value: vec![7; 256 << 10].into(),
        ..put_request(key, "")
    };
    let reply = cluster.kv(0).unwrap().put(request).await.unwrap();
    reply.into_inner().header.unwrap().revision
}

/// Overwrites `key`, and compacts what it held before.
async fn overwrite(cluster: &Cluster, key: &str, physical: bool) {
    let revision = put_large(cluster, key).await;
    let mut kv = cluster.kv(0).unwrap();
    let compacted = kv.compact(CompactionRequest { revision, physical });
    timeout(DEADLINE, compacted).await.unwrap().unwrap();
}

/// Asks for the list, and takes no more of the reply than HTTP/2's first window.
async fn begin_list(cluster: &Cluster) -> h2::RecvStream {
    let member = cluster.member(0).unwrap();
    let socket = TcpStream::connect((member.host.as_str(), member.client_port)).await;
    let (mut client, connection) = h2::client::handshake(socket.unwrap()).await.unwrap();
    tokio::spawn(connection);
    let range = RangeRequest {
        key: "list/".into(),
        range_end: "list0".into(),
        ..RangeRequest::default()
    };
    let message = [
        vec![0, 0, 0, 0, range.encoded_len() as u8],
        range.encode_to_vec(),
    ];
    let request = http::Request::post("http://member/etcdserverpb.KV/Range")
        .header("content-type", "application/grpc")
        .body(());
    let (reply, mut body) = client.send_request(request.unwrap(), false).unwrap();
    body.send_data(message.concat().into(), true).unwrap();
    reply.await.unwrap().into_body()
}

async fn finish_list(mut body: h2::RecvStream) -> Result<RangeResponse, Status> {
    let mut framed = Vec::new();
    while let Some(piece) = body.data().await {
        let piece = piece.unwrap();
        body.flow_control().release_capacity(piece.len()).unwrap();
        framed.extend_from_slice(&piece);
    }
    let trailers = body.trailers().await.unwrap().unwrap();
    match Status::from_header_map(&trailers).unwrap() {
        status if status.code() == Code::Ok => Ok(RangeResponse::decode(&framed[5..]).unwrap()),
        status => Err(status),
    }
}

async fn assert_revoked(list: h2::RecvStream) {
    let status = finish_list(list).await.map(drop).unwrap_err();
    assert_eq!(status.code(), Code::Unavailable);
    assert!(
        status.message().contains("held up a compaction"),
        "{status}"
    );
}

#[tokio::test]
async fn a_slow_reader_finishes_unless_history_piles_up_behind_it() {
    let cluster = member().await;
    let (harmless, costly) = (begin_list(&cluster).await, begin_list(&cluster).await);
    overwrite(&cluster, "list/23", false).await;
    // Several checks of the limit.
    tokio::time::sleep(Duration::from_millis(300)).await;
    let pairs = finish_list(harmless).await.unwrap().kvs;
    let versions: Vec<_> = pairs.iter().map(|pair| pair.version).collect();
    assert_eq!(versions, [1; LIST_COUNT]);

    // More than the quota.
    for _ in 0..130 {
        overwrite(&cluster, "hot", false).await;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_revoked(costly).await;
}

#[tokio::test]
async fn a_physical_compaction_does_not_wait_for_a_slow_reader_to_finish() {
    let cluster = member().await;
    let list = begin_list(&cluster).await;
    overwrite(&cluster, "list/23", true).await;
    assert_revoked(list).await;
}

#[tokio::test]
async fn a_slow_backup_holds_up_no_compaction_and_is_the_file_of_its_moment() {
    let cluster = member().await;
    // The backup has to leave out a compacted record that is still stored.
    overwrite(&cluster, "list/00", true).await;
    let channel = tonic::transport::Endpoint::from_shared(cluster.url(0)).unwrap();
    let channel = channel.initial_stream_window_size(1 << 16).connect_lazy();
    let backup = MaintenanceClient::new(channel)
        .snapshot(SnapshotRequest {})
        .await;
    let mut backup = backup.unwrap().into_inner();
    let mut file = backup.message().await.unwrap().unwrap().blob.to_vec();
    for number in [1, 22, 23] {
        overwrite(&cluster, &format!("list/{number:02}"), true).await;
    }
    while let Some(message) = backup.message().await.unwrap() {
        file.extend_from_slice(&message.blob);
    }
    // A pair: its key, then the tag of its first revision.
    let counts = (0..LIST_COUNT).map(|number| {
        let start = format!("\x0a\x07list/{number:02}\x10");
        memchr::memmem::find_iter(&file, &start).count()
    });
    assert_eq!(counts.collect::<Vec<_>>(), [1; LIST_COUNT]);
}
