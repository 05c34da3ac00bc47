//! `field` against a real cluster. Only lower bounds on times are checked, which hold on a
//! machine of any speed.
#![cfg(target_os = "linux")]

use clap::Parser;
use quoin_bench::{commands, verbs::Flags};

#[test]
fn a_put_waits_for_the_delayed_links_and_syncs() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("sites.md");
    let line = "bench field --no-etcd --rounds=1 --only=regions-watch-leader,disk-put-leader";
    let output = ["--output", file.to_str().unwrap()];
    commands::run(Flags::parse_from(line.split(' ').chain(output)).command).unwrap();
    let page = std::fs::read_to_string(&file).unwrap();
    let plot = std::fs::read_to_string(file.with_extension("svg")).unwrap();
    assert!(page.contains("(sites.svg)") && plot.contains(">watch-leader<"));
    assert!(page.contains("| thread mode | `--rpc-threads="), "{page}");
    for word in ["| target", "| met", "MISSED", "etcd Version"] {
        assert!(!page.contains(word), "{page}");
    }
    for (row, millis_min) in [
        ("`regions-watch-leader`", 62.0),
        ("`disk-put-leader`", 17.0),
    ] {
        let line = page.lines().find(|line| line.contains(row)).unwrap();
        let median: f64 = line.split(" | ").nth(2).unwrap().parse().unwrap();
        assert!(median >= millis_min, "{page}");
    }
}
