//! docs/faults.md is what the recorded runs generate.

use std::{fs, path::Path};

use quoin_faults::record::{FOLDER, PAGE, Record, page};

#[test]
fn the_fault_record_is_what_its_lines_give() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let record = Record::read(&root.join(FOLDER)).unwrap();
    let found = fs::read_to_string(root.join(PAGE)).unwrap_or_default();
    assert_eq!(
        found,
        page(&record),
        "{PAGE} drifted; rewrite it with `faults record`"
    );
}
