//! One member of three has a wrong clock.

use chrono::DateTime;
use quoin_client::{Client, Config};
use quoin_proto::quoinapipb::RevisionAtRequest;
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::wait;

use super::{clock::now, fixture::Site};
use crate::managed::MANAGED;
use crate::status_cli::wait_status;
use crate::support::{CALM, put};
use crate::wrong_marks::marked;

const MINUTE_NANOSECONDS: i64 = 60_000_000_000;

/// The true times at which the cluster had certain revisions.
#[derive(Default)]
struct Record(Vec<(i64, i64)>);

impl Record {
    async fn write(&mut self, site: &Site) {
        let revision = put(&site.cluster, 0, "key", "value").await;
        site.wait_archived().await;
        let time = marked(&site.cluster, 0, || now() - 10, |it| it == revision).await;
        self.0.push((time, revision));
        // The next mark would replace one of the same second.
        marked(&site.cluster, 0, || now() - 1100, |it| it == revision).await;
    }

    fn check(&self, site: &Site, positions: &[usize]) {
        for &(time, revision) in &self.0 {
            let time = DateTime::from_timestamp_millis(time).unwrap().to_rfc3339();
            let extracted = site.json(&format!("archive extract archive a.db --to={time}"));
            assert_eq!(extracted["revision"], revision);
            for &position in positions {
                let line = format!("get key --at={time}");
                let (_, told) = site.run_at(&site.cluster.url(position), &line, 0);
                assert!(told.contains(&format!("revision {revision},")), "{told}");
            }
        }
    }
}

fn shift(site: &Site, position: usize, minutes: i64) {
    let control = site.cluster.control(position).unwrap();
    control.shift_clock(minutes * MINUTE_NANOSECONDS).unwrap();
}

#[tokio::test]
async fn the_jumps_of_a_leaders_clock_misdate_nothing() {
    let site = Site::start(Options::new(3).interposed().flags([CALM[0]])).await;
    let (leader, mut record) = (site.cluster.wait_leader().await.unwrap(), Record::default());
    for minutes in [0, -10, 59, 24 * 60, 0] {
        shift(&site, leader, minutes);
        record.write(&site).await;
    }
    record.check(&site, &[0, 1, 2]);
}

#[tokio::test]
async fn a_member_that_starts_with_a_wrong_clock_is_reported_and_misdates_nothing() {
    let mut site = Site::start(Options::new(3).interposed().flags([CALM[0]])).await;
    let mut record = Record::default();
    for (minutes, side) in [(-10, "behind"), (24 * 60, "ahead of")] {
        record.write(&site).await;
        let wrong = (site.cluster.wait_leader().await.unwrap() + 1) % 3;
        site.cluster.terminate(wrong).await.unwrap();
        shift(&site, wrong, minutes);
        site.cluster.start_member(wrong).unwrap();
        site.cluster.wait_ready().await.unwrap();
        let id = site.cluster.member_id(0, wrong).await.unwrap();
        let leader = site.cluster.url(site.cluster.wait_leader().await.unwrap());
        site.run_at(&leader, &format!("move-leader {id:x}"), 0);
        record.write(&site).await;

        let report = wait_status(&site.cluster, "", 1, &["clock"]).await;
        let told = format!("clock is {} s {side} its peers'", minutes.abs() * 60);
        assert!(report.to_string().contains(&told), "{report}");
        shift(&site, wrong, 0);
        wait_status(&site.cluster, "", 0, &[]).await;
    }
    record.write(&site).await;
    record.check(&site, &[0, 1, 2]);
}

#[tokio::test]
async fn a_leaders_clock_stays_outvoted_while_a_member_is_replaced() {
    let mut site = Site::start(Options::new(3).interposed().flags([CALM[0]])).await;
    let (leader, mut record) = (site.cluster.wait_leader().await.unwrap(), Record::default());
    shift(&site, leader, 24 * 60);
    record.write(&site).await;
    let lost = if leader == 2 { 1 } else { 2 };
    let id = site.cluster.member_id(0, lost).await.unwrap();
    site.cluster.kill(lost).unwrap();
    site.run(&format!("member remove {id:x}"), 0);
    for _ in 0..2 {
        record.write(&site).await;
    }
    record.check(&site, &[0, leader]);
}

#[tokio::test]
async fn the_writes_of_a_wait_for_the_third_clock_are_dated_back() {
    let mut site = Site::start(Options::new(3).interposed().flags([CALM[0]])).await;
    let mut record = Record::default();
    record.write(&site).await;
    site.cluster.kill_all().unwrap();
    shift(&site, 1, -10);
    for position in [0, 1] {
        site.cluster.start_member(position).unwrap();
    }
    for _ in 0..2 {
        let revision = put(&site.cluster, 0, "key", "value").await;
        // Nothing shows that the leader has noted the write, before the third member is back.
        tokio::time::sleep(std::time::Duration::from_secs(3)).await;
        record.0.push((now(), revision));
    }
    site.cluster.start_member(2).unwrap();
    // This query arrives before the marks.
    let client = Client::new(Config::new([site.cluster.url(0)])).unwrap();
    let (time, revision) = record.0[1];
    let found = client.revision_at(RevisionAtRequest { time }).await;
    assert_eq!(found.unwrap().revision, revision);
    site.cluster.wait_ready().await.unwrap();
    record.write(&site).await;
    record.check(&site, &[0, 1, 2]);
    // The leader has withdrawn its notice, so the pause before the wait has an answer.
    let time = record.0[0].0 + 2500;
    let found = client.revision_at(RevisionAtRequest { time }).await;
    assert!(found.unwrap().revision >= record.0[0].1);
}

#[tokio::test]
async fn the_times_of_a_wait_whose_leader_was_lost_are_refused() {
    let mut cluster = Cluster::start(Options::new(3).interposed()).await.unwrap();
    let first = put(&cluster, 0, "key", "first").await;
    let before = marked(&cluster, 0, || now() - 10, |it| it == first).await;
    cluster.kill_all().unwrap();
    let control = cluster.control(1).unwrap();
    control.shift_clock(-10 * MINUTE_NANOSECONDS).unwrap();
    for position in [0, 1] {
        cluster.start_member(position).unwrap();
    }
    let held = put(&cluster, 0, "key", "value").await;
    // No call shows the leader's notice, which follows within two seconds.
    tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    let time = now();
    cluster.kill_all().unwrap();
    cluster.start_all().unwrap();
    marked(&cluster, 0, || now() - 10, |it| it == held).await;
    let client = Client::new(Config::new([cluster.url(0)])).unwrap();
    // On a slow machine the wait may have ended in time.
    match client.revision_at(RevisionAtRequest { time }).await {
        Ok(found) => assert_eq!(found.revision, held),
        Err(error) => {
            let range = format!("a revision from {first} to {held}");
            assert!(error.to_string().contains(&range), "{error}");
        }
    }
    let found = client.revision_at(RevisionAtRequest { time: before }).await;
    assert_eq!(found.unwrap().revision, first);
}

#[tokio::test]
async fn a_member_whose_clock_is_disputed_answers_from_the_marks_alone() {
    let mut cluster = Cluster::start(Options::new(3).interposed()).await.unwrap();
    let first = put(&cluster, 0, "key", "first").await;
    marked(&cluster, 0, || now() - 10, |it| it == first).await;
    cluster.kill_all().unwrap();
    cluster.start_member(0).unwrap();
    cluster
        .control(1)
        .unwrap()
        .shift_clock(-3_000_000_000)
        .unwrap();
    cluster.start_member(1).unwrap();
    put(&cluster, 0, "key", "value").await;
    let client = Client::new(Config::new([cluster.url(1)])).unwrap();
    let is_dated = wait::until("an answer from the marks", wait::DEADLINE, async || {
        let time = now() + 1000;
        let found = client.revision_at(RevisionAtRequest { time }).await;
        found
            .map(|it| it.marked_time < time)
            .map_err(|it| it.to_string())
    });
    assert!(is_dated.await.unwrap(), "it took the time for its present");
}

#[tokio::test]
async fn an_age_is_refused_while_the_callers_clock_differs_from_the_clusters() {
    let site = Site::start(Options::new(1).interposed()).await;
    site.write(&["put key value"]).await;
    shift(&site, 0, 10);
    for line in [
        "get key --at=1s",
        "diff k --from=2 --to=1s",
        "revert key --yes --to=1s",
    ] {
        site.says(line, 1, "this machine's clock shows");
    }
    site.run("diff k --from=2", 0);
}

#[tokio::test]
async fn the_slow_clock_of_a_recovered_member_does_not_date_its_state() {
    let mut site = Site::start(Options::new(3).interposed().flags([MANAGED])).await;
    let mut record = Record::default();
    record.write(&site).await;
    record.write(&site).await;
    site.cluster.kill_all().unwrap();
    for position in 0..3 {
        let data = &site.cluster.member(position).unwrap().data;
        std::fs::rename(data, site.path(&format!("old{position}"))).unwrap();
    }
    let member = site.cluster.founding_flags(0).unwrap()[..3].join(" ");
    site.run(&format!("recover --apply old0 old1 old2 {member}"), 0);
    shift(&site, 0, -10);
    crate::managed::start(&mut site.cluster, &[0, 1, 2]).await;
    let revision = put(&site.cluster, 0, "key", "new").await;
    marked(&site.cluster, 1, || now() - 10, |it| it == revision).await;
    let time = DateTime::from_timestamp_millis(record.0[0].0).unwrap();
    let line = format!("get key --at={}", time.to_rfc3339());
    site.run_at(&site.cluster.url(1), &line, 1);
}
