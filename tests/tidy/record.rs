//! The bugs in the fault record name tests that exist.

use std::fs;

use serde::Deserialize;

use crate::{
    regressions::introduction,
    tree::{files, none, root},
};

/// The part of a line of `bugs.jsonl` that is checked here.
#[derive(Deserialize)]
struct Bug {
    seen: String,
    test: String,
}

#[test]
fn every_bug_of_the_fault_record_is_kept_away_by_something() {
    let text = fs::read_to_string(root().join("tests/testdata/record/bugs.jsonl")).unwrap();
    let lines = serde_json::Deserializer::from_str(&text).into_iter();
    let bugs: Vec<Bug> = lines.map(Result::unwrap).collect();
    assert!(!bugs.is_empty(), "no bugs were read");
    let files = files();
    let complaints: Vec<_> = bugs
        .iter()
        .filter(|bug| introduction(&files, &bug.test).is_none())
        .map(|bug| format!("{}: there is no {}", bug.seen, bug.test))
        .collect();
    none("bugs of the fault record", &complaints);
}
