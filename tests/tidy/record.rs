//! The fault record is what its lines give, and the bugs in it name tests that exist.

use std::fs;

use quoin_tests::record::{FOLDER, PAGE, Record, page};

use crate::{
    regressions::introduction,
    tree::{files, none, root},
};

#[test]
fn the_fault_record_is_what_its_lines_give() {
    let record = Record::read(&root().join(FOLDER)).unwrap();
    let found = fs::read_to_string(root().join(PAGE)).unwrap_or_default();
    assert_eq!(
        found,
        page(&record),
        "{PAGE} drifted; rewrite it with `faults record`"
    );
}

#[test]
fn every_bug_of_the_fault_record_is_kept_away_by_something() {
    let record = Record::read(&root().join(FOLDER)).unwrap();
    assert!(!record.bugs.is_empty(), "no bugs were read");
    let files = files();
    let complaints: Vec<_> = record
        .bugs
        .iter()
        .filter(|bug| introduction(&files, &bug.test).is_none())
        .map(|bug| format!("{}: there is no {}", bug.seen, bug.test))
        .collect();
    none("bugs of the fault record", &complaints);
}
