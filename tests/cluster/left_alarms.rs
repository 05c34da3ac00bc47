//! A member has its CORRUPT alarm in the log, but no quarantine on its disk.

use std::fs;

use quoin_tests::{cluster::Cluster, wait};

use crate::digest::{
    MARK, flip_stored_bit, member_id, repair, start_marked, wait_alarms, wait_quarantined,
};
use crate::support::{assert_members_agree, get};

/// Stops a follower in that state; answers the cluster, the follower's position and its id.
async fn with_left_alarm() -> (Cluster, usize, u64) {
    let (mut cluster, leader) = start_marked(&[]).await;
    let follower = (leader + 1) % 3;
    let id = member_id(&cluster, follower).await;
    assert_members_agree(&cluster).await;
    cluster.terminate(follower).await.unwrap();
    let file = (cluster.member(follower).unwrap().data).join("member/quarantine.json");
    let text = r#"{"format":1,"found_index":1,"differed_index":1,"is_located":true}"#;
    fs::write(&file, text).unwrap();
    cluster.start_member(follower).unwrap();
    wait_alarms(&cluster, leader, &[id]).await;
    cluster.terminate(follower).await.unwrap();
    fs::remove_file(file).unwrap();
    (cluster, follower, id)
}

#[tokio::test]
async fn the_alarm_alone_puts_a_member_in_quarantine_for_good() {
    let (mut cluster, wrong, id) = with_left_alarm().await;
    let (other, third) = ((wrong + 1) % 3, (wrong + 2) % 3);
    flip_stored_bit(&cluster, wrong, true);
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
async fn a_member_with_unreadable_data_and_only_its_alarm_is_repaired() {
    let (mut cluster, damaged, id) = with_left_alarm().await;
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
