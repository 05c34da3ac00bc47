//! The reader of a member's log stops.

use std::{
    fs::File, io::Write as _, os::unix::fs::OpenOptionsExt as _,
    os::unix::process::ExitStatusExt as _, process::Command,
};

use quoin_tests::{
    cluster::{Cluster, Options},
    wait::DEADLINE,
};
use rustix::fs::OFlags;

use crate::support::{get, put};

#[tokio::test]
async fn a_member_serves_and_ends_while_one_output_is_a_full_pipe() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("pipe");
    let made = Command::new("mkfifo").arg(&path).status();
    assert!(made.unwrap().success());
    let mut options = File::options();
    let options = options.read(true).write(true);
    let options = options.custom_flags(OFlags::NONBLOCK.bits().cast_signed());
    let mut pipe = options.open(&path).unwrap();
    while pipe.write(&[b'\n'; 512]).is_ok() {}

    let flags = [format!("--log-outputs={},stderr", path.display())];
    let mut cluster = Cluster::start(Options::new(1).flags(flags)).await.unwrap();
    put(&cluster, 0, "k", "v").await;
    assert_eq!(get(&cluster, 0, "k").await.unwrap(), "v");

    let process = cluster.process(0).unwrap();
    process.terminate().unwrap();
    let status = process.wait_ended(DEADLINE).await.unwrap();
    assert_eq!(status.signal(), Some(15));
    let last = process.output_end(1);
    assert!(last.contains("closed etcd server"), "{last}");
}
