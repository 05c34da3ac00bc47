//! A key file that goes missing under a running member.

use quoin_tests::cluster::{Cluster, Options};

use super::observer::Observer;

pub(super) async fn it_is_lost_and_found(observer: &Observer) {
    let cluster = Cluster::start(Options::new(1).encrypted()).await.unwrap();
    let (member, file) = (observer.of(&cluster, 0), cluster.key_file().unwrap());
    std::fs::rename(file, file.with_extension("lost")).unwrap();
    member.is("quoin_encryption_key_file_failing", 1.0).await;
    std::fs::rename(file.with_extension("lost"), file).unwrap();
    member.is("quoin_encryption_key_file_failing", 0.0).await;
}
