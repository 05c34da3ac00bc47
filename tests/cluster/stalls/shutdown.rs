//! A member ends although its disk hangs, in each thread mode.

use std::{fs, os::unix::process::ExitStatusExt as _};

use futures_util::future::join_all;
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::wait::DEADLINE;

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
