//! Empty hosts do not restore an archive that an operator or other hosts have taken.

use std::fs;

use quoin_offline::archive::History;
use quoin_tests::{cluster::Cluster, cluster::Options, wait};

use super::fixture::{Site, wait_gauge};
use super::ownership::{MANAGED, drill, production, start_and_write};
use crate::client_tls::{command, finish};

const CLAIMED: &str = "another restore has claimed";

#[tokio::test]
async fn replaced_hosts_wait_without_the_record_of_the_owner_too() {
    for (is_managed, is_rewritten) in [(true, false), (true, true), (false, false)] {
        let mut site = production().await;
        site.cluster.kill_all().unwrap();
        let mut moved = match is_managed {
            true => site.prepare_other(&[MANAGED]),
            false => site.claim(""),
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
    let _heir = site.claim("");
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
    let _heir = during_restore(&mut site, async |site| site.claim("")).await;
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
    site.wait_logged("has lost a history").await;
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
    site.wait_logged("has lost a history").await;
}

#[tokio::test]
async fn of_two_sites_that_claim_at_the_same_time_only_one_serves() {
    let mut site = production().await;
    site.cluster.kill_all().unwrap();
    fs::remove_dir_all(&site.cluster.member(0).unwrap().data).unwrap();
    let mut other = site.prepare_other(&[MANAGED]);
    let point = "offline-directory-before-identity";
    let held = format!("{point}=1*sleep(3000);archive-before-object=pause");
    let mut both = [&mut site.cluster, &mut other];
    for cluster in &mut both {
        cluster
            .start_member_with(0, &[("QUOIN_FAILPOINTS", held.clone())])
            .unwrap();
        let (member, line) = (cluster.process(0).unwrap(), format!("failpoint {point}"));
        member.wait_output(&line, wait::DEADLINE).await.unwrap();
        member.pause().unwrap();
    }
    // Both go on at once when their sleeps have run out.
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    for cluster in &mut both {
        cluster.process(0).unwrap().resume().unwrap();
    }
    let count = |text| {
        both.iter()
            .filter(|it| it.logs()[0].1.contains(text))
            .count()
    };
    let is_decided = || count(CLAIMED) + count("restored the archive") == 2;
    let decided = wait::until_true("both decisions", wait::DEADLINE, is_decided);
    decided.await.unwrap();
    assert_eq!(count("restored the archive"), 1);
}

#[tokio::test]
async fn an_older_copy_below_the_mount_point_is_not_restored_after_the_archive_was_seen() {
    for has_drill in [false, true] {
        let mut site = production().await;
        site.cluster.kill_all().unwrap();
        let (mounted, older) = (site.path("archive"), site.path("older"));
        let mut copy = std::process::Command::new("cp");
        assert!(
            copy.arg("-a")
                .args([&mounted, &older])
                .status()
                .unwrap()
                .success()
        );
        start_and_write(&mut site.cluster, "later").await;
        site.cluster.kill_all().unwrap();
        let reason = if has_drill {
            drill(&site).await;
            "has not taken the archive over"
        } else {
            site.claim("");
            CLAIMED
        };
        site.lose_disk();
        site.wait_logged(reason).await;
        fs::rename(&mounted, site.path("share")).unwrap();
        fs::rename(&older, &mounted).unwrap();
        site.wait_logged("has lost a history").await;
    }
}

#[tokio::test]
async fn the_leader_records_its_members_hosts_and_marks_one_that_it_has_removed() {
    let mut site = Site::prepare(Options::new(3).flags([MANAGED]));
    // The leader's regular looks are then further apart than this test waits.
    for member in 0..3 {
        site.cluster
            .set_flags(member, &["--archive-interval=10s"])
            .unwrap();
    }
    site.cluster.start_all().unwrap();
    site.cluster.wait_ready().await.unwrap();
    let left_counts = async |site: &Site, expected: (usize, usize)| {
        let counted = wait::until("the sites", wait::DEADLINE, async || {
            let records = site.objects("json").into_iter();
            let records = records.filter(|it| it.to_string_lossy().contains("/site-"));
            let texts = Vec::from_iter(records.filter_map(|it| fs::read_to_string(it).ok()));
            let left = texts.iter().filter(|it| it.contains("19700101T")).count();
            ((texts.len(), left) == expected)
                .then_some(())
                .ok_or(texts.concat())
        });
        counted.await.unwrap();
    };
    left_counts(&site, (3, 0)).await;
    let removed = match site.cluster.wait_leader().await.unwrap() {
        2 => 1,
        _ => 2,
    };
    let header = site.cluster.status(removed).await.unwrap().header.unwrap();
    site.cluster.kill(removed).unwrap();
    let remove = async || {
        let line = format!(
            "--endpoints={} member remove {:x}",
            site.cluster.url(0),
            header.member_id
        );
        let (status, _, errors) = finish(&mut command(&line), "");
        (status == 0).then_some(()).ok_or(errors)
    };
    wait::until("the removal", wait::DEADLINE, remove)
        .await
        .unwrap();
    left_counts(&site, (3, 1)).await;
}

#[tokio::test]
async fn hosts_restore_by_their_flags_although_the_member_list_spells_them_otherwise() {
    let mut site = production().await;
    let member = site.cluster.members(0).await.unwrap().remove(0);
    let url = member.peer_urls[0].replace("127.0.0.1", "localhost");
    site.run(
        &format!("member update {:x} --peer-urls={url}", member.id),
        0,
    );
    // The next look writes this again, after the sites.
    fs::remove_file(site.path("archive/owner.json")).unwrap();
    site.wait_object("owner.json").await;
    // The member may as well have moved to that URL, and have kept the flags of its old host.
    let mut status = command(&format!("--endpoints={} status", site.cluster.url(0)));
    let is_told = || finish(&mut status, "").1.contains("in --initial-cluster");
    let told = wait::until_true("the problem", wait::DEADLINE, is_told);
    told.await.unwrap();
    site.lose_disk();
    assert_eq!(site.served().await, "production");
}

#[tokio::test]
async fn the_host_whose_volume_has_moved_to_another_one_waits() {
    let mut site = production().await;
    site.cluster.kill_all().unwrap();
    let mut moved = site.prepare_other(&[MANAGED]);
    let volume = |cluster: &Cluster| cluster.member(0).unwrap().data.clone();
    fs::rename(volume(&site.cluster), volume(&moved)).unwrap();
    start_and_write(&mut moved, "moved").await;
    let is_marked = |path: &std::path::PathBuf| {
        fs::read_to_string(path).is_ok_and(|it| it.contains("19700101T"))
    };
    let has_left = || site.objects("json").iter().any(is_marked);
    let left = wait::until_true("the mark", wait::DEADLINE, has_left);
    left.await.unwrap();
    site.cluster.start_all().unwrap();
    site.wait_logged("or to other hosts").await;
}

#[tokio::test]
async fn a_restore_gives_way_to_an_operator_whose_claim_it_has_replaced() {
    let mut site = production().await;
    site.cluster.kill_all().unwrap();
    let _heir = site.claim("");
    // What a late write of an unattended restore leaves.
    let storage = site.storage();
    let mut owner = quoin_archive::Owner::read(&*storage).unwrap().unwrap();
    let heir = owner.heir.as_mut().unwrap();
    (heir.is_presumed, heir.origin) = (true, None);
    owner.write(&*storage).unwrap();
    site.lose_disk();
    site.wait_logged(CLAIMED).await;
}

#[tokio::test]
async fn a_take_over_during_the_pause_of_a_claim_undoes_that_claim() {
    let mut site = production().await;
    site.cluster.kill_all().unwrap();
    let storage = site.storage();
    let history = History::find(storage).unwrap().unwrap();
    assert!(history.take_over(1, &[2]).unwrap());
    assert!(history.confirm_claim(1, &[2]).unwrap());
    assert!(!site.path("archive/restored.json").exists());
    let mut heir = site.claim("");
    // As if the first writes of the claim had been slow.
    let records = || {
        ["restored", "claimant"]
            .map(|it| fs::read(site.path(&format!("archive/{it}.json"))).unwrap())
    };
    let of_operator = records();
    assert!(!history.take_over(1, &[2]).unwrap());
    assert_eq!(records(), of_operator);
    assert!(!history.confirm_claim(1, &[2]).unwrap());
    start_and_write(&mut heir, "heir").await;
    wait_gauge(&heir, "owner", |it| it == 1).await;
    assert!(!history.confirm_claim(1, &[2]).unwrap());
}

#[tokio::test]
async fn the_listing_of_a_discarded_restore_excuses_no_unattended_one() {
    let mut site = production().await;
    let owner = site.wait_roles(&["owner"]).await.remove(0);
    site.cluster.kill_all().unwrap();
    drop(site.claim(""));
    site.run(&format!("archive take-over archive --timeline={owner}"), 0);
    site.lose_disk();
    wait_gauge(&site.cluster, "owner", |it| it == 1).await;
    fs::write(site.path(&format!("archive/{owner}/standby.json")), "true").unwrap();
    site.wait_roles(&["rival", "rival"]).await;
}
