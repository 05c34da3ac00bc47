//! The archives of other clusters, which diff and revert take only by name.

use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::{golden::testdata, moving, upgrade::unpack, wait};

use super::fixture::{Site, wait_gauge};
use super::ownership::{BUMP, start_and_write};
use super::{clock::marked_time, descent::last_time};
use crate::client_tls::{command, finish};
use crate::support::{get, put, revision};

const REFUSAL: &str = "nothing shows that it descends";

/// A cluster with its own archive, on a copy of the volume of `original`.
async fn clone_of(original: &mut Site) -> Site {
    original.cluster.terminate(0).await.unwrap();
    let mut clone = Site::prepare(Options::new(1));
    let [from, to] = [&*original, &clone].map(|it| it.cluster.member(0).unwrap().data.clone());
    let mut copy = std::process::Command::new("cp");
    assert!(copy.arg("-aT").args([from, to]).status().unwrap().success());
    for site in [original, &mut clone] {
        site.cluster.start_all().unwrap();
        site.cluster.wait_ready().await.unwrap();
    }
    clone
}

/// A cluster without an archive, from a backup or an archive in the folder of `site`.
async fn restored(site: &Site, source: &str) -> Cluster {
    let mut copy = Cluster::prepare(Options::new(1)).unwrap();
    let member = copy.founding_flags(0).unwrap().join(" ");
    site.run(&format!("snapshot restore {source} {member} {BUMP}"), 0);
    copy.start_all().unwrap();
    copy.wait_ready().await.unwrap();
    copy
}

#[tokio::test]
async fn the_archive_of_a_stranger_that_ran_meanwhile_is_taken_only_by_name() {
    let (own, stranger) = tokio::join!(Site::start(Options::new(1)), Site::start(Options::new(1)));
    own.write(&["put /a own"]).await;
    stranger.write(&["put /a strange"]).await;
    let archive = stranger.path("archive");
    let line = format!("revert /a --to=2 --archive={}", archive.display());
    let (_, errors) = own.run(&format!("{line} --yes"), 1);
    assert!(errors.contains(REFUSAL), "{errors}");
    let advice = errors.split_whitespace().last().unwrap();
    own.run(&format!("{line} {advice} --yes"), 0);
    own.says("get /a", 0, "strange");
}

#[tokio::test]
async fn an_unrelated_earlier_owner_is_taken_only_by_name() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put /a 2", "put /a 3", "put /a rehearsed"])
        .await;
    let time = last_time(&site);
    site.cluster.kill_all().unwrap();
    site.cluster = site.prepare_other(&[]);
    site.cluster.start_all().unwrap();
    site.cluster.wait_ready().await.unwrap();
    site.wait_archived().await;
    let diff = "diff /a --archive=archive --from=4";
    site.says(diff, 0, "deleted /a");

    site.write(&["put /a own"]).await;
    let listed = site.json("archive list archive");
    let timelines = listed["timelines"].as_array().unwrap();
    let id = |is_owner| {
        let found = (timelines.iter()).find(|it| (it["role"] == "owner") == is_owner);
        format!(
            "--timeline={}",
            found.unwrap()["timeline"].as_str().unwrap()
        )
    };
    let (rehearsal, own) = (id(true), id(false));
    let revert = "revert /a --archive=archive --yes";
    site.says(&format!("{revert} --to={time}"), 1, "may not descend");
    site.says("archive extract archive a.db --to=4", 0, "has data too");
    site.run(&format!("archive take-over archive {own}"), 0);
    for to in ["4", &time] {
        for verb in [revert, "archive extract archive a.db"] {
            site.says(&format!("{verb} --to={to}"), 1, "may not descend");
        }
    }
    site.run(&format!("{revert} --to=4 {rehearsal}"), 0);
    site.says("get /a", 0, "rehearsed");

    site.wait_archived().await;
    site.cluster.kill_all().unwrap();
    site.cluster = site.prepare_other(&["--initial-cluster-token=empty"]);
    site.cluster.start_all().unwrap();
    site.cluster.wait_ready().await.unwrap();
    site.wait_archived().await;
    site.says(diff, 1, "may not descend");
}

#[tokio::test]
async fn neither_an_empty_cluster_nor_the_owner_takes_a_drill_that_is_the_successor() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put who production"]).await;
    site.cluster.terminate(0).await.unwrap();
    let mut empty = site.prepare_other(&["--initial-cluster-token=empty"]);
    empty.start_all().unwrap();
    wait_gauge(&empty, "bases_total", |it| it > 0).await;
    let diff = |from: &str| format!("diff who --archive=archive --from={from}");
    let (changes, _) = site.run_at(&empty.url(0), &diff("latest"), 0);
    assert!(changes.contains("deleted who"), "{changes}");

    let mut drill = site.prepare_other(&[]);
    let member = drill.founding_flags(0).unwrap().join(" ");
    site.run(
        &format!("snapshot restore archive --to=2 {member} {BUMP}"),
        0,
    );
    start_and_write(&mut drill, "drill").await;
    let drilled = revision(&drill, 0).await.to_string();
    drill.kill_all().unwrap();
    let bare = Cluster::start(Options::new(1)).await.unwrap();
    for cluster in [&empty, &bare] {
        for from in [&*drilled, "latest"] {
            let (_, errors) = site.run_at(&cluster.url(0), &diff(from), 1);
            assert!(errors.contains("--timeline"), "{errors}");
        }
        site.run_at(&cluster.url(0), &diff("2"), 0);
        let (_, errors) = site.run_at(&cluster.url(0), "history who --archive=archive", 1);
        assert!(errors.contains("--timeline"), "{errors}");
    }

    site.cluster.start_all().unwrap();
    site.cluster.wait_ready().await.unwrap();
    assert_eq!(site.run(&diff("latest"), 0).0, "");
}

#[tokio::test]
async fn a_repeated_refill_of_an_empty_cluster_does_not_take_its_own_timeline() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put a 1", "put b 1"]).await;
    site.cluster.terminate(0).await.unwrap();
    let mut empty = site.prepare_other(&["--initial-cluster-token=empty"]);
    empty.start_all().unwrap();
    wait_gauge(&empty, "bases_total", |it| it > 0).await;
    let while_empty = chrono::Utc::now().to_rfc3339();
    let revert = |key: &str, to: &str| format!("revert {key} --archive=archive --yes --to={to}");
    site.run_at(&empty.url(0), &revert("a", "latest"), 0);
    let mut advice = String::new();
    for to in ["latest", "2", &while_empty] {
        advice = site.run_at(&empty.url(0), &revert("b", to), 1).1;
        assert!(advice.contains("could be of either"), "{to}: {advice}");
    }
    let mut words = advice.split_whitespace();
    let owner = words.find(|it| it.starts_with("--timeline=")).unwrap();
    let named = revert("b", &format!("latest {owner}"));
    site.run_at(&empty.url(0), &named, 0);
    assert_eq!(get(&empty, 0, "b").await.as_deref(), Some("1"));
}

#[tokio::test]
async fn a_refill_from_an_archive_that_was_copied_back_late_asks_for_the_timeline() {
    let mut old = Site::start(Options::new(1)).await;
    old.write(&["put a 1", "put b 1"]).await;
    old.cluster.terminate(0).await.unwrap();
    let new = Site::start(Options::new(1)).await;
    new.write(&["put a 1"]).await;
    let mut folder = old.head();
    folder.pop();
    let mut copy = std::process::Command::new("cp");
    copy.arg("-a").args([folder, new.path("archive")]);
    assert!(copy.status().unwrap().success());
    new.wait_roles(&["rival", "rival"]).await;
    let line = "revert b --archive=archive --yes --to=latest";
    new.says(line, 1, "could be of either");
}

#[tokio::test]
async fn an_idle_source_does_not_answer_for_a_time_at_which_its_copy_had_written() {
    let site = Site::start(Options::new(1)).await;
    site.write(&["put who common"]).await;
    let mut copy = Cluster::prepare(Options::new(1)).unwrap();
    let member = copy.founding_flags(0).unwrap().join(" ");
    site.run(&format!("snapshot restore archive {member}"), 0);
    copy.start_all().unwrap();
    copy.wait_ready().await.unwrap();
    put(&copy, 0, "who", "copy").await;
    let time = marked_time(&copy).await;
    site.write(&["put who source", "put who last"]).await;
    let line = format!("revert who --archive=archive --yes --to={time}");
    let (_, errors) = site.run_at(&copy.url(0), &line, 1);
    assert!(errors.contains(REFUSAL), "{errors}");
}

/// The first cluster outlives the second, which was restored from it. The third is the second's.
#[tokio::test]
async fn a_grandparent_does_not_answer_for_a_time_at_which_the_parent_served() {
    for has_archive in [true, false] {
        let mut site = Site::start(Options::new(1)).await;
        site.write(&["put who common"]).await;
        let mut parent = match has_archive {
            true => site.prepare_other(&[]),
            false => Cluster::prepare(Options::new(1)).unwrap(),
        };
        let member = parent.founding_flags(0).unwrap().join(" ");
        site.run(&format!("snapshot restore archive {member} {BUMP}"), 0);
        parent.start_all().unwrap();
        parent.wait_ready().await.unwrap();
        site.write(&["put who grandparent"]).await;
        let revision = put(&parent, 0, "who", "parent").await;
        if has_archive {
            wait_gauge(&parent, "revision", |it| it >= revision).await;
        }
        let time = marked_time(&parent).await;
        put(&parent, 0, "who", "later").await;
        site.run_at(&parent.url(0), "snapshot save parent.db", 0);
        parent.kill_all().unwrap();
        site.write(&["put who last"]).await;
        if has_archive {
            site.wait_roles(&["owner", "copy"]).await;
        }
        site.restore_from("parent.db", BUMP).await;
        let line = format!("revert who --archive=archive --yes --to={time}");
        let (_, errors) = site.run(&line, 1);
        assert!(errors.contains("--timeline"), "{errors}");
    }
}

#[tokio::test]
async fn a_cluster_without_an_archive_takes_only_a_predecessors() {
    let earlier = Site::start(Options::new(1)).await;
    earlier.write(&["put /a 2", "put /a 3", "put /a 4"]).await;
    let own = Cluster::start(Options::new(1)).await.unwrap();
    let url = own.url(0);
    earlier.run_at(&url, "put /a own", 0);
    let diff = |revision: i64, status: i32| {
        let line = format!("diff /a --from={revision} --archive=archive");
        earlier.run_at(&url, &line, status).1
    };
    assert!(diff(4, 0).contains("of another cluster"));
    // The cluster has a revision 2 of its own.
    assert!(diff(2, 1).contains(REFUSAL));
    // A cluster that still writes is no predecessor, whatever the age of the revision.
    let refused = wait::until_true("a refusal", wait::DEADLINE, || {
        earlier.run("put /b 1", 0);
        let archive = earlier.path("archive");
        let line = format!(
            "--endpoints={url} diff /a --from=4 --archive={}",
            archive.display()
        );
        finish(&mut command(&line), "").2.contains(REFUSAL)
    });
    refused.await.unwrap();
}

#[tokio::test]
async fn neither_a_standby_nor_a_bumped_copy_passes_for_a_new_cluster() {
    let earlier = Site::start(Options::new(1)).await;
    earlier.write(&["put /a strange"]).await;
    let primary = Cluster::start(Options::new(1)).await.unwrap();
    earlier.run_at(&primary.url(0), "put /a own", 0);
    earlier.run_at(&primary.url(0), "snapshot save own.db", 0);
    let standby = moving::start_follower(Options::new(1), &primary.urls()).await;
    let standby = standby.unwrap();
    earlier.run_at(&standby.url(0), "move cut --yes --force --max-pause=20s", 0);
    for cluster in [standby, restored(&earlier, "own.db").await] {
        let line = "diff /a --from=latest --archive=archive";
        let (_, errors) = earlier.run_at(&cluster.url(0), line, 1);
        assert!(errors.contains(REFUSAL), "{errors}");
    }
}

#[tokio::test]
async fn the_later_state_of_a_clone_is_not_the_past_of_its_original() {
    let mut own = Site::start(Options::new(1)).await;
    own.write(&["put /a shared"]).await;
    let clone = clone_of(&mut own).await;
    own.write(&["put /a own"]).await;
    clone.write(&["put /a clone"]).await;
    let archive = clone.path("archive");
    let line = format!("revert /a --to=3 --yes --archive={}", archive.display());
    own.says(&line, 1, REFUSAL);
    // Nor that of the original's standby, although the clone has its source's id and timeline.
    let urls = own.cluster.urls();
    let standby = moving::start_follower(Options::new(1), &urls)
        .await
        .unwrap();
    own.run_at(&standby.url(0), "move cut --yes --force --max-pause=20s", 0);
    let (_, errors) = own.run_at(&standby.url(0), &line, 1);
    assert!(errors.contains(REFUSAL), "{errors}");
    own.run_at(&standby.url(0), "diff /a --from=3 --archive=archive", 0);
}

#[tokio::test]
async fn a_restored_copy_takes_only_the_states_from_before_it_began() {
    let site = Site::start(Options::new(1)).await;
    site.write(&["put /a shared"]).await;
    let copy = restored(&site, "archive").await;
    let url = copy.url(0);
    site.run_at(&url, "put /a copy", 0);
    marked_time(&copy).await;
    site.write(&["put /a later"]).await;
    let (diff, _) = site.run_at(&url, "diff /a --from=2 --archive=archive", 0);
    assert!(diff.contains("- shared"), "{diff}");
    let (_, errors) = site.run_at(&url, "revert /a --to=3 --archive=archive --yes", 1);
    assert!(errors.contains(REFUSAL), "{errors}");
}

#[tokio::test]
async fn a_restored_cluster_tells_its_source_from_a_clone_of_that() {
    let mut own = Site::start(Options::new(1)).await;
    own.write(&["put /a shared"]).await;
    let clone = clone_of(&mut own).await;
    clone.write(&["put /a clone", "put /a longer"]).await;
    own.write(&["put /a own"]).await;
    own.run("snapshot save own.db", 0);
    own.write(&["put /a discarded"]).await;
    let drill = format!("--archive={}", clone.path("archive").display());
    for source in ["own.db", "archive --to=3"] {
        let cluster = restored(&own, source).await;
        let diff =
            |line: &str, status| own.run_at(&cluster.url(0), &format!("diff /a {line}"), status);
        for point in ["3", "4", "latest"] {
            let (_, errors) = diff(&format!("--from={point} {drill}"), 1);
            assert!(errors.contains(REFUSAL), "{source} {point}: {errors}");
        }
        assert!(diff("--from=2 --archive=archive", 0).0.contains("- shared"));
        assert!(diff("--from=4 --archive=archive", 1).1.contains(REFUSAL));
    }
}

#[tokio::test]
async fn a_copy_of_a_copy_does_not_take_the_later_states_of_the_original() {
    let site = Site::start(Options::new(1)).await;
    site.write(&["put /a shared"]).await;
    let first = restored(&site, "archive").await;
    site.run_at(&first.url(0), "put /a copy", 0);
    marked_time(&first).await;
    let time = marked_time(&site.cluster).await;
    site.write(&["put /a later"]).await;
    site.run_at(&first.url(0), "snapshot save first.db", 0);
    let second = restored(&site, "first.db").await;
    let url = second.url(0);
    site.run_at(&url, "diff /a --from=2 --archive=archive", 0);
    let fork = "last common revision is 2";
    for (point, reason) in [("3", REFUSAL), ("latest", REFUSAL), (&time, fork)] {
        let line = format!("revert /a --to={point} --archive=archive --yes");
        assert!(site.run_at(&url, &line, 1).1.contains(reason), "{point}");
    }
}

#[tokio::test]
async fn a_discarded_revision_is_refused_if_a_copy_without_a_bump_has_reused_its_number() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put /a shared", "put /a discarded", "put /a skipped"])
        .await;
    let mut copy = Cluster::prepare(Options::new(1)).unwrap();
    let member = copy.founding_flags(0).unwrap().join(" ");
    site.run("archive extract archive old.db --to=2", 0);
    site.run(&format!("snapshot restore old.db {member}"), 0);
    copy.start_all().unwrap();
    copy.wait_ready().await.unwrap();
    site.run_at(&copy.url(0), "put /a own", 0);
    site.run_at(&copy.url(0), "snapshot save copy.db", 0);
    site.restore_from("copy.db", BUMP).await;
    site.says("diff /a --from=2 --archive=archive", 0, "- shared");
    site.says("diff /a --from=3 --archive=archive", 1, REFUSAL);
    site.says("diff /a --from=4 --archive=archive", 0, "- skipped");
}

#[tokio::test]
async fn a_discarded_revision_is_refused_if_no_bump_has_passed_over_it() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put /a shared"]).await;
    site.run_at(&site.cluster.url(0), "snapshot save old.db", 0);
    site.write(&["put /a discarded"]).await;
    site.restore_from("old.db", "").await;
    site.says("diff /a --from=3 --archive=archive", 1, REFUSAL);
}

#[tokio::test]
async fn an_idle_clone_does_not_answer_for_a_time_at_which_its_original_had_gone_on() {
    let mut own = Site::start(Options::new(1)).await;
    own.write(&["put /a shared"]).await;
    let clone = clone_of(&mut own).await;
    clone.wait_archived().await;
    wait::until_true("a base", wait::DEADLINE, || !clone.objects("db").is_empty())
        .await
        .unwrap();
    own.write(&["put /a own"]).await;
    let time = marked_time(&own.cluster).await;
    // A later write makes the clone's archive cover that time.
    clone.write(&["put /b clone"]).await;
    let standby = moving::start_follower(Options::new(1), &own.cluster.urls())
        .await
        .unwrap();
    own.run_at(&standby.url(0), "move cut --yes --force --max-pause=20s", 0);
    let drill = format!("--archive={}", clone.path("archive").display());
    let copy = restored(&own, "archive").await;
    for cluster in [&standby, &copy] {
        let url = cluster.url(0);
        let (_, errors) = own.run_at(&url, &format!("revert /a --yes --to={time} {drill}"), 1);
        assert!(errors.contains(REFUSAL), "{errors}");
    }
    // By its number, the revision is the same in both histories.
    own.run_at(&copy.url(0), &format!("diff /a --from=2 {drill}"), 0);
}

#[tokio::test]
async fn a_restored_cluster_does_not_take_a_dead_stranger_for_its_predecessor() {
    let (own, stranger) = tokio::join!(Site::start(Options::new(1)), Site::start(Options::new(1)));
    own.write(&["put /a own"]).await;
    stranger.write(&["put /a strange"]).await;
    let cluster = restored(&own, "archive").await;
    let archive = stranger.path("archive");
    let line = format!(
        "revert /a --to=latest --yes --archive={}",
        archive.display()
    );
    assert!(own.run_at(&cluster.url(0), &line, 1).1.contains(REFUSAL));
}

/// `v12-epochs` has three archives of one timeline, whose revision 2 is `shared`. `archive` ends
/// there. After an election each, `live` has `own` at revision 3, and `clone` has `clone`.
/// `own.db` is an extract of `live`, and `v12-restored` was restored from that file.
/// `v12-earlier-epoch` followed `live`'s cluster through that election, and was promoted.
#[tokio::test]
async fn recorded_clusters_and_files_know_the_epochs_of_their_source() {
    let site = Site::prepare(Options::new(1));
    let recording = |name: &str| testdata().join(format!("upgrade/{name}.tar.gz"));
    unpack(&recording("v12-epochs"), &site.path("")).unwrap();
    let mut clusters = vec![restored(&site, "own.db").await];
    for name in ["v12-restored", "v12-earlier-epoch"] {
        let mut cluster = Cluster::prepare(Options::new(1)).unwrap();
        unpack(&recording(name), &cluster.member(0).unwrap().data).unwrap();
        cluster.start_all().unwrap();
        cluster.wait_ready().await.unwrap();
        clusters.push(cluster);
    }
    for url in clusters.iter().map(|it| it.url(0)) {
        let (diff, _) = site.run_at(&url, "diff k --from=2 --archive=archive", 0);
        assert!(diff.contains("- shared"), "{diff}");
        site.run_at(&url, "diff k --from=3 --archive=live", 0);
        let (_, errors) = site.run_at(&url, "diff k --from=3 --archive=clone", 1);
        assert!(errors.contains(REFUSAL), "{errors}");
    }
}
