//! The time marks of a leader whose revision or clock is wrong.

use quoin_client::{Client, Config};
use quoin_proto::quoinapipb::{HistoryRequest, RevisionAtRequest};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{http, wait};

use crate::archive_cli::clock::now;
use crate::client_tls::{command, succeed};
use crate::digest::{repair, wait_alarms, wait_quarantined};
use crate::managed::start;
use crate::recovery_recorded::recording;
use crate::support::{CALM, get, put, revision};
use crate::wrong_data::copy;

/// Waits until the member at `position` has a fitting revision for a time, and returns that time.
pub(crate) async fn marked(
    cluster: &Cluster,
    position: usize,
    time: impl Fn() -> i64,
    fits: impl Fn(i64) -> bool,
) -> i64 {
    let client = Client::new(Config::new([cluster.url(position)])).unwrap();
    let found = wait::until("the mark", wait::DEADLINE, async || {
        let time = time();
        let found = client.revision_at(RevisionAtRequest { time }).await;
        let revision = found.map_err(|it| it.to_string())?.revision;
        fits(revision).then_some(time).ok_or(revision.to_string())
    });
    found.await.unwrap()
}

/// The members at `ahead` places after the leader skip a revision, so the leader is outvoted.
async fn marks_are_corrected(ahead: &[usize]) {
    let options = Options::new(3).flags([CALM[0], "--state-digest-interval=1h"]);
    let mut cluster = Cluster::start(options).await.unwrap();
    let wrong = cluster.wait_leader().await.unwrap();
    let (right, restarted) = ((wrong + 1) % 3, (wrong + 2) % 3);
    let wrong_id = cluster.member_id(right, wrong).await.unwrap();
    // Each member compares the states once after its start, which this outwaits.
    let first = put(&cluster, restarted, "key", "first").await;
    marked(&cluster, right, || now() - 2000, |it| it == first).await;
    for place in ahead {
        let port = cluster.member((wrong + place) % 3).unwrap().client_port;
        let plant = "/debug/failpoints/mvcc-revision-counted-twice";
        http::send(port, "PUT", plant, "1*on").await.unwrap();
    }
    let before = put(&cluster, right, "key", "before").await;
    let is_wrong = |revision| revision != first && revision != before;
    let time = marked(&cluster, wrong, || now() - 10, is_wrong).await;
    // A start compares the states.
    cluster.terminate(restarted).await.unwrap();
    cluster.start_member(restarted).unwrap();
    wait_quarantined(&cluster, wrong).await;
    wait_alarms(&cluster, right, &[wrong_id]).await;
    repair(&cluster, wrong_id).unwrap();
    put(&cluster, right, "key", "after").await;
    for position in 0..3 {
        marked(&cluster, position, || time, |it| it == before).await;
    }
}

#[tokio::test]
async fn a_mark_that_is_too_high_does_not_date_a_later_write() {
    marks_are_corrected(&[0]).await;
}

#[tokio::test]
async fn a_mark_that_is_too_low_does_not_hide_an_earlier_write() {
    marks_are_corrected(&[1, 2]).await;
}

#[tokio::test]
async fn a_leader_in_a_dispute_marks_a_write_that_changed_nothing_there() {
    let options = Options::new(3).flags([CALM[0], "--state-digest-interval=1h"]);
    let mut cluster = Cluster::start(options).await.unwrap();
    let leader = cluster.wait_leader().await.unwrap();
    // Each member compares the states once after its start, which this outwaits.
    let first = put(&cluster, leader, "key", "first").await;
    marked(&cluster, leader, || now() - 2000, |it| it == first).await;
    // Each follower goes wrong at another entry, so no two members agree.
    for follower in [(leader + 1) % 3, (leader + 2) % 3] {
        // Otherwise a slow follower would go wrong at the other's entry, and outvote the leader.
        get(&cluster, follower, "key").await;
        let port = cluster.member(follower).unwrap().client_port;
        let plant = "/debug/failpoints/mvcc-revision-counted-twice";
        http::send(port, "PUT", plant, "1*on").await.unwrap();
        put(&cluster, follower, "key", "value").await;
    }
    let revision = revision(&cluster, leader).await;
    let before = marked(&cluster, leader, || now() - 10, |it| it == revision).await;
    let line = format!("--endpoints={} del none", cluster.url(leader));
    succeed(&mut command(&line));
    // A start compares the states.
    cluster.terminate((leader + 1) % 3).await.unwrap();
    cluster.start_member((leader + 1) % 3).unwrap();
    let client = Client::new(Config::new([cluster.url(leader)])).unwrap();
    let later = wait::until("a later mark", wait::DEADLINE, async || {
        let found = client.revision_at(RevisionAtRequest { time: now() - 10 });
        let time = found.await.map_err(|it| it.to_string())?.marked_time;
        (time > before).then_some(()).ok_or(time.to_string())
    });
    later.await.unwrap();
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_clock_that_is_behind_after_a_crash_does_not_backdate_the_last_write() {
    let mut cluster = Cluster::start(Options::new(1).interposed()).await.unwrap();
    let revision = put(&cluster, 0, "key", "value").await;
    marked(&cluster, 0, || now() - 10, |it| it == revision).await;
    cluster.kill_all().unwrap();
    let control = cluster.control(0).unwrap();
    control.shift_clock(-600_000_000_000).unwrap();
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    let line = format!("--endpoints={} del none", cluster.url(0));
    succeed(&mut command(&line));
    // A mark that is not due cannot be waited for.
    tokio::time::sleep(std::time::Duration::from_millis(2500)).await;
    let client = Client::new(Config::new([cluster.url(0)])).unwrap();
    let key = "key".into();
    let history = client.history(HistoryRequest {
        key,
        ..Default::default()
    });
    let dated = history.await.unwrap().versions[0].time;
    assert!(dated > now() - 300_000, "{dated}");
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_time_that_occurred_twice_is_refused_under_steady_writes() {
    let mut cluster = Cluster::start(Options::new(1).interposed()).await.unwrap();
    let write_for = async |cluster: &Cluster, seconds: u64| {
        for _ in 0..seconds * 4 {
            put(cluster, 0, "key", "value").await;
            tokio::time::sleep(std::time::Duration::from_millis(250)).await;
        }
    };
    let (began, before) = (now(), put(&cluster, 0, "key", "value").await);
    write_for(&cluster, 5).await;
    let (jumped, after) = (now(), revision(&cluster, 0).await);
    let control = cluster.control(0).unwrap();
    control.shift_clock(-12_000_000_000).unwrap();
    write_for(&cluster, 2).await;
    let client = Client::new(Config::new([cluster.url(0)])).unwrap();
    // To the member this is the present.
    let time = now() - 10_000;
    let refused = client.revision_at(RevisionAtRequest { time }).await;
    assert!(refused.unwrap_err().to_string().contains("went back"));
    write_for(&cluster, 13).await;
    cluster.kill_all().unwrap();
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    for time in (began + 2000..jumped - 1000).step_by(500) {
        let found = client.revision_at(RevisionAtRequest { time }).await;
        let text = found.unwrap_err().to_string();
        let named = |revision| text.contains(&format!("is revision {revision} if"));
        assert!((before..=after).any(named), "{text}");
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_jump_before_the_first_mark_of_a_term_is_noticed() {
    let mut cluster = Cluster::start(Options::new(1).interposed()).await.unwrap();
    let first = put(&cluster, 0, "key", "good").await;
    marked(&cluster, 0, || now() - 10, |it| it == first).await;
    cluster.terminate(0).await.unwrap();
    // A pause of an hour, of which the clock then takes back ten minutes.
    let shift = |cluster: &mut Cluster, minutes: i64| {
        let control = cluster.control(0).unwrap();
        control.shift_clock(minutes * 60_000_000_000).unwrap();
    };
    shift(&mut cluster, 60);
    start(&mut cluster, &[0]).await;
    // Nothing shows that the leader has read its clock.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    shift(&mut cluster, 50);
    put(&cluster, 0, "key", "mistake").await;
    let client = Client::new(Config::new([cluster.url(0)])).unwrap();
    let refused = wait::until("a refusal", wait::DEADLINE, async || {
        let time = now() + 50 * 60_000 - 10;
        let found = client.revision_at(RevisionAtRequest { time }).await;
        let text = found.map_or_else(|it| it.to_string(), |it| it.revision.to_string());
        text.contains("went back").then_some(()).ok_or(text)
    });
    refused.await.unwrap();
}

/// In each, a single member got a put, two seconds later another, and was stopped.
#[tokio::test]
async fn recorded_marks_date_their_writes_beside_new_ones() {
    for (name, between) in [
        ("v12-marks", 1_799_070_193_593),
        ("v12-rings", 1_799_093_866_988),
    ] {
        let options = Options::new(1).flags(["--force-new-cluster"]);
        let mut cluster = Cluster::prepare(options).unwrap();
        let data = cluster.member(0).unwrap().data.clone();
        copy(recording(name).path(), &data);
        start(&mut cluster, &[0]).await;
        let revision = put(&cluster, 0, "key", "new").await;
        marked(&cluster, 0, || now() - 10, |it| it == revision).await;
        marked(&cluster, 0, || between, |it| it == 2).await;
        marked(&cluster, 0, || between + 2000, |it| it == 3).await;
    }
}

/// A single member got three puts two seconds apart, and was stopped. Before the last one, its
/// clock went back by 30 seconds.
#[tokio::test]
async fn recorded_marks_in_two_banks_show_the_jump() {
    const AFTER_FIRST: i64 = 1_799_085_070_699;
    let options = Options::new(1).flags(["--force-new-cluster"]);
    let mut cluster = Cluster::prepare(options).unwrap();
    let data = cluster.member(0).unwrap().data.clone();
    copy(recording("v12-banks").path(), &data);
    start(&mut cluster, &[0]).await;
    let client = Client::new(Config::new([cluster.url(0)])).unwrap();
    let found = client.revision_at(RevisionAtRequest { time: AFTER_FIRST });
    let text = found.await.unwrap_err().to_string();
    assert!(
        text.contains("revision 2 if") && text.contains("up to 4"),
        "{text}"
    );
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_clock_that_is_almost_an_hour_ahead_overwrites_no_mark() {
    let cluster = Cluster::start(Options::new(1).interposed()).await.unwrap();
    let mut written = Vec::new();
    // Four pauses, and then the seconds of the first marks again.
    for error in [0, 0, 0, 700, 1400, 2100, 3600 - 6, 3600 - 6, 3600 - 6] {
        let control = cluster.control(0).unwrap();
        control.shift_clock(error * 1_000_000_000).unwrap();
        let revision = put(&cluster, 0, "key", "value").await;
        let time = || now() + error * 1000 - 10;
        written.push((
            marked(&cluster, 0, time, |it| it == revision).await,
            revision,
        ));
    }
    for (time, revision) in written {
        marked(&cluster, 0, || time, |it| it == revision).await;
    }
}
