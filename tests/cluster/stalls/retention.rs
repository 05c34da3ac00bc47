//! Automatic compaction in members that never run for as long as the retention or the interval.

use std::time::{Duration, Instant};

use quoin_proto::etcdserverpb::RangeRequest;
use quoin_tests::{
    cluster::{Cluster, Options},
    wait::{self, DEADLINE},
};
use tonic::Code;

use crate::support::put;

async fn is_compacted(cluster: &Cluster, revision: i64) -> bool {
    let request = RangeRequest {
        key: "k".into(),
        revision,
        ..RangeRequest::default()
    };
    let reply = cluster.kv(0).unwrap().range(request).await;
    reply.is_err_and(|status| status.code() == Code::OutOfRange)
}

#[tokio::test]
async fn history_is_compacted_across_restarts_but_not_early_when_the_clock_jumps() {
    const RETENTION: Duration = Duration::from_secs(4);
    let options = Options::new(1).flags(["--auto-compaction-retention=4s"]);
    let mut cluster = Cluster::start(options.interposed()).await.unwrap();
    let began = Instant::now();
    let first = put(&cluster, 0, "k", "v").await;
    let day = 86_400_000_000_000;
    for run in 0.. {
        put(&cluster, 0, "k", "v").await;
        // Each run lasts for a quarter of the retention.
        tokio::time::sleep(RETENTION / 4).await;
        if is_compacted(&cluster, first).await {
            break;
        }
        assert!(run < 15, "never compacted");
        cluster.terminate(0).await.unwrap();
        // By the end of the second run, a mark lies behind `first`.
        cluster
            .control(0)
            .unwrap()
            .shift_clock(day * run.min(1))
            .unwrap();
        cluster.start_all().unwrap();
    }
    assert!(began.elapsed() >= RETENTION);
}

#[tokio::test]
async fn mode_revision_compacts_soon_after_a_restart() {
    let flags = [
        "--auto-compaction-mode=revision",
        "--auto-compaction-retention=2",
    ];
    let mut cluster = Cluster::start(Options::new(1).flags(flags)).await.unwrap();
    let mut last = 0;
    for _ in 0..5 {
        last = put(&cluster, 0, "k", "v").await;
    }
    cluster.terminate(0).await.unwrap();
    cluster.start_all().unwrap();
    let compacted = async || {
        is_compacted(&cluster, last - 3)
            .await
            .then_some(())
            .ok_or("none")
    };
    wait::until("a compaction", DEADLINE, compacted)
        .await
        .unwrap();
    assert!(!is_compacted(&cluster, last - 2).await);
}
