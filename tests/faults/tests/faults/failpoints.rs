//! Some failpoints, the same ones and fresh ones; `faults failpoints` has all of them.

use std::time::SystemTime;

use quoin_faults::failpoints::{Case, Deed, all_cases, run, sample};

/// The cases that have failed in a long run.
const FAILED_ONCE: [(&str, Deed); 6] = [
    ("wal-prepare-before-rename", Deed::Delay),
    ("wal-open-before-remove", Deed::Kill),
    ("backend-open-before-remove", Deed::Error),
    ("backend-open-before-remove", Deed::Delay),
    ("raft-snapshot-before-install", Deed::Kill),
    ("raft-repair-before-fetch", Deed::Kill),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_survive_what_happens_at_failpoints() {
    let fresh = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let mut cases = all_cases();
    cases.retain(|case| FAILED_ONCE.contains(&(case.point.name, case.deed)));
    assert_eq!(cases.len(), FAILED_ONCE.len());
    cases.extend(sample(all_cases(), 1, 3));
    cases.extend(sample(all_cases(), fresh, 3));
    // sled keeps no block file, so its members never come to those points.
    let (of_redb, of_sled): (Vec<Case>, Vec<Case>) = cases
        .iter()
        .partition(|case| case.point.name.starts_with("backend-blocks-"));
    for (cases, engine) in [(of_sled, "sled"), (of_redb, "redb")] {
        assert_survived(&cases, engine).await;
    }
}

async fn assert_survived(cases: &[Case], engine: &str) {
    let outcomes = run(cases, engine, |_| {}).await;
    assert_eq!(outcomes.len(), cases.len());
    for outcome in outcomes {
        let (case, played) = (outcome.case, outcome.played);
        let (name, deed) = (case.point.name, case.deed);
        assert!(
            played.is_ok(),
            "{case}: {played:?}; again: \
             faults failpoints --engine {engine} --points {name} --deeds {deed}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_adoption_and_a_conversion_to_encryption_survive_a_kill_or_error_at_every_step() {
    use quoin_faults::failpoints::{Scene, scene_of};

    let mut cases = all_cases();
    let scenes = [Scene::Adoption, Scene::Encryption];
    cases.retain(|case| scenes.contains(&scene_of(case.point.name)) && case.deed != Deed::Delay);
    assert!(cases.len() > 12);
    for outcome in run(&cases, "redb", |_| {}).await {
        assert!(outcome.played.is_ok(), "{outcome:?}");
    }
}
