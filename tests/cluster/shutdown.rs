//! Ending on purpose: leadership handed over, nothing left behind.

use std::time::Duration;

use quoin_tests::{
    cluster::{Cluster, Options},
    wait,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::support::{Watch, get, key, put};

/// Far longer than a handover takes: without one nobody leads before this.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);

#[tokio::test]
async fn a_terminated_leader_hands_over_before_it_ends() {
    let timeout = format!("--election-timeout={}", ELECTION_TIMEOUT.as_millis());
    let mut cluster = Cluster::start(Options::new(3).flags([&timeout]))
        .await
        .unwrap();
    let leader = cluster.wait_leader().await.unwrap();
    put(&cluster, leader, "k", "v").await;
    cluster.terminate(leader).await.unwrap();
    // Half a timeout after its end, an election by timeout is impossible.
    let other = (leader + 1) % 3;
    wait::until("a successor", ELECTION_TIMEOUT / 2, async || {
        let next = cluster
            .wait_leader()
            .await
            .map_err(|error| error.to_string())?;
        if next == leader {
            Err("none".to_owned())
        } else {
            Ok(())
        }
    })
    .await
    .unwrap();
    put(&cluster, other, "k", "w").await;
    assert_eq!(get(&cluster, other, "k").await.as_deref(), Some("w"));
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    assert_eq!(get(&cluster, leader, "k").await.as_deref(), Some("w"));
}

#[tokio::test]
async fn open_streams_do_not_hold_up_the_end() {
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    let watch = Watch::open(&cluster, 0, key("k")).await;
    put(&cluster, 0, "k", "v").await;
    let began = std::time::Instant::now();
    cluster.terminate(0).await.unwrap();
    // The whole patience is 7 s.
    assert!(
        began.elapsed() < Duration::from_secs(5),
        "{:?}",
        began.elapsed()
    );
    drop(watch);
}

/// A frame of HTTP/2 (RFC 9113, section 4.1).
fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let length = u8::try_from(payload.len()).unwrap();
    [&[0, 0, length, kind, flags, 0, 0, 0, stream], payload].concat()
}

/// Found by `faults soak`, seed 510082, in a build with assertions.
#[tokio::test]
async fn a_watch_that_nobody_reads_is_no_reason_to_panic_at_the_end() {
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    let port = cluster.member(0).unwrap().client_port;
    let mut client = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let window_of_one_byte = frame(4, 0, 0, b"\0\x04\0\0\0\x01");
    let call = b"\x83\x86\x04\x19/etcdserverpb.Watch/Watch\x0f\x10\x10application/grpc";
    let watch_a_key = frame(0, 0, 1, b"\0\0\0\0\x05\x0a\x03\x0a\x01k");
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    let sent = [
        preface,
        window_of_one_byte,
        frame(1, 4, 1, call),
        watch_a_key,
    ];
    client.write_all(&sent.concat()).await.unwrap();
    let (first_byte_of_the_answer, mut heard) = (frame(0, 0, 1, b"\0"), Vec::new());
    while !heard.ends_with(&first_byte_of_the_answer) {
        let byte = tokio::time::timeout(wait::DEADLINE, client.read_u8());
        heard.push(byte.await.unwrap().unwrap());
    }
    let log = cluster.terminate(0).await.unwrap();
    assert!(!log.contains(r#""level":"panic""#), "{log}");
}
