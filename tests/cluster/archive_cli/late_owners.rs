//! Timelines that have owned the archive, beside an `owner.json` that is stale or lost.

use std::fs;

use quoin_archive::{Owner, Timeline};
use quoin_tests::{cluster::Options, wait};

use super::clock::shift_clock;
use super::fixture::{Site, wait_gauge};
use super::latecomers::{Event, stopped_beside_production};
use super::ownership::{BUMP, MANAGED, drill, production, start_and_write};
use crate::wrong_data::copy;

impl Site {
    async fn wait_outlived(&self, own: &str, other: &str, revision: i64) {
        let own = Timeline::new(self.storage(), own);
        let end = || own.outlived().unwrap().get(other).map(|it| it.revision);
        let looked = wait::until_true("a look", wait::DEADLINE, || end() >= Some(revision));
        looked.await.unwrap();
    }

    /// Reading a directory fails, also for root.
    fn make_cold(&self, id: &str) {
        for name in ["timeline.json", "outlived.json", "source.json"] {
            let path = self.path(&format!("archive/{id}/{name}"));
            if fs::remove_file(&path).is_ok() {
                fs::create_dir(path).unwrap();
            }
        }
    }
}

#[tokio::test]
async fn a_first_owner_whose_clock_was_ahead_contests_one_that_started_empty() {
    // Once the slow clock of an empty cluster is corrected, only the record shows the order.
    for (comes_last, minutes) in [(false, [24 * 60, 0]), (true, [0, -24 * 60])] {
        let mut site = Site::prepare(Options::new(1).interposed().flags([MANAGED]));
        shift_clock(&site, minutes[0]);
        site.cluster.start_all().unwrap();
        site.cluster.wait_ready().await.unwrap();
        site.write(&["put who production"]).await;
        let first = site.wait_line(1).await.remove(0);
        site.cluster.kill_all().unwrap();
        shift_clock(&site, minutes[1]);
        fs::rename(site.path("archive"), site.path("whole")).unwrap();
        fs::create_dir(site.path("archive")).unwrap();
        site.lose_disk();
        let own = site.wait_line(1).await.remove(0);
        shift_clock(&site, 0);

        let [from, to] = ["whole", "archive"].map(|it| site.path(it).join(&first));
        if comes_last {
            fs::rename(from.join("outlived.json"), site.path("record")).unwrap();
        }
        fs::rename(from, &to).unwrap();
        if comes_last {
            site.wait_outlived(&own, &first, 2).await;
            fs::rename(site.path("record"), to.join("outlived.json")).unwrap();
        }
        site.wait_roles(&["rival", "rival"]).await;
        site.run(&format!("archive take-over archive --timeline={own}"), 0);
        site.wait_line(1).await;
        site.suffer(Event::Loss, 2).await;
    }
}

#[tokio::test]
async fn an_old_volume_does_not_outlive_a_later_owner_that_a_stale_record_lacks() {
    for flags in [
        &[][..],
        &["--force-new-cluster", "--manage-membership=false"],
    ] {
        let mut site = production().await;
        site.cluster.terminate(0).await.unwrap();
        let data = site.cluster.member(0).unwrap().data.clone();
        copy(&data, &site.path("volume"));
        let stale = fs::read(site.path("archive/owner.json")).unwrap();
        site.suffer(Event::Loss, 2).await;
        site.cluster.kill_all().unwrap();
        fs::write(site.path("archive/owner.json"), stale).unwrap();
        fs::remove_dir_all(&data).unwrap();
        fs::rename(site.path("volume"), &data).unwrap();
        site.cluster.set_flags(0, flags).unwrap();
        site.cluster.start_all().unwrap();
        site.wait_logged("an older timeline has appeared").await;
    }
}

#[tokio::test]
async fn a_restore_reports_an_owner_that_its_timeline_has_bypassed_unawares() {
    let mut site = production().await;
    site.cluster.kill_all().unwrap();
    copy(&site.path("archive"), &site.path("mirror"));
    site.suffer(Event::Loss, 2).await;
    let bypassed = site.wait_line(2).await.remove(1);
    site.cluster.kill_all().unwrap();
    fs::rename(site.path("archive"), site.path("whole")).unwrap();
    fs::rename(site.path("mirror"), site.path("archive")).unwrap();
    site.restore("--bump-revision=3000000000 --mark-compacted --take-over")
        .await;
    site.wait_line(2).await;
    site.cluster.kill_all().unwrap();
    copy(&site.path("whole"), &site.path("archive"));
    let said = site.restore(&format!("{BUMP} --take-over")).await;
    assert!(said.contains(&format!("{bypassed} has writes")), "{said}");
    site.wait_logged("an older timeline has appeared").await;
}

#[tokio::test]
async fn a_restore_of_a_printed_position_needs_no_former_owners_folder() {
    for is_deleted in [true, false] {
        let mut site = production().await;
        site.suffer(Event::Loss, 2).await;
        site.suffer(Event::Loss, 3).await;
        let [_, second, third] = site.wait_line(3).await.try_into().unwrap();
        site.cluster.kill_all().unwrap();
        match is_deleted {
            true => fs::remove_dir_all(site.path("archive").join(second)).unwrap(),
            false => site.make_cold(&second),
        }
        let head = Timeline::new(site.storage(), &third).head().unwrap();
        let end = head.unwrap().end.unwrap();
        let end = Timeline::new(site.storage(), &third).listed_end(end);
        let to = end
            .map(|it| format!("{}.{}", it.revision, it.index))
            .unwrap();
        site.restore(&format!("--timeline={third} --to={to} {BUMP} --take-over"))
            .await;
        site.wait_line(4).await;
    }
}

#[tokio::test]
async fn a_restore_to_an_earlier_owner_gives_up_every_later_one() {
    let mut site = production().await;
    site.suffer(Event::Loss, 2).await;
    let second = site.wait_line(2).await.remove(1);
    let folder = site.path("archive").join(&second);
    site.hold_back_a_write_of(&folder).await;
    site.suffer(Event::Loss, 3).await;
    site.restore(&format!("--to=2 {BUMP} --take-over")).await;
    let own = site.wait_line(4).await.remove(3);
    copy(&site.path("whole"), &folder);
    site.wait_outlived(&own, &second, 1_000_000_004).await;
    site.wait_line(4).await;
}

#[tokio::test]
async fn an_owner_that_an_operator_has_given_up_is_not_late_after_a_loss_of_the_record() {
    let mut site = production().await;
    site.suffer(Event::Loss, 2).await;
    site.restore("--to=2 --bump-revision=3000000000 --mark-compacted --take-over")
        .await;
    site.wait_line(3).await;
    site.cluster.kill_all().unwrap();
    fs::remove_file(site.path("archive/owner.json")).unwrap();
    site.cluster.start_all().unwrap();
    site.wait_line(2).await;
}

#[tokio::test]
async fn an_operator_names_the_owner_although_its_record_is_lost_and_a_former_one_is_cold() {
    for restores in [false, true] {
        let mut site = production().await;
        site.suffer(Event::Loss, 2).await;
        let [first, own] = site.wait_line(2).await.try_into().unwrap();
        site.cluster.kill_all().unwrap();
        site.make_cold(&first);
        fs::remove_file(site.path("archive/owner.json")).unwrap();
        if restores {
            site.restore(&format!("--timeline={own} {BUMP} --take-over"))
                .await;
        } else {
            site.run(&format!("archive take-over archive --timeline={own}"), 0);
            site.cluster.start_all().unwrap();
        }
        wait_gauge(&site.cluster, "owner", |it| it == 1).await;
    }
}

#[tokio::test]
async fn an_owner_that_its_predecessor_has_seen_as_a_guest_is_late_nonetheless() {
    for writes_on in [true, false] {
        let mut site = production().await;
        let mut next = site.prepare_other(&[]);
        let member = next.founding_flags(0).unwrap().join(" ");
        site.run(&format!("snapshot restore archive {member} {BUMP}"), 0);
        start_and_write(&mut next, "guest").await;
        let [first, second] = site
            .wait_roles(&["owner", "copy"])
            .await
            .try_into()
            .unwrap();
        site.wait_outlived(&first, &second, 1_000_000_003).await;
        site.cluster.kill_all().unwrap();
        let stale = fs::read(site.path("archive/owner.json")).unwrap();
        site.run(&format!("archive take-over archive --timeline={second}"), 0);
        next.kill_all().unwrap();
        if writes_on {
            start_and_write(&mut next, "owner").await;
            next.kill_all().unwrap();
        }
        let folder = site.path("archive").join(&second);
        fs::rename(&folder, site.path("whole")).unwrap();
        fs::write(site.path("archive/owner.json"), stale).unwrap();
        site.suffer(Event::Loss, 2).await;
        fs::rename(site.path("whole"), &folder).unwrap();
        site.wait_roles(&["former owner", "rival", "rival"]).await;
    }
}

#[tokio::test]
async fn a_take_over_accepts_no_owner_that_arrives_before_the_next_look() {
    let mut site = production().await;
    site.suffer(Event::Loss, 2).await;
    let [first, second] = site.wait_line(2).await.try_into().unwrap();
    site.cluster.kill_all().unwrap();
    fs::rename(site.path("archive"), site.path("whole")).unwrap();
    fs::create_dir(site.path("archive")).unwrap();
    site.lose_disk();
    let own = site.wait_line(1).await.remove(0);
    let [whole, archive] = ["whole", "archive"].map(|it| site.path(it));
    fs::rename(whole.join(&first), archive.join(&first)).unwrap();
    wait_gauge(&site.cluster, "owner", |it| it == 0).await;
    site.cluster.terminate(0).await.unwrap();
    site.run(&format!("archive take-over archive --timeline={own}"), 0);
    fs::rename(whole.join(&second), archive.join(&second)).unwrap();
    site.cluster.start_all().unwrap();
    site.wait_roles(&["copy", "rival", "rival"]).await;
}

#[tokio::test]
async fn a_restore_into_the_past_of_the_owner_bypasses_nobody() {
    let mut site = production().await;
    site.restore(BUMP).await;
    site.write(&["put who guest", "put who later"]).await;
    site.restore(BUMP).await;
    site.write(&["put who heir"]).await;
    let all = Timeline::all(&site.storage()).unwrap();
    let line = format!("archive take-over archive --timeline={}", all[2].id());
    site.run(&line, 0);
    let flags = "--to=1000000003 --bump-revision=3000000000 --mark-compacted --take-over";
    let said = site.restore(flags).await;
    assert!(!said.contains("has never seen"), "{said}");
    site.wait_line(4).await;
}

#[tokio::test]
async fn an_owner_whose_folder_was_missing_at_a_restore_is_late_for_the_next_one() {
    let mut site = production().await;
    site.suffer(Event::Loss, 2).await;
    let [first, second] = site.wait_line(2).await.try_into().unwrap();
    site.cluster.kill_all().unwrap();
    let folder = site.path("archive").join(&second);
    fs::rename(&folder, site.path("whole")).unwrap();
    site.restore(&format!("--timeline={first} {BUMP} --take-over"))
        .await;
    site.wait_line(3).await;
    site.cluster.kill_all().unwrap();
    fs::rename(site.path("whole"), &folder).unwrap();
    let said = site.restore(&format!("{BUMP} --take-over")).await;
    assert!(said.contains(&format!("{second} has writes")), "{said}");
    site.wait_logged("an older timeline has appeared").await;
}

#[tokio::test]
async fn a_former_owner_accepts_no_late_timeline_for_an_heir_that_was_lost_before_its_look() {
    let mut site = production().await;
    site.cluster.terminate(0).await.unwrap();
    let data = site.cluster.member(0).unwrap().data.clone();
    copy(&data, &site.path("volume"));
    copy(&site.path("archive"), &site.path("mirror"));
    site.suffer(Event::Loss, 2).await;
    let second = site.wait_line(2).await.remove(1);
    site.cluster.kill_all().unwrap();
    fs::rename(site.path("archive"), site.path("whole")).unwrap();
    fs::rename(site.path("mirror"), site.path("archive")).unwrap();

    let mut heir = site.claim("");
    let mut claimed = Owner::read(&*site.storage()).unwrap().unwrap();
    start_and_write(&mut heir, "heir").await;
    wait_gauge(&heir, "owner", |it| it == 1).await;
    heir.kill_all().unwrap();
    let own = Owner::read(&*site.storage())
        .unwrap()
        .unwrap()
        .line
        .remove(1);
    fs::remove_file(site.path(&format!("archive/{own}/outlived.json"))).unwrap();
    claimed.heir.as_mut().unwrap().timeline = Some(own);
    claimed.write(&*site.storage()).unwrap();

    let [whole, archive] = ["whole", "archive"].map(|it| site.path(it));
    fs::rename(whole.join(&second), archive.join(&second)).unwrap();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(site.path("volume"), &data).unwrap();
    site.cluster.start_all().unwrap();
    site.wait_logged("does not own the archive").await;
    let owner = Owner::read(&*site.storage()).unwrap().unwrap();
    assert!(owner.contested_by.is_some(), "{owner:?}");
}

#[tokio::test]
async fn going_back_to_an_earlier_owner_gives_up_no_later_one_whose_folder_was_missing() {
    let mut site = production().await;
    site.cluster.terminate(0).await.unwrap();
    let data = site.cluster.member(0).unwrap().data.clone();
    copy(&data, &site.path("volume"));
    site.suffer(Event::Loss, 2).await;
    let [first, second] = site.wait_line(2).await.try_into().unwrap();
    site.cluster.kill_all().unwrap();
    let folder = site.path("archive").join(&second);
    fs::rename(&folder, site.path("whole")).unwrap();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(site.path("volume"), &data).unwrap();
    let take_over = format!("archive take-over archive --timeline={first}");
    site.run(&take_over, 0);
    site.cluster.start_all().unwrap();
    site.wait_line(1).await;
    fs::rename(site.path("whole"), &folder).unwrap();
    site.wait_roles(&["rival", "rival"]).await;
    site.run(&take_over, 0);
    site.wait_line(1).await;
}

#[tokio::test]
async fn an_empty_start_that_an_operator_has_undone_is_not_late_for_an_earlier_point() {
    let mut site = stopped_beside_production().await;
    let first = Timeline::all(&site.storage()).unwrap().remove(0);
    site.restore(&format!("--timeline={} {BUMP} --take-over", first.id()))
        .await;
    site.wait_line(3).await;
    let flags = "--to=2 --bump-revision=3000000000 --mark-compacted --take-over";
    let said = site.restore(flags).await;
    assert!(!said.contains("has never seen"), "{said}");
    site.wait_line(4).await;
}

#[tokio::test]
async fn a_restore_reports_production_that_came_back_after_its_drill_was_restored() {
    let mut site = production().await;
    drill(&site).await;
    let [first, second] = site
        .wait_roles(&["owner", "copy"])
        .await
        .try_into()
        .unwrap();
    site.write(&["put who later"]).await;
    site.cluster.kill_all().unwrap();
    let folder = site.path("archive").join(&first);
    fs::rename(&folder, site.path("whole")).unwrap();
    fs::remove_file(site.path("archive/owner.json")).unwrap();
    site.restore(&format!("--timeline={second} {BUMP} --take-over"))
        .await;
    site.wait_line(3).await;
    site.cluster.kill_all().unwrap();
    fs::rename(site.path("whole"), &folder).unwrap();
    let said = site.restore(&format!("{BUMP} --take-over")).await;
    assert!(said.contains(&format!("{first} has writes")), "{said}");
    site.wait_logged("an older timeline has appeared").await;
}

#[tokio::test]
async fn a_wrong_clock_does_not_make_a_late_timeline_pass_for_a_drill() {
    for (late_minutes, owners_minutes) in [(24 * 60, 0), (0, -10)] {
        let mut site = Site::start(Options::new(1).interposed().flags([MANAGED])).await;
        site.write(&["put who production"]).await;
        site.wait_line(1).await;
        site.cluster.kill_all().unwrap();
        shift_clock(&site, late_minutes);
        site.restore(BUMP).await;
        site.write(&["put who late"]).await;
        site.cluster.kill_all().unwrap();
        let late = Timeline::all(&site.storage()).unwrap().remove(1);
        let folder = site.path("archive").join(late.id());
        fs::rename(&folder, site.path("late")).unwrap();
        shift_clock(&site, owners_minutes);
        // The host's record names the missing timeline.
        for record in site.objects("json") {
            if (record.file_name().unwrap().to_string_lossy()).starts_with("site-") {
                fs::remove_file(record).unwrap();
            }
        }
        site.suffer(Event::Loss, 2).await;
        shift_clock(&site, 0);

        fs::rename(site.path("late"), folder).unwrap();
        site.wait_logged("an older timeline has appeared").await;
    }
}
