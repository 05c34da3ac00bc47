//! Empty hosts do not restore an archive that an operator or other hosts have taken.

use std::fs;

use quoin_tests::{cluster::Cluster, wait};

use super::fixture::{Site, wait_gauge};
use super::ownership::{BUMP, MANAGED, production, start_and_write};

const CLAIMED: &str = "a restore with --take-over has claimed";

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
    site.wait_logged("and that cluster may take writes").await;
    site.run(
        &format!("archive take-over archive --timeline={}", ids[0]),
        0,
    );
    assert_eq!(site.served().await, "production");
}

#[tokio::test]
async fn a_claim_stops_a_restore_that_is_under_way() {
    let mut site = production().await;
    site.cluster.kill_all().unwrap();
    fs::remove_dir_all(&site.cluster.member(0).unwrap().data).unwrap();
    let point = "offline-directory-before-identity";
    let slow = [("QUOIN_FAILPOINTS", format!("{point}=1*sleep(3000)"))];
    site.cluster.start_member_with(0, &slow).unwrap();
    site.wait_logged(&format!("failpoint {point}")).await;
    site.cluster.process(0).unwrap().pause().unwrap();
    let _heir = claim(&site);
    site.cluster.process(0).unwrap().resume().unwrap();
    site.wait_logged(CLAIMED).await;
}
