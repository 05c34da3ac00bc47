//! Times in the archive, also under a wall clock that is wrong for a while.

use std::fs;

use chrono::DateTime;
use quoin_client::{Client, Config};
use quoin_proto::quoinapipb::{RevisionAtRequest, RevisionAtResponse};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::wait;

use super::descent::last_time;
use super::fixture::{Site, wait_gauge};
use super::ownership::{BUMP, start_and_write};
use crate::support::{get, put, revision};
use crate::wrong_data::{copy, replace};

const MINUTE_NANOSECONDS: i64 = 60_000_000_000;

pub(crate) fn now() -> i64 {
    std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64
}

/// Waits until the last time mark meets `condition`, and returns its time.
async fn wait_marked(client: &Client, condition: impl Fn(&RevisionAtResponse) -> bool) -> i64 {
    let marked = wait::until("the time mark", wait::DEADLINE, async || {
        let request = RevisionAtRequest { time: now() - 10 };
        let mark = client.revision_at(request).await;
        mark.ok().filter(&condition).ok_or("none")
    });
    marked.await.unwrap().marked_time
}

/// The time at which the cluster has marked its present revision.
pub(crate) async fn marked_time(cluster: &Cluster) -> String {
    let client = Client::new(Config::new(cluster.urls())).unwrap();
    let revision = revision(cluster, 0).await;
    let time = wait_marked(&client, |it| it.revision == revision).await;
    DateTime::from_timestamp_millis(time).unwrap().to_rfc3339()
}

pub(super) fn shift_clock(site: &Site, minutes: i64) {
    let control = site.cluster.control(0).unwrap();
    control.shift_clock(minutes * MINUTE_NANOSECONDS).unwrap();
}

#[tokio::test]
async fn a_clock_that_is_a_year_ahead_expires_nothing() {
    let mut site = Site::start(Options::new(1).interposed()).await;
    site.write(&["put a 2"]).await;
    for year in 1..=3 {
        site.cluster.kill_all().unwrap();
        site.cluster.start_all().unwrap();
        shift_clock(&site, year * 365 * 24 * 60);
        site.cluster.wait_ready().await.unwrap();
        // Each write takes an interval, and expiry begins after six.
        site.write(&["put a later"; 8]).await;
        wait_gauge(&site.cluster, "bases_total", |it| it > 0).await;
    }
    assert_eq!(
        site.json("archive extract archive a.db --to=2")["revision"],
        2
    );
}

#[tokio::test]
async fn a_time_that_a_slow_clock_has_stamped_again_is_refused() {
    let site = Site::start(Options::new(1).interposed()).await;
    site.write(&["put a 2"]).await;
    let point = site.json("archive extract archive a.db");
    let extract = format!(
        "archive extract archive a.db --to={}",
        point["time"].as_str().unwrap()
    );
    assert_eq!(site.json(&extract)["revision"], 2);
    shift_clock(&site, -10);
    site.write(&["del a"]).await;
    // Only the inside of the next segment shows the jump.
    site.says(&extract, 1, "and up to 3 if");
    site.write(&["put b 4"]).await;
    shift_clock(&site, 0);
    site.write(&["put b 5"]).await;
    site.says(
        &extract,
        1,
        "revision 2 if the clock was right before, and up to 4 if",
    );
    assert_eq!(
        site.json("archive extract archive a.db --to=0s")["revision"],
        5
    );
}

#[tokio::test]
async fn changes_that_are_uploaded_again_keep_their_times() {
    let site = Site::start(Options::new(1)).await;
    site.write(&["put a 2"]).await;
    let client = Client::new(Config::new([site.cluster.url(0)])).unwrap();
    wait_marked(&client, |it| it.revision == 2).await;
    site.write(&["put a 3"]).await;
    let point = site.json("archive extract archive a.db");
    site.write(&["put a 4"]).await;
    site.objects("seg")
        .iter()
        .for_each(|it| fs::remove_file(it).unwrap());
    let is_repaired =
        || site.json("archive list archive")["timelines"][0]["spans"][0]["to_revision"] == 4;
    wait::until_true("the upload", wait::DEADLINE, is_repaired)
        .await
        .unwrap();
    let line = format!(
        "archive extract archive a.db --to={}",
        point["time"].as_str().unwrap()
    );
    assert!((2..=3).contains(&site.json(&line)["revision"].as_i64().unwrap()));
}

#[tokio::test]
async fn a_leader_that_applied_a_role_late_archives_it_under_its_true_time() {
    let mut site = Site::start(Options::new(3).flags(["--unsafe-no-fsync"])).await;
    let refused = [(
        "QUOIN_FAILPOINTS",
        "archive-before-object=error(denied)".to_owned(),
    )];
    for position in [0, 1] {
        site.cluster.terminate(position).await.unwrap();
        site.cluster.start_member_with(position, &refused).unwrap();
        site.cluster.wait_member_ready(position).await.unwrap();
    }
    site.cluster.process(2).unwrap().pause().unwrap();
    let client = Client::new(Config::new([site.cluster.url(0)])).unwrap();
    put(&site.cluster, 0, "a", "2").await;
    wait_marked(&client, |it| it.revision == 2).await;
    site.run("role add tester", 0);
    let added = now();
    let time = wait_marked(&client, |it| it.marked_time >= added).await;
    // The next leader's first mark would replace one of the same second.
    let has_passed = || now() / 1000 > time / 1000;
    let passed = wait::until_true("the next second", wait::DEADLINE, has_passed);
    passed.await.unwrap();

    site.cluster.process(2).unwrap().resume().unwrap();
    let (leader, late) = (
        site.cluster.wait_leader().await.unwrap(),
        site.cluster.member_id(0, 2).await.unwrap(),
    );
    let revision = put(&site.cluster, 2, "a", "3").await;
    site.run_at(
        &site.cluster.url(leader),
        &format!("move-leader {late:x}"),
        0,
    );
    wait_gauge(&site.cluster, "revision", |it| it >= revision).await;
    let time = DateTime::from_timestamp_millis(time).unwrap().to_rfc3339();
    let point = site.json(&format!("archive extract archive a.db --to={time}"));
    assert_eq!(point["revision"], 2);
    assert!(point["rows_revision"].is_null(), "{point}");
    let file = fs::read(site.path("a.db")).unwrap();
    assert!(file.windows(6).any(|it| it == b"tester"), "{point}");
}

#[tokio::test]
async fn a_clock_that_is_slow_after_a_restore_to_the_past_gives_no_later_state() {
    let mut site = Site::prepare(Options::new(1).interposed());
    shift_clock(&site, -60);
    site.cluster.start_all().unwrap();
    site.cluster.wait_ready().await.unwrap();
    site.write(&["put a old"]).await;
    shift_clock(&site, 0);
    site.write(&["put a before"]).await;
    let time = last_time(&site);
    site.write(&["put a mistake"]).await;
    shift_clock(&site, -10);
    site.restore(&format!("--to=2 {BUMP} --take-over")).await;
    site.write(&["put a after"]).await;
    let revert = format!("revert a --archive=archive --yes --to={time}");
    site.says(&revert, 1, "clock went back when this timeline began");
}

#[tokio::test]
async fn a_clock_that_was_once_a_year_ahead_does_not_hide_the_end_of_the_archive() {
    let mut site = Site::start(Options::new(1).interposed()).await;
    shift_clock(&site, 365 * 24 * 60);
    site.write(&["put a ahead"]).await;
    shift_clock(&site, 0);
    site.write(&["put a corrected"]).await;
    for _parent_and_child in 0..2 {
        assert_eq!(
            site.json("archive extract archive a.db --to=0s")["after_end"],
            true
        );
        site.restore(&format!("{BUMP} --take-over")).await;
    }
}

#[tokio::test]
async fn a_clock_that_is_slow_after_restores_gives_no_later_state_for_an_earlier_time() {
    let mut site = Site::start(Options::new(1).interposed()).await;
    site.write(&["put a before"]).await;
    let time = last_time(&site);
    shift_clock(&site, -10);
    for _ in 0..2 {
        site.restore(&format!("{BUMP} --take-over")).await;
        site.write(&["put a after"]).await;
    }
    let revert = format!("revert a --archive=archive --yes --to={time}");
    site.says(&revert, 1, "clock went back");
    shift_clock(&site, 0);
    site.write(&["put a corrected"]).await;
    site.says(&revert, 1, "clock went back");
    site.run("revert a --archive=archive --yes --to=0s", 0);
}

#[tokio::test]
async fn a_volume_that_is_rolled_back_with_its_clock_gives_no_later_state() {
    let mut site = Site::start(Options::new(1).interposed()).await;
    site.cluster.terminate(0).await.unwrap();
    let data = site.cluster.member(0).unwrap().data.clone();
    copy(&data, &site.path("old"));
    start_and_write(&mut site.cluster, "lost").await;
    let time = last_time(&site);
    site.cluster.terminate(0).await.unwrap();
    replace(&site.path("old"), &data);
    shift_clock(&site, -10);
    site.cluster.start_all().unwrap();
    let ids = site.wait_roles(&["rival", "rival"]).await;
    // The slow clock has given the new timeline the earlier id.
    wait_gauge(&site.cluster, "bases_total", |it| it > 0).await;
    site.run(
        &format!("archive take-over archive --timeline={}", ids[0]),
        0,
    );
    site.write(&["put who later"]).await;
    site.says(
        &format!("archive extract archive a.db --to={time}"),
        1,
        "clock went back",
    );
}

#[tokio::test]
async fn a_time_before_a_quiet_month_is_not_after_the_end() {
    let mut site = Site::prepare(Options::new(1).interposed());
    shift_clock(&site, -40 * 24 * 60);
    start_and_write(&mut site.cluster, "old").await;
    shift_clock(&site, 0);
    site.write(&["put who new"]).await;
    let point = site.json("archive extract archive a.db --to=39d");
    assert_eq!(
        (&point["revision"], &point["after_end"]),
        (&2.into(), &false.into())
    );
}

#[tokio::test]
async fn a_named_timeline_answers_although_an_earlier_clock_was_ahead() {
    let mut site = Site::start(Options::new(1).interposed()).await;
    shift_clock(&site, 7 * 24 * 60);
    site.write(&["put a ahead"]).await;
    shift_clock(&site, 0);
    site.restore(&format!("{BUMP} --take-over")).await;
    site.write(&["put a good"]).await;
    let ids = site.wait_roles(&["former owner", "owner"]).await;
    let revert = format!("revert a --archive=archive --yes --to={}", last_time(&site));
    site.write(&["put a mistake"]).await;
    site.says(&revert, 1, "clock went back");
    let named = format!("{revert} --timeline={}", ids[1]);
    site.says(&named, 0, "may also be in an earlier one");
    assert_eq!(get(&site.cluster, 0, "a").await.unwrap(), "good");
}

#[tokio::test]
async fn a_slow_clock_is_noticed_when_a_restored_cluster_returns_to_its_parents_archive() {
    let mut site = Site::start(Options::new(1).interposed()).await;
    site.write(&["put a before"]).await;
    let (time, other) = (last_time(&site), tempfile::tempdir().unwrap());
    let url = format!("--archive=file://{}", other.path().display());
    site.cluster.set_flags(0, &[&url]).unwrap();
    shift_clock(&site, -10);
    site.restore(BUMP).await;
    site.cluster.terminate(0).await.unwrap();
    site.cluster.set_flags(0, &[]).unwrap();
    start_and_write(&mut site.cluster, "after").await;
    site.wait_object("overtaken.json").await;
    let revert = format!("revert a --archive=archive --yes --to={time}");
    site.says(&revert, 1, "clock went back");
}

#[tokio::test]
async fn the_marks_of_a_slow_clock_do_not_answer_for_a_time_before_the_restore() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put who before"]).await;
    let time = last_time(&site);
    site.cluster.kill_all().unwrap();
    let mut new = Cluster::prepare(Options::new(1).interposed()).unwrap();
    let member = new.founding_flags(0).unwrap().join(" ");
    site.run(&format!("snapshot restore archive {member} {BUMP}"), 0);
    new.control(0)
        .unwrap()
        .shift_clock(-20 * MINUTE_NANOSECONDS)
        .unwrap();
    new.start_all().unwrap();
    new.wait_ready().await.unwrap();
    put(&new, 0, "who", "after").await;
    let revision = revision(&new, 0).await;
    let client = Client::new(Config::new(new.urls())).unwrap();
    let marked = wait::until("the slow mark", wait::DEADLINE, async || {
        let time = now() - 20 * 60_000 - 10;
        let mark = client.revision_at(RevisionAtRequest { time }).await;
        mark.ok().filter(|it| it.revision == revision).ok_or("none")
    });
    marked.await.unwrap();
    new.terminate(0).await.unwrap();
    new.control(0).unwrap().shift_clock(0).unwrap();
    new.set_flags(0, &[&site.flags[0], &site.flags[1]]).unwrap();
    start_and_write(&mut new, "corrected").await;
    let line = format!("revert who --archive=archive --yes --to={time}");
    // A source that stamps its backlog after a late boot would look the same.
    let (_, refusal) = site.run_at(&new.url(0), &line, 1);
    assert!(refusal.contains("if its clock was behind"), "{refusal}");
    assert_eq!(get(&new, 0, "who").await.unwrap(), "corrected");
    let advised = refusal.split(' ').find(|it| it.starts_with("--timeline="));
    site.run_at(&new.url(0), &format!("{line} {}", advised.unwrap()), 0);
    assert_eq!(get(&new, 0, "who").await.unwrap(), "before");
}

#[tokio::test]
async fn the_first_write_after_an_unset_clock_was_corrected_is_found_by_its_time() {
    let site = Site::start(Options::new(1).interposed()).await;
    site.write(&["put a 2"]).await;
    shift_clock(&site, 365 * 24 * 60);
    site.write(&["put a 3", "put a 4"]).await;
    shift_clock(&site, 0);
    site.write(&["put a 5"]).await;
    let time = DateTime::from_timestamp_millis(now()).unwrap();
    site.write(&["put a 6"]).await;
    let line = format!("archive extract archive a.db --to={}", time.to_rfc3339());
    assert_eq!(site.json(&line)["revision"], 5);
}

#[tokio::test]
async fn no_time_silently_lacks_the_writes_of_a_clock_that_was_ahead() {
    let site = Site::start(Options::new(1).interposed()).await;
    let present = || DateTime::from_timestamp_millis(now()).unwrap().to_rfc3339();
    site.write(&["put a 2"]).await;
    shift_clock(&site, 60);
    site.write(&["put a ahead"; 20]).await;
    shift_clock(&site, 0);
    let idle = present();
    site.write(&["put a corrected"]).await;
    let times = [(idle, 22), (present(), 23)];
    // The corrected stamp is in the last segment first, and then before one with a lower name.
    for _ in 0..2 {
        for (time, revision) in &times {
            let line = format!("archive extract archive a.db --to={time}");
            site.says(&line, 1, &format!("and up to {revision} if"));
        }
        site.write(&["put a later"]).await;
    }
}

#[tokio::test]
async fn a_revert_hears_of_a_corrected_clock_before_the_archive_does() {
    let site = Site::start(Options::new(1).interposed()).await;
    site.write(&["put a 2"]).await;
    shift_clock(&site, 10);
    site.write(&["put a ahead"]).await;
    let client = Client::new(Config::new(site.cluster.urls())).unwrap();
    let marked = wait::until("the mark", wait::DEADLINE, async || {
        let time = now() + 600_000 - 10;
        let mark = client.revision_at(RevisionAtRequest { time }).await;
        mark.ok().filter(|it| it.revision == 3).ok_or("none")
    });
    marked.await.unwrap();
    site.arm("archive-before-object", "error(down)").await;
    shift_clock(&site, 0);
    site.run("put a good", 0);
    let revert = "revert a --archive=archive --dry-run --to=0s";
    let refused = wait::until("the refusal", wait::DEADLINE, async || {
        let time = now() - 10;
        let mark = client.revision_at(RevisionAtRequest { time }).await;
        mark.err().ok_or("none")
    });
    refused.await.unwrap();
    site.says(revert, 1, "clock");
}

#[tokio::test]
async fn a_replaced_cluster_whose_clock_is_ahead_does_not_contest_a_restore_to_its_past() {
    let site = Site::start(Options::new(1).interposed()).await;
    site.write(&["put who right", "put who mistake"]).await;
    let mut heir = site.claim("--to=2");
    start_and_write(&mut heir, "heir").await;
    wait_gauge(&heir, "owner", |it| it == 1).await;
    let ids = site.wait_roles(&["former owner", "owner"]).await;
    let record = site.path(&format!("archive/{}/outlived.json", ids[1]));
    let before = fs::read(&record).unwrap();
    shift_clock(&site, 10);
    site.write(&["put who straggler"]).await;
    let is_outlived = || fs::read(&record).unwrap() != before;
    wait::until_true("the owner's look", wait::DEADLINE, is_outlived)
        .await
        .unwrap();
    site.wait_roles(&["former owner", "owner"]).await;
}

#[tokio::test]
async fn a_member_whose_clock_is_behind_does_not_give_the_present_for_a_past_time() {
    let site = Site::start(Options::new(1).interposed()).await;
    site.write(&["put a 2"]).await;
    let marked = marked_time(&site.cluster).await;
    let marked = DateTime::parse_from_rfc3339(&marked)
        .unwrap()
        .timestamp_millis();
    let later = DateTime::from_timestamp_millis(now()).unwrap().to_rfc3339();
    shift_clock(&site, -1);
    let client = Client::new(Config::new(site.cluster.urls())).unwrap();
    let refused = wait::until("the refusal", wait::DEADLINE, async || {
        let request = RevisionAtRequest {
            time: now() - 56_000,
        };
        let told = format!("{:?}", client.revision_at(request).await);
        told.contains("correct the clocks")
            .then_some(())
            .ok_or(told)
    });
    refused.await.unwrap();
    // The archive's end is no answer either, because it may lack writes from before that time.
    let revert = format!("revert a --archive=archive --yes --to={later}");
    site.says(&revert, 1, "that time is in the future");

    // The member's clock now shows 4 s before the mark, so half a second before it is its present.
    let control = site.cluster.control(0).unwrap();
    control
        .shift_clock((marked - 4000 - now()) * 1_000_000)
        .unwrap();
    let time = marked - 500;
    let found = client.revision_at(RevisionAtRequest { time }).await;
    assert_ne!(found.ok().map(|it| it.revision), Some(2));
}
