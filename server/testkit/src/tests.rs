//! Tests that `Cluster` starts, stops, restarts and partitions real members.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use quoin_client::{Client, Get, Put, Txn};

use crate::Cluster;

/// Repeats a put that a change of leader interrupts.
async fn put(client: &Client, value: &str) {
    for _ in 0..10 {
        if client.put(("key", value)).await.is_ok() {
            return;
        }
    }
    panic!("no put of {value} succeeded");
}

/// The files that this process has open; a member that leaks keeps some.
fn open_files_below(directory: &Path) -> Vec<String> {
    let descriptors = fs::read_dir("/proc/self/fd")
        .into_iter()
        .flatten()
        .flatten();
    let files = descriptors.filter_map(|entry| fs::read_link(entry.path()).ok());
    let files = files.filter(|file| file.starts_with(directory));
    files.map(|file| file.display().to_string()).collect()
}

#[tokio::test]
async fn members_keep_their_data_and_ports_across_restarts() {
    for count in [1, 3] {
        let mut cluster = Cluster::start(count).await.unwrap();
        let address = cluster.endpoints()[0].replace("http://", "");
        for round in ["one", "two", "three"] {
            put(&cluster.client(), round).await;
            for member in 0..count {
                cluster.stop(member).await;
            }
            assert_eq!(open_files_below(cluster._directory.path()), [""; 0]);
            assert!(TcpStream::connect(&address).is_err());
            let refusal = cluster.leader().await.unwrap_err().to_string();
            assert!(refusal.contains("only 0 of"), "{refusal}");
            for member in 0..count {
                cluster.restart(member).await.unwrap();
            }
            cluster.ready().await.unwrap();
            let value = cluster.client_of(0).get_text("key").await.unwrap();
            assert_eq!(value.as_deref(), Some(round));
        }
    }
}

#[tokio::test]
async fn a_leader_that_is_cut_off_is_replaced_and_catches_up_afterwards() {
    let cluster = Cluster::start(3).await.unwrap();
    let old = cluster.leader().await.unwrap();
    let lonely = cluster.client_of(old);
    put(&lonely, "before").await;
    cluster.cut_off(old);
    let new = cluster.leader().await.unwrap();
    assert_ne!(new, old);
    put(&cluster.client_of(new), "after").await;

    let stale = lonely.get(Get::key("key").serializable()).await.unwrap();
    assert_eq!(stale.kvs[0].value, "before");
    let read = tokio::time::timeout(Duration::from_millis(200), lonely.get("key"));
    assert!(!matches!(read.await, Ok(Ok(_))));

    cluster.reconnect(old);
    cluster.leader().await.unwrap();
    let value = lonely.get_text("key").await.unwrap();
    assert_eq!(value.as_deref(), Some("after"));
}

#[tokio::test]
async fn flags_reach_the_members_and_mistakes_are_named() {
    let cluster = Cluster::start_with(1, &["--max-txn-ops=1"]).await.unwrap();
    let two = Txn::new().then(Put::new("a", "")).then(Put::new("b", ""));
    let refusal = cluster.client().txn(two).await.unwrap_err().to_string();
    assert!(refusal.contains("too many operations"), "{refusal}");

    for (count, flag, reason) in [
        (0, "--max-txn-ops=1", "1 to 9 members, not 0"),
        (3, "--no-such-flag", "no-such-flag"),
        (3, "--peer-trusted-ca-file=/no/such/file", "/no/such/file"),
    ] {
        let refusal = Cluster::start_with(count, &[flag]).await.unwrap_err();
        assert!(refusal.to_string().contains(reason), "{refusal}");
    }
}

#[tokio::test]
async fn dropping_a_cluster_deletes_its_data_even_in_a_partition() {
    let cluster = Cluster::start(3).await.unwrap();
    // Larger than a segment of the log.
    put(&cluster.client(), &"x".repeat(1 << 20)).await;
    cluster.cut_off(0);
    let directory = cluster._directory.path().to_owned();
    assert!(directory.join("m2/member").exists());
    drop(cluster);
    assert!(!directory.exists());
}

#[tokio::test]
async fn a_crash_loses_no_write_and_leaves_no_file_open() {
    let mut cluster = Cluster::start(1).await.unwrap();
    for round in ["one", "two", "three", "four"] {
        put(&cluster.client(), round).await;
        cluster.pause(0).await;
        cluster.crash(0).await;
        assert_eq!(open_files_below(cluster._directory.path()), [""; 0]);
        cluster.restart(0).await.unwrap();
        assert_eq!(
            cluster.client().get_text("key").await.unwrap().unwrap(),
            round
        );
    }
}

#[tokio::test]
async fn a_paused_leader_answers_nothing_and_is_replaced() {
    let mut cluster = Cluster::start_with(3, &["--rpc-threads=2"]).await.unwrap();
    let old = cluster.leader().await.unwrap();
    cluster.pause(old).await;
    cluster.ready().await.unwrap();
    put(&cluster.client_of((old + 1) % 3), "at once").await;
    let hasty = cluster
        .client_of(old)
        .with_timeout(Duration::from_millis(200));
    hasty.get(Get::key("key").serializable()).await.unwrap_err();
    assert_ne!(cluster.leader().await.unwrap(), old);
    put(&cluster.client(), "after").await;
    cluster.resume(old);
    assert_eq!(cluster.client_of(old).get("key").await.unwrap().count, 1);
    // Dropping must not wait for it.
    cluster.pause(old).await;
}

#[tokio::test]
async fn a_link_delays_holds_and_loses_the_bytes_of_its_own_clients_only() {
    let cluster = Cluster::start(1).await.unwrap();
    let link = cluster.link().await.unwrap();
    let (near, far) = (cluster.client(), link.client());
    let hasty = far.with_timeout(Duration::from_millis(100));
    put(&far, "first").await;
    link.cut_from(0);
    hasty.put(("key", "lost")).await.unwrap_err();
    assert_eq!(near.get_text("key").await.unwrap().unwrap(), "first");
    link.reset();
    link.reconnect();
    assert_eq!(far.get_text("key").await.unwrap().unwrap(), "first");
    let address = link.endpoints()[0].replace("http://", "");
    let unaccepted = TcpStream::connect(address).unwrap();
    link.reset();
    unaccepted
        .set_read_timeout(Some(Duration::from_secs(60)))
        .unwrap();
    assert_eq!(unaccepted.peek(&mut [0]).unwrap(), 0);
    link.delay(Duration::from_millis(100));
    let began = std::time::Instant::now();
    far.get("key").await.unwrap();
    assert!(began.elapsed() >= Duration::from_millis(200));
}
