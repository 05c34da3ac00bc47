//! Some failpoints, the same ones and fresh ones; `faults failpoints` has all of them.
//! And that they are where they should be.

use std::{collections::BTreeSet, fs};

#[cfg(debug_assertions)]
use std::time::SystemTime;

use quoin_failpoint::{PLANTS, POINTS, is_built_in};
use quoin_tests::binaries;
#[cfg(debug_assertions)]
use quoin_tests::faults::failpoints::{Deed, all_cases, run, sample};

/// The cases that have failed in a run of the record (docs/faults.md).
#[cfg(debug_assertions)]
const FAILED_ONCE: [(&str, Deed); 6] = [
    ("wal-prepare-before-rename", Deed::Delay),
    ("wal-open-before-remove", Deed::Kill),
    ("backend-open-before-remove", Deed::Error),
    ("backend-open-before-remove", Deed::Delay),
    ("raft-snapshot-before-install", Deed::Kill),
    ("raft-repair-before-fetch", Deed::Kill),
];

#[cfg(debug_assertions)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_survive_what_happens_at_failpoints() {
    let fresh = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let mut cases = all_cases();
    cases.retain(|case| FAILED_ONCE.contains(&(case.point.name, case.deed)));
    assert_eq!(cases.len(), FAILED_ONCE.len());
    cases.extend(sample(all_cases(), 1, 3));
    cases.extend(sample(all_cases(), fresh, 3));
    let outcomes = run(&cases, "sled", |_| {}).await;
    assert_eq!(outcomes.len(), cases.len());
    for outcome in outcomes {
        let (case, played) = (outcome.case, outcome.played);
        let (name, deed) = (case.point.name, case.deed);
        assert!(
            played.is_ok(),
            "{case}: {played:?}; again: \
             faults failpoints --engine sled --points {name} --deeds {deed}"
        );
    }
}

#[cfg(debug_assertions)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_adoption_and_a_conversion_to_encryption_survive_a_kill_or_error_at_every_step() {
    use quoin_tests::faults::failpoints::{Scene, scene_of};

    let mut cases = all_cases();
    let scenes = [Scene::Adoption, Scene::Encryption];
    cases.retain(|case| scenes.contains(&scene_of(case.point.name)) && case.deed != Deed::Delay);
    assert!(cases.len() > 12);
    for outcome in run(&cases, "redb", |_| {}).await {
        assert!(outcome.played.is_ok(), "{outcome:?}");
    }
}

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
