//! What clients see at the limits that follow from `--memory-limit`.

use futures_util::future::join_all;
use quoin_proto::etcdserverpb::{DeleteRangeRequest, PutRequest};
use quoin_tests::{
    cluster::{Cluster, Options},
    http,
    wait::{self, DEADLINE},
};
use tokio::{io::AsyncWriteExt as _, net::TcpStream};

use crate::{
    connections::{OPENING, RANGE, call, frame},
    support::{get, put, put_request},
};

/// Budgets of 4 MiB for requests and 8 MiB for replies.
pub(crate) const SMALL_MEMBER: &str = "--memory-limit=128MiB";

/// A connection to the first member on which no reply can be sent.
pub(crate) async fn connect_without_window(cluster: &Cluster) -> TcpStream {
    let member = cluster.member(0).unwrap();
    let address = (member.host.as_str(), member.client_port);
    let mut socket = TcpStream::connect(address).await.unwrap();
    // SETTINGS with an initial window of 0.
    let opening = [OPENING, &frame(4, 0, 0, &[0, 4, 0, 0, 0, 0])].concat();
    socket.write_all(&opening).await.unwrap();
    socket
}

fn large_put(number: usize) -> PutRequest {
    PutRequest {
        value: vec![number as u8; 1 << 20].into(),
        ..put_request(&format!("large/{number:03}"), "")
    }
}

pub(crate) async fn used_bytes(cluster: &Cluster, budget: &str) -> f64 {
    let metrics = http::send_to(cluster.member(0).unwrap(), "GET", "/metrics", "").await;
    let series = format!("quoin_budget_used_bytes{{budget=\"{budget}\"}} ");
    let (_, text) = metrics.unwrap();
    let value = text.lines().find_map(|line| line.strip_prefix(&series));
    value.unwrap().parse().unwrap()
}

#[tokio::test]
async fn large_puts_wait_or_are_refused_without_effect_and_come_back_in_one_reply() {
    let options = Options::new(1).flags([SMALL_MEMBER]);
    let cluster = Cluster::start(options).await.unwrap();
    let mut kv = cluster.kv(0).unwrap().max_decoding_message_size(usize::MAX);
    let puts = (0..100).map(|number| {
        let mut kv = kv.clone();
        async move { kv.put(large_put(number)).await.map(drop) }
    });
    let results = join_all(puts).await;
    let mut refusals = results.iter().filter_map(|result| result.as_ref().err());
    assert!(refusals.all(|status| status.message() == "etcdserver: too many requests"));
    let mut taken: Vec<_> = (0..100).filter(|number| results[*number].is_ok()).collect();
    assert!(taken.len() > 2, "only {taken:?} waited");
    for number in 100..122 {
        kv.put(large_put(number)).await.unwrap();
        taken.push(number);
    }

    // "large/" to "large0": more than a sixth of the limit.
    let range = r#"{"key": "bGFyZ2Uv", "range_end": "bGFyZ2Uw"}"#;
    let json = http::send_to(cluster.member(0).unwrap(), "POST", "/v3/kv/range", range).await;
    let (code, text) = json.unwrap();
    assert!(code == 429 && text.contains("--memory-limit"), "{code}");

    let delete = DeleteRangeRequest {
        key: "large/".into(),
        range_end: "large0".into(),
        prev_kv: true,
    };
    let deleted = kv.delete_range(delete).await.unwrap().into_inner().prev_kvs;
    let deleted = deleted.into_iter().map(|pair| (pair.key, pair.value));
    let expected = taken.into_iter().map(large_put);
    assert!(deleted.eq(expected.map(|put| (put.key, put.value))));
}

#[tokio::test]
async fn an_upload_that_stalls_gives_its_room_to_one_that_waits() {
    let options = Options::new(1).flags([SMALL_MEMBER, "--client-stall-timeout=12s"]);
    let cluster = Cluster::start(options).await.unwrap();
    let mut sockets = Vec::new();
    for _ in 0..2 {
        // The prefix of a message of 1.25 MiB, in a frame that does not end the stream.
        let mut frames = call(1, "a", "KV/Put", &[0, 0, 20, 0, 0]);
        let flags = frames.len() - 10;
        frames[flags] = 0;
        let mut socket = connect_without_window(&cluster).await;
        socket.write_all(&frames).await.unwrap();
        sockets.push(socket);
    }
    let charged = wait::until(
        "both uploads are charged",
        DEADLINE,
        async || match used_bytes(&cluster, "requests").await {
            bytes if bytes == f64::from(40 << 16) => Ok(()),
            bytes => Err(format!("{bytes}")),
        },
    );
    charged.await.unwrap();
    put(&cluster, 0, "k", "small").await;
    cluster.kv(0).unwrap().put(large_put(0)).await.unwrap();
    assert!(used_bytes(&cluster, "requests").await < f64::from(40 << 16));
    assert_eq!(get(&cluster, 0, "k").await.unwrap(), "small");
}

#[tokio::test]
async fn a_client_that_takes_no_replies_loses_its_connection_and_its_room() {
    let options = Options::new(1).flags([SMALL_MEMBER, "--client-stall-timeout=12s"]);
    let cluster = Cluster::start(options).await.unwrap();
    put(&cluster, 0, "k", &"v".repeat(20_000)).await;
    let mut socket = connect_without_window(&cluster).await;
    let calls = (0..200).flat_map(|number| call(1 + 2 * number, "a", "KV/Range", RANGE));
    socket.write_all(&Vec::from_iter(calls)).await.unwrap();
    let mut sink = tokio::io::sink();
    let closed = tokio::time::timeout(DEADLINE, tokio::io::copy(&mut socket, &mut sink));
    let _end_or_reset = closed.await.unwrap();
    let freed = wait::until(
        "the replies are freed",
        DEADLINE,
        async || match used_bytes(&cluster, "replies").await {
            0.0 => Ok(()),
            bytes => Err(format!("{bytes}")),
        },
    );
    freed.await.unwrap();
}
