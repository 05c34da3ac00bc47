//! How the storage engines differ at the start of a member.

use std::{fs, os::unix::fs::PermissionsExt};

use quoin_tests::cluster::{Cluster, Options};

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
