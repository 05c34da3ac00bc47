//! The cluster's check of its own archive: damage, repairs and keys.

use std::fs;

use quoin_tests::{cluster::Cluster, cluster::Options, wait};

use super::fixture::{Site, wait_gauge};
use super::ownership::{BUMP, drill, production, start_and_write};

const CHECKED_AT: &str = "check_last_success_timestamp_seconds";

impl Site {
    fn deploy_key(&self, text: &str) {
        let path = self.cluster.key_file().unwrap();
        fs::write(path.with_extension("new"), text).unwrap();
        fs::rename(path.with_extension("new"), path).unwrap();
    }

    fn new_key(&self) -> String {
        self.run("encryption new-key new.key", 0);
        fs::read_to_string(self.path("new.key")).unwrap()
    }

    fn present_key(&self) -> String {
        fs::read_to_string(self.cluster.key_file().unwrap()).unwrap()
    }

    /// The revision that the member's key file restores.
    fn restorable(&self) -> serde_json::Value {
        let key = self.cluster.key_file().unwrap().display();
        self.json(&format!(
            "archive extract archive a.db --encryption-key-file={key}"
        ))["revision"]
            .take()
    }
}

#[tokio::test]
async fn the_leader_finds_damage_and_repairs_it_without_deleting_anything() {
    for extension in ["seg", "db"] {
        let mut site = Site::start(Options::new(1).flags(["--archive-check-interval=200ms"])).await;
        site.write(&["put a 2", "put a 3"]).await;
        wait_gauge(&site.cluster, CHECKED_AT, |it| it > 0).await;
        let object = site.objects(extension).remove(0);
        let mut bytes = fs::read(&object).unwrap();
        bytes[30] ^= 1;
        fs::write(&object, bytes).unwrap();
        site.wait_logged("the archive does not restore").await;
        wait_gauge(&site.cluster, "bases_total", |it| it == 2).await;
        wait_gauge(&site.cluster, "gaps_total", |it| it == 1).await;
        wait_gauge(&site.cluster, "check_failing", |it| it == 0).await;
        site.says("archive verify archive", 0, "No restore needs");
        assert_eq!(site.json("archive extract archive a.db")["revision"], 3);
        assert!(object.exists());
    }
}

#[tokio::test]
async fn verify_names_a_damaged_record_of_ownership() {
    let mut site = Site::start(Options::new(1)).await;
    site.write(&["put a 2"]).await;
    site.wait_object("owner.json").await;
    site.cluster.kill(0).unwrap();
    site.says(
        "archive verify archive",
        0,
        "No object is missing or damaged",
    );
    fs::write(site.path("archive/owner.json"), "").unwrap();
    site.says("archive verify archive", 1, "owner.json is damaged");
    fs::remove_file(site.path("archive/owner.json")).unwrap();
    site.run("archive verify archive", 0);
}

#[tokio::test]
async fn verify_only_lists_a_damaged_record_of_a_copy() {
    let mut site = production().await;
    drill(&site).await;
    let copy = site.wait_roles(&["owner", "copy"]).await.remove(1);
    site.cluster.kill(0).unwrap();
    fs::write(site.path(&format!("archive/{copy}/followed.json")), "{").unwrap();
    let (printed, said) = site.run("archive verify archive", 0);
    assert!(said.contains(&format!("{copy}/followed.json")), "{said}");
    assert!(printed.contains("No restore needs"), "{printed}");
}

#[tokio::test]
async fn verify_fails_without_an_owners_base_although_the_head_expects_none() {
    for (owners_count, place, has_record) in [(1, 0, true), (2, 0, true), (2, 1, false)] {
        let mut site = production().await;
        if owners_count == 2 {
            site.lose_disk();
            site.cluster.wait_ready().await.unwrap();
            wait_gauge(&site.cluster, "owner", |it| it == 1).await;
            site.write(&["put who restored"]).await;
        }
        site.cluster.kill_all().unwrap();
        let storage = site.storage();
        let timeline = quoin_archive::Timeline::all(&storage)
            .unwrap()
            .remove(place);
        let mut head = timeline.head().unwrap().unwrap();
        (head.start, head.end) = (None, None);
        timeline.write_head(&head).unwrap();
        fs::remove_dir_all(site.path(&format!("archive/{}/base", timeline.id()))).unwrap();
        if !has_record {
            fs::remove_file(site.path("archive/owner.json")).unwrap();
        }
        site.says("archive verify archive", 1, "the base at revision");
    }
}

#[tokio::test]
async fn verify_passes_again_once_a_base_has_replaced_a_lost_segment() {
    let site = Site::start(Options::new(1)).await;
    site.write(&["put a 2", "put a 3", "compaction 3", "put a 4"])
        .await;
    fs::remove_file(&site.objects("seg")[0]).unwrap();
    wait_gauge(&site.cluster, "bases_total", |it| it == 2).await;
    site.says(
        "archive verify archive",
        0,
        "left a gap between revisions 1 and 4",
    );
}

#[tokio::test]
async fn an_idle_cluster_replaces_a_base_that_went_to_a_bare_mount_point() {
    let unchecked = Options::new(1).flags(["--archive-check-interval=0"]);
    let mut site = Site::start(unchecked.encrypted()).await;
    site.write(&["put a 2"]).await;
    fs::rename(site.path("archive"), site.path("share")).unwrap();
    site.wait_logged("the archive has a gap, which a new base closes")
        .await;
    site.wait_object("owner.json").await;
    wait_gauge(&site.cluster, "bases_total", |it| it == 2).await;
    site.cluster.process(0).unwrap().pause().unwrap();
    fs::rename(site.path("archive"), site.path("bare")).unwrap();
    fs::rename(site.path("share"), site.path("archive")).unwrap();
    site.cluster.process(0).unwrap().resume().unwrap();
    wait_gauge(&site.cluster, "bases_total", |it| it > 2).await;
    assert_eq!(site.restorable(), 2);
}

#[tokio::test]
async fn an_idle_cluster_reports_that_its_storage_is_gone() {
    let mut site = Site::start(Options::new(1)).await;
    wait_gauge(&site.cluster, CHECKED_AT, |it| it > 0).await;
    site.cluster.process(0).unwrap().pause().unwrap();
    fs::rename(site.path("archive"), site.path("share")).unwrap();
    fs::write(site.path("archive"), "no directory").unwrap();
    site.cluster.process(0).unwrap().resume().unwrap();
    wait_gauge(&site.cluster, "check_failing", |it| it == 1).await;
    site.says("status", 1, "would not bring this cluster back");
    fs::remove_file(site.path("archive")).unwrap();
    wait_gauge(&site.cluster, "check_failing", |it| it == 0).await;
}

#[tokio::test]
async fn an_idle_cluster_reports_a_lost_segment_that_it_cannot_upload_again() {
    let mut site = Site::start(Options::new(1).flags(["--archive-check-interval=0"])).await;
    site.write(&["put a 2"]).await;
    site.arm("archive-before-object", "error(read-only)").await;
    fs::remove_file(site.objects("seg").pop().unwrap()).unwrap();
    site.wait_logged("cannot archive").await;
    wait_gauge(&site.cluster, "check_failing", |it| it == 1).await;
    site.arm("archive-before-object", "off").await;
    wait_gauge(&site.cluster, "check_failing", |it| it == 0).await;
    assert_eq!(site.json("archive extract archive a.db")["revision"], 2);
}

#[tokio::test]
async fn the_leader_counts_encrypted_objects_as_a_listing_does() {
    let site = Site::start(Options::new(1).encrypted()).await;
    site.write(&[&format!("put a {}", "x".repeat(40_000)), "put a 3"])
        .await;
    let stored_bytes = || {
        let objects = ["db", "seg"].into_iter().flat_map(|it| site.objects(it));
        objects
            .map(|it| fs::metadata(it).unwrap().len())
            .sum::<u64>()
    };
    let is_equal = |counted: i64| counted.unsigned_abs() == stored_bytes();
    wait_gauge(&site.cluster, "uploaded_bytes_total", is_equal).await;
}

#[tokio::test]
async fn a_rejected_key_file_seals_nothing_and_turns_the_check_red() {
    let site = Site::start(Options::new(1).encrypted()).await;
    let right = site.present_key();
    site.deploy_key(&site.new_key());
    wait_gauge(&site.cluster, "check_failing", |it| it == 1).await;
    site.write(&["put a 2"]).await;
    site.deploy_key(&right);
    wait_gauge(&site.cluster, "check_failing", |it| it == 0).await;
    assert_eq!(site.restorable(), 2);
}

#[tokio::test]
async fn a_rotation_brings_a_base_so_that_an_idle_cluster_can_retire_its_old_key() {
    let flags = ["--archive-retention=1s", "--archive-check-interval=0"];
    let site = Site::start(Options::new(1).encrypted().flags(flags)).await;
    let (old_base, new) = (site.objects("db").remove(0), site.new_key());
    site.deploy_key(&format!("{new}{}", site.present_key()));
    wait::until_true("the expiry", wait::DEADLINE, || !old_base.exists())
        .await
        .unwrap();
    site.deploy_key(&new);
    assert_eq!(site.restorable(), 1);
    wait_gauge(&site.cluster, CHECKED_AT, |it| it == 0).await;
}

#[tokio::test]
async fn nothing_expires_behind_a_base_that_cannot_be_read_back() {
    let flags = [
        "--archive-base-interval=100ms",
        "--archive-check-interval=0",
    ];
    let mut site = Site::start(Options::new(1).flags(flags)).await;
    while site.objects("db").len() < 2 {
        site.write(&["put a b"]).await;
    }
    site.cluster.kill_all().unwrap();
    let bases = site.objects("db");
    bases[1..]
        .iter()
        .for_each(|it| fs::write(it, "spoilt").unwrap());
    let flags = ["--archive-retention=1s", "--archive-base-interval=1h"];
    site.cluster.set_flags(0, &flags).unwrap();
    site.cluster.start_all().unwrap();
    site.wait_logged("nothing expires until").await;
    assert_eq!(site.objects("db"), bases);
}

#[tokio::test]
async fn a_member_without_the_key_is_red_also_without_checks() {
    let options = Options::new(2).flags(["--archive-check-interval=0"]);
    let mut site = Site::prepare(options.flags(crate::support::CALM));
    site.new_key();
    let key = format!("--encryption-key-file={}", site.path("new.key").display());
    site.cluster.set_flags(1, &[&key]).unwrap();
    site.cluster.start_all().unwrap();
    site.cluster.wait_ready().await.unwrap();
    lead(&site, 1).await;
    wait_gauge(&site.cluster, "check_failing", |it| it == 1).await;
    lead(&site, 0).await;
    site.write(&["put a 1", "put a 2", "put a 3"]).await;
    wait_gauge(&site.cluster, "check_failing", |it| it == 1).await;
}

#[tokio::test]
async fn a_member_without_the_key_is_red_and_as_the_leader_uploads_no_plain_base() {
    let mut site = Site::prepare(Options::new(2).flags(crate::support::CALM));
    site.new_key();
    let key = format!("--encryption-key-file={}", site.path("new.key").display());
    site.cluster.set_flags(1, &[&key]).unwrap();
    site.cluster.start_all().unwrap();
    site.cluster.wait_ready().await.unwrap();
    lead(&site, 1).await;
    site.wait_logged("lacks the leader's key").await;
    wait_gauge(&site.cluster, "check_failing", |it| it == 1).await;
    let is_sealed = || {
        site.objects("db")
            .last()
            .is_some_and(|it| fs::read(it).unwrap().starts_with(b"quoinenc"))
    };
    wait::until_true("a sealed base", wait::DEADLINE, is_sealed)
        .await
        .unwrap();
    lead(&site, 0).await;
    wait_gauge(&site.cluster, "failures_total", |it| it > 3).await;
    assert!(is_sealed());
}

async fn lead(site: &Site, position: usize) {
    let id = site.cluster.member_id(0, position).await.unwrap();
    if site.cluster.wait_leader().await.unwrap() != position {
        let other = site.cluster.url(1 - position);
        site.run(&format!("--endpoints={other} move-leader {id:x}"), 0);
    }
}

#[tokio::test]
async fn a_managed_member_whose_log_cannot_be_restored_is_not_green() {
    let mut site = Site::prepare(Options::new(1).flags(["--manage-membership"]));
    let log = site.cluster.member(0).unwrap().data.join("member/log");
    let flag = format!("--wal-dir={}", log.display());
    site.cluster.set_flags(0, &[&flag]).unwrap();
    site.cluster.start_all().unwrap();
    site.wait_logged("could not restore itself").await;
    wait_gauge(
        &site.cluster,
        "check_last_success_timestamp_seconds",
        |it| it > 0,
    )
    .await;
    wait_gauge(&site.cluster, "check_failing", |it| it == 1).await;
}

#[tokio::test]
async fn a_bad_copy_of_the_archive_is_found_long_before_the_next_interval() {
    for (extension, restarts) in [("db", true), ("db", false), ("seg", false)] {
        let mut site = Site::start(Options::new(1)).await;
        site.write(&["put a 2", "put a 3"]).await;
        wait_gauge(&site.cluster, CHECKED_AT, |it| it > 0).await;
        if restarts {
            site.cluster.terminate(0).await.unwrap();
        }
        let object = site.objects(extension).remove(0);
        fs::write(&object, &fs::read(&object).unwrap()[..30]).unwrap();
        if restarts {
            site.cluster.start_all().unwrap();
        }
        site.wait_logged("the archive does not restore").await;
        wait_gauge(&site.cluster, "bases_total", |it| {
            it == 2 - i64::from(restarts)
        })
        .await;
        assert_eq!(site.json("archive extract archive a.db")["revision"], 3);
    }
}

#[tokio::test]
async fn a_moved_archive_is_unchecked_until_it_is_read_there() {
    let mut site = Site::start(Options::new(1)).await;
    wait_gauge(&site.cluster, CHECKED_AT, |it| it > 0).await;
    site.cluster.terminate(0).await.unwrap();
    fs::rename(site.path("archive"), site.path("moved")).unwrap();
    let moved = format!("--archive=file://{}", site.path("moved").display());
    site.cluster
        .set_flags(0, &[&moved, "--archive-check-rate=1"])
        .unwrap();
    site.cluster.start_all().unwrap();
    site.cluster.wait_ready().await.unwrap();
    site.write(&["put a 2"]).await;
    wait_gauge(&site.cluster, CHECKED_AT, |it| it == 0).await;
}

#[tokio::test]
async fn a_timeline_that_returns_after_an_empty_start_is_no_copy() {
    let mut site = production().await;
    let old = site.wait_roles(&["owner"]).await.remove(0);
    site.cluster.kill_all().unwrap();
    fs::rename(site.path("archive"), site.path("aside")).unwrap();
    fs::create_dir(site.path("archive")).unwrap();
    site.lose_disk();
    site.cluster.wait_ready().await.unwrap();
    wait_gauge(
        &site.cluster,
        "check_last_success_timestamp_seconds",
        |it| it > 0,
    )
    .await;
    fs::rename(
        site.path("aside").join(&old),
        site.path("archive").join(&old),
    )
    .unwrap();
    site.wait_logged("an older timeline has appeared").await;
    wait_gauge(&site.cluster, "check_failing", |it| it == 1).await;
    let new = site.wait_roles(&["rival", "rival"]).await.remove(1);
    // The old timeline ends at revision 2.
    site.write(&["put who new", "put who newer"]).await;
    let extract = "archive extract archive a.db --to=3";
    site.says(extract, 1, "may not descend");
    site.says("diff who --archive=archive --from=3", 0, &new);
    site.run(&format!("archive take-over archive --timeline={new}"), 0);
    wait_gauge(&site.cluster, "check_failing", |it| it == 0).await;
    assert_eq!(site.json(extract)["timeline"], new);
}

#[tokio::test]
async fn objects_that_return_after_the_restore_are_reported_without_checks() {
    let mut site = production().await;
    site.wait_object("owner.json").await;
    site.cluster.terminate(0).await.unwrap();
    let folder = site.head().with_file_name("");
    crate::wrong_data::copy(&folder, &site.path("early"));
    start_and_write(&mut site.cluster, "late").await;
    site.cluster.kill_all().unwrap();
    fs::rename(&folder, site.path("whole")).unwrap();
    fs::remove_file(site.path("archive/owner.json")).unwrap();
    let flags = ["--archive-check-interval=0"];
    site.cluster.set_flags(0, &flags).unwrap();
    site.lose_disk();
    site.wait_logged("Put the rest back").await;

    fs::rename(site.path("early"), &folder).unwrap();
    wait_gauge(&site.cluster, "owner", |it| it == 1).await;
    let contest_ends = async || {
        wait_gauge(&site.cluster, "owner", |it| it == 0).await;
        let new = site.wait_roles(&["rival", "rival"]).await.remove(1);
        site.run(&format!("archive take-over archive --timeline={new}"), 0);
        wait_gauge(&site.cluster, "check_failing", |it| it == 0).await;
    };
    fs::write(folder.join("standby.json"), "true").unwrap();
    contest_ends().await;
    // As `cp -n` does, which keeps the stale head.
    fs::copy(site.head(), site.path("whole/timeline.json")).unwrap();
    fs::rename(&folder, site.path("early")).unwrap();
    fs::rename(site.path("whole"), &folder).unwrap();
    contest_ends().await;
}

#[tokio::test]
async fn segments_that_return_between_a_restore_and_its_start_contest_the_owner() {
    return_segments_between_two_members(&[]).await;
}

#[tokio::test]
async fn a_mirror_that_deletes_the_record_of_a_restore_hides_no_segments() {
    return_segments_between_two_members(&["restored.json", "seen.json", "claimant.json"]).await;
}

async fn return_segments_between_two_members(deleted: &[&str]) {
    let mut site = production().await;
    site.cluster.terminate(0).await.unwrap();
    let folder = site.head().with_file_name("");
    crate::wrong_data::copy(&folder, &site.path("early"));
    start_and_write(&mut site.cluster, "late").await;
    site.cluster.kill_all().unwrap();
    fs::rename(&folder, site.path("whole")).unwrap();
    fs::rename(site.path("early"), &folder).unwrap();

    let owner = fs::read(site.path("archive/owner.json")).unwrap();
    let mut restored = Cluster::prepare(Options::new(2).flags(&site.flags)).unwrap();
    let restore = |member, flags: &str| {
        let member = restored.founding_flags(member).unwrap().join(" ");
        site.run(
            &format!("snapshot restore archive {member} {flags} --take-over"),
            0,
        )
        .0
    };
    let printed = restore(0, BUMP);
    fs::remove_dir_all(&folder).unwrap();
    fs::rename(site.path("whole"), &folder).unwrap();
    fs::write(site.path("archive/owner.json"), owner).unwrap();
    for name in deleted {
        fs::remove_file(site.path("archive").join(name)).unwrap();
    }
    restore(1, printed.lines().last().unwrap().trim());
    restored.start_all().unwrap();
    site.wait_roles(&["rival", "rival"]).await;
}

#[tokio::test]
async fn a_timeline_that_returns_between_two_members_restores_contests_the_owner() {
    let mut site = production().await;
    site.cluster.terminate(0).await.unwrap();
    crate::wrong_data::copy(&site.path("archive"), &site.path("early"));
    // This restore leaves its own record of the same point.
    site.restore(&format!("{BUMP} --take-over")).await;
    site.write(&["put who later"]).await;
    site.wait_roles(&["former owner", "owner"]).await;
    site.cluster.kill_all().unwrap();
    fs::rename(site.path("archive"), site.path("whole")).unwrap();
    fs::rename(site.path("early"), site.path("archive")).unwrap();

    let mut restored = Cluster::prepare(Options::new(2).flags(&site.flags)).unwrap();
    let restore = |member, flags: &str| {
        let member = restored.founding_flags(member).unwrap().join(" ");
        let line = format!("snapshot restore archive {member} {flags} --take-over");
        site.run(&line, 0)
    };
    let (printed, _) = restore(0, BUMP);
    fs::remove_dir_all(site.path("archive")).unwrap();
    fs::rename(site.path("whole"), site.path("archive")).unwrap();
    let (_, warned) = restore(1, printed.lines().last().unwrap().trim());
    assert!(warned.contains("may have been copied back"), "{warned}");
    restored.start_all().unwrap();
    site.wait_roles(&["former owner", "rival", "rival"]).await;
}

#[tokio::test]
async fn a_second_restore_of_one_point_gives_up_what_the_first_did_not_see() {
    let mut site = production().await;
    let owner = site.wait_roles(&["owner"]).await.remove(0);
    let flags = format!("--timeline={owner} --to=2 {BUMP} --take-over");
    let prepare = |site: &Site| {
        let restored = site.prepare_other(&[]);
        let member = restored.founding_flags(0).unwrap().join(" ");
        site.run(&format!("snapshot restore archive {member} {flags}"), 0);
        restored
    };
    site.write(&["put who mistake"]).await;
    let mut first = prepare(&site);
    site.write(&["put who later"]).await;
    site.cluster.kill_all().unwrap();
    start_and_write(&mut first, "first").await;
    wait_gauge(&first, "owner", |it| it == 1).await;
    first.kill_all().unwrap();
    prepare(&site);
    let record = fs::read(site.path("archive/restored.json")).unwrap();
    let record: serde_json::Value = serde_json::from_slice(&record).unwrap();
    assert_eq!(record["content"]["listing"]["ends"][&owner]["revision"], 4);
}

#[tokio::test]
async fn a_standby_that_an_operator_has_overruled_is_not_late_when_the_owner_is_lost() {
    let mut site = production().await;
    site.cluster.kill_all().unwrap();
    fs::write(site.head().with_file_name("standby.json"), "true").unwrap();
    site.restore(&format!("{BUMP} --take-over")).await;
    wait_gauge(&site.cluster, "owner", |it| it == 1).await;
    site.cluster.kill_all().unwrap();
    fs::remove_file(site.path("archive/owner.json")).unwrap();
    site.cluster.start_all().unwrap();
    site.wait_object("owner.json").await;
    site.wait_roles(&["former owner", "owner"]).await;
}

#[tokio::test]
async fn verify_misses_no_first_base_behind_an_outdated_head() {
    let options = Options::new(1).flags(["--archive-base-interval=1s"]);
    let mut site = Site::start(options).await;
    let storage = site.storage();
    site.write(&["put k v"]).await;
    wait_gauge(&site.cluster, "owner", |it| it == 1).await;
    let timeline = quoin_archive::Timeline::all(&storage).unwrap().remove(0);
    let later = wait::until("a later base", wait::DEADLINE, async || {
        site.write(&["put k v"]).await;
        let bases = timeline.bases().unwrap();
        (bases.len() > 1).then_some(bases[0]).ok_or(String::new())
    });
    let first = later.await.unwrap();
    site.cluster.kill_all().unwrap();
    let mut head = timeline.head().unwrap().unwrap();
    (head.start, head.end) = (None, None);
    timeline.write_head(&head).unwrap();
    site.run("archive verify archive", 0);
    storage.delete(&[timeline.name_of(&first)]).unwrap();
    site.says("archive verify archive", 1, "the base at revision");
}
