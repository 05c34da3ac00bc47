//! Empty hosts do not restore an archive that an operator or other hosts have taken.

use std::fs;

use quoin_tests::{cluster::Cluster, wait};

use super::fixture::{Site, wait_gauge};
use super::ownership::{BUMP, MANAGED, drill, production, start_and_write};

const CLAIMED: &str = "another restore has claimed";

/// Restores the archive with `--take-over` for other hosts, which are not managed or started.
fn claim(site: &Site) -> Cluster {
    let heir = site.prepare_other(&[]);
    let member = heir.founding_flags(0).unwrap().join(" ");
    site.run(
        &format!("snapshot restore archive {member} {BUMP} --take-over"),
        0,
    );
    heir
}

#[tokio::test]
async fn replaced_hosts_wait_without_the_record_of_the_owner_too() {
    for (is_managed, is_rewritten) in [(true, false), (true, true), (false, false)] {
        let mut site = production().await;
        site.cluster.kill_all().unwrap();
        let mut moved = match is_managed {
            true => site.prepare_other(&[MANAGED]),
            false => claim(&site),
        };
        if !is_managed {
            let flags = site.cluster.founding_flags(0).unwrap();
            let stale = flags
                .iter()
                .filter(|it| it.starts_with("--initial-cluster"));
            let stale = stale
                .map(String::as_str)
                .chain(["--initial-cluster-state=existing"]);
            moved.set_flags(0, &Vec::from_iter(stale)).unwrap();
        }
        start_and_write(&mut moved, "moved").await;
        let ids = site.wait_roles(&["former owner", "owner"]).await;
        wait_gauge(&moved, "owner", |it| it == 1).await;
        if !is_rewritten {
            moved.kill_all().unwrap();
        }
        let record = site.path("archive/owner.json");
        fs::remove_file(&record).unwrap();
        let is_settled = || record.exists() == is_rewritten;
        let settled = wait::until_true("the record", wait::DEADLINE, is_settled);
        settled.await.unwrap();
        site.lose_disk();
        site.wait_logged(&format!("in timeline {}", ids[1])).await;
    }
}

#[tokio::test]
async fn the_owner_reports_a_claim_and_its_hosts_wait_until_that_is_withdrawn() {
    let mut site = production().await;
    let ids = site.wait_roles(&["owner"]).await;
    let _heir = claim(&site);
    wait_gauge(&site.cluster, "check_failing", |it| it == 1).await;
    site.lose_disk();
    site.wait_logged(CLAIMED).await;
    site.run(
        &format!("archive take-over archive --timeline={}", ids[0]),
        0,
    );
    assert_eq!(site.served().await, "production");
}

/// Loses the disk, and runs `event` once the restore has read all that it needs.
async fn during_restore<T>(site: &mut Site, event: impl AsyncFnOnce(&Site) -> T) -> T {
    site.cluster.kill_all().unwrap();
    fs::remove_dir_all(&site.cluster.member(0).unwrap().data).unwrap();
    let point = "offline-directory-before-identity";
    let slow = [("QUOIN_FAILPOINTS", format!("{point}=1*sleep(3000)"))];
    site.cluster.start_member_with(0, &slow).unwrap();
    site.wait_logged(&format!("failpoint {point}")).await;
    site.cluster.process(0).unwrap().pause().unwrap();
    let result = event(site).await;
    site.cluster.process(0).unwrap().resume().unwrap();
    result
}

#[tokio::test]
async fn a_claim_stops_a_restore_that_is_under_way() {
    let mut site = production().await;
    let _heir = during_restore(&mut site, async |site| claim(site)).await;
    site.wait_logged(CLAIMED).await;
}

#[tokio::test]
async fn of_two_sites_that_restore_unattended_only_the_first_serves() {
    let mut site = production().await;
    let first = during_restore(&mut site, async |site| {
        let mut first = site.prepare_other(&[MANAGED]);
        let without_base = [("QUOIN_FAILPOINTS", "archive-before-object=pause".to_owned())];
        first.start_member_with(0, &without_base).unwrap();
        first.wait_ready().await.unwrap();
        first
    });
    let _first = first.await;
    site.wait_logged(CLAIMED).await;
}

#[tokio::test]
async fn an_archive_that_is_unmounted_during_its_restore_does_not_start_the_cluster_empty() {
    let mut site = production().await;
    let (mounted, away) = (site.path("archive"), site.path("share"));
    let unmount = async |_: &Site| fs::rename(&mounted, &away).and(fs::create_dir(&mounted));
    during_restore(&mut site, unmount).await.unwrap();
    site.wait_logged("has lost the history").await;
    fs::rename(&away, &mounted).unwrap();
    assert_eq!(site.served().await, "production");
}

#[tokio::test]
async fn an_archive_that_is_unmounted_while_it_needs_a_choice_does_not_start_the_cluster_empty() {
    let mut site = production().await;
    site.cluster.kill_all().unwrap();
    drill(&site).await;
    site.lose_disk();
    site.wait_logged("has not taken the archive over").await;
    fs::rename(site.path("archive"), site.path("share")).unwrap();
    fs::create_dir_all(site.path("archive")).unwrap();
    site.wait_logged("has lost the history").await;
}
