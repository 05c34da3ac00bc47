//! The past of a promoted standby, whose timeline overlaps its source's.

use chrono::{DateTime, TimeDelta};
use quoin_proto::quoinapipb::{MovePhase, MoveRequest, move_request::Verb};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{moving, wait};
use serde_json::Value;

use super::clock::{marked_time, shift_clock};
use super::fixture::{Site, wait_gauge};
use super::ownership::{BUMP, start_and_write};
use crate::support::{get, put, revision};
use crate::wrong_data::copy;

/// A standby of `site` with its archive, unless `flags` name another.
pub(super) async fn follow(site: &Site, flags: &[&str]) -> Cluster {
    let options = moving::following(Options::new(1).flags(&site.flags), &site.cluster.urls());
    let mut standby = Cluster::prepare(options).unwrap();
    standby.set_flags(0, flags).unwrap();
    standby.start_all().unwrap();
    moving::wait_phase(&standby, MovePhase::Following)
        .await
        .unwrap();
    wait_gauge(&standby, "bases_total", |it| it > 0).await;
    standby
}

/// Loses the source once the standby has all its writes.
async fn promote(site: &mut Site, standby: &Cluster) {
    let revision = revision(&site.cluster, 0).await;
    wait_gauge(standby, "revision", |it| it >= revision).await;
    force_promotion(site, standby).await;
}

async fn force_promotion(site: &mut Site, standby: &Cluster) {
    site.cluster.kill_all().unwrap();
    let promote = MoveRequest {
        force: true,
        ..moving::request(Verb::Promote)
    };
    moving::complete(standby, 0, promote).await.unwrap();
    moving::wait_phase(standby, MovePhase::Open).await.unwrap();
}

/// Restarts the standby on the site's archive, writes, and makes it the owner. Returns its listing.
async fn take_over(site: &Site, standby: &mut Cluster) -> Value {
    standby.terminate(0).await.unwrap();
    standby.set_flags(0, &[]).unwrap();
    start_and_write(standby, "mistake").await;
    let listed = wait::until("the standby's timeline", wait::DEADLINE, async || {
        let all = site.json("archive list archive")["timelines"].clone();
        let mut others = all.as_array().unwrap().iter();
        let own = others.find(|it| it["cluster_id"] != all[0]["cluster_id"]);
        own.cloned().ok_or(all.to_string())
    });
    let id = listed.await.unwrap()["timeline"].clone();
    wait_opened(site, id.as_str().unwrap()).await;
    let folder = site.path(&format!("archive/{}", id.as_str().unwrap()));
    let has_source = || {
        ["source.json", "presumed.json"]
            .iter()
            .any(|it| folder.join(it).exists())
    };
    wait::until_true("the source", wait::DEADLINE, has_source)
        .await
        .unwrap();
    let line = format!(
        "archive take-over archive --timeline={}",
        id.as_str().unwrap()
    );
    site.run(&line, 0);
    wait_gauge(standby, "owner", |it| it == 1).await;
    let all = site.json("archive list archive")["timelines"].clone();
    let own = all
        .as_array()
        .unwrap()
        .iter()
        .find(|it| it["timeline"] == id);
    own.unwrap().clone()
}

/// Waits until the leader has recorded that it has opened, and so has written `owner.json`.
pub(super) async fn wait_opened(site: &Site, timeline: &str) {
    let record = site.path(&format!("archive/{timeline}/followed.json"));
    let has_opened = || {
        let record = serde_json::from_slice::<Value>(&std::fs::read(&record).unwrap_or_default());
        let until = record.ok().and_then(|it| it["content"]["until"].as_i64());
        until.is_some_and(|it| it != i64::MAX)
    };
    wait::until_true("the record", wait::DEADLINE, has_opened)
        .await
        .unwrap();
}

/// A millisecond after the last change in the `place`th timeline of `archive`.
fn after_last_change(site: &Site, archive: &str, place: usize) -> String {
    let listed = site.json(&format!("archive list {archive}"));
    let last = listed["timelines"][place]["spans"]
        .as_array()
        .unwrap()
        .last();
    let time = DateTime::parse_from_rfc3339(last.unwrap()["to_time"].as_str().unwrap());
    (time.unwrap() + TimeDelta::milliseconds(1)).to_rfc3339()
}

#[track_caller]
fn revert(site: &Site, standby: &Cluster, to: &str, status: i32) -> String {
    let line = format!("revert who --archive=archive --yes --to={to}");
    site.run_at(&standby.url(0), &line, status).1
}

#[tokio::test]
async fn a_standby_that_was_behind_does_not_date_its_sources_writes() {
    let mut site = Site::start(Options::new(1)).await;
    site.restore(&format!("{BUMP} --take-over")).await;
    let ids = site.wait_roles(&["former owner", "owner"]).await;
    let mut standby = follow(&site, &[]).await;
    standby.kill_all().unwrap();
    let mut times = Vec::new();
    for value in ["first", "last"] {
        site.write(&[&format!("put who {value}")]).await;
        times.push((after_last_change(&site, "archive", 1), value));
    }
    standby.start_all().unwrap();
    promote(&mut site, &standby).await;
    let own = take_over(&site, &mut standby).await;
    assert_eq!(own["parent"]["timeline"], ids[1]);
    for (time, value) in times {
        revert(&site, &standby, &time, 0);
        assert_eq!(get(&standby, 0, "who").await.unwrap(), value);
    }
}

#[tokio::test]
async fn a_time_that_a_standby_has_archived_elsewhere_is_not_answered_by_its_sources_end() {
    let mut site = Site::start(Options::new(1)).await;
    let other = tempfile::tempdir().unwrap();
    let other = other.path().display();
    let mut standby = follow(&site, &[&format!("--archive=file://{other}")]).await;
    site.write(&["put who source"]).await;
    let sources = after_last_change(&site, "archive", 0);
    site.write(&["put who last"]).await;
    promote(&mut site, &standby).await;
    standby.terminate(0).await.unwrap();
    start_and_write(&mut standby, "promoted").await;
    let promoted = after_last_change(&site, &other.to_string(), 0);
    let marked = marked_time(&standby).await;
    take_over(&site, &mut standby).await;

    for time in [&sources, &promoted] {
        let extract = format!("archive extract archive a.db --to={time}");
        site.says(&extract, 1, "a standby may have been promoted");
    }
    let source = site.json("archive list archive")["timelines"][0]["timeline"].clone();
    let named = format!("{sources} --timeline={}", source.as_str().unwrap());
    revert(&site, &standby, &named, 0);
    assert_eq!(get(&standby, 0, "who").await.unwrap(), "source");
    revert(&site, &standby, &marked, 0);
    assert_eq!(get(&standby, 0, "who").await.unwrap(), "promoted");
    let compact = format!("compact {}", revision(&standby, 0).await);
    site.run_at(&standby.url(0), &compact, 0);
    assert!(revert(&site, &standby, &marked, 1).contains("the archive that it had then"));
}

#[tokio::test]
async fn a_source_whose_clock_was_ahead_does_not_answer_for_the_promoted_standby() {
    for (minutes, status, value) in [(10, 1, "later"), (365 * 24 * 60, 0, "mistake")] {
        let mut site = Site::start(Options::new(1).interposed()).await;
        let mut standby = follow(&site, &[]).await;
        site.write(&["put who source"]).await;
        shift_clock(&site, minutes);
        site.write(&["put who ahead"]).await;
        promote(&mut site, &standby).await;
        take_over(&site, &mut standby).await;
        let time = after_last_change(&site, "archive", 1);
        standby.terminate(0).await.unwrap();
        start_and_write(&mut standby, "later").await;
        revert(&site, &standby, &time, status);
        assert_eq!(get(&standby, 0, "who").await.unwrap(), value);
    }
}

#[tokio::test]
async fn a_followed_revision_is_restored_from_the_source_or_with_a_warning() {
    let mut site = Site::start(Options::new(1)).await;
    let mut standby = follow(&site, &[]).await;
    site.write(&["put who followed"]).await;
    let time = after_last_change(&site, "archive", 0);
    site.write(&["put who last"]).await;
    promote(&mut site, &standby).await;
    let own = take_over(&site, &mut standby).await;
    let (own, source) = (own["timeline"].as_str(), own["parent"]["timeline"].as_str());
    let extract = "archive extract archive a.db --to=2";
    assert_eq!(site.json(extract)["timeline"].as_str(), source);
    let named = format!("--timeline={}", own.unwrap());
    site.says(
        &format!("{extract} {named}"),
        0,
        "whether authentication is on",
    );
    let notes = revert(&site, &standby, &format!("{time} {named}"), 0);
    assert!(notes.contains("dates changes by their arrival"), "{notes}");
    assert!(revert(&site, &standby, "2", 0).contains(own.unwrap()));
    assert_eq!(get(&standby, 0, "who").await.unwrap(), "followed");
    let last = site.json(&format!("archive extract archive a.db --to=3 {named}"));
    assert_eq!(last["followed"], true);

    let mut segments = site.objects("seg").into_iter();
    let of_source = segments.find(|it| it.to_string_lossy().contains(source.unwrap()));
    let of_source = of_source.unwrap();
    std::fs::write(
        &of_source,
        vec![0; of_source.metadata().unwrap().len() as usize],
    )
    .unwrap();
    site.says(extract, 1, &format!("has the keys, with {named}"));
    std::fs::remove_file(of_source).unwrap();
    site.says(extract, 1, own.unwrap());
}

#[tokio::test]
async fn a_promoted_standby_is_not_chosen_until_it_owns_the_archive() {
    let mut site = Site::start(Options::new(1)).await;
    let mut standby = follow(&site, &[]).await;
    site.write(&["put who production"]).await;
    promote(&mut site, &standby).await;
    standby.terminate(0).await.unwrap();
    start_and_write(&mut standby, "drill").await;
    site.wait_roles(&["rival", "rival"]).await;
    site.says(
        "archive extract archive a.db --to=0s",
        1,
        "choose with --timeline",
    );
}

#[tokio::test]
async fn a_standby_has_no_ancestors_if_two_timelines_can_have_been_its_source() {
    let mut site = Site::start(Options::new(1)).await;
    let mut standby = follow(&site, &[]).await;
    site.write(&["put who first"]).await;
    let sources = after_last_change(&site, "archive", 0);
    site.write(&["put who followed"]).await;
    wait_gauge(&standby, "revision", |it| it >= 3).await;
    standby.terminate(0).await.unwrap();
    // The same token and URL give the restored cluster the source's id.
    let source = site.json("archive list archive")["timelines"][0]["timeline"].clone();
    let flags = format!("--to=2 --timeline={} --take-over", source.as_str().unwrap());
    site.restore(&flags).await;
    wait_gauge(&site.cluster, "owner", |it| it == 1).await;
    site.write(&["put who discarded"]).await;
    site.cluster.kill_all().unwrap();
    standby.start_all().unwrap();
    moving::wait_phase(&standby, MovePhase::Following)
        .await
        .unwrap();
    force_promotion(&mut site, &standby).await;
    take_over(&site, &mut standby).await;
    // A damaged record of the doubt must not leave a certainty.
    let mut records = site.objects("json").into_iter();
    let record = records.find(|it| it.ends_with("presumed.json")).unwrap();
    std::fs::remove_file(record).unwrap();
    site.wait_object("presumed.json").await;
    site.says("archive list archive", 0, "may continue timeline");
    assert!(revert(&site, &standby, &sources, 1).contains("--timeline"));
    revert(&site, &standby, "3", 0);
    assert_eq!(get(&standby, 0, "who").await.unwrap(), "followed");
}

#[tokio::test]
async fn a_time_between_a_switch_and_the_switch_back_is_not_dated_by_the_site_that_followed() {
    let mut site = Site::start(Options::new(1)).await;
    site.restore(&format!("{BUMP} --take-over")).await;
    site.write(&["put who before"]).await;
    marked_time(&site.cluster).await;
    let mut standby = follow(&site, &[]).await;
    moving::complete(&standby, 0, moving::request(Verb::Cut))
        .await
        .unwrap();
    site.cluster.terminate(0).await.unwrap();
    let own = take_over(&site, &mut standby).await;
    let time = after_last_change(&site, "archive", 2);
    let follows = format!("--follow={}", standby.url(0));
    site.cluster.set_flags(0, &[&follows]).unwrap();
    site.cluster.start_all().unwrap();
    moving::wait_phase(&site.cluster, MovePhase::Following)
        .await
        .unwrap();
    moving::complete(&site.cluster, 0, moving::request(Verb::Cut))
        .await
        .unwrap();
    standby.kill_all().unwrap();
    site.write(&["put who after"]).await;
    let first = own["parent"]["timeline"].as_str().unwrap();
    wait_opened(&site, first).await;
    site.run(&format!("archive take-over archive --timeline={first}"), 0);
    wait_gauge(&site.cluster, "owner", |it| it == 1).await;
    let parent = &site.json("archive list archive")["timelines"][1]["parent"];
    assert_ne!(parent["timeline"], own["timeline"]);

    assert!(revert(&site, &site.cluster, &time, 1).contains("choose with --timeline"));
    let named = format!("{time} --timeline={}", own["timeline"].as_str().unwrap());
    revert(&site, &site.cluster, &named, 0);
    assert_eq!(get(&site.cluster, 0, "who").await.unwrap(), "mistake");
}

#[tokio::test]
async fn a_source_that_ran_again_does_not_answer_for_a_standby_that_had_no_archive() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put who source"]).await;
    let options = moving::following(Options::new(1), &site.cluster.urls());
    let mut standby = Cluster::prepare(options).unwrap();
    standby.start_all().unwrap();
    moving::wait_phase(&standby, MovePhase::Following)
        .await
        .unwrap();
    force_promotion(&mut site, &standby).await;
    put(&standby, 0, "who", "promoted").await;
    let time = marked_time(&standby).await;
    standby.terminate(0).await.unwrap();
    start_and_write(&mut site.cluster, "stray").await;
    site.cluster.kill_all().unwrap();
    standby
        .set_flags(0, &[&site.flags[0], &site.flags[1]])
        .unwrap();
    start_and_write(&mut standby, "mistake").await;
    site.wait_object("source.json").await;
    let extract = format!("archive extract archive a.db --to={time}");
    site.says(&extract, 1, "a standby may have been promoted");
    revert(&site, &standby, &time, 0);
    assert_eq!(get(&standby, 0, "who").await.unwrap(), "promoted");
}

#[tokio::test]
async fn a_source_that_ran_again_does_not_answer_for_the_gap_of_a_promotion() {
    let mut site = Site::start(Options::new(1)).await;
    let mut standby = follow(&site, &[]).await;
    site.write(&["put who source"]).await;
    wait_gauge(&standby, "revision", |it| it >= 2).await;
    let time = after_last_change(&site, "archive", 1);
    promote(&mut site, &standby).await;
    standby.terminate(0).await.unwrap();
    start_and_write(&mut site.cluster, "stray").await;
    site.cluster.kill_all().unwrap();
    standby.start_all().unwrap();
    standby.wait_ready().await.unwrap();
    take_over(&site, &mut standby).await;
    let extract = format!("archive extract archive a.db --to={time}");
    site.says(&extract, 1, "a standby may have been promoted");
}

#[tokio::test]
async fn a_time_in_the_first_segment_after_a_switch_is_the_standbys() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put who source"]).await;
    let mut standby = follow(&site, &["--archive-interval=1h"]).await;
    moving::complete(&standby, 0, moving::request(Verb::Cut))
        .await
        .unwrap();
    site.cluster.kill_all().unwrap();
    put(&standby, 0, "who", "switched").await;
    let time = marked_time(&standby).await;
    put(&standby, 0, "who", "later").await;
    marked_time(&standby).await;
    let own = take_over(&site, &mut standby).await;
    let point = site.json(&format!("archive extract archive a.db --to={time}"));
    assert_eq!(point["timeline"], own["timeline"], "{point} {own}");
}

#[tokio::test]
async fn a_source_that_boots_again_does_not_make_the_promoted_cluster_a_copy() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put who source"]).await;
    // The standby is lost long before it looks at the owner again.
    let mut standby = follow(&site, &["--archive-interval=5s"]).await;
    promote(&mut site, &standby).await;
    let revision = put(&standby, 0, "who", "promoted").await;
    wait_gauge(&standby, "revision", |it| it >= revision).await;
    standby.kill_all().unwrap();
    let ids = site.wait_roles(&["rival", "rival"]).await;
    site.cluster.start_all().unwrap();
    site.wait_logged("does not own the archive").await;
    site.says("archive extract archive a.db", 1, "choose with --timeline");

    site.run(
        &format!("archive take-over archive --timeline={}", ids[0]),
        0,
    );
    assert_eq!(
        site.json("archive extract archive a.db")["timeline"],
        ids[0]
    );
}

#[tokio::test]
async fn a_promoted_standby_that_is_forced_later_does_not_contest_its_own_archive() {
    let mut site = Site::start(Options::new(1)).await;
    let mut standby = follow(&site, &[]).await;
    site.write(&["put who source"]).await;
    promote(&mut site, &standby).await;
    take_over(&site, &mut standby).await;
    standby.terminate(0).await.unwrap();
    standby.set_flags(0, &["--force-new-cluster"]).unwrap();
    start_and_write(&mut standby, "forced").await;
    let roles = ["former owner", "former owner", "owner"];
    wait_opened(&site, &site.wait_roles(&roles).await[2]).await;
    wait_gauge(&standby, "owner", |it| it == 1).await;
    site.wait_roles(&roles).await;
}

#[tokio::test]
async fn a_standby_contests_an_archive_that_it_reaches_only_after_it_has_lost_its_flag() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put who source"]).await;
    let follows = format!("--follow={}", site.cluster.url(0));
    let mut standby = Cluster::prepare(Options::new(1)).unwrap();
    standby.set_flags(0, &[&follows]).unwrap();
    standby.start_all().unwrap();
    moving::wait_phase(&standby, MovePhase::Following)
        .await
        .unwrap();
    force_promotion(&mut site, &standby).await;
    standby.terminate(0).await.unwrap();
    standby
        .set_flags(0, &[&site.flags[0], &site.flags[1]])
        .unwrap();
    start_and_write(&mut standby, "promoted").await;
    standby.kill_all().unwrap();
    site.cluster.start_all().unwrap();
    site.wait_logged("does not own the archive").await;
    site.says("archive extract archive a.db", 1, "choose with --timeline");
}

#[tokio::test]
async fn a_standby_of_a_forced_cluster_without_the_archive_does_not_get_the_lost_branch() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put who shared"]).await;
    site.cluster.terminate(0).await.unwrap();
    let data = site.cluster.member(0).unwrap().data.clone();
    copy(&data, &site.path("behind"));
    start_and_write(&mut site.cluster, "lost").await;
    site.cluster.kill_all().unwrap();
    std::fs::remove_dir_all(&data).unwrap();
    copy(&site.path("behind"), &data);
    site.cluster.set_flags(0, &["--force-new-cluster"]).unwrap();
    site.cluster.start_all().unwrap();
    site.wait_logged("does not own the archive").await;
    let mut standby = follow(&site, &[]).await;
    site.write(&["put who forced", "put who last"]).await;
    promote(&mut site, &standby).await;
    take_over(&site, &mut standby).await;
    site.says("archive list archive", 0, "may continue timeline");
}

#[tokio::test]
async fn a_deposed_source_that_is_reopened_contests_the_promoted_cluster() {
    let mut site = Site::start(Options::new(1)).await;
    let mut standby = follow(&site, &[]).await;
    site.write(&["put who source"]).await;
    promote(&mut site, &standby).await;
    take_over(&site, &mut standby).await;
    site.cluster.start_all().unwrap();
    moving::wait_phase(&site.cluster, MovePhase::Deposed)
        .await
        .unwrap();
    standby.kill_all().unwrap();
    site.run("move abort --force", 0);
    site.write(&["put who reopened"]).await;
    site.cluster.kill_all().unwrap();
    standby.start_all().unwrap();
    let log = standby.process(0).unwrap();
    let contested = log.wait_output("does not own the archive", wait::DEADLINE);
    contested.await.unwrap();
    site.says("archive extract archive a.db", 1, "choose with --timeline");
}

#[tokio::test]
async fn a_standby_of_a_restored_cluster_that_never_took_over_doubts_the_old_owner() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put who shared", "put who lost"]).await;
    site.restore("--to=2").await;
    let mut standby = follow(&site, &[]).await;
    site.write(&["put who restored", "put who last"]).await;
    promote(&mut site, &standby).await;
    take_over(&site, &mut standby).await;
    site.says("archive list archive", 0, "may continue timeline");
}

#[tokio::test]
async fn a_promoted_standby_with_its_own_archive_reverts_from_its_primarys() {
    let mut site = Site::start(Options::new(1)).await;
    let own = tempfile::tempdir().unwrap();
    let standby = follow(
        &site,
        &[&format!("--archive=file://{}", own.path().display())],
    )
    .await;
    site.write(&["put k good", "put k bad"]).await;
    wait_gauge(&standby, "revision", |it| it >= 3).await;
    // The primary has an election and a write that its archive never sees.
    site.cluster.terminate(0).await.unwrap();
    let elsewhere = tempfile::tempdir().unwrap();
    let flag = format!("--archive=file://{}", elsewhere.path().display());
    site.cluster.set_flags(0, &[&flag]).unwrap();
    start_and_write(&mut site.cluster, "unarchived").await;
    promote(&mut site, &standby).await;
    site.run_at(
        &standby.url(0),
        "revert k --to=2 --archive=archive --yes",
        0,
    );
    assert_eq!(get(&standby, 0, "k").await.unwrap(), "good");
}

#[tokio::test]
async fn a_promoted_standby_refuses_what_its_primary_wrote_afterwards() {
    let mut site = Site::start(Options::new(1)).await;
    let own = tempfile::tempdir().unwrap();
    let flag = format!("--archive=file://{}", own.path().display());
    let standby = follow(&site, &[&flag]).await;
    site.write(&["put k shared"]).await;
    promote(&mut site, &standby).await;
    let url = standby.url(0);
    site.run_at(&url, "move finish --yes", 0);
    start_and_write(&mut site.cluster, "drill").await;
    site.run_at(&url, "diff k --from=2 --archive=archive", 0);
    let (_, errors) = site.run_at(&url, "revert who --to=3 --archive=archive --yes", 1);
    assert!(
        errors.contains("nothing shows that it descends"),
        "{errors}"
    );
}
