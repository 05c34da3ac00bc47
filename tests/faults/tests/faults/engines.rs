//! On either engine, a member under load survives kills at any call on its files, and a full disk.

use std::os::unix::process::ExitStatusExt;

use quoin_faults::simulation::random::Random;
use quoin_proto::etcdserverpb::{
    CompactionRequest, DefragmentRequest, maintenance_client::MaintenanceClient,
};
use quoin_tests::{
    cluster::{Cluster, Options},
    wait,
    workload::{self, Load},
};

const SEED: u64 = 101;
const SIGKILL: i32 = 9;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_serves_again_after_a_kill_at_any_call() {
    for (engine, rounds_count) in [("sled", 33), ("redb", 5)] {
        let mut random = Random::new(SEED);
        let (mut cluster, load) = start(engine, 1).await;
        for round in 0..rounds_count {
            load.wait_acknowledged(20).await.unwrap();
            if random.chance(500) {
                begin_rewrite(&cluster).await;
            }
            let control = cluster.control(0).unwrap();
            control.kill_after(random.between(1, 300)).unwrap();
            let process = cluster.process(0).unwrap();
            let status = process.wait_ended(wait::DEADLINE).await.unwrap();
            assert_eq!(status.signal(), Some(SIGKILL), "{engine}, round {round}");
            assert!(!process.has_panicked(), "{engine}, round {round}");
            restart(&mut cluster).await;
        }
        assert_nothing_lost(&cluster, load).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_serves_again_after_a_full_disk() {
    for engine in ["sled", "redb"] {
        let (mut cluster, load) = start(engine, 2).await;
        load.wait_acknowledged(100).await.unwrap();
        let control = cluster.control(0).unwrap();
        let room_bytes = Random::new(SEED).below(400_000);
        control.limit_space(Some(room_bytes)).unwrap();
        let refused = wait::until(
            "a write without room",
            wait::DEADLINE,
            async || match control.felt().unwrap().writes_refused_count {
                0 => Err("there is room yet".to_owned()),
                _ => Ok(()),
            },
        );
        refused.await.unwrap();
        let process = cluster.process(0).unwrap();
        let status = process.wait_ended(wait::DEADLINE).await.unwrap();
        assert!(matches!(status.code(), Some(1..)), "{engine}: {status}");
        assert!(!process.has_panicked(), "{engine}");
        assert!(process.output().contains("make room on this volume"));
        restart(&mut cluster).await;
        assert_nothing_lost(&cluster, load).await;
    }
}

/// Starts a member under load. The lower `scale`, the sooner it checkpoints and changes segments.
async fn start(engine: &str, scale: u64) -> (Cluster, Load) {
    let options = Options::new(1).interposed().flags([
        format!("--backend-engine={engine}"),
        format!("--backend-hot-bytes={}", scale * 50_000),
        format!("--wal-segment-bytes={}", scale * 131_072),
        format!("--snapshot-count={}", scale * 100),
    ]);
    let cluster = Cluster::start(options).await.unwrap();
    let load = Load::start(&cluster.urls()).unwrap();
    (cluster, load)
}

/// Compacts, and starts a defragmentation without waiting for it.
async fn begin_rewrite(cluster: &Cluster) {
    let request = CompactionRequest {
        revision: cluster.status(0).await.unwrap().header.unwrap().revision,
        physical: false,
    };
    // An earlier round may have compacted this revision.
    let _ = cluster.kv(0).unwrap().compact(request).await;
    let mut maintenance = MaintenanceClient::new(cluster.channel(0).unwrap());
    tokio::spawn(async move { maintenance.defragment(DefragmentRequest {}).await });
}

async fn restart(cluster: &mut Cluster) {
    cluster.kill(0).unwrap();
    cluster.control(0).unwrap().heal().unwrap();
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
}

async fn assert_nothing_lost(cluster: &Cluster, load: Load) {
    let history = load.stop().await;
    let found = workload::found(cluster, 0).await.unwrap();
    assert_eq!(history.broken_promises(&found), Vec::<String>::new());
}
