//! Which builds have failpoints. The tests that trigger all of them are in `tests/faults`.

use std::{collections::BTreeSet, fs};

use quoin_failpoint::{PLANTS, POINTS, is_built_in};
use quoin_tests::binaries;
#[test]
fn the_server_has_failpoints_exactly_in_debug_builds() {
    let names = || {
        POINTS
            .iter()
            .chain(PLANTS)
            .map(|listed| listed.name.as_bytes())
    };
    // One search for each first word with its hyphen, such as `wal-`: the binary has 100 MB.
    let words = names().filter_map(|name| name.split_inclusive(|byte| *byte == b'-').next());
    let words: BTreeSet<&[u8]> = words.collect();
    let server = binaries::quoin().unwrap();
    assert_eq!(binaries::has_failpoints(&server), is_built_in());
    let binary = fs::read(server).unwrap();
    let mut found = BTreeSet::new();
    for word in words {
        for at in memchr::memmem::find_iter(&binary, word) {
            found.extend(names().find(|name| binary[at..].starts_with(name)));
        }
    }
    // Those of `offline` are in quoinctl.
    let is_expected = match is_built_in() {
        true => found.len() > 100,
        false => found.is_empty(),
    };
    assert!(
        is_expected,
        "{} names in the binary: {found:?}",
        found.len()
    );
}
