//! A member ends although its disk hangs, in each thread mode.

use std::{fs, net::TcpStream, os::unix::process::ExitStatusExt as _};

use futures_util::future::join_all;
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::wait::{self, DEADLINE};

use crate::support::put;

/// An idle member whose engine is open, and whose next sync hangs.
async fn member(threads_count: usize) -> Cluster {
    let flags = [format!("--rpc-threads={threads_count}")];
    let options = Options::new(1).interposed().flags(flags);
    let mut cluster = Cluster::start(options).await.unwrap();
    put(&cluster, 0, "k", "v").await;
    cluster.terminate(0).await.unwrap();
    cluster.start_all().unwrap();
    put(&cluster, 0, "k", "w").await;
    cluster.control(0).unwrap().hang_syncs(true).unwrap();
    cluster
}

#[tokio::test]
async fn a_failed_member_exits_while_its_syncs_hang() {
    let run = async |threads_count| {
        let mut cluster = member(threads_count).await;
        let data = &cluster.member(0).unwrap().data;
        fs::remove_file(data.join("member/backend/CURRENT")).unwrap();
        let process = cluster.process(0).unwrap();
        let status = process.wait_ended(DEADLINE).await.unwrap();
        let last = process.output_end(1);
        assert_eq!(status.code(), Some(1), "{last}");
        assert!(last.contains("CURRENT was deleted"), "{last}");
        cluster.kill(0).unwrap();
    };
    join_all([0, 2].map(run)).await;
}

#[tokio::test]
async fn a_second_signal_ends_a_member_whose_syncs_hang() {
    let run = async |threads_count| {
        let mut cluster = member(threads_count).await;
        let process = cluster.process(0).unwrap();
        process.terminate().unwrap();
        let closes = process.wait_output("closing etcd server", DEADLINE);
        closes.await.unwrap();
        process.terminate().unwrap();
        let status = process.wait_ended(DEADLINE).await.unwrap();
        assert_eq!(status.signal(), Some(15), "{}", process.output_end(3));
        assert!(process.output().contains("received another signal"));
        cluster.kill(0).unwrap();
    };
    join_all([0, 2].map(run)).await;
}

#[tokio::test]
async fn repeated_signals_end_a_managed_member_that_was_removed_while_its_syncs_hang() {
    let options = Options::new(3).interposed().flags(["--manage-membership"]);
    let mut cluster = Cluster::start(options).await.unwrap();
    let leader = cluster.wait_leader().await.unwrap();
    let hung = (leader + 1) % 3;
    let port = cluster.member(hung).unwrap().client_port;
    cluster.control(hung).unwrap().hang_syncs(true).unwrap();
    cluster.remove_member(leader, hung).await.unwrap();
    let is_closed = || TcpStream::connect(("127.0.0.1", port)).is_err();
    wait::until_true("the closed port", DEADLINE, is_closed)
        .await
        .unwrap();
    // Signals that arrive together count as one.
    let process = cluster.process(hung).unwrap();
    let has_ended = || process.ended().is_some() || process.terminate().is_err();
    wait::until_true("the exit", DEADLINE, has_ended)
        .await
        .unwrap();
    cluster.kill(hung).unwrap();
}
