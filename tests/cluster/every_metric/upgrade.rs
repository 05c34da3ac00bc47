//! A member of 0.7.1 is upgraded, and the operator finalizes that.

use quoin_tests::upgrade::recorded_member;
use serde_json::json;

use super::observer::Observer;
use crate::{caller::Caller, upgrade::recordings};

pub(super) async fn it_is_finalized(observer: &Observer) {
    let mut cluster = recorded_member(&recordings(), "v6-redb", &[])
        .unwrap()
        .cluster;
    cluster.start_all().unwrap();
    cluster.wait_ready().await.unwrap();
    let member = observer.of(&cluster, 0);
    member.is("quoin_upgrade_finalized", 0.0).await;
    Caller::new(&cluster, 0)
        .ok("Upgrade.Finalize", json!({}))
        .await;
    member.is("quoin_upgrade_finalized", 1.0).await;
}
