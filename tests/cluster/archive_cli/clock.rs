//! A member whose wall clock is wrong for a while.

use quoin_tests::cluster::Options;

use super::fixture::{Site, wait_gauge};

const MINUTE_NANOSECONDS: i64 = 60_000_000_000;

fn shift_clock(site: &Site, minutes: i64) {
    let control = site.cluster.control(0).unwrap();
    control.shift_clock(minutes * MINUTE_NANOSECONDS).unwrap();
}

#[tokio::test]
async fn a_clock_that_is_a_year_ahead_expires_nothing() {
    // Expiry looks at the ages as soon as a term begins.
    let mut site = Site::start(Options::new(1).interposed()).await;
    site.write(&["put a 2"]).await;
    for year in 1..=3 {
        site.cluster.kill_all().unwrap();
        site.cluster.start_all().unwrap();
        shift_clock(&site, year * 365 * 24 * 60);
        site.cluster.wait_ready().await.unwrap();
        site.write(&["put a later"]).await;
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
