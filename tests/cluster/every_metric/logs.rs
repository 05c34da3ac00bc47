//! An output of the log that takes no lines.

use quoin_tests::cluster::{Cluster, Options};

use super::observer::Observer;

pub(super) async fn an_output_is_full(observer: &Observer) {
    let options = Options::new(1).flags(["--log-outputs=stderr,/dev/full"]);
    let cluster = Cluster::start(options).await.unwrap();
    let member = observer.of(&cluster, 0);
    member.rises("quoin_log_dropped_lines_total").await;
}
