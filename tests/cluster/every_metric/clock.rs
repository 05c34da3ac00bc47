//! The clock of one member of three is ten minutes behind.

use quoin_tests::cluster::{Cluster, Options};

use super::observer::Observer;

const OFFSET: &str = "quoin_clock_offset_seconds";

pub(super) async fn it_is_behind(observer: &Observer) {
    let cluster = Cluster::start(Options::new(3).interposed()).await.unwrap();
    let (wrong, right) = (observer.of(&cluster, 0), observer.of(&cluster, 1));
    wrong.is(OFFSET, 0.0).await;
    cluster
        .control(0)
        .unwrap()
        .shift_clock(-600_000_000_000)
        .unwrap();
    wrong.within(OFFSET, -602.0..-598.0).await;
    right.is(OFFSET, 0.0).await;
}
