//! A member has its CORRUPT alarm in the log, but no quarantine on its disk.

use std::fs;

use quoin_tests::{cluster::Cluster, wait};

use crate::client_tls::{command, finish};
use crate::digest::{
    MARK, flip_stored_bit, member_id, repair, start_marked, wait_alarms, wait_quarantined,
};
use crate::recover::plan;
use crate::support::{assert_members_agree, get};

/// Stops a follower in that state; answers the cluster, the follower's position and its id.
async fn with_left_alarm(flags: &[&str]) -> (Cluster, usize, u64) {
    let (mut cluster, leader) = start_marked(flags).await;
    let follower = (leader + 1) % 3;
    let id = member_id(&cluster, follower).await;
    assert_members_agree(&cluster).await;
    cluster.terminate(follower).await.unwrap();
    let file = (cluster.member(follower).unwrap().data).join("member/quarantine.json");
    let text = r#"{"format":1,"found_index":1,"differed_index":1,"is_located":true}"#;
    fs::write(&file, text).unwrap();
    cluster.start_member(follower).unwrap();
    let applied = wait::until("the alarm", wait::DEADLINE, async || {
        let errors = cluster.status(follower).await.map(|it| it.errors);
        let errors = errors.unwrap_or_default().concat();
        errors.contains("alarm:CORRUPT").then_some(()).ok_or(errors)
    });
    applied.await.unwrap();
    cluster.terminate(follower).await.unwrap();
    fs::remove_file(file).unwrap();
    (cluster, follower, id)
}

#[tokio::test]
async fn the_alarm_alone_puts_a_member_in_quarantine_for_good() {
    let (mut cluster, wrong, id) = with_left_alarm(&[]).await;
    let (other, third) = ((wrong + 1) % 3, (wrong + 2) % 3);
    flip_stored_bit(&cluster, wrong, true);
    let line = format!("--endpoints={} alarm disarm", cluster.url(other));
    let (status, disarmed, errors) = finish(&mut command(&line), "");
    assert_eq!((status, disarmed.as_str()), (0, ""));
    assert!(errors.contains("its alarm stays"), "{errors}");
    // No majority could outvote it again.
    cluster.terminate(third).await.unwrap();
    cluster.start_member(wrong).unwrap();
    wait_quarantined(&cluster, wrong).await;
    let file = (cluster.member(wrong).unwrap().data).join("member/quarantine.json");
    let written = wait::until("the file", wait::DEADLINE, async || file.metadata());
    written.await.unwrap();
    cluster.wait_member_ready(other).await.unwrap();
    repair(&cluster, id).unwrap();
    assert_eq!(get(&cluster, wrong, "mark").await.as_deref(), Some(MARK));
    wait_alarms(&cluster, other, &[]).await;
}

#[tokio::test]
async fn the_last_voter_that_is_not_quarantined_cannot_be_removed() {
    let (mut cluster, wrong, id) = with_left_alarm(&[]).await;
    cluster.start_member(wrong).unwrap();
    wait_quarantined(&cluster, wrong).await;
    let sound = cluster.wait_leader().await.unwrap();
    cluster
        .remove_member(sound, 3 - sound - wrong)
        .await
        .unwrap();
    let (url, sound_id) = (cluster.url(sound), member_id(&cluster, sound).await);
    let remove = |id: u64| {
        let line = format!("--endpoints={url} member remove {id:x}");
        finish(&mut command(&line), "")
    };
    let (status, _, errors) = remove(sound_id);
    assert!(status == 1 && errors.contains("member repair"), "{errors}");
    assert_eq!(remove(id).0, 0);
    assert_eq!(get(&cluster, sound, "mark").await.as_deref(), Some(MARK));
}

#[tokio::test]
async fn a_member_with_unreadable_data_and_only_its_alarm_is_repaired() {
    let (mut cluster, damaged, id) = with_left_alarm(&[]).await;
    flip_stored_bit(&cluster, damaged, false);
    cluster.start_member(damaged).unwrap();
    wait_quarantined(&cluster, damaged).await;
    cluster.wait_leader().await.unwrap();
    repair(&cluster, id).unwrap();
    assert_eq!(get(&cluster, damaged, "mark").await.as_deref(), Some(MARK));
    // The checkpoint has the alarm, and only the log its end.
    cluster.kill(damaged).unwrap();
    cluster.start_member(damaged).unwrap();
    cluster.wait_member_ready(damaged).await.unwrap();
    wait_alarms(&cluster, damaged, &[]).await;
    assert_eq!(get(&cluster, damaged, "mark").await.as_deref(), Some(MARK));
}

#[tokio::test]
async fn a_member_that_finds_its_damage_only_after_its_alarm_repairs_itself() {
    let flags = ["--self-repair", "--backend-scrub-interval=2s"];
    let (mut cluster, damaged, _) = with_left_alarm(&flags).await;
    flip_stored_bit(&cluster, damaged, false);
    cluster.start_member(damaged).unwrap();
    wait_alarms(&cluster, (damaged + 1) % 3, &[]).await;
}

#[tokio::test]
async fn a_recovery_passes_over_a_state_that_has_only_the_alarm() {
    let (mut cluster, wrong, _) = with_left_alarm(&[]).await;
    cluster.kill_all().unwrap();
    let data = [wrong, (wrong + 1) % 3].map(|it| cluster.member(it).unwrap().data.clone());
    let plan = plan(&[&data[0], &data[1]]).to_string();
    assert_eq!(plan.matches("in quarantine").count(), 1, "{plan}");
}

#[tokio::test]
async fn a_member_can_be_forced_at_once_after_its_repair() {
    let (mut cluster, repaired, id) = with_left_alarm(&[]).await;
    cluster.start_member(repaired).unwrap();
    wait_quarantined(&cluster, repaired).await;
    cluster.wait_leader().await.unwrap();
    repair(&cluster, id).unwrap();
    cluster.kill_all().unwrap();
    cluster
        .set_flags(repaired, &["--force-new-cluster"])
        .unwrap();
    cluster.start_member(repaired).unwrap();
    cluster.wait_member_ready(repaired).await.unwrap();
    assert_eq!(get(&cluster, repaired, "mark").await.as_deref(), Some(MARK));
}
