//! Objects that are copied back only after the archive has changed its owner more than once, or
//! while a clock was wrong.

use std::{fs, path::Path, path::PathBuf};

use quoin_archive::{Owner, Timeline};
use quoin_tests::cluster::{Cluster, Options};
use quoin_tests::wait;

use super::clock::shift_clock;
use super::fixture::{Site, wait_gauge};
use super::ownership::{BUMP, MANAGED, production, start_and_write};
use crate::wrong_data::copy;

/// How a cluster gets a new timeline.
#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    Loss,
    ForcedStart,
    OperatorRestore,
}

impl Site {
    /// Returns once the new timeline, which is number `count`, owns the archive.
    pub(super) async fn suffer(&mut self, event: Event, count: usize) {
        match event {
            Event::Loss => self.lose_disk(),
            Event::OperatorRestore => drop(self.restore(&format!("{BUMP} --take-over")).await),
            Event::ForcedStart => {
                self.cluster.terminate(0).await.unwrap();
                let flags = ["--force-new-cluster", "--manage-membership=false"];
                self.cluster.set_flags(0, &flags).unwrap();
                self.cluster.start_all().unwrap();
                // For the next start.
                self.cluster.set_flags(0, &[]).unwrap();
            }
        }
        self.cluster.wait_ready().await.unwrap();
        self.write(&["put who heir"]).await;
        self.wait_line(count).await;
    }

    /// Waits until the cluster owns the archive as the last of `count` owners, and returns them.
    pub(super) async fn wait_line(&self, count: usize) -> Vec<String> {
        let line = wait::until("the owners", wait::DEADLINE, async || {
            let owner = Owner::read(&*self.storage()).unwrap();
            let owner = owner.unwrap_or_default();
            let is_sole = owner.line.len() == count && owner.contested_by.is_none();
            is_sole
                .then(|| owner.line.clone())
                .ok_or(format!("{owner:?}"))
        });
        let line = line.await.unwrap();
        wait_gauge(&self.cluster, "owner", |it| it == 1).await;
        line
    }

    /// Archives a write, stops the cluster, and leaves the folder as it was before that write. The
    /// rest is in `whole`.
    async fn hold_back_a_write(&mut self) -> PathBuf {
        let folder = self.first_folder();
        self.hold_back_a_write_of(&folder).await;
        folder
    }

    pub(super) async fn hold_back_a_write_of(&mut self, folder: &Path) {
        self.cluster.terminate(0).await.unwrap();
        copy(folder, &self.path("early"));
        start_and_write(&mut self.cluster, "late").await;
        self.cluster.kill_all().unwrap();
        fs::rename(folder, self.path("whole")).unwrap();
        fs::rename(self.path("early"), folder).unwrap();
    }

    /// Copies `parts` of the timeline back. Like `cp -n`, this keeps the stale head.
    fn copy_back(&self, folder: &Path, parts: &[&str]) {
        for part in parts {
            copy(&self.path("whole").join(part), &folder.join(part));
        }
    }

    pub(super) fn first_folder(&self) -> PathBuf {
        self.head().with_file_name("")
    }
}

#[tokio::test]
async fn a_clock_that_was_behind_at_a_restore_hides_no_late_segments() {
    use Event::{ForcedStart, Loss, OperatorRestore};
    for events in [&[OperatorRestore; 2][..], &[Loss, ForcedStart]] {
        let mut site = Site::start(Options::new(1).interposed().flags([MANAGED])).await;
        site.write(&["put who early"]).await;
        site.wait_line(1).await;
        let folder = site.hold_back_a_write().await;

        shift_clock(&site, -10);
        for (place, event) in events.iter().enumerate() {
            site.suffer(*event, place + 2).await;
            shift_clock(&site, 0);
            site.write(&["put who corrected"]).await;
        }
        copy(&site.path("whole"), &folder);
        wait_gauge(&site.cluster, "owner", |it| it == 0).await;
    }
}

#[tokio::test]
async fn a_late_record_of_a_standby_contests_later_owners_until_an_operator_decides() {
    use Event::{ForcedStart, Loss, OperatorRestore};
    for (first, second) in [(ForcedStart, Loss), (Loss, OperatorRestore)] {
        let mut site = production().await;
        let folder = site.first_folder();
        site.suffer(first, 2).await;
        site.suffer(second, 3).await;
        let own = site.wait_line(3).await.remove(2);
        fs::write(folder.join("standby.json"), "true").unwrap();
        wait_gauge(&site.cluster, "owner", |it| it == 0).await;
        site.run(&format!("archive take-over archive --timeline={own}"), 0);
        site.wait_line(3).await;
        site.suffer(Loss, 4).await;
    }
}

#[tokio::test]
async fn a_standby_that_an_operator_has_overruled_is_not_late_after_further_losses() {
    let mut site = production().await;
    site.cluster.kill_all().unwrap();
    fs::write(site.first_folder().join("standby.json"), "true").unwrap();
    site.suffer(Event::OperatorRestore, 2).await;
    fs::remove_file(site.path("archive/restored.json")).unwrap();
    site.suffer(Event::Loss, 3).await;
    site.suffer(Event::Loss, 4).await;
}

#[tokio::test]
async fn a_replaced_cluster_that_writes_on_contests_a_restore_of_its_latest_state() {
    let site = production().await;
    let mut heir = site.claim("");
    start_and_write(&mut heir, "heir").await;
    wait_gauge(&heir, "owner", |it| it == 1).await;
    site.write(&["put who straggler"]).await;
    let own = site.wait_roles(&["rival", "rival"]).await.remove(1);
    wait_gauge(&heir, "owner", |it| it == 0).await;
    site.run(&format!("archive take-over archive --timeline={own}"), 0);
    wait_gauge(&heir, "owner", |it| it == 1).await;
}

#[tokio::test]
async fn an_owner_without_a_list_waives_no_record_that_no_operator_has_seen() {
    let mut site = production().await;
    let folder = site.first_folder();
    site.suffer(Event::Loss, 2).await;
    let own = site.wait_line(2).await.remove(1);
    site.cluster.terminate(0).await.unwrap();
    fs::remove_file(site.path(&format!("archive/{own}/waived.json"))).unwrap();
    fs::write(folder.join("standby.json"), "true").unwrap();
    site.cluster.start_all().unwrap();
    site.wait_roles(&["rival", "rival"]).await;
}

#[tokio::test]
async fn an_operator_waives_only_the_records_that_the_restore_has_found() {
    for is_late in [false, true] {
        let mut site = production().await;
        site.cluster.kill_all().unwrap();
        let record = site.first_folder().join("standby.json");
        if !is_late {
            fs::write(&record, "true").unwrap();
        }
        let mut heir = site.claim("");
        fs::write(&record, "true").unwrap();
        start_and_write(&mut heir, "heir").await;
        if is_late {
            let own = site.wait_roles(&["rival", "rival"]).await.remove(1);
            site.run(&format!("archive take-over archive --timeline={own}"), 0);
        }
        wait_gauge(&heir, "owner", |it| it == 1).await;
    }
}

#[tokio::test]
async fn a_restore_of_a_printed_position_waives_no_record_and_says_so() {
    let mut site = production().await;
    site.cluster.kill_all().unwrap();
    fs::write(site.first_folder().join("standby.json"), "true").unwrap();
    let said = site.restore(&format!("--to=2.0 {BUMP} --take-over")).await;
    assert!(said.contains("has records of a standby"), "{said}");
    site.wait_roles(&["rival", "rival"]).await;
}

#[cfg(debug_assertions)]
#[tokio::test]
async fn objects_that_arrive_during_the_first_base_of_a_forced_start_are_late() {
    for is_record in [true, false] {
        let mut site = production().await;
        site.cluster.terminate(0).await.unwrap();
        let (folder, data) = (site.first_folder(), &site.cluster.member(0).unwrap().data);
        let data = data.clone();
        if !is_record {
            copy(&data, &site.path("volume"));
            copy(&folder, &site.path("early"));
            start_and_write(&mut site.cluster, "late").await;
            site.cluster.kill_all().unwrap();
            fs::rename(&folder, site.path("whole")).unwrap();
            fs::rename(site.path("early"), &folder).unwrap();
            fs::remove_dir_all(&data).unwrap();
            fs::rename(site.path("volume"), &data).unwrap();
        }
        let flags = ["--force-new-cluster", "--manage-membership=false"];
        site.cluster.set_flags(0, &flags).unwrap();
        let held = [("QUOIN_FAILPOINTS", "archive-before-object=pause".to_owned())];
        site.cluster.start_member_with(0, &held).unwrap();
        site.wait_logged("since this cluster's history has forked")
            .await;
        match is_record {
            true => fs::write(folder.join("standby.json"), "true").unwrap(),
            false => copy(&site.path("whole"), &folder),
        }
        site.arm("archive-before-object", "off").await;
        wait_gauge(&site.cluster, "bases_total", |it| it > 0).await;
        site.wait_logged("does not own the archive").await;
    }
}

#[tokio::test]
async fn an_owner_that_an_operator_has_passed_over_may_write_on() {
    let mut site = production().await;
    site.suffer(Event::Loss, 2).await;
    let first = site.wait_line(2).await.remove(0);
    let mut heir = site.claim(&format!("--timeline={first}"));
    start_and_write(&mut heir, "heir").await;
    wait_gauge(&heir, "owner", |it| it == 1).await;
    site.write(&["put who straggler"]).await;
    let revision = wait_gauge(&site.cluster, "revision", |_| true).await;
    site.cluster.kill_all().unwrap();
    let line = Owner::read(&*site.storage()).unwrap().unwrap().line;
    let own = Timeline::new(site.storage(), &line[2]);
    let outlived = wait::until("a look after that write", wait::DEADLINE, async || {
        let end = own.outlived().unwrap()[&line[1]];
        (end.revision >= revision)
            .then_some(())
            .ok_or(format!("{end:?}"))
    });
    outlived.await.unwrap();
    wait_gauge(&heir, "owner", |it| it == 1).await;
}

#[tokio::test]
async fn a_restore_accepts_what_came_late_for_its_timeline_only_if_that_is_named() {
    for (is_record, is_named) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut site = production().await;
        let folder = site.hold_back_a_write().await;
        site.suffer(Event::Loss, 2).await;
        let own = site.wait_line(2).await.remove(1);
        site.cluster.kill_all().unwrap();
        match is_record {
            true => fs::write(folder.join("standby.json"), "true").unwrap(),
            false => site.copy_back(&folder, &["changes", "epochs"]),
        }
        let mut flags = format!("{BUMP} --take-over");
        if is_named {
            flags += &format!(" --timeline={own}");
        }
        let said = site.restore(&flags).await;
        assert!(said.contains("has never seen"), "{said}");
        assert_eq!(said.contains("you have accepted"), is_named, "{said}");
        if !is_named {
            let roles = ["rival", "former owner", "rival"];
            let own = site.wait_roles(&roles).await.remove(2);
            site.run(&format!("archive take-over archive --timeline={own}"), 0);
        }
        site.wait_line(3).await;
    }
}

#[tokio::test]
async fn an_owner_that_was_lost_before_its_first_look_hides_no_late_segments() {
    let mut site = production().await;
    let folder = site.hold_back_a_write().await;
    site.suffer(Event::Loss, 2).await;
    let own = site.wait_line(2).await.remove(1);
    site.cluster.kill_all().unwrap();
    fs::remove_file(site.path(&format!("archive/{own}/outlived.json"))).unwrap();
    // The record of their epoch is still on its way.
    site.copy_back(&folder, &["changes"]);
    site.lose_disk();
    site.wait_roles(&["rival", "former owner", "rival"]).await;
}

/// A cluster has started empty and is stopped, and production's timeline has come back since.
pub(super) async fn stopped_beside_production() -> Site {
    stopped_beside(production().await).await
}

async fn stopped_beside(mut site: Site) -> Site {
    site.cluster.kill_all().unwrap();
    fs::rename(site.path("archive"), site.path("whole")).unwrap();
    fs::create_dir(site.path("archive")).unwrap();
    site.lose_disk();
    site.cluster.wait_ready().await.unwrap();
    site.write(&["put who empty"; 3]).await;
    site.wait_line(1).await;
    site.cluster.terminate(0).await.unwrap();
    let owner = fs::read(site.path("archive/owner.json")).unwrap();
    copy(&site.path("whole"), &site.path("archive"));
    fs::write(site.path("archive/owner.json"), owner).unwrap();
    site
}

#[tokio::test]
async fn a_restore_of_a_revision_reports_a_timeline_that_its_cluster_has_never_seen() {
    let mut site = stopped_beside_production().await;
    let said = site.restore(&format!("--to=4 {BUMP} --take-over")).await;
    assert!(said.contains("has never seen"), "{said}");
    site.wait_logged("an older timeline has appeared").await;
}

#[tokio::test]
async fn a_forced_start_reports_a_timeline_that_came_back_while_it_was_stopped() {
    let mut site = stopped_beside_production().await;
    let flags = ["--force-new-cluster", "--manage-membership=false"];
    site.cluster.set_flags(0, &flags).unwrap();
    site.cluster.start_all().unwrap();
    site.wait_logged("an older timeline has appeared").await;
}

#[tokio::test]
async fn a_restore_of_a_timeline_that_never_was_the_owner_reports_what_its_past_lacks() {
    for is_first_an_owner in [true, false] {
        let mut site = production().await;
        let folder = site.hold_back_a_write().await;
        match is_first_an_owner {
            true => site.suffer(Event::Loss, 2).await,
            false => drop(site.restore(BUMP).await),
        }
        site.restore(BUMP).await;
        site.write(&["put who guest"]).await;
        site.cluster.kill_all().unwrap();
        site.copy_back(&folder, &["changes", "epochs"]);
        let said = site.restore(&format!("{BUMP} --take-over")).await;
        assert!(said.contains("has never seen"), "{said}");
        site.wait_logged("an older timeline has appeared").await;
    }
}

#[tokio::test]
async fn a_restore_reports_an_unknown_owner_whose_clock_was_ahead() {
    let mut site = Site::start(Options::new(1).interposed().flags([MANAGED])).await;
    site.write(&["put who early"]).await;
    site.wait_line(1).await;
    let first = site.first_folder();
    shift_clock(&site, 30);
    site.suffer(Event::Loss, 2).await;
    site.cluster.kill_all().unwrap();
    shift_clock(&site, 0);
    fs::remove_dir_all(first).unwrap();
    let mut site = stopped_beside(site).await;
    let said = site.restore(&format!("--to=4 {BUMP} --take-over")).await;
    assert!(said.contains("has never seen"), "{said}");
    site.wait_logged("an older timeline has appeared").await;
}

#[tokio::test]
async fn what_an_earlier_heir_has_seen_of_a_timeline_is_late_for_a_restore_without_it() {
    for arrives_before_start in [true, false] {
        let mut site = production().await;
        let folder = site.hold_back_a_write().await;
        copy(&folder, &site.path("early"));
        copy(&site.path("whole"), &folder);
        site.suffer(Event::Loss, 2).await;
        let first = site.wait_line(2).await.remove(0);
        site.cluster.kill_all().unwrap();
        fs::remove_dir_all(&folder).unwrap();
        fs::rename(site.path("early"), &folder).unwrap();

        let mut heir = site.claim(&format!("--timeline={first}"));
        if !arrives_before_start {
            start_and_write(&mut heir, "heir").await;
            wait_gauge(&heir, "owner", |it| it == 1).await;
        }
        copy(&site.path("whole"), &folder);
        if arrives_before_start {
            start_and_write(&mut heir, "heir").await;
        }
        site.wait_roles(&["rival", "former owner", "rival"]).await;
    }
}

#[tokio::test]
async fn a_restore_accepts_no_record_because_a_list_is_missing_or_the_record_is_unreadable() {
    for is_readable in [true, false] {
        let mut site = production().await;
        let folder = site.first_folder();
        site.suffer(Event::Loss, 2).await;
        let [first, own] = site.wait_line(2).await.try_into().unwrap();
        site.cluster.kill_all().unwrap();
        let first = Timeline::new(site.storage(), &first);
        first.write_superseded(1).unwrap();
        let (status, text) = if is_readable {
            fs::remove_file(site.path(&format!("archive/{own}/waived.json"))).unwrap();
            (0, "has a record of a standby")
        } else {
            // Reading a directory fails, also for root.
            fs::create_dir(folder.join("followed.json")).unwrap();
            (1, "followed.json")
        };
        let member = site.prepare_other(&[]);
        let flags = member.founding_flags(0).unwrap().join(" ");
        let line = format!("snapshot restore archive {flags} {BUMP} --take-over");
        site.says(&line, status, text);
    }
}

#[tokio::test]
async fn a_restore_reports_late_segments_of_an_ancestor_that_never_was_the_owner() {
    let mut site = production().await;
    site.restore(BUMP).await;
    site.write(&["put who guest"]).await;
    let guest = site.wait_roles(&["owner", "successor"]).await.remove(1);
    let folder = site.path("archive").join(guest);
    site.hold_back_a_write_of(&folder).await;
    site.restore(BUMP).await;
    site.write(&["put who heir"]).await;
    site.cluster.kill_all().unwrap();
    site.copy_back(&folder, &["changes", "epochs"]);
    let said = site.restore(&format!("{BUMP} --take-over")).await;
    assert!(said.contains("has never seen"), "{said}");
    site.wait_logged("an older timeline has appeared").await;
}

#[tokio::test]
async fn a_second_round_of_restores_that_names_the_timeline_accepts_what_came_late() {
    let mut site = production().await;
    let folder = site.hold_back_a_write().await;
    site.suffer(Event::Loss, 2).await;
    let own = site.wait_line(2).await.remove(1);
    site.cluster.kill_all().unwrap();
    site.copy_back(&folder, &["changes", "epochs"]);
    let mut heir = Cluster::prepare(Options::new(2).flags(&site.flags)).unwrap();
    for flag in [String::new(), format!(" --timeline={own}")] {
        for position in 0..2 {
            let _ = fs::remove_dir_all(&heir.member(position).unwrap().data);
            let member = heir.founding_flags(position).unwrap().join(" ");
            let line = format!("snapshot restore archive {member} {BUMP} --take-over{flag}");
            site.run(&line, 0);
        }
    }
    heir.start_all().unwrap();
    let roles = ["former owner", "former owner", "owner"];
    site.wait_roles(&roles).await;
    wait_gauge(&heir, "owner", |it| it == 1).await;
}
