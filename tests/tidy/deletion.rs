//! Every row of the pages on deletion and on guarantees names tests that exist.

use crate::regressions::introduction;
use crate::tree::{files, none};

#[test]
fn every_deletion_has_its_test() {
    assert_rows_name_tests("docs/deletion.md");
}

#[test]
fn every_guarantee_has_its_test() {
    assert_rows_name_tests("docs/guarantees.md");
}

fn assert_rows_name_tests(path: &str) {
    let files = files();
    let page = files.iter().find(|file| file.path == path).unwrap();
    let is_row = |line: &&str| line.starts_with("| ") && !line.ends_with("| test |");
    let rows = Vec::from_iter(page.text.lines().filter(is_row));
    assert!(rows.len() > 15, "{path} has {} rows", rows.len());
    let mut complaints = Vec::new();
    for row in rows {
        let named = Vec::from_iter(row.split('`').filter(|part| part.contains(".rs::")));
        if named.is_empty() {
            complaints.push(format!("no test: {row}"));
        }
        let missing = named.iter().filter(|it| introduction(&files, it).is_none());
        complaints.extend(missing.map(|test| format!("{test}: there is no such test")));
    }
    none(path, &complaints);
}
