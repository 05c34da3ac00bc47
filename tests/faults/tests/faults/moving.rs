//! Some cases of `faults move`, from a Quoin that passes for an etcd.

use quoin_faults::moving::{all_cases, play};

async fn passes(name: &str) -> String {
    let case = all_cases()
        .into_iter()
        .find(|case| case.to_string() == name);
    play(case.unwrap(), None).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_cut_falls_back_when_its_leader_dies_behind_the_fence() {
    let notes = passes("move-before-open:kill-quoin").await;
    assert!(notes.contains("Cut fell back"), "{notes}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_cut_falls_back_when_its_fence_is_lifted() {
    let notes = passes("move-before-check:lift-only").await;
    assert!(notes.contains("Cut fell back"), "{notes}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_write_to_etcd_after_the_cut_is_reported_as_stray() {
    let notes = passes("move-before-retire:lift-and-write").await;
    assert!(notes.contains("stray revisions"), "{notes}");
}
