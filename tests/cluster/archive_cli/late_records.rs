//! Objects that are copied back late, while records of the later owners are missing.

use std::fs;

use quoin_archive::Timeline;

use super::fixture::Site;
use super::latecomers::Event;
use super::ownership::{BUMP, production, start_and_write};
use crate::wrong_data::copy;

impl Site {
    /// Stops the cluster, deletes the newest timeline's list, and brings the oldest one's record.
    fn bring_record_late(&mut self) {
        self.cluster.kill_all().unwrap();
        let all = Timeline::all(&self.storage()).unwrap();
        let list = format!("archive/{}/waived.json", all.last().unwrap().id());
        let _ = fs::remove_file(self.path(&list));
        fs::write(self.first_folder().join("standby.json"), "true").unwrap();
    }

    async fn restore_and_report_record(&mut self) {
        let bump = "--bump-revision=5000000000 --mark-compacted";
        let said = self.restore(&format!("{bump} --take-over")).await;
        assert!(said.contains("has a record of a standby"), "{said}");
        self.wait_logged("an older timeline has appeared").await;
    }
}

#[tokio::test]
async fn a_restore_of_a_timeline_without_a_list_waives_no_record() {
    for flag in ["", " --take-over"] {
        let mut site = production().await;
        site.restore(&format!("{BUMP}{flag}")).await;
        if !flag.is_empty() {
            site.wait_line(2).await;
        }
        site.bring_record_late();
        site.restore_and_report_record().await;
    }
}

#[tokio::test]
async fn an_heir_inherits_an_earlier_list_if_the_last_one_is_lost() {
    let mut site = production().await;
    site.suffer(Event::OperatorRestore, 2).await;
    site.suffer(Event::Loss, 3).await;
    site.bring_record_late();
    fs::remove_file(site.path("archive/seen.json")).unwrap();
    site.lose_disk();
    site.wait_logged("an older timeline has appeared").await;
}

#[tokio::test]
async fn an_heir_watches_its_ancestors_if_the_line_of_owners_is_lost() {
    let mut site = production().await;
    site.suffer(Event::OperatorRestore, 2).await;
    site.restore(BUMP).await;
    site.bring_record_late();
    fs::remove_file(site.path("archive/owner.json")).unwrap();
    site.restore_and_report_record().await;
}

#[tokio::test]
async fn an_owner_without_any_record_of_its_parent_hides_no_late_segments() {
    let mut site = production().await;
    let folder = site.first_folder();
    site.hold_back_a_write_of(&folder).await;
    site.suffer(Event::OperatorRestore, 2).await;
    let own = site.wait_line(2).await.remove(1);
    site.cluster.kill_all().unwrap();
    for name in ["outlived", "source"] {
        fs::remove_file(site.path(&format!("archive/{own}/{name}.json"))).unwrap();
    }
    copy(&site.path("whole"), &folder);
    let said = site.restore(&format!("{BUMP} --take-over")).await;
    assert!(said.contains("has never seen"), "{said}");
    site.wait_logged("an older timeline has appeared").await;
}

#[tokio::test]
async fn an_owner_that_has_lost_every_record_of_a_decision_waives_nothing() {
    for event in [Event::OperatorRestore, Event::ForcedStart] {
        let mut site = production().await;
        site.suffer(event, 2).await;
        site.bring_record_late();
        let _ = fs::remove_file(site.path("archive/seen.json"));
        site.cluster.start_all().unwrap();
        site.wait_roles(&["rival", "rival"]).await;
    }
}

#[tokio::test]
async fn an_heir_without_the_record_of_its_restore_accepts_no_later_writes() {
    let mut site = production().await;
    let folder = site.first_folder();
    site.hold_back_a_write_of(&folder).await;
    let mut heir = site.claim("");
    fs::remove_file(site.path("archive/restored.json")).unwrap();
    copy(&site.path("whole"), &folder);
    start_and_write(&mut heir, "heir").await;
    site.wait_roles(&["rival", "rival"]).await;
}

#[tokio::test]
async fn no_owner_is_presumed_whose_link_to_a_former_one_is_lost() {
    let mut site = production().await;
    site.suffer(Event::Loss, 2).await;
    let own = site.wait_line(2).await.remove(1);
    site.cluster.kill_all().unwrap();
    fs::remove_file(site.path("archive/owner.json")).unwrap();
    site.wait_roles(&["former owner", "owner"]).await;
    fs::remove_file(site.path(&format!("archive/{own}/source.json"))).unwrap();
    site.wait_roles(&["successor"; 2]).await;
}

#[tokio::test]
async fn an_heir_without_the_record_of_its_restore_accepts_no_unknown_owner() {
    let mut site = production().await;
    site.cluster.terminate(0).await.unwrap();
    copy(&site.path("archive"), &site.path("early"));
    site.suffer(Event::Loss, 2).await;
    let late = site.wait_line(2).await.remove(1);
    site.cluster.kill_all().unwrap();
    fs::rename(site.path("archive"), site.path("whole")).unwrap();
    fs::rename(site.path("early"), site.path("archive")).unwrap();
    let mut heir = site.claim("");
    fs::remove_file(site.path("archive/restored.json")).unwrap();
    let [from, to] = ["whole", "archive"].map(|it| site.path(it).join(&late));
    copy(&from, &to);
    start_and_write(&mut heir, "heir").await;
    site.wait_roles(&["former owner", "rival", "rival"]).await;
}

#[tokio::test]
async fn a_take_over_watches_every_ancestor_although_some_have_never_been_the_owner() {
    for is_record in [false, true] {
        let mut site = production().await;
        let folder = site.first_folder();
        site.hold_back_a_write_of(&folder).await;
        for _ in 0..2 {
            site.restore(BUMP).await;
            site.write(&["put who guest"]).await;
        }
        let ids = site.wait_roles(&["owner", "successor", "successor"]).await;
        site.run(
            &format!("archive take-over archive --timeline={}", ids[2]),
            0,
        );
        assert_eq!(site.wait_line(3).await, ids);
        let guest = Timeline::new(site.storage(), &ids[1]);
        match is_record {
            true => guest.write_standby().unwrap(),
            false => copy(&site.path("whole"), &folder),
        }
        site.wait_logged("an older timeline has appeared").await;
    }
}

#[tokio::test]
async fn an_ancestor_is_watched_although_the_record_that_links_it_is_late() {
    let mut site = production().await;
    for _ in 0..3 {
        site.restore(BUMP).await;
        site.write(&["put who guest"]).await;
    }
    let ids = Timeline::all(&site.storage()).unwrap();
    let [_, guest, second, own] = ids.as_slice() else {
        panic!("{ids:?}");
    };
    let source = site.path(&format!("archive/{}/source.json", second.id()));
    fs::rename(&source, site.path("source.json")).unwrap();
    site.run(
        &format!("archive take-over archive --timeline={}", own.id()),
        0,
    );
    site.wait_line(3).await;
    fs::rename(site.path("source.json"), &source).unwrap();
    site.wait_line(4).await;
    guest.write_standby().unwrap();
    site.wait_logged("an older timeline has appeared").await;
}

#[tokio::test]
async fn the_record_of_an_owner_that_an_operator_has_passed_over_counts_until_it_is_accepted() {
    for is_line_lost in [true, false] {
        let mut site = production().await;
        site.cluster.terminate(0).await.unwrap();
        let data = site.cluster.member(0).unwrap().data.clone();
        copy(&data, &site.path("volume"));
        site.suffer(Event::Loss, 2).await;
        let [first, passed_over] = site.wait_line(2).await.try_into().unwrap();
        site.cluster.kill_all().unwrap();
        if is_line_lost {
            for name in ["owner".to_owned(), format!("{passed_over}/source")] {
                fs::remove_file(site.path(&format!("archive/{name}.json"))).unwrap();
            }
        }
        let take_over = format!("archive take-over archive --timeline={first}");
        site.run(&take_over, 0);
        fs::remove_dir_all(&data).unwrap();
        fs::rename(site.path("volume"), &data).unwrap();
        site.cluster.start_all().unwrap();
        site.wait_roles(&["owner", "copy"]).await;

        let record = site.path(&format!("archive/{passed_over}/standby.json"));
        fs::write(record, "true").unwrap();
        site.wait_roles(&["rival", "rival"]).await;
        site.run(&take_over, 0);
        site.suffer(Event::Loss, 2).await;
    }
}

#[tokio::test]
async fn so_does_that_of_a_first_owner_whose_release_has_not_recorded_its_ownership() {
    let mut site = production().await;
    site.cluster.kill_all().unwrap();
    let first = site.first_folder();
    fs::remove_file(first.join("outlived.json")).unwrap();
    fs::rename(&first, site.path("first")).unwrap();
    fs::remove_dir_all(site.path("archive")).unwrap();
    fs::create_dir(site.path("archive")).unwrap();
    site.lose_disk();
    let own = site.wait_line(1).await.remove(0);
    fs::rename(site.path("first"), &first).unwrap();
    site.wait_logged("an older timeline has appeared").await;
    site.run(&format!("archive take-over archive --timeline={own}"), 0);
    site.wait_roles(&["copy", "owner"]).await;
    fs::write(first.join("standby.json"), "true").unwrap();
    site.wait_roles(&["rival", "rival"]).await;
}
