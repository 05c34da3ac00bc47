//! Key files that go missing under a running member.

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

pub(super) async fn a_jwt_secret_is_lost(observer: &Observer) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "s".repeat(64)).unwrap();
    let flag = format!(
        "--auth-token=jwt,sign-method=HS256,priv-key={}",
        file.path().display()
    );
    let cluster = Cluster::start(Options::new(1).flags([flag])).await.unwrap();
    let member = observer.of(&cluster, 0);
    member.is("quoin_start_file_failing", 0.0).await;
    drop(file);
    member.is("quoin_start_file_failing", 1.0).await;
}
