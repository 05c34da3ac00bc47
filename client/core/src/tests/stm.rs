//! Software transactions whose commit is not answered.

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
