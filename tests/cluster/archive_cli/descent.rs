//! Which timelines are a cluster's past, after it was made from a file or from data directories.

use std::fs;

use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::wait;

use super::clock::marked_time;
use super::fixture::{Site, wait_gauge};
use super::ownership::{BUMP, MANAGED, production, start_and_write};
use crate::support::{get, put};
use crate::wrong_data::copy;

/// Skips the revisions of a drill that has restored itself.
const FAR_BUMP: &str = "--bump-revision=2000000000 --mark-compacted";

/// The time of the archive's last change.
pub(super) fn last_time(site: &Site) -> String {
    let point = site.json("archive extract archive last.db");
    point["time"].as_str().unwrap().to_owned()
}

/// A drill owns the archive while production is down. Then `make` gives production's next member
/// its data from the files and the directory `old` that were saved before.
async fn after_a_drill(make: &str, flags: &[&str]) -> (Site, [String; 2]) {
    let mut site = production().await;
    site.run("snapshot save saved.db", 0);
    let own = last_time(&site);
    site.run("archive extract archive extracted.db", 0);
    site.cluster.terminate(0).await.unwrap();
    fs::rename(&site.cluster.member(0).unwrap().data, site.path("old")).unwrap();
    site.run("export --data-dir=old --to-etcd=exported.db", 0);

    let mut drill = site.prepare_other(&[MANAGED]);
    start_and_write(&mut drill, "drill").await;
    wait_gauge(&drill, "owner", |it| it == 1).await;
    drill.kill_all().unwrap();
    let drills = last_time(&site);

    let member = site.cluster.founding_flags(0).unwrap().join(" ");
    site.run(&format!("{make} {member} {FAR_BUMP}"), 0);
    site.cluster.set_flags(0, flags).unwrap();
    start_and_write(&mut site.cluster, "new").await;
    (site, [own, drills])
}

async fn assert_past_is_productions(make: &str, has_parent: bool) {
    let (site, [own, drills]) = after_a_drill(make, &[]).await;
    let ids = site
        .wait_roles(&["former owner", "owner", "successor"])
        .await;
    let parent = &site.json("archive list archive")["timelines"][2]["parent"];
    assert_eq!(parent["timeline"].as_str(), has_parent.then_some(&*ids[0]));
    let revert = |time: &str| format!("revert who --archive=archive --yes --to={time}");
    site.says(&revert(&drills), 1, "may not descend");

    site.run(
        &format!("archive take-over archive --timeline={}", ids[2]),
        0,
    );
    for line in [
        revert(&drills),
        format!("archive extract archive a.db --to={drills}"),
    ] {
        site.says(&line, 1, "may not descend");
    }
    assert_eq!(get(&site.cluster, 0, "who").await.unwrap(), "new");
    let mut line = revert(&own);
    if !has_parent {
        site.says(&line, 1, "may not descend");
        line += &format!(" --timeline={}", ids[0]);
    }
    site.run(&line, 0);
    assert_eq!(get(&site.cluster, 0, "who").await.unwrap(), "production");
    site.run(&format!("{} --timeline={}", revert(&drills), ids[1]), 0);
    assert_eq!(get(&site.cluster, 0, "who").await.unwrap(), "drill");

    site.says("archive list archive", 0, "is not known to descend from it");
    fs::remove_dir_all(site.path("archive").join(&ids[0])).unwrap();
    site.says(&revert(&drills), 1, "may not descend");
}

#[tokio::test]
async fn a_drill_is_not_the_past_of_a_cluster_from_a_saved_file() {
    assert_past_is_productions("snapshot restore saved.db", true).await;
}

#[tokio::test]
async fn a_drill_is_not_the_past_of_a_cluster_from_an_extracted_file() {
    assert_past_is_productions("snapshot restore extracted.db", true).await;
}

#[tokio::test]
async fn a_drill_is_not_the_past_of_a_recovered_cluster() {
    assert_past_is_productions("recover --apply old", true).await;
}

#[tokio::test]
async fn a_drill_is_not_the_past_of_a_cluster_from_a_file_that_names_no_timeline() {
    assert_past_is_productions("snapshot restore exported.db", false).await;
}

#[tokio::test]
async fn every_ancestor_is_the_past_although_none_took_over_and_the_record_is_lost() {
    let mut site = production().await;
    let mut times = vec![last_time(&site)];
    for value in ["second", "third"] {
        site.restore(BUMP).await;
        site.write(&[&format!("put who {value}")]).await;
        times.push(last_time(&site));
    }
    let ids = site.wait_roles(&["owner", "successor", "successor"]).await;
    site.run(
        &format!("archive take-over archive --timeline={}", ids[2]),
        0,
    );
    site.cluster.kill_all().unwrap();
    fs::remove_file(site.path("archive/owner.json")).unwrap();
    site.wait_roles(&["former owner", "former owner", "owner"])
        .await;
    for (time, id) in times.iter().zip(ids) {
        let point = site.json(&format!("archive extract archive a.db --to={time}"));
        assert_eq!(point["timeline"], id);
    }
}

#[tokio::test]
async fn the_writes_that_a_restore_went_back_behind_stay_readable() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put who production", "put who later"]).await;
    // The same token and URL give the same cluster id, as a fork has.
    site.restore(&format!("--to=2 {BUMP} --take-over")).await;
    site.wait_roles(&["former owner", "owner"]).await;
    site.run("revert who --archive=archive --yes --to=3", 0);
    assert_eq!(get(&site.cluster, 0, "who").await.unwrap(), "later");
}

#[tokio::test]
async fn a_cluster_reads_its_own_timeline_beside_another_with_its_id() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put who production"]).await;
    site.cluster.terminate(0).await.unwrap();
    let mut drill = Cluster::prepare(Options::new(1).flags(&site.flags)).unwrap();
    let (member, data) = (
        site.cluster.founding_flags(0).unwrap(),
        &drill.member(0).unwrap().data,
    );
    let line = format!(
        "snapshot restore archive {} --data-dir={}",
        member.join(" "),
        data.display()
    );
    site.run(&line, 0);
    start_and_write(&mut site.cluster, "own").await;
    start_and_write(&mut drill, "drill").await;
    site.write(&["put who later"]).await;
    for (cluster, value) in [(&site.cluster, "own"), (&drill, "drill")] {
        put(cluster, 0, "who", "mistake").await;
        site.run_at(
            &cluster.url(0),
            "revert who --archive=archive --yes --to=3",
            0,
        );
        assert_eq!(get(cluster, 0, "who").await.unwrap(), value);
    }
}

#[tokio::test]
async fn a_cluster_keeps_its_source_under_another_url_and_records_it_again() {
    let other = tempfile::tempdir().unwrap();
    let url = format!("--archive=file://{}", other.path().display());
    let (mut site, [own, drills]) = after_a_drill("snapshot restore saved.db", &[&url]).await;
    let revert = |time: &str| format!("revert who --archive=archive --yes --to={time}");
    site.says(&revert(&drills), 1, "may not descend");
    site.run(&revert(&own), 0);
    assert_eq!(get(&site.cluster, 0, "who").await.unwrap(), "production");

    site.cluster.terminate(0).await.unwrap();
    site.cluster.set_flags(0, &[]).unwrap();
    site.cluster.start_all().unwrap();
    let ids = site
        .wait_roles(&["former owner", "owner", "successor"])
        .await;
    let has_parent =
        || site.json("archive list archive")["timelines"][2]["parent"]["timeline"] == ids[0];
    for _missing_and_damaged in 0..2 {
        wait::until_true("the source", wait::DEADLINE, has_parent)
            .await
            .unwrap();
        fs::write(site.path(&format!("archive/{}/source.json", ids[2])), "").unwrap();
    }
}

#[tokio::test]
async fn a_time_in_a_deleted_ancestor_is_not_answered_by_the_one_before() {
    let mut site = production().await;
    site.restore(&format!("{BUMP} --take-over")).await;
    site.write(&["put who second"]).await;
    let second = last_time(&site);
    site.restore(&format!("{BUMP} --take-over")).await;
    let ids = site
        .wait_roles(&["former owner", "former owner", "owner"])
        .await;
    wait_gauge(&site.cluster, "owner", |it| it == 1).await;
    fs::remove_dir_all(site.path("archive").join(&ids[1])).unwrap();
    site.says(
        &format!("archive extract archive a.db --to={second}"),
        1,
        "may not descend",
    );
}

#[tokio::test]
async fn a_drill_that_took_over_hides_no_time_that_production_has_inherited() {
    let mut site = production().await;
    let mut drill = site.claim("");
    start_and_write(&mut drill, "drill").await;
    wait_gauge(&drill, "owner", |it| it == 1).await;
    drill.kill_all().unwrap();
    site.write(&["put who later"]).await;
    let first = site.json("archive list archive")["timelines"][0]["timeline"].clone();
    let named = format!("--timeline={}", first.as_str().unwrap());
    let time = site.json(&format!("archive extract archive a.db {named}"))["time"].clone();
    site.restore(&format!("{named} {FAR_BUMP} --take-over"))
        .await;
    site.wait_roles(&["former owner", "former owner", "owner"])
        .await;
    let point = site.json(&format!(
        "archive extract archive a.db --to={}",
        time.as_str().unwrap()
    ));
    assert_eq!(
        (&point["timeline"], &point["revision"]),
        (&first, &3.into())
    );
}

/// Production is stopped, and a prepared member has a copy of its volume.
async fn cloned(options: impl Fn(&Site) -> Options) -> (Site, Cluster) {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put who production"]).await;
    site.cluster.terminate(0).await.unwrap();
    let clone = Cluster::prepare(options(&site)).unwrap();
    copy(
        &site.cluster.member(0).unwrap().data,
        &clone.member(0).unwrap().data,
    );
    (site, clone)
}

#[tokio::test]
async fn a_clone_without_an_archive_does_not_continue_its_originals_history() {
    let (mut site, mut clone) = cloned(|_| Options::new(1)).await;
    start_and_write(&mut site.cluster, "original").await;
    clone.start_all().unwrap();
    clone.wait_ready().await.unwrap();
    for value in ["first of the clone", "second of the clone"] {
        put(&clone, 0, "who", value).await;
    }
    let (shown, notes) = site.run_at(&clone.url(0), "history who --archive=archive", 0);
    assert!(notes.contains("this cluster does not write it"), "{notes}");
    assert!(
        shown.contains("original") && !shown.contains("clone"),
        "{shown}"
    );
}

#[tokio::test]
async fn a_forced_clone_does_not_keep_production_from_its_own_timeline() {
    let forced = |site: &Site| {
        Options::new(1)
            .flags(&site.flags)
            .flags(["--force-new-cluster"])
    };
    let (mut site, mut clone) = cloned(forced).await;
    start_and_write(&mut clone, "clone").await;
    start_and_write(&mut site.cluster, "own").await;
    site.write(&["put who mistake"]).await;
    site.run("revert who --archive=archive --yes --to=3", 0);
    assert_eq!(get(&site.cluster, 0, "who").await.unwrap(), "own");
}

#[tokio::test]
async fn a_complete_recovery_does_not_take_a_clones_later_writes_for_its_past() {
    let (mut site, mut clone) = cloned(|site| Options::new(1).flags(&site.flags)).await;
    start_and_write(&mut clone, "clone").await;
    clone.kill_all().unwrap();
    let time = last_time(&site);
    fs::rename(&site.cluster.member(0).unwrap().data, site.path("old")).unwrap();
    let member = site.cluster.founding_flags(0).unwrap().join(" ");
    site.run(&format!("recover --apply old {member} {BUMP}"), 0);
    start_and_write(&mut site.cluster, "new").await;
    let line = format!("revert who --archive=archive --yes --to={time}");
    site.says(&line, 1, "the writes of a clone");
}

#[tokio::test]
async fn the_past_survives_a_restore_through_a_cluster_with_another_archive() {
    let mut site = production().await;
    site.restore(&format!("{BUMP} --take-over")).await;
    site.write(&["put who second"]).await;
    let time = last_time(&site);
    let other = tempfile::tempdir().unwrap();
    let url = format!("--archive=file://{}", other.path().display());
    site.cluster.set_flags(0, &[&url]).unwrap();
    site.restore(BUMP).await;
    site.run("snapshot save scratch.db", 0);

    site.cluster.kill_all().unwrap();
    fs::remove_dir_all(&site.cluster.member(0).unwrap().data).unwrap();
    site.cluster.set_flags(0, &[]).unwrap();
    let member = site.cluster.founding_flags(0).unwrap().join(" ");
    site.run(&format!("snapshot restore scratch.db {member} {BUMP}"), 0);
    start_and_write(&mut site.cluster, "new").await;
    site.run(
        &format!("revert who --archive=archive --yes --to={time}"),
        0,
    );
    assert_eq!(get(&site.cluster, 0, "who").await.unwrap(), "second");
}

#[tokio::test]
async fn a_forced_cluster_records_its_parent_again_and_not_its_older_source() {
    let mut site = Site::start(Options::new(1)).await;
    site.restore(&format!("{BUMP} --take-over")).await;
    site.cluster.terminate(0).await.unwrap();
    site.cluster.set_flags(0, &["--force-new-cluster"]).unwrap();
    start_and_write(&mut site.cluster, "forced").await;
    let ids = site
        .wait_roles(&["former owner", "former owner", "owner"])
        .await;
    let record = site.path(&format!("archive/{}/parent.json", ids[2]));
    fs::remove_file(&record).unwrap();
    wait::until_true("the parent", wait::DEADLINE, || record.exists())
        .await
        .unwrap();
    assert_eq!(
        site.json("archive list archive")["timelines"][2]["parent"]["timeline"],
        ids[1]
    );
}

#[tokio::test]
async fn an_old_cluster_that_wakes_up_blocks_no_time_of_the_new_one() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put who old"]).await;
    site.cluster.terminate(0).await.unwrap();
    let mut new = site.claim("");
    start_and_write(&mut new, "new").await;
    let time = last_time(&site);
    start_and_write(&mut site.cluster, "forgotten").await;
    put(&new, 0, "who", "mistake").await;
    site.run_at(
        &new.url(0),
        &format!("revert who --archive=archive --yes --to={time}"),
        0,
    );
    assert_eq!(get(&new, 0, "who").await.unwrap(), "new");
}

#[tokio::test]
async fn a_cluster_that_was_forced_under_another_url_keeps_its_past_in_the_old_archive() {
    let mut site = Site::start(Options::new(1)).await;
    site.restore(&format!("{BUMP} --take-over")).await;
    site.write(&["put who restored"]).await;
    let (time, other) = (last_time(&site), tempfile::tempdir().unwrap());
    site.cluster.terminate(0).await.unwrap();
    let url = format!("--archive=file://{}", other.path().display());
    site.cluster
        .set_flags(0, &[&url, "--force-new-cluster"])
        .unwrap();
    start_and_write(&mut site.cluster, "forced").await;
    wait_gauge(&site.cluster, "bases_total", |it| it > 0).await;
    site.run(
        &format!("revert who --archive=archive --yes --to={time}"),
        0,
    );
    assert_eq!(get(&site.cluster, 0, "who").await.unwrap(), "restored");
}

#[tokio::test]
async fn a_cluster_that_returns_from_another_archive_takes_the_first_owners_past_by_name() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put who home"]).await;
    let time = last_time(&site);
    // As a standby's archive does, this one names no timeline of the first.
    let away = Site::start(Options::new(1)).await;
    away.run(
        &format!("archive extract archive {}", site.path("away.db").display()),
        0,
    );
    site.cluster.kill_all().unwrap();
    fs::remove_dir_all(&site.cluster.member(0).unwrap().data).unwrap();
    let member = site.cluster.founding_flags(0).unwrap().join(" ");
    site.run(&format!("snapshot restore away.db {member} {BUMP}"), 0);
    start_and_write(&mut site.cluster, "returned").await;
    let line = format!("revert who --archive=archive --yes --to={time}");
    let (_, refusal) = site.run(&line, 1);
    let listed = refusal.split_whitespace().last().unwrap();
    site.run(&format!("{line} --timeline={listed}"), 0);
    assert_eq!(get(&site.cluster, 0, "who").await.unwrap(), "home");
}

#[tokio::test]
async fn a_time_before_a_cluster_had_an_archive_is_not_answered_by_its_parents_end() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put who parent"]).await;
    site.cluster.kill_all().unwrap();
    let mut new = Cluster::prepare(Options::new(1)).unwrap();
    let member = new.founding_flags(0).unwrap().join(" ");
    site.run(&format!("snapshot restore archive {member} {BUMP}"), 0);
    new.start_all().unwrap();
    new.wait_ready().await.unwrap();
    put(&new, 0, "who", "own").await;
    let time = marked_time(&new).await;
    new.terminate(0).await.unwrap();
    new.set_flags(0, &[&site.flags[0], &site.flags[1]]).unwrap();
    start_and_write(&mut new, "mistake").await;
    let line = format!("revert who --archive=archive --yes --to={time}");
    site.run_at(&new.url(0), &line, 0);
    assert_eq!(get(&new, 0, "who").await.unwrap(), "own");
}

#[tokio::test]
async fn a_time_in_the_owners_deleted_folder_is_refused_with_the_cause() {
    let mut site = production().await;
    site.cluster.kill_all().unwrap();
    let time = last_time(&site);
    fs::remove_dir_all(site.head().parent().unwrap()).unwrap();
    let line = format!("archive extract archive a.db --to={time}");
    site.says(&line, 1, "timeline.json is missing or damaged");
}

#[tokio::test]
async fn a_time_in_the_outage_before_a_forced_start_is_the_archives_end_unless_that_lacks_a_write()
{
    for (is_lacking, status, value) in [(false, 0, "archived"), (true, 1, "mistake")] {
        let mut site = Site::prepare(Options::new(1));
        site.cluster = Cluster::prepare(Options::new(1)).unwrap();
        let [url, interval] = &site.flags;
        site.cluster.set_flags(0, &[url, interval]).unwrap();
        start_and_write(&mut site.cluster, "archived").await;
        site.cluster.terminate(0).await.unwrap();
        site.cluster.set_flags(0, &[]).unwrap();
        site.cluster.start_all().unwrap();
        site.cluster.wait_ready().await.unwrap();
        if is_lacking {
            put(&site.cluster, 0, "other", "not uploaded").await;
        }
        marked_time(&site.cluster).await;
        site.cluster.kill_all().unwrap();
        let time = chrono::Utc::now().to_rfc3339();
        let forced = [
            url,
            interval,
            "--force-new-cluster",
            "--force-new-cluster-bump-amount=1000000000",
        ];
        site.cluster.set_flags(0, &forced).unwrap();
        start_and_write(&mut site.cluster, "mistake").await;
        let line = format!("revert who --archive=archive --yes --to={time}");
        let (_, notes) = site.run(&line, status);
        assert_eq!(notes.contains("at revision 3 then"), is_lacking, "{notes}");
        assert_eq!(get(&site.cluster, 0, "who").await.unwrap(), value);
    }
}

#[tokio::test]
async fn a_cluster_that_was_restored_without_a_bump_knows_the_time_before_its_first_write() {
    let site = Site::start(Options::new(1)).await;
    site.write(&["put who saved"]).await;
    site.run("snapshot save saved.db", 0);
    site.write(&["put who old"]).await;
    let mut new = Cluster::prepare(Options::new(1)).unwrap();
    let member = new.founding_flags(0).unwrap().join(" ");
    site.run(&format!("snapshot restore saved.db {member}"), 0);
    new.start_all().unwrap();
    new.wait_ready().await.unwrap();
    let time = marked_time(&new).await;
    site.write(&["put who straggler"]).await;
    new.terminate(0).await.unwrap();
    new.set_flags(0, &[&site.flags[0], &site.flags[1]]).unwrap();
    start_and_write(&mut new, "mistake").await;
    let line = format!("revert who --archive=archive --yes --to={time}");
    site.run_at(&new.url(0), &line, 0);
    assert_eq!(get(&new, 0, "who").await.unwrap(), "saved");
}

#[tokio::test]
async fn an_extract_warns_of_a_time_at_which_a_restored_cluster_may_have_served() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put who early"]).await;
    let early = site.json("archive extract archive a.db")["time"].clone();
    site.write(&["put who restored", "put who old"]).await;
    let late = site.json("archive extract archive a.db")["time"].clone();
    site.write(&["put who straggler"]).await;
    site.restore(&format!("--to=3 {BUMP} --take-over")).await;
    site.wait_roles(&["former owner", "owner"]).await;
    for (time, is_warned) in [(early, false), (late, true)] {
        let line = format!(
            "archive extract archive a.db --to={}",
            time.as_str().unwrap()
        );
        let (_, notes) = site.run(&line, 0);
        assert_eq!(
            notes.contains("restored from this point"),
            is_warned,
            "{notes}"
        );
    }
}
