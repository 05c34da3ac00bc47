//! The record in the archive that keeps a primary from restoring itself beside its standby.

use std::{fs, os::unix::fs::symlink, path::PathBuf};

use quoin_proto::quoinapipb::{MovePhase, move_request::Verb};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{moving, wait};
use tempfile::TempDir;

use super::fixture::{Site, wait_gauge};
use super::standby::follow;

const RECORDING: &str = "recording the standby";

/// A primary that has uploaded its base, and the path of its record.
async fn primary(members_count: usize) -> (Site, PathBuf) {
    let site = Site::start(Options::new(members_count)).await;
    let checked = "check_last_success_timestamp_seconds";
    wait_gauge(&site.cluster, checked, |it| it > 0).await;
    let record = site.head().with_file_name("standby.json");
    (site, record)
}

async fn standby_of(site: &Site) -> (Cluster, TempDir) {
    let archive = tempfile::tempdir().unwrap();
    let flag = format!("--archive=file://{}", archive.path().display());
    (follow(site, &[&flag]).await, archive)
}

async fn cut(standby: &Cluster) -> Result<(), String> {
    let cut = moving::complete(standby, 0, moving::request(Verb::Cut)).await;
    cut.map(drop).map_err(|error| error.to_string())
}

#[tokio::test]
async fn a_primary_that_cannot_record_its_standby_reports_that_and_keeps_the_writes() {
    let (site, record) = primary(1).await;
    // No file can be renamed over a folder.
    fs::create_dir(&record).unwrap();
    let (standby, _archive) = standby_of(&site).await;
    let refusal = cut(&standby).await.unwrap_err();
    assert!(refusal.contains(RECORDING), "{refusal}");
    wait_gauge(&site.cluster, "check_failing", |it| it == 1).await;
    fs::remove_dir(&record).unwrap();
    wait_gauge(&site.cluster, "check_failing", |it| it == 0).await;
    assert!(record.is_file());
    cut(&standby).await.unwrap();
}

#[tokio::test]
async fn a_switchover_waits_for_a_lost_record_but_not_for_a_storage_that_is_down() {
    let (site, record) = primary(1).await;
    let (standby, _archive) = standby_of(&site).await;
    let rehearse = || moving::complete(&standby, 0, moving::request(Verb::Rehearse));
    rehearse().await.unwrap();
    fs::remove_file(&record).unwrap();
    rehearse().await.unwrap();
    assert!(record.is_file());
    // Every look at a link to itself fails.
    let link = record.with_file_name("link");
    symlink(&record, &link).unwrap();
    fs::rename(&link, &record).unwrap();
    cut(&standby).await.unwrap();
}

#[tokio::test]
async fn a_new_leader_hears_of_the_standby_at_once() {
    let (mut site, record) = primary(3).await;
    let leader = site.cluster.wait_leader().await.unwrap();
    // The standby's connection outlasts the election.
    let url = site.cluster.url((leader + 1) % 3);
    let standby = moving::start_follower(Options::new(1), &[url])
        .await
        .unwrap();
    moving::wait_phase(&standby, MovePhase::Following)
        .await
        .unwrap();
    let recorded = || wait::until_true("the record", wait::DEADLINE, || record.is_file());
    recorded().await.unwrap();
    site.cluster.kill(leader).unwrap();
    // As a leader leaves it after an hour without a standby.
    fs::remove_file(&record).unwrap();
    recorded().await.unwrap();
}

#[tokio::test]
async fn a_timeline_that_has_lost_objects_gets_the_record_before_it_gets_them() {
    let (site, record) = primary(1).await;
    let (mut standby, _archive) = standby_of(&site).await;
    let paired = record.with_file_name("paired.json");
    let is_there = async |path: &PathBuf| {
        let found = wait::until_true("the object", wait::DEADLINE, || path.is_file());
        found.await.unwrap();
    };
    is_there(&paired).await;
    standby.kill_all().unwrap();
    let head = site.head();
    for path in [&record, &paired, &head] {
        fs::remove_file(path).unwrap();
    }
    is_there(&head).await;
    assert!(record.is_file() && paired.is_file());

    // An idle cluster's storage returns to a time without the record, with the same head.
    site.wait_archived().await;
    for lost in [&[&paired, &record][..], &[&record]] {
        lost.iter().for_each(|path| fs::remove_file(path).unwrap());
        // The first write may join a round that has already looked.
        site.write(&["put a 1", "put b 2"]).await;
        assert!(record.is_file() && paired.is_file());
    }
}
