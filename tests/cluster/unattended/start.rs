//! Authentication from the start, and snapshots that prove their series. The chart needs both.

use std::fs;

use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::wait;

use super::ctl;
use crate::managed::{lose_disk, start};
use crate::support::{put, put_request};

#[tokio::test]
async fn no_client_is_served_before_authentication_is_on_and_root_keeps_its_password() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let flag = format!("--root-password-file={}", file.path().display());
    let mut cluster = Cluster::prepare(Options::new(3).flags([flag])).unwrap();
    for (password, valid) in [
        ("first\n", "first"),
        ("second", "first"),
        ("third", "third"),
    ] {
        fs::write(file.path(), password).unwrap();
        cluster.start_all().unwrap();
        let refused = wait::until("the refusal", wait::DEADLINE, async || {
            let status = cluster
                .kv(0)
                .unwrap()
                .put(put_request("k", "v"))
                .await
                .unwrap_err();
            status
                .message()
                .ends_with("user name is empty")
                .then_some(())
                .ok_or(status)
        });
        refused.await.unwrap();
        // A member that is still starting would enable it again.
        for member in 0..3 {
            let process = cluster.process(member).unwrap();
            process
                .wait_output("ready to serve client requests", wait::DEADLINE)
                .await
                .unwrap();
        }
        ctl(&cluster, &format!("--user=root:{valid} auth disable")).unwrap();
        if password == "second" {
            ctl(&cluster, "user delete root").unwrap();
            ctl(&cluster, "user add root --no-password").unwrap();
        }
        cluster.kill_all().unwrap();
    }
}

#[tokio::test]
async fn a_series_of_snapshots_ends_with_its_history() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("new.db").display().to_string();
    let save = async |cluster: &Cluster| {
        put(cluster, 0, "k", "v").await;
        ctl(
            cluster,
            &format!("snapshot save {file} --series-file={file}.series"),
        )
        .unwrap();
        fs::read_to_string(format!("{file}.series")).unwrap()[..16].to_owned()
    };
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    let first = save(&cluster).await;
    cluster.kill(0).unwrap();
    start(&mut cluster, &[0]).await;
    assert_eq!(save(&cluster).await, first);
    lose_disk(&mut cluster, 0);
    start(&mut cluster, &[0]).await;
    // The new cluster has the same ids, and passes the old one's revision.
    for _ in 0..5 {
        put(&cluster, 0, "k", "v").await;
    }
    assert_ne!(save(&cluster).await, first);
}
