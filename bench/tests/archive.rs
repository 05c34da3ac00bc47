//! `archive` against a real member. The run checks its own results; no time is judged here.
#![cfg(target_os = "linux")]

use clap::Parser;
use quoin_bench::{commands, verbs::Flags};

#[test]
fn every_put_is_archived_and_extracted() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let line = "bench archive --only=extract --scale=0.001 --output";
    let words = line.split(' ').chain(file.path().to_str());
    commands::run(Flags::parse_from(words).command).unwrap();
    let page = std::fs::read_to_string(file.path()).unwrap();
    assert!(page.contains("`extract` of 1600 changes"), "{page}");
}
