//! A member is forced beside a live quorum.

use quoin_tests::cluster::{Cluster, Options};

use super::observer::Observer;

pub(super) async fn a_member_is_forced(observer: &Observer) {
    let mut cluster = Cluster::start(Options::new(3)).await.unwrap();
    observer.of(&cluster, 1).is("quoin_forked_peers", 0.0).await;
    cluster.terminate(0).await.unwrap();
    cluster.set_flags(0, &["--force-new-cluster"]).unwrap();
    cluster.start_member(0).unwrap();
    observer.of(&cluster, 1).is("quoin_forked_peers", 1.0).await;
}
