//! Times in the archive, also under a wall clock that is wrong for a while.

use std::fs;

use quoin_tests::{cluster::Options, wait};

use super::fixture::{Site, wait_gauge};

const MINUTE_NANOSECONDS: i64 = 60_000_000_000;

fn shift_clock(site: &Site, minutes: i64) {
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
    assert_eq!(site.json(&extract)["revision"], 2);
    site.write(&["put b 4"]).await;
    shift_clock(&site, 0);
    site.write(&["put b 5"]).await;
    site.says(
        &extract,
        1,
        "revision 2 if the clock was right before, and 4 if",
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
    let client =
        quoin_client::Client::new(quoin_client::Config::new([site.cluster.url(0)])).unwrap();
    let marked = wait::until("the time mark", wait::DEADLINE, async || {
        let time = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64 - 10;
        let request = quoin_proto::quoinapipb::RevisionAtRequest { time };
        client
            .revision_at(request)
            .await
            .ok()
            .filter(|it| it.revision == 2)
            .ok_or("none")
    });
    marked.await.unwrap();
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
