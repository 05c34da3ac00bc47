//! Two members are forced.

use quoin_tests::cluster::{Cluster, Options};

use super::observer::Observer;

pub(super) async fn two_members_are_forced(observer: &Observer) {
    let mut cluster = Cluster::start(Options::new(2)).await.unwrap();
    observer.of(&cluster, 1).is("quoin_forked_peers", 0.0).await;
    cluster.kill_all().unwrap();
    for position in [0, 1] {
        cluster
            .set_flags(position, &["--force-new-cluster"])
            .unwrap();
        cluster.start_member(position).unwrap();
    }
    observer.of(&cluster, 1).is("quoin_forked_peers", 1.0).await;
}
