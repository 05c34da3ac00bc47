//! history, diff and revert with `--archive`.

use std::fs;

use quoin_tests::{cluster::Options, wait};
use serde_json::{Value, json};

use super::fixture::Site;

fn revisions(history: &Value) -> Vec<i64> {
    let versions = history["versions"].as_array().unwrap().iter();
    versions
        .map(|it| it["kv"]["mod_revision"].as_i64().unwrap())
        .collect()
}

#[tokio::test]
async fn a_compacted_prefix_comes_back() {
    let site = Site::start(Options::new(1)).await;
    site.write(&[
        "put /a 2",
        "put /b 3",
        "put /a 4",
        "del / --prefix",
        "put /a 6",
        "put /c 7",
        "compaction 7",
    ])
    .await;
    site.says("diff / --from=3", 1, "--archive=URL");
    site.says("history /b", 1, "--archive=URL");
    let history = site.json("history /a --archive=archive");
    assert_eq!(
        (revisions(&history), &history["hidden"]),
        (vec![6, 5, 4, 2], &json!([]))
    );
    let diff = site.run("diff / --from=3 --to=6 --archive=archive", 0).0;
    assert_eq!(diff, "changed /a\n  - 2\n  + 6\ndeleted /b\n  - 3\n");
    let time = history["versions"][2]["time"].as_str().unwrap();
    site.says(
        &format!("revert / --prefix --to={time} --archive=archive --yes"),
        0,
        "2 put, 1 deleted",
    );
    assert_eq!(site.run("get / --prefix", 0).0, "/a\n4\n/b\n3\n");

    // A search that has enough does not reach the oldest segment.
    fs::write(&site.objects("seg")[0], "damaged").unwrap();
    let newest = site.json("history /a --archive=archive --limit=4");
    assert_eq!(
        (revisions(&newest), &newest["more"]),
        (vec![8, 6, 5, 4], &json!(true))
    );
    site.says("history /a --archive=archive", 1, "cannot be used");
}

#[tokio::test]
async fn the_cluster_continues_the_archive_and_a_gap_is_named() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put a 2"]).await;
    // A file in its place makes the storage fail.
    site.cluster.terminate(0).await.unwrap();
    fs::rename(site.path("archive"), site.path("stale")).unwrap();
    fs::write(site.path("archive"), "").unwrap();
    site.cluster.start_all().unwrap();
    site.cluster.wait_ready().await.unwrap();
    for line in ["put a 3", "put a 4", "put a 5"] {
        site.run(line, 0);
    }
    for (from, to) in [(2, 4), (4, 2), (3, 4)] {
        let diff = site
            .run(
                &format!("diff a --from={from} --to={to} --archive=stale"),
                0,
            )
            .0;
        assert_eq!(diff, format!("changed a\n  - {from}\n  + {to}\n"));
    }
    let marked = wait::until("a time mark", wait::DEADLINE, async || {
        let (_, said) = site.run("diff a --from=0s --archive=stale", 0);
        said.contains("revision 5 of the cluster")
            .then_some(())
            .ok_or(said)
    });
    marked.await.unwrap();
    site.run("compaction 5 --physical", 0);
    site.cluster.terminate(0).await.unwrap();
    fs::remove_file(site.path("archive")).unwrap();
    fs::rename(site.path("stale"), site.path("archive")).unwrap();
    site.cluster.start_all().unwrap();
    site.cluster.wait_ready().await.unwrap();
    site.wait_archived().await;
    site.write(&["put a 6", "compaction 6"]).await;
    let history = site.json("history a --archive=archive");
    assert_eq!(
        (revisions(&history), &history["hidden"]),
        (vec![6, 5, 2], &json!([[3, 4]]))
    );
    let gap = "a gap between revisions 2 and 5";
    site.says("archive list archive", 0, gap);
    site.says("archive verify archive", 0, gap);
    site.says("revert a --to=4 --archive=archive --yes", 1, gap);
}

#[tokio::test]
async fn after_a_restore_an_archived_revision_is_not_the_clusters() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put a shared", "put a old"]).await;
    let listed = site.json("archive list archive");
    let old = format!(
        "--archive=archive --timeline={}",
        listed["timelines"][0]["timeline"].as_str().unwrap()
    );
    site.restore("--to=2 --initial-cluster-token=restored")
        .await;
    site.write(&["put a new", "put a newer"]).await;
    site.says(
        "archive extract archive a.db --to=3",
        1,
        "choose with --timeline",
    );
    assert_eq!(revisions(&site.json(&format!("history a {old}"))), [3, 2]);
    site.says(
        &format!("revert a --to=4 --yes {old}"),
        1,
        "ends at revision 3",
    );
    for (flags, pair) in [(&old[..], "a\nold\n"), ("--archive=archive", "a\nnew\n")] {
        site.run(&format!("revert a --to=3 --yes {flags}"), 0);
        assert_eq!(site.run("get a", 0).0, pair);
    }
}

#[tokio::test]
async fn every_verb_warns_of_a_distrusted_timeline() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put a 2"]).await;
    assert!(!site.run("archive list archive", 0).1.contains("Warning"));
    // Its leader would leave the timeline.
    site.cluster.kill_all().unwrap();
    site.cluster = quoin_tests::cluster::Cluster::start(Options::new(1))
        .await
        .unwrap();
    fs::write(site.head().with_file_name("distrusted"), "").unwrap();
    for line in [
        "archive list archive -w json",
        "archive extract archive a.db",
        "snapshot restore archive",
        "history a --archive=archive",
        "diff a --from=2 --archive=archive",
        "revert a --to=2 --archive=archive --yes",
    ] {
        site.says(line, 0, "quarantined as corrupt");
    }
    site.says("archive verify archive", 1, "quarantined as corrupt");
    site.says("archive verify archive", 1, "no trusted timeline");
}
