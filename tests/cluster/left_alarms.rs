//! A crash has left a member's CORRUPT alarm in the log, but no quarantine on its disk.

use std::fs;

use quoin_tests::cluster::Cluster;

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
async fn a_sound_member_clears_its_alarm_by_itself() {
    let (mut cluster, follower, _) = with_left_alarm().await;
    cluster.start_member(follower).unwrap();
    wait_alarms(&cluster, (follower + 1) % 3, &[]).await;
    assert_eq!(get(&cluster, follower, "mark").await.as_deref(), Some(MARK));
}

#[tokio::test]
async fn a_member_whose_data_is_unreadable_or_differs_enters_quarantine() {
    for is_readable in [false, true] {
        let (mut cluster, follower, id) = with_left_alarm().await;
        let other = (follower + 1) % 3;
        flip_stored_bit(&cluster, follower, is_readable);
        cluster.start_member(follower).unwrap();
        wait_quarantined(&cluster, follower).await;
        wait_alarms(&cluster, other, &[id]).await;
        repair(&cluster, id).unwrap();
        assert_eq!(get(&cluster, follower, "mark").await.as_deref(), Some(MARK));
        wait_alarms(&cluster, other, &[]).await;
    }
}
