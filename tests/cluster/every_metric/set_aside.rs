//! Data that an earlier removal has left on the volume.

use std::fs;

use quoin_tests::cluster::{Cluster, Options};

use super::observer::Observer;

pub(super) async fn the_operator_deletes_it(observer: &Observer) {
    let mut cluster = Cluster::prepare(Options::new(1)).unwrap();
    let kept = cluster.member(0).unwrap().data.join("member.removed.a");
    fs::create_dir_all(&kept).unwrap();
    fs::write(kept.join("file"), [1; 8192]).unwrap();
    crate::managed::start(&mut cluster, &[0]).await;
    let member = observer.of(&cluster, 0);
    member.within("quoin_set_aside_bytes", 1.0..).await;
    fs::remove_dir_all(kept).unwrap();
    member.is("quoin_set_aside_bytes", 0.0).await;
}
