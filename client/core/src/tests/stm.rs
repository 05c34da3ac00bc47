//! Software transactions whose commit is not answered, or comes after a restore.

use super::fake::{Cluster, Member};
use crate::{Client, Config, Error};

#[tokio::test]
async fn a_commit_whose_reply_is_lost_is_not_repeated() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let client = Client::new(Config::new([member.endpoint()])).unwrap();
    cluster.state.lock().unwrap().replies_lost_count = 1;
    let write = client.transact(|stm| async move {
        stm.put("a", "1");
        Ok::<_, Error>(())
    });
    assert!(!write.await.unwrap_err().certainly_not_executed());
    assert_eq!(cluster.writes_count(), 1);
}

#[tokio::test]
async fn a_slow_attempt_notices_a_restore_that_its_connection_has_outlived() {
    let cluster = Cluster::new();
    let member = Member::start(&cluster).await;
    let client = Client::new(Config::new([member.endpoint()])).unwrap();
    cluster.put("a", "lost");
    let cluster = &cluster;
    let ended = client.transact(|stm| async move {
        if stm.get_text("a").await?.unwrap() == "lost" {
            cluster.state.lock().unwrap().history[0].value = "restored".into();
            tokio::time::sleep(std::time::Duration::from_millis(1100)).await;
            stm.put("a", "wrong");
        }
        Ok::<_, Error>(())
    });
    ended.await.unwrap();
    assert_eq!(cluster.state.lock().unwrap().txns_count, 0);
}
