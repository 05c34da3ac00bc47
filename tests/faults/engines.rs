//! The short form of `faults engines`; images are in `cluster/power_loss.rs`, and files
//! that shrink in `cluster/space.rs`.

use std::{fs, os::unix::fs::PermissionsExt};

use quoin_tests::{
    cluster::{Cluster, Options},
    engines,
};

/// With this seed a member on sled once gave no answer after 32 good rounds.
const SEED: u64 = 101;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_serves_again_after_a_kill_at_any_call() {
    for (engine, rounds_count) in [("sled", 33), ("redb", 5)] {
        let kills = engines::kills(engine, rounds_count, SEED).await.unwrap();
        assert!(kills.violations.is_empty(), "{engine}: {kills:#?}");
        assert_eq!(kills.rounds_count, rounds_count, "{engine}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_serves_again_after_a_full_disk() {
    for engine in ["sled", "redb"] {
        let full = engines::full(engine, 1, SEED).await.unwrap();
        assert!(full.violations.is_empty(), "{engine}: {full:#?}");
        assert_eq!(full.rounds_count, 1, "{engine}");
    }
}

/// sled runs the program `sync` when it opens, and so waits for what anybody has written
/// to any disk. The default engine must not.
#[tokio::test]
async fn only_on_sled_a_start_waits_for_all_disks_of_the_machine() {
    for (engine, is_run) in [("sled", true), ("auto", false)] {
        let folder = tempfile::tempdir().unwrap();
        let sync = folder.path().join("sync");
        fs::write(&sync, "#!/bin/sh\n: > \"$0.ran\"\n").unwrap();
        fs::set_permissions(&sync, fs::Permissions::from_mode(0o755)).unwrap();
        let options = Options::new(1)
            .flags([format!("--backend-engine={engine}")])
            .variable("PATH", folder.path().display().to_string());
        let mut cluster = Cluster::start(options).await.unwrap();
        // An orderly end leaves a state, which the next start opens.
        cluster.terminate(0).await.unwrap();
        cluster.start_all().unwrap();
        cluster.wait_ready().await.unwrap();
        assert_eq!(sync.with_extension("ran").exists(), is_run, "{engine}");
    }
}
