//! The disk of a member's log stops answering.

use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::wait::DEADLINE;

use crate::{every_metric::arm, support::put};

#[tokio::test]
async fn a_disk_that_hangs_between_two_frames_is_noticed() {
    let mut cluster = Cluster::start(Options::new(1)).await.unwrap();
    arm(&cluster, 0, "wal-watermark-before-write", "sleep(3000)").await;
    put(&cluster, 0, "k", "v").await;
    let (process, text) = (
        cluster.process(0).unwrap(),
        "the disk of the log does not answer",
    );
    process.wait_output(text, DEADLINE).await.unwrap();
}
