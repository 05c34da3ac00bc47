//! Rot in the structure of the engine's file, where no checksum of ours is.

use std::fs;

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
    put(&cluster, 0, "mark", MARK).await;
    cluster.terminate(0).await.unwrap();
    let files = files_under(&cluster.member(0).unwrap().data);
    let file = files.iter().find(|file| file.ends_with("state.redb"));
    let file = file.unwrap();
    let mut bytes = fs::read(file).unwrap();
    for page in bytes.chunks_mut(PAGE_BYTES) {
        if page.windows(MARK.len()).any(|part| part == MARK.as_bytes()) {
            page[0] ^= 0x40;
        }
    }
    fs::write(file, bytes).unwrap();
    cluster.start_member(0).unwrap();
    let process = cluster.process(0).unwrap();
    for line in ["redb cannot parse it", "cannot read all that it has stored"] {
        process.wait_output(line, wait::DEADLINE).await.unwrap();
    }
    // A member with peers would enter quarantine; a single one serves what it can read.
    assert_eq!(get(&cluster, 0, "other").await, None);
}
