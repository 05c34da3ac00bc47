//! Rot in the structure of the engine's file, where no checksum of ours is.

use std::{fs, os::unix::fs::FileExt};

use quoin_tests::{
    cluster::{Cluster, Options, files_under},
    wait,
};

use crate::support::{get, put};

const PAGE_BYTES: usize = 4096;
const MARK: &str = "a value that only its block holds";

/// redb panics at a page of an unknown kind. If that ended the member, the scrub would end it
/// again after every start.
#[tokio::test]
async fn a_page_that_redb_cannot_parse_is_reported_and_ends_no_member() {
    let options = Options::new(1).flags(["--backend-scrub-interval=200ms"]);
    let mut cluster = Cluster::start(options).await.unwrap();
    // redb has the keys; the values are in the block file.
    put(&cluster, 0, MARK, "v").await;
    // The shutdown writes a checkpoint.
    cluster.terminate(0).await.unwrap();
    cluster.start_member(0).unwrap();
    cluster.wait_ready().await.unwrap();
    let files = files_under(&cluster.member(0).unwrap().data);
    let file = files.iter().find(|file| file.ends_with("state.redb"));
    let file = file.unwrap();
    let writer = fs::File::options().write(true).open(file).unwrap();
    for (number, page) in fs::read(file).unwrap().chunks(PAGE_BYTES).enumerate() {
        if memchr::memmem::find(page, MARK.as_bytes()).is_some() {
            let offset = (number * PAGE_BYTES) as u64;
            writer.write_all_at(&[page[0] ^ 0x40], offset).unwrap();
        }
    }
    let process = cluster.process(0).unwrap();
    for line in ["redb cannot parse it", "cannot read all that it has stored"] {
        process.wait_output(line, wait::DEADLINE).await.unwrap();
    }
    // A member with peers would enter quarantine; a single one serves what it can read.
    assert_eq!(get(&cluster, 0, "other").await, None);
}
