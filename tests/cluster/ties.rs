//! Two members' states differ while the third is down.

use std::time::Duration;

use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{http, wait};

use crate::client_tls::{command, finish};
use crate::digest::{alarms, wait_alarms};
use crate::support::{CALM, put};

#[tokio::test]
async fn a_copy_of_the_wrong_leader_does_not_outvote_the_right_member() {
    let flags = [
        CALM[0],
        "--state-digest-interval=200ms",
        "--snapshot-count=10",
        "--snapshot-catchup-entries=10",
    ];
    let options = Options::new(3).flags(flags);
    let options = options.flags(["--feature-gates=InitialCorruptCheck=true"]);
    let mut cluster = Cluster::start(options).await.unwrap();
    let wrong = cluster.wait_leader().await.unwrap();
    let (right, absent) = ((wrong + 1) % 3, (wrong + 2) % 3);
    cluster.terminate(absent).await.unwrap();
    for _ in 0..50 {
        put(&cluster, right, "key", "shared").await;
    }
    let port = cluster.member(wrong).unwrap().client_port;
    let plant = "/debug/failpoints/mvcc-revision-counted-twice";
    http::send(port, "PUT", plant, "1*on").await.unwrap();
    let revision = put(&cluster, right, "key", "diverges").await;
    wait_alarms(&cluster, right, &[0]).await;

    cluster.start_member(absent).unwrap();
    let has_copied = wait::until("the snapshot", wait::DEADLINE, async || {
        let status = cluster.status(absent).await.map_err(|it| it.to_string())?;
        match status.header.unwrap().revision {
            copied if copied > revision => Ok(()),
            other => Err(other.to_string()),
        }
    });
    has_copied.await.unwrap();
    // Ten intervals, in which a comparison would have ended.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let raised = alarms(&cluster, right).await;
    assert_eq!(Vec::from_iter(raised.iter().map(|it| it.member_id)), [0]);
    let line = format!("--endpoints={} status", cluster.urls().join(","));
    let (_, output, _) = finish(&mut command(&line), "");
    assert!(output.contains("make the right one the leader"), "{output}");
}
